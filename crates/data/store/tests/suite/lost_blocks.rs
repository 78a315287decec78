//! L1: blocks that a replica records as lost.

use crate::common::*;
use quoin_store::{ExtentContent, ExtentOutcome, View};
use quoin_types::extent::Loss;
use quoin_types::{ExtentIndex, Seq};

const FIRST: ExtentIndex = ExtentIndex(0);

/// A peer's extent of sevens, without its third block.
fn incomplete() -> ExtentContent {
    let (checksums, data) = blocks(&[7; 16]);
    let whole = extent_of(FIRST, Seq(1), checksums.try_into().unwrap(), 0, data.slice(BLOCK..));
    ExtentContent { loss: Loss::of(1 << 2), ..whole }
}

#[test]
fn a_lost_block_outlasts_restarts_and_snapshots_until_it_is_overwritten() {
    let (dir, mut engine) = disk(8);
    // Its slot has the right data, which must not count.
    write(&mut engine, ONE, 1, 0, &[7; 16]).unwrap();
    engine.put_extent(ONE, incomplete(), 0).unwrap();
    sync(&mut engine);
    let (dir, mut engine) = restart(&dir);
    assert_eq!(try_read(&mut engine, ONE, 0, 16), Err(2));
    let snapshot = take_snapshot(&mut engine, 2);
    write(&mut engine, ONE, 3, 0, &[8]).unwrap();
    checkpoint_into_maps(&mut engine);
    let (_, mut engine) = restart(&dir);
    assert_eq!((read(&mut engine, ONE, 0, 2), try_read(&mut engine, ONE, 2, 1)), (vec![8, 7], Err(2)));
    write(&mut engine, ONE, 4, 2, &[9]).unwrap();
    assert_eq!(read(&mut engine, ONE, 0, 4), [8, 7, 9, 7]);
    assert_eq!(try_read_view(&mut engine, ONE, snapshot, 0, 16), Err(2));
    assert_eq!(read_view(&mut engine, snapshot, 3, 13), [7; 13]);
}

#[test]
fn a_peer_gets_the_blocks_that_are_left() {
    let (dir, mut engine) = disk(8);
    write(&mut engine, ONE, 1, 0, &[7, 7, 5, 7]).unwrap();
    checkpoint_into_maps(&mut engine);
    damage(&dir, "data", find(&dir, 5) + 9);
    let (_, mut engine) = restart(&dir);
    let plan = engine.read_extent(ONE, View::Live, FIRST).unwrap();
    let Ok(ExtentOutcome::Damaged { rest, .. }) = engine.finish_extent(plan) else {
        panic!("it is not noticed")
    };
    assert_eq!((rest.loss, rest.data), (Loss::of(1 << 2), blocks(&[7; 3]).1));
}

#[test]
fn a_write_to_an_extent_with_a_damaged_entry_leaves_only_its_other_blocks_lost() {
    let (dir, mut engine) = disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 20]).unwrap();
    checkpoint_into_maps(&mut engine);
    damage(&dir, "map.1", 4096 + 20);
    let (_, mut engine) = restart(&dir);
    write(&mut engine, ONE, 2, 1, &[2]).unwrap();
    assert_eq!(
        [0, 1, 2, 16].map(|block| try_read(&mut engine, ONE, block, 1)),
        [Err(0), Ok(vec![2]), Err(2), Ok(vec![1])]
    );
}

#[test]
fn a_bad_sector_is_not_taken_for_a_disk_that_cannot_be_read() {
    let (dir, mut engine) = disk(8);
    write(&mut engine, ONE, 1, 0, &[1, 2, 3]).unwrap();
    checkpoint_into_maps(&mut engine);
    let first = find(&dir, 1);
    let mut scrub = || {
        let job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
        let report = engine.finish_scrub(job);
        (report.damaged.len(), report.is_mostly_unreadable)
    };
    dir.add_bad_sector("data", first).unwrap();
    assert_eq!(scrub(), (1, false));
    (0..16).for_each(|block| dir.add_bad_sector("data", first + block * BLOCK as u64).unwrap());
    assert_eq!(scrub(), (1, true));
}

#[test]
fn data_in_memory_does_not_show_that_the_disk_can_be_read() {
    let (dir, mut engine) = disk(8);
    write(&mut engine, ONE, 1, 0, &[1, 2, 3]).unwrap();
    checkpoint_into_maps(&mut engine);
    let first = find(&dir, 1);
    write(&mut engine, ONE, 2, 0, &[4, 5, 6]).unwrap();
    sync(&mut engine);
    (0..16).for_each(|block| dir.add_bad_sector("data", first + block * BLOCK as u64).unwrap());
    let job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
    let report = engine.finish_scrub(job);
    assert_eq!((report.damaged.len(), report.is_mostly_unreadable), (0, true));
}
