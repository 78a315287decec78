//! A device reports a write to a map as done, but keeps the old entries (rule E11).

use crate::common::*;
use quoin_disk::{Dir, Effect, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, View};
use quoin_types::{ExtentIndex, Seq, SnapshotId};
use std::sync::Arc;

/// The first block of entries has those of 42 extents, and a part of the next.
const IN_FIRST_BLOCK: u64 = 43;

/// Makes a change to a disk whose extents 0 to 9 and 50 have the number 5, and undoes it in the first block of entries.
fn dropping(name: &str, change: impl FnOnce(&mut Engine)) -> (MemDir, Engine) {
    let (dir, mut engine) = disk(128);
    write_each(&mut engine, (0..10).chain([50]), 5);
    take_snapshot(&mut engine, 1);
    write_each(&mut engine, [50], 5);
    checkpoint_into_maps(&mut engine);
    let former = bytes_of(&dir, name);
    change(&mut engine);
    checkpoint_into_maps(&mut engine);
    overwrite(&dir, name, BLOCK as u64, &former[BLOCK..2 * BLOCK]);
    (dir, engine)
}

fn unreadable(engine: &mut Engine) -> Vec<u64> {
    let fails = |extent: &u64| {
        matches!(engine.read(ONE, View::Live, extent * EXTENT, BLOCK as u64), Err(Error::Corrupt { .. }))
    };
    (0..64).filter(fails).collect()
}

fn problems(dir: &MemDir) -> usize {
    let image: Arc<dyn Dir> = Arc::new(dir.process_crash());
    quoin_store::check(&image, &mut |_| ()).unwrap().problems.len()
}

#[test]
fn an_old_entry_is_never_served_and_costs_only_its_extent() {
    for (extent, is_trimmed) in [(3, false), (3, true), (20, false)] {
        let (dir, running) = dropping("map.1", |engine| match is_trimmed {
            true => drop(engine.zero(ONE, Seq(100), extent * EXTENT, EXTENT).unwrap()),
            false => write_each(engine, [extent], 6),
        });
        assert_eq!(problems(&dir), 1);
        let restarted = start(Arc::new(dir.crash(1)), 2).unwrap().0;
        for mut engine in [running, restarted] {
            assert_eq!(unreadable(&mut engine), [extent]);
            assert!(engine.extent_info(ONE, View::Live, ExtentIndex(extent as u32)).unwrap().is_none());
        }
    }
}

#[test]
fn several_old_entries_cost_their_block_until_it_is_written_again() {
    let (dir, engine) = dropping("map.1", |engine| write_each(engine, [3, 20], 6));
    engine.shutdown().unwrap();
    assert_eq!(problems(&dir) as u64, IN_FIRST_BLOCK);
    let (mut engine, opened) = try_open(Arc::new(dir.clone()), 1).unwrap();
    assert_eq!(opened.damaged.len() as u64, IN_FIRST_BLOCK);
    assert_eq!(read(&mut engine, ONE, 50 * 16, 1), [5]);
    write(&mut engine, ONE, 100, 0, &[7; 16]).unwrap();
    checkpoint_into_maps(&mut engine);
    assert_eq!(unreadable(&mut restart(&dir).1), Vec::from_iter(1..IN_FIRST_BLOCK));
}

#[test]
fn old_entries_that_were_noticed_stay_away_without_the_summary() {
    for extents in [&[3][..], &[3, 20]] {
        let (dir, mut engine) = dropping("map.1", |engine| write_each(engine, extents.iter().copied(), 6));
        let noticed = unreadable(&mut engine);
        let image = dir.crash(1);
        remove_summaries(&image);
        assert!(noticed.contains(&3));
        assert_eq!(unreadable(&mut open(&image)), noticed);
    }
}

#[test]
fn storing_a_neighbour_does_not_make_an_old_entry_count() {
    let (dir, mut engine) = disk(64);
    write_each(&mut engine, [0], 5);
    checkpoint_into_maps(&mut engine);
    let former = bytes_of(&dir, "map.1");
    write_each(&mut engine, [1], 6);
    checkpoint_into_maps(&mut engine);
    write_each(&mut engine, [2], 7);
    overwrite(&dir, "map.1", 0, &former);
    checkpoint_into_maps(&mut engine);
    assert_eq!(unreadable(&mut engine), [1]);
}

#[test]
fn a_crash_with_records_for_other_blocks_does_not_hide_it() {
    let (dir, mut engine) = dropping("map.1", |engine| write_each(engine, [20], 6));
    write_each(&mut engine, 44..64, 7);
    sync(&mut engine);
    assert_eq!(problems(&dir), 1);
    assert_eq!(unreadable(&mut open(&dir.crash(1))), [20]);
}

#[test]
fn the_offline_check_finds_an_entry_that_a_snapshot_lacks() {
    let (dir, _engine) = dropping("layers", |engine| write_each(engine, [3], 6));
    assert_eq!(problems(&dir), 1);
}

/// The survey fills in the empty entries of a block that was zeroed. No record tells a start about that.
#[test]
fn an_idle_disk_keeps_a_mended_block_through_a_crash() {
    let (dir, mut engine) = dropping("layers", |engine| write_each(engine, [3, 4], 6));
    write_each(&mut engine, [5], 6);
    engine.shutdown().unwrap();
    let mut engine = open(&dir);
    if let Some(job) = engine.start_checkpoint(false) {
        engine.finish_checkpoint(job.run()).unwrap();
    }
    assert!(engine.start_checkpoint(false).is_none());
    let mut engine = open(&dir.process_crash());
    assert_eq!(read_view(&mut engine, View::Snapshot(SnapshotId(1)), 5 * 16, 1), [5]);
}

/// The last process has stored the entry, but replay only defers it. So the file may have either content from then on.
#[test]
fn an_entry_that_was_stored_just_before_a_crash_is_no_damage() {
    let (dir, mut engine) = disk(64);
    write_each(&mut engine, [0], 5);
    checkpoint_into_maps(&mut engine);
    write_each(&mut engine, [1, 2], 6);
    checkpoint(&mut engine);
    let former = bytes_of(&dir, "map.1");
    write_each(&mut engine, [60], 7);
    sync(&mut engine);
    assert!(bytes_of(&dir, "map.1")[..2 * BLOCK] != former[..2 * BLOCK]);
    assert_sound(&dir);
    let (image, engine) = restart(&dir);
    engine.shutdown().unwrap();
    for seed in 0..8 {
        assert_eq!(unreadable(&mut open(&image.crash(seed))), []);
    }
}

#[test]
fn a_checksum_that_has_rotted_or_was_misread_costs_nothing() {
    let (memory, engine) = dropping("map.1", |_| ());
    engine.shutdown().unwrap();
    let dir = FaultyDir::new(memory.clone());
    let mut engine = open(&dir);
    damage(&memory, "map.1", BLOCK as u64 + 96 + 93);
    dir.inject(fault(Operation::Read, "map", Effect::FlipBit(93 * 8)));
    assert_eq!((unreadable(&mut engine), dir.has_faults_left()), (vec![], false));
}
