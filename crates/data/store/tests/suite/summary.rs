//! A start reads the summary instead of the maps, and the survey follows (rule E10).

use crate::common::*;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, View};
use quoin_types::{ExtentIndex, Seq, SnapshotId};
use std::sync::Arc;

/// A disk with three snapshots, which differ in one extent of each 8 MiB.
fn scattered(places: u64) -> (MemDir, Engine) {
    let (dir, mut engine) = disk_with(8 * places, places * 128 * EXTENT);
    for round in 1..=4 {
        write_each(&mut engine, (0..places).map(|place| place * 128), round);
        if round < 4 {
            take_snapshot(&mut engine, round);
        }
    }
    (0..4).for_each(|_| checkpoint(&mut engine));
    (dir, engine)
}

fn summaries(dir: &MemDir) -> Vec<String> {
    dir.list().unwrap().into_iter().filter(|name| name.starts_with("summary")).collect()
}

/// Gives a stopped disk a summary without digests, as after an upgrade.
fn forget_digests(dir: &MemDir) {
    remove_summaries(dir);
    open(dir).shutdown().unwrap();
}

#[test]
fn what_a_start_reads_of_the_maps_does_not_grow_with_them() {
    let bytes_read = [20, 200].map(|places| {
        let (dir, mut engine) = scattered(places);
        let before = engine.replica(ONE).unwrap().position;
        write_each(&mut engine, [1], 9);
        sync(&mut engine);
        let watched = WatchedDir::of(dir.crash(1));
        let (mut again, opened) = start(Arc::new(watched.clone()), 2).unwrap();
        let bytes_read = watched.take_writes().bytes_read;
        assert!(!opened.has_read_maps);
        assert_eq!(again.replica_space(ONE).unwrap(), engine.replica_space(ONE).unwrap());
        assert_eq!(read_view(&mut again, View::Snapshot(SnapshotId(2)), (places - 1) * 128 * 16, 1), [2]);
        assert_eq!(again.changed_since(ONE, View::Live, before, ExtentIndex(0), 9).unwrap().len(), 1);
        bytes_read
    });
    assert_eq!(bytes_read[0], bytes_read[1]);
}

#[test]
fn the_survey_frees_what_replayed_records_have_freed() {
    let (dir, mut engine) = disk(16);
    write_each(&mut engine, 0..16, 5);
    checkpoint(&mut engine);
    engine.zero(ONE, Seq(17), 0, 10 * EXTENT).unwrap();
    sync(&mut engine);
    let (mut engine, _) = start(Arc::new(dir.process_crash()), 1).unwrap();
    assert!(
        used_extents(&engine) == 16 && engine.space().freeing_bytes > 0,
        "writes wait instead of failing"
    );
    survey(&mut engine).unwrap();
    assert_eq!((used_extents(&engine), engine.replica(ONE).unwrap().extents_allocated), (6, 6));
}

#[test]
fn slots_that_a_fold_moves_behind_the_survey_are_kept() {
    for steps in 0..14 {
        let (dir, mut engine) = scattered(20);
        write_each(&mut engine, [1], 7);
        let kept = take_snapshot(&mut engine, 4);
        take_snapshot(&mut engine, 5);
        write_each(&mut engine, [1], 8);
        engine.shutdown().unwrap();
        let (mut engine, _) = start(Arc::new(dir.clone()), 1).unwrap();
        (0..steps).for_each(|_| assert_eq!(engine.survey().unwrap(), []));
        engine.delete_snapshot(ONE, SnapshotId(5)).unwrap();
        while engine.fold().unwrap() {}
        for _ in 0..2 {
            survey(&mut engine).unwrap();
            checkpoint(&mut engine);
        }
        assert_eq!((engine.is_surveying(), used_extents(&engine)), (false, 82));
        assert_eq!(read_view(&mut engine, kept, 16, 1), [7]);
    }
}

#[test]
fn a_summary_that_is_missing_damaged_or_outdated_only_costs_time() {
    let (dir, mut engine) = scattered(4);
    let outdated = dir.crash(1);
    write_each(&mut engine, [1], 9);
    engine.shutdown().unwrap();
    for harm in 0..3 {
        let dir = dir.crash(1);
        for name in summaries(&dir) {
            match harm {
                0 => dir.remove(&name).unwrap(),
                1 => damage(&dir, &name, BLOCK as u64 + 100),
                _ => overwrite(&dir, &name, 0, &bytes_of(&outdated, "summary.0")),
            }
        }
        for has_read_maps in [true, false] {
            let (mut engine, opened) = try_open(Arc::new(dir.clone()), 1).unwrap();
            assert_eq!((opened.has_read_maps, used_extents(&engine)), (has_read_maps, 17));
            assert_eq!(read(&mut engine, ONE, 16, 1), [9]);
        }
    }
}

#[test]
fn the_files_stay_small_and_every_checkpoint_has_its_summary() {
    let (dir, mut engine) = disk(64);
    let mut losses = Losses::of(&dir, 1);
    for extent in 0..40 {
        write_each(&mut engine, [extent], 5);
        losses.during_checkpoint(&mut engine);
    }
    assert!(summaries(&dir).iter().map(|name| bytes_of(&dir, name).len()).sum::<usize>() < 100 << 10);
    for (image, _) in losses.images {
        assert!(!try_open(Arc::new(image), 2).unwrap().1.has_read_maps);
    }
}

#[test]
fn checkpoints_go_on_without_space_for_a_summary() {
    let (memory, dir, mut engine) = faulty_disk();
    let reads_maps = || try_open(Arc::new(memory.crash(1)), 2).unwrap().1.has_read_maps;
    dir.inject(lasting_fault(Operation::Write, "summary", Effect::NoSpace));
    for extent in 0..16 {
        write_each(&mut engine, [extent], 5);
        checkpoint(&mut engine);
        assert!(reads_maps());
    }
    dir.heal();
    write_each(&mut engine, [0], 6);
    checkpoint(&mut engine);
    assert!(!reads_maps());
}

#[test]
fn a_map_that_contradicts_the_summary_ends_the_engine_and_is_then_read_whole() {
    let (dir, _, mut engine) = faulty_disk();
    write_each(&mut engine, 0..2, 5);
    checkpoint_into_maps(&mut engine);
    let former = bytes_of(&dir, "map.1");
    engine.zero(ONE, Seq(3), 0, EXTENT).unwrap();
    checkpoint_into_maps(&mut engine);
    engine.shutdown().unwrap();
    forget_digests(&dir);
    overwrite(&dir, "map.1", 0, &former);
    assert!(matches!(try_open(Arc::new(dir.clone()), 1), Err(Error::Corrupt { .. })));
    assert!(start(Arc::new(dir), 1).unwrap().1.has_read_maps);
}

#[test]
fn a_bit_that_flips_in_one_read_frees_no_slot() {
    let (memory, mut engine) = scattered(1);
    checkpoint_into_maps(&mut engine);
    engine.shutdown().unwrap();
    // The first read of a live map is that of its header.
    for (name, after) in [("map", 1), ("layers", 0)] {
        let dir = FaultyDir::new(memory.crash(1));
        let (mut engine, _) = start(Arc::new(dir.clone()), 1).unwrap();
        dir.inject(Fault { after, ..fault(Operation::Read, name, Effect::FlipBit(70)) });
        assert_eq!(
            (survey(&mut engine).unwrap(), used_extents(&engine), dir.has_faults_left()),
            (vec![], 4, false)
        );
    }
}

#[test]
fn an_entry_that_a_layer_has_lost_never_shows_newer_data() {
    let (dir, mut engine) = scattered(1);
    let former = bytes_of(&dir, "layers");
    write_each(&mut engine, [1], 9);
    engine.shutdown().unwrap();
    let without_digests = dir.crash(1);
    forget_digests(&without_digests);
    for dir in [dir, without_digests] {
        overwrite(&dir, "layers", 0, &former);
        for round in 0..3 {
            summaries(&dir).iter().filter(|_| round == 2).for_each(|name| dir.remove(name).unwrap());
            let read = open(&dir).read(ONE, View::Snapshot(SnapshotId(3)), EXTENT, 4096).map(drop);
            assert!(matches!(read, Err(Error::Corrupt { .. })));
        }
    }
}

#[test]
fn much_space_that_was_freed_before_a_restart_is_free_at_once() {
    const EXTENTS: u64 = 17_000;
    let (full, mut engine) = disk_with(EXTENTS, EXTENTS * EXTENT);
    write_each(&mut engine, 0..EXTENTS, 5);
    engine.shutdown().unwrap();
    for stops in [true, false] {
        let (dir, mut engine) = restart(&full);
        engine.zero(ONE, Seq(EXTENTS + 1), 0, EXTENTS * EXTENT).unwrap();
        if stops {
            engine.shutdown().unwrap();
        } else {
            checkpoint(&mut engine);
            engine.start_checkpoint(false).unwrap().run();
        }
        assert_eq!(used_extents(&start(Arc::new(dir.crash(1)), 2).unwrap().0), 0);
    }
}
