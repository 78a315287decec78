//! One test for each rule of layers that the larger tests do not check (README.md): what is kept for which snapshot,
//! and what may change while others use it.

use crate::common::*;
use quoin_disk::MemDir;
use quoin_store::{Engine, Error, Scrub, View};
use quoin_types::{ExtentIndex, Seq, SnapshotId};

const S1: View = View::Snapshot(SnapshotId(1));

/// A disk with a replica that has one extent of ones, and a snapshot of that at seq 10.
fn disk_with_snapshot() -> (MemDir, Engine) {
    let (dir, mut engine) = disk(64);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    engine.create_snapshot(ONE, SnapshotId(1), Seq(10)).unwrap();
    checkpoint(&mut engine);
    (dir, engine)
}

fn put(engine: &mut Engine, version: u64, keep: u16, value: u64) -> Result<(), Error> {
    let (sums, data) = blocks(&[value; 16]);
    engine
        .put_extent(ONE, extent_of(ExtentIndex(0), Seq(version), sums.try_into().unwrap(), 0, data), keep)
        .map(drop)
}

#[test]
fn nothing_is_kept_for_a_deleted_snapshot() {
    let (dir, mut engine) = disk_with_snapshot();
    engine.delete_snapshot(ONE, SnapshotId(1)).unwrap();
    sync(&mut engine);
    assert!(restart(&dir).1.has_folding());
    write(&mut engine, ONE, 13, 0, &[3]).unwrap();
    assert_eq!(engine.replica(ONE).unwrap().extents_allocated, 1);
}

/// A snapshot contains changes with its own seq.
#[test]
fn a_snapshot_contains_changes_with_its_own_seq() {
    let (_, mut engine) = disk_with_snapshot();
    put(&mut engine, 10, 0, 7).unwrap();
    assert_eq!(
        (read_view(&mut engine, S1, 0, 16), engine.snapshots(ONE).unwrap()[0].extents_kept),
        (vec![7; 16], 0)
    );
}

/// Entries without data also use up a scrub's budget.
#[test]
fn a_scrub_of_a_layer_of_never_written_extents_goes_in_steps() {
    let (_, mut engine) = disk_with(80, 64 * EXTENT);
    engine.create_snapshot(ONE, SnapshotId(1), Seq(1)).unwrap();
    for extent in 0..64 {
        write(&mut engine, ONE, 2, extent * 16, &[2]).unwrap();
        checkpoint(&mut engine);
    }
    engine.zero(ONE, Seq(3), 0, 64 * EXTENT).unwrap();
    checkpoint(&mut engine);
    let (mut scrub, mut steps) = (Scrub::default(), Vec::new());
    while let Some(job) = engine.start_scrub(&mut scrub, 32 * 96) {
        steps.push(engine.finish_scrub(job).extents);
    }
    assert_eq!(steps, [32; 4]);
}

/// E2: when a fold frees the source of a copy, the slot is used again only after a checkpoint past that is durable.
/// Until then the copy may be made again.
#[test]
fn the_source_of_a_copy_is_not_used_again_before_a_checkpoint() {
    let (dir, mut engine) = disk(64);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    sync(&mut engine);
    let before_the_copy = engine.start_checkpoint(true).unwrap();
    engine.create_snapshot(ONE, SnapshotId(1), Seq(2)).unwrap();
    write(&mut engine, ONE, 3, 4, &[4]).unwrap();
    engine.delete_snapshot(ONE, SnapshotId(1)).unwrap();
    while engine.fold().unwrap() {}
    sync(&mut engine);
    engine.finish_checkpoint(before_the_copy.run()).unwrap();
    write(&mut engine, ONE, 5, 16, &[5; 16]).unwrap();
    engine.commit().unwrap();
    let (_, mut engine) = restart(&dir);
    assert_eq!(read(&mut engine, ONE, 0, 32), [vec![1; 4], vec![4], vec![1; 11], vec![5; 16]].concat());
}
