//! Room on a filesystem that others use, too, and disks that grow or shrink.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation, OsDir};
use quoin_store::{Engine, Error, Lsn, Opened, Space};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{BootId, ExtentIndex, ReplicaId, Seq, SnapshotId, StartMark};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// A fault: the filesystem has no blocks for files of this name, this many times.
fn full(name: &str, times: u64) -> Fault {
    let (operation, name_prefix) = (Operation::Allocate, name.into());
    Fault { operation, name_prefix, after: 0, times, effect: Effect::NoSpace }
}

fn apply_once(engine: &mut Engine) -> bool {
    let job = engine.start_apply();
    let is_some = job.is_some();
    job.into_iter().for_each(|job| engine.finish_apply(job.run()).unwrap());
    is_some
}

fn on_filesystem(slots: u64) -> FaultyDir {
    let memory = MemDir::new();
    format(&memory, slots);
    FaultyDir::new(memory)
}

/// Writes the first blocks of each extent, filled with the extent's number plus one.
fn fill(engine: &mut Engine, extents: Range<u64>, blocks: usize) {
    for extent in extents {
        write(engine, ONE, extent + 1, extent * 16, &vec![extent + 1; blocks]).unwrap();
    }
}

#[test]
fn a_filesystem_without_blocks_for_data_is_noticed_before_anything_changes() {
    let dir = on_filesystem(32);
    dir.inject(full("data", u64::MAX));
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    assert_eq!(engine.promisable(), 0);
    engine.create_replica(ONE, 64 * EXTENT, Bytes::new()).unwrap();
    let space = engine.space();
    assert!(matches!(write(&mut engine, ONE, 1, 0, &[1]), Err(Error::NoSpace)));
    assert_eq!(engine.space(), Space { filesystem_full: true, free_bytes: 0, ..space });
    dir.heal();
    write(&mut engine, ONE, 1, 0, &[1]).unwrap();
    assert!(engine.space().filesystem_full, "it gave blocks for only one slot");
    engine.ask_filesystem();
    checkpoint(&mut engine);
    assert!(!engine.space().filesystem_full);
    assert_eq!(read(&mut engine, ONE, 0, 2), [1, 0]);
}

/// Others use the filesystem, too. Space that it refused does not count as free until the filesystem has given it.
#[test]
fn space_that_a_full_filesystem_refuses_is_not_free() {
    const SLOTS: u64 = 8192;
    let dir = on_filesystem(SLOTS);
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    assert!(engine.promisable() > 0, "slots get blocks in advance");
    assert!(!apply_once(&mut engine));
    engine.promise(engine.promisable());
    dir.inject(full("data", u64::MAX));
    assert!(apply_once(&mut engine), "more are needed now");
    let full = engine.space();
    assert!(full.filesystem_full && full.used_bytes == 0, "{full:?}");
    assert!(full.free_bytes > 0 && full.free_bytes < SLOTS * EXTENT / 2, "{full:?}");
    assert!(!apply_once(&mut engine), "it is not asked again and again");
    engine.ask_filesystem();
    assert!(apply_once(&mut engine));
    assert_eq!(engine.space(), full);
    dir.heal();
    assert!(!apply_once(&mut engine));
    engine.ask_filesystem();
    while apply_once(&mut engine) {}
    assert_eq!(engine.space(), Space { filesystem_full: false, free_bytes: SLOTS * EXTENT, ..full });
}

/// Otherwise a node would call its filesystem full for ever, while it keeps blocks that it does not need.
#[test]
fn a_full_filesystem_gets_the_blocks_of_freed_slots_back() {
    const EXTENTS: u64 = 1700;
    let dir = on_filesystem(16_384);
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    engine.create_replica(ONE, 2048 * EXTENT, Bytes::new()).unwrap();
    for extent in (0..EXTENTS).step_by(10) {
        if extent == 1100 {
            dir.inject(full("data", u64::MAX));
        }
        fill(&mut engine, extent..extent + 10, 1);
        checkpoint(&mut engine);
    }
    assert!(engine.space().filesystem_full);
    engine.zero(ONE, Seq(EXTENTS + 1), 0, EXTENTS * EXTENT).unwrap();
    checkpoint(&mut engine);
    while apply_once(&mut engine) {}
    assert!(engine.statistics().slots_punched > 0);
    assert!(engine.promisable() > 1024, "it keeps those that it allocates in advance");
}

/// A growing map finds room even if others have filled the filesystem, and even if they take the freed space first for
/// a while.
#[test]
fn maps_grow_at_the_cost_of_free_slots() {
    const PARTS: u64 = 4;
    let dir = on_filesystem(1024);
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    dir.inject(full("map.", 2));
    engine.create_replica(ONE, PARTS << 26, Bytes::new()).unwrap();
    let after_creation = engine.statistics().slots_punched;
    assert!(after_creation > 0);
    for part in 0..PARTS {
        dir.inject(full("map.", 1));
        write(&mut engine, ONE, part + 1, part << 14, &[part + 1]).unwrap();
    }
    assert!(engine.statistics().slots_punched > after_creation);
    // If there are never any blocks, nothing changes.
    dir.inject(full("map.", u64::MAX));
    assert!(matches!(engine.create_replica(ReplicaId(2), EXTENT, Bytes::new()), Err(Error::NoSpace)));
    dir.heal();
    engine.create_replica(ReplicaId(2), EXTENT, Bytes::new()).unwrap();
    assert_eq!(read(&mut engine, ONE, 3 << 14, 1), [4]);
}

/// A checkpoint grows with the replicas. On a full filesystem, that must not stop the engine or prevent the next start.
#[test]
fn a_checkpoint_grows_at_the_cost_of_free_slots() {
    let dir = on_filesystem(256);
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    let meta = Bytes::from(vec![1; 20_000]);
    for id in 1..=8 {
        engine.create_replica(ReplicaId(id), EXTENT, meta.clone()).unwrap();
        dir.inject(full("checkpoint", 1));
        checkpoint(&mut engine);
    }
    assert!(engine.statistics().slots_punched > 0);
    dir.inject(full("checkpoint", u64::MAX));
    engine.create_replica(ReplicaId(9), EXTENT, Bytes::from(vec![1; 100_000])).unwrap();
    sync(&mut engine);
    assert!(engine.start_checkpoint(true).is_none(), "it waits");
    dir.heal();
    let job = engine.start_checkpoint(true).unwrap();
    engine.finish_checkpoint(job.run()).unwrap();
    drop(engine);
    let (engine, _) = try_open(Arc::new(dir), 1).unwrap();
    assert_eq!(engine.replicas().count(), 9);
}

#[test]
fn a_disk_starts_again_and_again_on_a_full_filesystem() {
    let dir = on_filesystem(32);
    let open = || try_open(Arc::new(dir.clone()), 1).unwrap().0;
    let mut engine = open();
    engine.create_replica(ONE, EXTENT, Bytes::new()).unwrap();
    sync(&mut engine);
    drop(engine);
    dir.inject(full("checkpoint", u64::MAX));
    (0..4).for_each(|_| assert_eq!(open().replicas().count(), 1));
}

#[test]
fn a_replay_does_not_give_up_the_blocks_of_maps() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = Arc::new(OsDir::open(temporary.path()).unwrap());
    format(&*dir, 32);
    let (mut engine, _) = try_open(dir.clone(), 1).unwrap();
    engine.create_replica(ONE, 64 * EXTENT, Bytes::new()).unwrap();
    write(&mut engine, ONE, 1, 0, &[1]).unwrap();
    sync(&mut engine);
    drop(engine);
    let file = || std::fs::metadata(temporary.path().join("map.1")).unwrap().ino();
    let before = file();
    // While it is open, no other file can get its number.
    let _held = std::fs::File::open(temporary.path().join("map.1")).unwrap();
    let (mut engine, opened) = try_open(dir, 1).unwrap();
    assert!(opened.replayed_records > 0);
    assert_eq!(file(), before);
    assert_eq!(read(&mut engine, ONE, 0, 2), [1, 0]);
}

/// Otherwise a write to the rest of the extent would make a checkpoint fail, once others have filled the filesystem.
#[test]
fn a_replay_restores_the_blocks_that_a_slot_has_lost_with_the_power() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = Arc::new(OsDir::open(temporary.path()).unwrap());
    format(&*dir, 32);
    let (mut engine, _) = try_open(dir.clone(), 1).unwrap();
    engine.create_replica(ONE, 64 * EXTENT, Bytes::new()).unwrap();
    write(&mut engine, ONE, 1, 0, &[1]).unwrap();
    sync(&mut engine);
    drop(engine);
    let data = dir.open("data", OpenMode::Existing).unwrap();
    data.punch(0, 32 * EXTENT).unwrap();
    let (mut engine, _) = try_open(dir, 2).unwrap();
    assert_eq!(read(&mut engine, ONE, 0, 2), [1, 0]);
    assert_eq!(data.next_data(EXTENT / 2).unwrap(), Some(EXTENT / 2));
}

/// At its start, an engine knows only the first free slots that have blocks. If there are none, it must look further.
#[test]
fn a_start_on_a_full_filesystem_finds_the_blocks_that_it_needs() {
    let dir = on_filesystem(32);
    dir.inject(full("data", 6));
    dir.inject(full("checkpoint", 2));
    let (engine, _) = try_open(Arc::new(dir), 1).unwrap();
    assert!(engine.promisable() > 0);
}

#[test]
fn space_promised_to_clients_is_left_to_them() {
    const SLOTS: u64 = 64;
    let memory = MemDir::new();
    format(&memory, SLOTS);
    let mut engine = open(&memory);
    engine.create_replica(ONE, 2 * SLOTS * EXTENT, Bytes::new()).unwrap();
    fill(&mut engine, 0..8, 16);
    let used = used_extents(&engine);
    engine.promise(engine.promisable());
    assert!(engine.promisable() >= SLOTS - used - 4, "{}", engine.promisable());
    let mut pulled = 0;
    let (sums, data) = blocks(&[8]);
    let mut checksums = [0; 16];
    checksums[0] = sums[0];
    while engine
        .put_extent(ONE, extent_of(ExtentIndex(100 + pulled), Seq(8), checksums, !1, data.clone()), 0)
        .is_ok()
    {
        pulled += 1;
    }
    assert!(pulled <= 4, "{pulled}");
    // Whole extents are written in place, and free no slot that would have to wait for a checkpoint.
    write(&mut engine, ONE, 9, 0, &[2; 16]).unwrap();
    assert_eq!(engine.space().freeing_bytes, 0);
    for extent in 8..8 + engine.promisable() {
        write(&mut engine, ONE, extent + 2, extent * 16, &[3]).unwrap();
    }
    assert_eq!(read(&mut engine, ONE, 0, 16), [2; 16]);
}

#[test]
fn runs_in_place_are_where_writes_take_no_space() {
    let memory = MemDir::new();
    format(&memory, 64);
    let mut engine = open(&memory);
    engine.create_replica(ONE, 20 * EXTENT + 4096, Bytes::new()).unwrap();
    write(&mut engine, ONE, 1, 3 * 16, &[1; 20]).unwrap();
    write(&mut engine, ONE, 2, 20 * 16, &[1]).unwrap();
    let runs = |engine: &Engine| -> Vec<(u32, bool)> {
        let runs = engine.runs_in_place(ONE, 0, u64::MAX).unwrap();
        runs.into_iter()
            .map(|BlockRun { blocks, state }| (blocks / 16, state == BlockState::InPlace))
            .collect()
    };
    assert_eq!(runs(&engine), [(3, false), (2, true), (15, false), (1, true)]);
    engine.zero(ONE, Seq(3), 3 * EXTENT, EXTENT).unwrap();
    assert_eq!(runs(&engine), [(4, false), (1, true), (15, false), (1, true)]);
    engine.create_snapshot(ONE, SnapshotId(1), Seq(4)).unwrap();
    assert_eq!(runs(&engine), [(21, false)]);
    write(&mut engine, ONE, 5, 4 * 16, &[2]).unwrap();
    assert_eq!(runs(&engine), [(4, false), (1, true), (16, false)]);
    assert!(matches!(engine.runs_in_place(ONE, 21 * EXTENT, EXTENT), Err(Error::OutOfRange { .. })));
}

/// Opens what a crash of the process leaves, with a capacity of this many extents.
fn resized(dir: &MemDir, extents: u64) -> (MemDir, Engine, Opened) {
    let image = dir.process_crash();
    let unopened = Engine::look_at(Arc::new(image.clone()), None).unwrap().with_capacity(extents * EXTENT);
    let (engine, opened) = unopened.open(BootId([1; 16]), options(), StartMark::default()).unwrap();
    (image, engine, opened)
}

#[test]
fn a_disk_changes_its_capacity_at_a_start() {
    let dir = MemDir::new();
    format(&dir, 8);
    let mut engine = open(&dir);
    engine.create_replica(ONE, 64 * EXTENT, Bytes::new()).unwrap();
    fill(&mut engine, 0..8, 1);
    assert!(matches!(write(&mut engine, ONE, 9, 8 * 16, &[9]), Err(Error::NoSpace)));
    sync(&mut engine);
    let (dir, mut engine, opened) = resized(&dir, 20);
    assert_eq!((engine.space().capacity_bytes, opened.capacity_bytes_min), (20 * EXTENT, None));
    fill(&mut engine, 8..20, 1);
    sync(&mut engine);
    assert_sound(&dir);
    // A disk does not shrink below its data. Once the data is gone, it does.
    let (dir, mut engine, opened) = resized(&dir, 10);
    assert_eq!((engine.space().capacity_bytes, opened.capacity_bytes_min), (20 * EXTENT, Some(20 * EXTENT)));
    assert_eq!(read(&mut engine, ONE, 19 * 16, 1), [20]);
    engine.zero(ONE, Seq(21), 5 * EXTENT, 59 * EXTENT).unwrap();
    checkpoint(&mut engine);
    let (dir, engine, opened) = resized(&dir, 10);
    assert_eq!((engine.space().capacity_bytes, opened.capacity_bytes_min), (10 * EXTENT, None));
    assert_eq!(engine.identity().capacity_bytes, 10 * EXTENT);
    assert_sound(&dir);
    // The next start requests no capacity.
    let (_, mut engine) = restart(&dir);
    assert_eq!(engine.space().capacity_bytes, 10 * EXTENT);
    assert_eq!(read(&mut engine, ONE, 4 * 16, 1), [5]);
    assert!(dir.open("data", OpenMode::Existing).unwrap().len().unwrap() <= 10 * EXTENT);
}

/// A loss of power at any moment of a start that changes the size.
#[test]
fn a_change_of_size_survives_any_crash() {
    let dir = MemDir::new();
    format(&dir, 64);
    let mut engine = open(&dir);
    engine.create_replica(ONE, 64 * EXTENT, Bytes::new()).unwrap();
    fill(&mut engine, 0..40, 1);
    engine.zero(ONE, Seq(41), 10 * EXTENT, 30 * EXTENT).unwrap();
    sync(&mut engine);
    for seed in 0..40 {
        let (resized, ..) = resized(&dir, if seed % 2 == 0 { 12 } else { 200 });
        let image = resized.crash(seed);
        let (mut engine, _) = try_open(Arc::new(image), 1).unwrap();
        assert_eq!(read(&mut engine, ONE, 9 * 16, 1), [10]);
        (0..10).for_each(|extent| assert_eq!(read(&mut engine, ONE, extent * 16, 1), [extent + 1]));
    }
}

/// A change that does not fit the batch writes that first. If the journal is full, this takes a checkpoint, and if the
/// checkpoint has grown, the filesystem may have no blocks for it.
#[test]
fn a_change_that_is_refused_for_lack_of_a_checkpoint_leaves_nothing_behind() {
    let dir = on_filesystem(64);
    let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
    let (large, other, new) = (Bytes::from(vec![7; 40 << 10]), ReplicaId(2), ReplicaId(3));
    for id in [ONE, other] {
        engine.create_replica(id, 64 * EXTENT, large.clone()).unwrap();
    }
    fill(&mut engine, 0..1, 2);
    engine.create_snapshot(ONE, SnapshotId(1), Seq(2)).unwrap();
    sync(&mut engine);
    dir.inject(full("checkpoint", u64::MAX));
    // Fills the journal, and then the batch to its last byte.
    for (id, meta) in [(ONE, large), (other, Bytes::new())] {
        let refused = (0..10_000).find_map(|_| engine.put_meta(id, meta.clone(), None).err());
        assert!(matches!(refused, Some(Error::NoSpace)), "{refused:?}");
    }
    let used = used_extents(&engine);
    let (checksums, data) = blocks(&[9]);
    let extent_checksums = std::array::from_fn(|block| if block == 0 { checksums[0] } else { 0 });
    let mut expect_refused = |what: &str, change: &dyn Fn(&mut Engine) -> Result<Lsn, Error>| {
        // Each refusal has given blocks of free slots to the filesystem.
        engine.ask_filesystem();
        apply(&mut engine);
        assert!(matches!(change(&mut engine), Err(Error::NoSpace)), "{what}");
        assert_eq!((used_extents(&engine), engine.replicas().count()), (used, 2), "{what}");
        engine.check_invariants();
    };
    expect_refused("create", &|engine| engine.create_replica(new, EXTENT, Bytes::new()));
    expect_refused("write", &|engine| engine.write(ONE, Seq(3), EXTENT, &checksums, data.clone()));
    expect_refused("zero", &|engine| engine.zero(ONE, Seq(3), 0, BLOCK as u64));
    expect_refused("pull", &|engine| {
        engine.put_extent(ONE, extent_of(ExtentIndex(2), Seq(3), extent_checksums, !1, data.clone()), 0)
    });
    dir.heal();
    engine.create_replica(new, EXTENT, Bytes::new()).unwrap();
    write(&mut engine, new, 1, 0, &[5]).unwrap();
    sync(&mut engine);
    drop(engine);
    let (mut engine, _) = try_open(Arc::new(dir), 1).unwrap();
    assert_eq!(read(&mut engine, new, 0, 1), [5]);
}
