//! E8: a start raises an old disk's format before anything needs the new one. A later format comes with its first use.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation};
use quoin_store::{DiskFormat, Engine, View};
use quoin_types::block::BlockState;
use quoin_types::extent::{Marks, Others};
use quoin_types::{BootId, Seq, SnapshotId, StartMark};
use std::sync::Arc;

const OLD_FORMATS: [u8; 3] = [2, 3, 4];

/// Writes the superblock with this format, and does not sync it.
fn write_format(dir: &MemDir, format: u8) {
    let mut block = bytes_of(dir, "superblock");
    block[8] = format;
    let checksum = crc32fast::hash(&[&block[32..48], &block[..12], &block[16..64]].concat());
    block[12..16].copy_from_slice(&checksum.to_le_bytes());
    dir.open("superblock", OpenMode::Existing).unwrap().write_at(&block, 0).unwrap();
}

/// What every version reads first, and refuses the disk for if it does not know it.
fn format_of(dir: &MemDir) -> u8 {
    bytes_of(dir, "superblock")[8]
}

/// A disk that has crashed with records in its journal. It has only what format 2 allows: nothing borrows or is deferred.
fn old_disk(format: u8) -> MemDir {
    let (dir, mut engine) = disk(16);
    write(&mut engine, ONE, 1, 0, &[1; 48]).unwrap();
    checkpoint_into_maps(&mut engine);
    write(&mut engine, ONE, 2, 1, &[2]).unwrap();
    take_snapshot(&mut engine, 1);
    write(&mut engine, ONE, 4, 16, &[3; 16]).unwrap();
    sync_only(&mut engine);
    let dir = dir.process_crash();
    assert_eq!(borrowing_entries(&dir), 0);
    write_format(&dir, format);
    dir.open("superblock", OpenMode::Existing).unwrap().sync().unwrap();
    dir
}

fn assert_is_whole(engine: &mut Engine) {
    assert_eq!(engine.disk_format(), DiskFormat::V5);
    assert_eq!((read(engine, ONE, 0, 3), read(engine, ONE, 15, 2)), (vec![1, 2, 1], vec![1, 3]));
    assert_eq!(read_view(engine, View::Snapshot(SnapshotId(1)), 2, 46), [1; 46]);
}

fn borrowing_entries(dir: &MemDir) -> usize {
    let (image, mut text): (Arc<dyn Dir>, _) = (Arc::new(dir.process_crash()), String::new());
    quoin_store::dump(&image, &mut text).unwrap();
    text.lines().filter(|line| line.starts_with("  ") && line.contains("borrows")).count()
}

#[test]
fn a_disk_keeps_format_5_until_it_gets_its_first_inherited_block() {
    let dir = MemDir::new();
    format(&dir, 16);
    let mut engine = open(&dir);
    engine.create_replica(ONE, 1 << 20, Bytes::new()).unwrap();
    let (checksums, data) = blocks(&[7]);
    let mut write = |seq, others| {
        engine.write_with_marks(ONE, Seq(seq), 4096, &checksums, &data, Marks { lost: 0, others }).unwrap();
    };
    write(1, Others::Zeroed);
    assert_eq!(format_of(&dir), 5);
    // E8: the format is durable before the record is even written.
    write(2, Others::Inherited);
    (0..8).for_each(|seed| assert_eq!(format_of(&dir.crash(seed)), 6));

    sync(&mut engine);
    let (engine, _) = try_open(Arc::new(dir.crash(1)), 1).unwrap();
    let runs = engine.changes(ONE, View::Live, Seq::ZERO, 0, 1 << 16).unwrap();
    let runs: Vec<_> = runs.iter().map(|run| (run.blocks, run.state)).collect();
    assert_eq!(runs, [(1, BlockState::Inherited), (1, BlockState::Data), (14, BlockState::Inherited)]);
}

#[test]
fn a_start_replays_an_old_journal_and_raises_the_format_durably() {
    for format in OLD_FORMATS {
        let dir = old_disk(format);
        let (mut engine, opened) = try_open(Arc::new(dir.clone()), 1).unwrap();
        assert!(opened.replayed_records >= 3, "{opened:?}");
        assert_is_whole(&mut engine);
        (0..8).for_each(|seed| assert_eq!(format_of(&dir.crash(seed)), 5));
    }
}

#[test]
fn a_disk_that_is_only_read_stays_as_it_is() {
    for format in OLD_FORMATS {
        let memory = old_disk(format);
        let files = || Vec::from_iter(memory.list().unwrap().iter().map(|name| bytes_of(&memory, name)));
        let before = files();
        let (dir, mut text): (Arc<dyn Dir>, _) = (Arc::new(memory.clone()), String::new());
        assert_eq!(quoin_store::check(&dir, &mut |_| ()).unwrap().problems, []);
        assert_eq!(quoin_store::contents(&dir).unwrap().replicas.len(), 1);
        quoin_store::dump(&dir, &mut text).unwrap();
        assert!(text.contains(&format!("format {format}")), "{text}");
        // This is all that a node does until the managers allow its start.
        drop(Engine::look_at(dir, Some(CLUSTER)).unwrap());
        assert!(files() == before);
    }
}

#[test]
fn a_crash_while_the_format_is_raised_leaves_one_of_both() {
    let mut found = Vec::new();
    for seed in 0..16 {
        let dir = old_disk(2);
        write_format(&dir, 5);
        let image = dir.crash(seed);
        found.push(format_of(&image));
        assert_is_whole(&mut try_open(Arc::new(image), 2).unwrap().0);

        // The next process finds the new format in the page cache, and the power fails when it has relied on that.
        let (dir, mut engine) = restart(&dir);
        write(&mut engine, ONE, 5, 33, &[4]).unwrap();
        sync(&mut engine);
        let image = dir.crash(seed);
        assert_eq!((format_of(&image), borrowing_entries(&image)), (5, 1));
    }
    assert!(found.contains(&2) && found.contains(&5), "{found:?}");
}

#[test]
fn a_start_that_cannot_raise_the_format_fails_and_the_next_one_succeeds() {
    // The first sync of the superblock comes before it is written.
    for (operation, after) in [(Operation::Write, 0), (Operation::Sync, 1)] {
        let memory = old_disk(2);
        let dir = FaultyDir::new(memory.clone());
        let unopened = Engine::look_at(Arc::new(dir.clone()), None).unwrap();
        dir.inject(Fault { after, ..fault(operation, "superblock", Effect::InputOutput) });
        assert!(unopened.open(BootId([1; 16]), options(), StartMark::default()).is_err());
        let (dir, mut engine) = restart(&memory);
        assert_is_whole(&mut engine);
        assert_eq!(format_of(&dir.crash(1)), 5);
    }
}

#[test]
fn an_old_disk_is_raised_on_a_full_filesystem() {
    let memory = old_disk(2);
    let dir = FaultyDir::new(memory.clone());
    // Replay allocates for the maps again what they already have, which a real filesystem does not refuse.
    for name in ["superblock", "starts", "checkpoint.", "summary.", "journal.", "data"] {
        dir.inject(lasting_fault(Operation::Allocate, name, Effect::NoSpace));
    }
    assert_is_whole(&mut open(&dir));
    assert_eq!(format_of(&memory.crash(1)), 5);
}

#[test]
fn a_new_capacity_keeps_the_new_format() {
    let dir = old_disk(3);
    let unopened = Engine::look_at(Arc::new(dir.clone()), None).unwrap().with_capacity(32 * EXTENT);
    unopened.open(BootId([1; 16]), options(), StartMark::default()).unwrap();
    assert_eq!((format_of(&dir), Engine::identify(&dir).unwrap().capacity_bytes), (5, 32 * EXTENT));
}

#[test]
fn a_raised_disk_has_room_for_more_than_1024_layers() {
    let dir = old_disk(3);
    let mut engine = open(&dir);
    // Deleted snapshots that are not folded yet take nothing from the reserve.
    for id in 2..=1100_u64 {
        engine.create_snapshot(ONE, SnapshotId(id), Seq(id + 3)).unwrap();
        if id > 1040 {
            engine.delete_snapshot(ONE, SnapshotId(id - 1000)).unwrap();
        } else if id.is_multiple_of(128) {
            checkpoint(&mut engine);
        }
    }
    write(&mut engine, ONE, 1104, 0, &[2]).unwrap();
    sync(&mut engine);
    // The first start finds the layers in the journal, and the second in a checkpoint.
    let (_dir, mut engine) = restart(&restart(&dir).0);
    assert_eq!(engine.snapshots(ONE).unwrap().len(), 1040);
    assert_eq!(read_view(&mut engine, View::Snapshot(SnapshotId(1100)), 0, 1), [1]);
}
