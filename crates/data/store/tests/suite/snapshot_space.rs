//! The figures for snapshots, compared with what deleting them really frees.

use crate::common::*;
use bytes::Bytes;
use proptest::prelude::*;
use quoin_disk::MemDir;
use quoin_store::{Engine, View};
use quoin_types::{ExtentIndex, Seq, SnapshotId};

/// A few extents, in two chunks of a layer.
const EXTENTS: [u64; 6] = [0, 1, 2, 127, 128, 129];

#[derive(Clone, Debug)]
enum Op {
    Write(usize),
    Trim(usize),
    /// A resync brings an extent from so many writes ago, which belongs to the snapshots since then as well.
    Late(usize, u64),
    Snapshot,
    Delete(prop::sample::Index),
    Fold,
    Restart,
    /// Fills the engine's cache of the figures.
    Ask,
}

fn ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        10 => (0..EXTENTS.len()).prop_map(Op::Write),
        2 => (0..EXTENTS.len()).prop_map(Op::Trim),
        1 => (0..EXTENTS.len(), 1..10u64).prop_map(|(extent, age)| Op::Late(extent, age)),
        5 => Just(Op::Snapshot),
        2 => any::<prop::sample::Index>().prop_map(Op::Delete),
        2 => Just(Op::Fold),
        1 => Just(Op::Restart),
        6 => Just(Op::Ask),
    ]
}

fn run(ops: &[Op]) -> (MemDir, Engine) {
    let mut dir = MemDir::new();
    format(&dir, 200);
    let mut engine = open(&dir);
    engine.create_replica(ONE, 130 * EXTENT, Bytes::new()).unwrap();
    sync(&mut engine);
    for (seq, op) in (1..).zip(ops) {
        match *op {
            Op::Write(extent) => drop(write(&mut engine, ONE, seq, EXTENTS[extent] * 16, &[seq]).unwrap()),
            Op::Trim(extent) => drop(engine.zero(ONE, Seq(seq), EXTENTS[extent] * EXTENT, EXTENT).unwrap()),
            Op::Late(extent, age) => {
                let (extent, version) =
                    (ExtentIndex(EXTENTS[extent] as u32), Seq(seq.saturating_sub(age).max(1)));
                let (sums, data) = blocks(&[seq; 16]);
                engine
                    .put_extent(ONE, extent_of(extent, version, sums.try_into().unwrap(), 0, data), 0)
                    .unwrap();
            }
            Op::Snapshot => drop(engine.create_snapshot(ONE, SnapshotId(seq), Seq(seq)).unwrap()),
            Op::Delete(index) => {
                let all = engine.snapshots(ONE).unwrap();
                if !all.is_empty() {
                    engine.delete_snapshot(ONE, index.get(&all).id).unwrap();
                }
            }
            Op::Fold => drop(engine.fold().unwrap()),
            Op::Restart => (dir, engine) = restart(&dir),
            Op::Ask => drop(engine.replica_space(ONE).unwrap()),
        }
        sync(&mut engine);
    }
    (dir, engine)
}

/// The extents of the disk that are in use after these snapshots are deleted, on a copy of it.
fn used_without(dir: &MemDir, snapshots: &[SnapshotId]) -> u64 {
    let (_, mut engine) = restart(dir);
    for snapshot in snapshots {
        engine.delete_snapshot(ONE, *snapshot).unwrap();
    }
    while engine.fold().unwrap() {}
    checkpoint(&mut engine);
    used_extents(&engine)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn deleting_a_snapshot_frees_what_was_predicted(ops in prop::collection::vec(ops(), 0..60)) {
        let (dir, mut engine) = run(&ops);
        let space = engine.replica_space(ONE).unwrap();
        prop_assert_eq!(&restart(&dir).1.replica_space(ONE).unwrap(), &space);
        let used = used_without(&dir, &[]);
        for snapshot in &space.snapshots {
            prop_assert_eq!(snapshot.freed, used - used_without(&dir, &[snapshot.id]), "{:?}", snapshot);
            let differs = |extent: &u64| {
                let then = read_view(&mut engine, View::Snapshot(snapshot.id), extent * 16, 1);
                then != [0] && then != read_view(&mut engine, View::Live, extent * 16, 1)
            };
            prop_assert!(EXTENTS.into_iter().filter(differs).count() as u64 <= snapshot.changed);
        }
        let all: Vec<SnapshotId> = space.snapshots.iter().map(|snapshot| snapshot.id).collect();
        prop_assert_eq!(space.used - space.kept, used_without(&dir, &all));
    }
}
