//! Which blocks have data, compared with what is read.

use crate::common::*;
use bytes::Bytes;
use proptest::prelude::*;
use quoin_disk::MemDir;
use quoin_store::{Engine, Error, View};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{Seq, SnapshotId};

/// More than a chunk of a layer, and more than one of a map.
const EXTENTS: u64 = 1100;
const SEGMENT: u64 = EXTENTS * EXTENT;
const BLOCKS: u64 = EXTENTS * 16;

/// The states of all blocks from `first` on, from as many answers as it takes.
fn states(engine: &Engine, since: Option<u64>, first: u64, count: u64) -> Vec<BlockState> {
    let mut states = Vec::new();
    while (states.len() as u64) < count {
        let (at, left) = (first + states.len() as u64, count - states.len() as u64);
        let runs = engine.block_runs(ONE, since.map(SnapshotId), at * 4096, left * 4096).unwrap();
        assert!(!runs.is_empty() && runs.len() <= 4096);
        assert!(runs.windows(2).all(|pair| pair[0].state != pair[1].state), "{runs:?}");
        runs.iter().for_each(|run| states.extend(vec![run.state; run.blocks as usize]));
    }
    assert_eq!(states.len() as u64, count);
    states
}

fn runs(list: &[(u32, BlockState)]) -> Vec<BlockRun> {
    list.iter().map(|(blocks, state)| BlockRun { blocks: *blocks, state: *state }).collect()
}

#[test]
fn data_zeros_and_holes_are_told_apart() {
    use BlockState::{Data, Hole, Zero};
    let (dir, mut engine) = disk_with(400, SEGMENT);
    let whole = |engine: &Engine| engine.block_runs(ONE, None, 0, SEGMENT).unwrap();
    assert_eq!(whole(&engine), runs(&[(BLOCKS as u32, Hole)]));
    write(&mut engine, ONE, 1, 4, &[7; 12]).unwrap();
    checkpoint(&mut engine);
    write(&mut engine, ONE, 2, 16, &[7; 8]).unwrap();
    engine.zero(ONE, Seq(3), 6 * 4096, 4096).unwrap();
    let expected =
        runs(&[(4, Zero), (2, Data), (1, Zero), (17, Data), (8, Zero), (BLOCKS as u32 - 32, Hole)]);
    assert_eq!(whole(&engine), expected, "before it is written to the map");
    checkpoint(&mut engine);
    assert_eq!(whole(&engine), expected, "after");
    let (_, engine) = restart(&dir);
    assert_eq!(whole(&engine), expected, "after a restart");
    assert_eq!(engine.block_runs(ONE, None, 5 * 4096, 2 * 4096).unwrap(), runs(&[(1, Data), (1, Zero)]));
}

#[test]
fn trimmed_extents_are_holes_again() {
    let (_, mut engine) = disk_with(400, SEGMENT);
    for extent in 0..3 {
        write(&mut engine, ONE, extent + 1, extent * 16, &[7; 16]).unwrap();
    }
    engine.zero(ONE, Seq(4), EXTENT, EXTENT).unwrap();
    let told = engine.block_runs(ONE, None, 0, 3 * EXTENT).unwrap();
    assert_eq!(told, runs(&[(16, BlockState::Data), (16, BlockState::Hole), (16, BlockState::Data)]));
}

#[test]
fn changes_since_a_snapshot_are_reported_by_extent() {
    let (_, mut engine) = disk_with(400, SEGMENT);
    for extent in 0..2 {
        write(&mut engine, ONE, extent + 1, extent * 16, &[7; 16]).unwrap();
    }
    engine.create_snapshot(ONE, SnapshotId(5), Seq(3)).unwrap();
    assert_eq!(
        engine.block_runs(ONE, Some(SnapshotId(5)), 0, SEGMENT).unwrap(),
        runs(&[(BLOCKS as u32, BlockState::Unchanged)])
    );
    write(&mut engine, ONE, 4, 17, &[8]).unwrap();
    engine.zero(ONE, Seq(5), 0, EXTENT).unwrap();
    engine.zero(ONE, Seq(6), 900 * EXTENT, 200 * EXTENT).unwrap();
    write(&mut engine, ONE, 7, 1050 * 16, &[8]).unwrap();
    let changed = |engine: &Engine| -> Vec<u64> {
        let states = states(engine, Some(5), 0, BLOCKS);
        (0..EXTENTS).filter(|extent| states[*extent as usize * 16] == BlockState::Changed).collect()
    };
    assert_eq!(changed(&engine), [0, 1, 1050], "zeroing what was never written changes nothing");
    checkpoint(&mut engine);
    assert_eq!(changed(&engine), [0, 1, 1050]);
    let lacks = engine.block_runs(ONE, Some(SnapshotId(6)), 0, EXTENT);
    assert!(matches!(lacks, Err(Error::UnknownSnapshot { .. })));
    engine.delete_snapshot(ONE, SnapshotId(5)).unwrap();
    let deleted = engine.block_runs(ONE, Some(SnapshotId(5)), 0, EXTENT);
    assert!(matches!(deleted, Err(Error::UnknownSnapshot { .. })));
}

#[test]
fn an_answer_is_bounded_and_never_empty() {
    let dir = MemDir::new();
    format(&dir, 1200);
    let mut engine = open(&dir);
    engine.create_replica(ONE, SEGMENT, Bytes::new()).unwrap();
    // Zeroes every other block, so that no two neighbours are alike.
    for extent in 0..300 {
        write(&mut engine, ONE, extent + 1, extent * 16, &[7; 16]).unwrap();
        checkpoint(&mut engine);
    }
    for block in (0..300 * 16).step_by(2) {
        engine.zero(ONE, Seq(301 + block / 2), block * 4096, 4096).unwrap();
        if block % 64 == 0 {
            checkpoint(&mut engine);
        }
    }
    let told = engine.block_runs(ONE, None, 0, SEGMENT).unwrap();
    assert_eq!(told.len(), 4096);
    assert_eq!(
        states(&engine, None, 0, BLOCKS).iter().filter(|state| **state == BlockState::Data).count(),
        2400
    );
    for (offset, length) in [(0, 0), (0, 100), (4096, SEGMENT), (SEGMENT, 4096)] {
        assert!(engine.block_runs(ONE, None, offset, length).is_err(), "{offset} {length}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// Holes and zeros must read as zeros, and blocks that differ from the snapshot must count as changed.
    #[test]
    fn reported_states_agree_with_reads(
        steps in proptest::collection::vec((0u64..8, 0u64..256, 1u64..40), 1..40),
    ) {
        let (_, mut engine) = disk_with(400, SEGMENT);
        let mut before: Option<Vec<u64>> = None;
        for (seq, (what, first, count)) in (1..).zip(steps) {
            match what {
                0..=3 => {
                    write(&mut engine, ONE, seq, first, &vec![seq; count.min(8) as usize]).unwrap();
                }
                4 | 5 => {
                    engine.zero(ONE, Seq(seq), first * 4096, count * 4096).unwrap();
                }
                6 if before.is_none() => {
                    engine.create_snapshot(ONE, SnapshotId(1), Seq(seq)).unwrap();
                    before = Some(read(&mut engine, ONE, 0, 256));
                }
                _ => {}
            }
            if seq % 2 == 0 {
                checkpoint(&mut engine);
            }
        }
        let now = read(&mut engine, ONE, 0, 256);
        for (value, state) in now.iter().zip(states(&engine, None, 0, 256)) {
            prop_assert_eq!(*value != 0, state == BlockState::Data);
        }
        if let Some(before) = before {
            let told = states(&engine, Some(1), 0, 256);
            for (index, state) in told.into_iter().enumerate() {
                prop_assert!(before[index] == now[index] || state == BlockState::Changed, "block {}", index);
            }
        }
    }
}

/// A longer answer is an invalid frame, which ends the session. Every copy would give the same one.
#[test]
fn an_answer_that_is_full_at_the_end_of_a_chunk_gets_no_run_for_the_next() {
    let (_, mut engine) = disk_with(400, SEGMENT);
    let (first, end) = (768 * 16, 1024 * 16);
    for (seq, block) in (1..).zip((first..end).step_by(2)) {
        write(&mut engine, ONE, seq, block, &[7]).unwrap();
        if seq % 64 == 0 {
            checkpoint(&mut engine);
        }
    }
    let (offset, length) = (first * 4096, SEGMENT - first * 4096);
    assert_eq!(engine.block_runs(ONE, None, offset, length).unwrap().len(), 4096);
    assert_eq!(engine.changes(ONE, View::Live, Seq::ZERO, offset, length).unwrap().len(), 4096);
}
