//! Trim and write-zeroes of long ranges. Their cost depends on the data there, and they leave what resync needs (rule
//! S3).

use crate::common::*;
use bytes::Bytes;
use proptest::prelude::*;
use quoin_disk::MemDir;
use quoin_store::{Engine, View};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{ExtentIndex, ReplicaId, Seq, SnapshotId};
use std::collections::BTreeMap;

/// How many extents have their map entries in one part, which gets its blocks at once.
const PART: u64 = 1024;
const WHOLE_SEGMENT: u64 = 16 << 30;

fn disk_of(segment_bytes: u64) -> (MemDir, Engine) {
    let (dir, mut engine) = disk_with(256, segment_bytes);
    checkpoint(&mut engine);
    (dir, engine)
}

fn changed(engine: &Engine, view: View, since: u64) -> Vec<(u64, u64)> {
    let list = engine.changed_since(ONE, view, Seq(since), ExtentIndex(0), 10_000).unwrap();
    list.into_iter().map(|(extent, version)| (u64::from(extent.0), version.0)).collect()
}

#[test]
fn zeroing_unwritten_extents_costs_nothing() {
    let (dir, mut engine) = disk_of(WHOLE_SEGMENT);
    write(&mut engine, ONE, 1, 0, &[1]).unwrap();
    engine.create_snapshot(ONE, SnapshotId(1), Seq(2)).unwrap();
    checkpoint(&mut engine);
    let (before, space) = (engine.statistics(), engine.space());
    for seq in 3..=100 {
        engine.zero(ONE, Seq(seq), PART * EXTENT, WHOLE_SEGMENT - PART * EXTENT).unwrap();
    }
    checkpoint(&mut engine);
    let now = engine.statistics();
    assert_eq!((now.entries_stored, now.records - before.records), (before.entries_stored, 98));
    assert!(now.journal_bytes - before.journal_bytes <= 8192);
    assert_eq!((engine.space(), engine.snapshots(ONE).unwrap()[0].extents_kept), (space, 0));
    for engine in [&engine, &restart(&dir).1] {
        assert_eq!(engine.replica(ONE).unwrap().position, Seq(100));
        assert_eq!(changed(engine, View::Live, 0), [(0, 1)]);
        let hole = BlockRun { blocks: ((WHOLE_SEGMENT - EXTENT) >> 12) as u32, state: BlockState::Hole };
        assert_eq!(engine.block_runs(ONE, None, EXTENT, WHOLE_SEGMENT - EXTENT).unwrap(), [hole]);
    }
}

#[test]
fn zeroing_frees_data_and_changes_nothing_else() {
    let (dir, mut engine) = disk_of(WHOLE_SEGMENT);
    let written = [0, 3, PART - 1, PART, 7 * PART + 5, 200 * PART];
    for (seq, extent) in (1..).zip(written) {
        write(&mut engine, ONE, seq, extent * 16, &[seq; 16]).unwrap();
    }
    engine.zero(ONE, Seq(7), 3 * EXTENT, EXTENT).unwrap();
    checkpoint(&mut engine);
    let before = engine.statistics().entries_stored;
    engine.zero(ONE, Seq(8), EXTENT, WHOLE_SEGMENT - EXTENT).unwrap();
    let expected = [0, 3, PART - 1, PART, 7 * PART + 5, 200 * PART].into_iter().zip([1, 7, 8, 8, 8, 8]);
    let expected: Vec<(u64, u64)> = expected.collect();
    assert_eq!(changed(&engine, View::Live, 0), expected);
    assert!(engine.space().freeing_bytes > 0, "a caller that needs space should wait for it");
    checkpoint(&mut engine);
    assert_eq!(engine.statistics().entries_stored - before, 4);
    assert_eq!((used_extents(&engine), engine.replica(ONE).unwrap().extents_allocated), (1, 1));
    assert_sound(&dir);
    assert_eq!(changed(&restart(&dir).1, View::Live, 0), expected);
}

/// S3: a joining replica may not have the data yet that a live trim removes. If it then pulls the state before the
/// trim, the extent must not get its old version. Otherwise a third replica would not learn of the trim.
#[test]
fn s3_a_live_trim_is_not_undone_by_an_older_pull() {
    let (_, mut engine) = disk_of(64 * EXTENT);
    engine.zero(ONE, Seq(20), 0, 64 * EXTENT).unwrap();
    assert_eq!(changed(&engine, View::Live, 0), []);
    let (sums, data) = blocks(&[7; 16]);
    let sums: [u32; 16] = sums.try_into().unwrap();
    engine.put_extent(ONE, extent_of(ExtentIndex(3), Seq(5), sums, 0, data), u16::MAX).unwrap();
    assert_eq!(read(&mut engine, ONE, 48, 16), [0; 16]);
    assert_eq!(changed(&engine, View::Live, 0), [(3, 20)]);
}

/// S3: a joining replica may also pull data beyond its own position. The writes that follow must not make that look
/// older.
#[test]
fn s3_an_extent_pulled_ahead_keeps_its_version() {
    let (_, mut engine) = disk_of(64 * EXTENT);
    engine.put_extent(ONE, extent_of(ExtentIndex(0), Seq(9), [0; 16], u16::MAX, Bytes::new()), 0).unwrap();
    write(&mut engine, ONE, 6, 3, &[6]).unwrap();
    engine.zero(ONE, Seq(7), 3 * BLOCK as u64, BLOCK as u64).unwrap();
    engine.zero(ONE, Seq(9), 0, EXTENT).unwrap();
    assert_eq!(changed(&engine, View::Live, 0), [(0, 9)]);
}

/// Zeroing parts of extents, or extents that a snapshot keeps, takes several records. If copies found only some of them
/// after a loss of power, they would report the same position, and differ.
#[test]
fn a_loss_of_power_leaves_all_of_a_trim_or_nothing_of_it() {
    const EXTENTS: u64 = 40;
    for has_snapshot in [false, true] {
        let (dir, mut engine) = disk_of(64 * EXTENT);
        for extent in 0..EXTENTS {
            write(&mut engine, ONE, extent + 1, extent * 16, &[extent + 1; 2]).unwrap();
        }
        if has_snapshot {
            engine.create_snapshot(ONE, SnapshotId(1), Seq(EXTENTS + 1)).unwrap();
        }
        checkpoint(&mut engine);
        // Makes the border between two records that between two sectors.
        engine.put_meta(ONE, Bytes::from(vec![0; 320]), None).unwrap();
        let offset = BLOCK as u64;
        engine.zero(ONE, Seq(EXTENTS + 2), offset, (EXTENTS - 1) * EXTENT).unwrap();
        engine.commit().unwrap();
        let mut found = [0; 2];
        for seed in 0..200 {
            let mut engine = open(&dir.crash(seed));
            let is_zeroed = engine.replica(ONE).unwrap().position == Seq(EXTENTS + 2);
            found[usize::from(is_zeroed)] += 1;
            for extent in 0..EXTENTS {
                let (first, second) = (!is_zeroed || extent == 0, !is_zeroed || extent == EXTENTS - 1);
                let expected = [first, second].map(|is_there| if is_there { extent + 1 } else { 0 });
                assert_eq!(read(&mut engine, ONE, extent * 16, 2), expected, "extent {extent}, seed {seed}");
            }
        }
        assert!(found.iter().all(|times| *times > 20), "{found:?}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(u64),
    Zero(u64, u64),
    Snapshot,
    Sync,
    Apply,
    Checkpoint,
    Restart,
    PowerLoss(u64),
}

/// Extents near the borders of the map's parts, and far from them.
fn extents() -> impl Strategy<Value = u64> {
    prop_oneof![0..3u64, PART - 2..PART + 3, 2 * PART - 2..2 * PART + 3, Just(2500), 2998..3000u64]
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => extents().prop_map(Step::Write),
        6 => (extents(), extents()).prop_map(|(one, other)| Step::Zero(one.min(other), one.max(other))),
        1 => Just(Step::Snapshot),
        3 => Just(Step::Sync),
        2 => Just(Step::Apply),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Restart),
        1 => any::<u64>().prop_map(Step::PowerLoss),
    ]
}

/// For each extent that was ever written: the number in its first block, and its version.
type Model = BTreeMap<u64, (u64, u64)>;

fn check_against(engine: &mut Engine, view: View, model: &Model) {
    let expected: Vec<(u64, u64)> = model.iter().map(|(extent, (_, version))| (*extent, *version)).collect();
    assert_eq!(changed(engine, view, 0), expected);
    for (extent, (value, _)) in model {
        assert_eq!(read_view(engine, view, extent * 16, 2), [*value, 0], "extent {extent} in {view:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// Long ranges over several parts of the map, at every stage of their way to the disk.
    #[test]
    fn long_ranges_equal_single_extents(
        steps in proptest::collection::vec(steps(), 1..60),
    ) {
        let (mut dir, mut engine) = disk_of(3000 * EXTENT);
        let (mut model, mut snapshots) = (Model::new(), BTreeMap::<u64, Model>::new());
        for (seq, step) in (1..).zip(steps) {
            match step {
                Step::Write(extent) => {
                    write(&mut engine, ONE, seq, extent * 16, &[seq]).unwrap();
                    model.insert(extent, (seq, seq));
                }
                Step::Zero(first, last) => {
                    engine.zero(ONE, Seq(seq), first * EXTENT, (last + 1 - first) * EXTENT).unwrap();
                    let with_data = model.range_mut(first..=last).filter(|(_, (value, _))| *value != 0);
                    with_data.for_each(|(_, it)| *it = (0, seq));
                }
                Step::Snapshot => {
                    engine.create_snapshot(ONE, SnapshotId(seq), Seq(seq)).unwrap();
                    snapshots.insert(seq, model.clone());
                }
                Step::Sync => sync_if_needed(&mut engine),
                Step::Apply => {
                    sync_if_needed(&mut engine);
                    // Reads happen while a job is in progress.
                    let job = engine.start_apply();
                    check_against(&mut engine, View::Live, &model);
                    if let Some(job) = job {
                        let done = job.run();
                        check_against(&mut engine, View::Live, &model);
                        engine.finish_apply(done).unwrap();
                    }
                }
                Step::Checkpoint => checkpoint(&mut engine),
                Step::Restart => {
                    engine.commit().unwrap();
                    assert_sound(&dir);
                    (dir, engine) = restart(&dir);
                }
                Step::PowerLoss(seed) => {
                    sync_if_needed(&mut engine);
                    dir = dir.crash(seed);
                    engine = open(&dir);
                }
            }
            check_against(&mut engine, View::Live, &model);
        }
        for (snapshot, model) in &snapshots {
            check_against(&mut engine, View::Snapshot(SnapshotId(*snapshot)), model);
        }
        let written: u64 = model.values().filter(|(value, _)| *value != 0).count() as u64;
        checkpoint(&mut engine);
        if snapshots.is_empty() {
            assert_eq!((used_extents(&engine), engine.replica(ONE).unwrap().extents_allocated), (written, written));
        }
        engine.drop_replica(ReplicaId(1)).unwrap();
        checkpoint(&mut engine);
        checkpoint(&mut engine);
        assert_eq!(used_extents(&engine), 0);
    }
}

fn sync_if_needed(engine: &mut Engine) {
    engine.commit().unwrap();
    if let Some(job) = engine.start_sync() {
        engine.finish_sync(job.run()).unwrap();
    }
}

#[test]
fn erasing_leaves_a_version_even_without_data_and_takes_no_slot() {
    let (dir, mut engine) = disk_of(WHOLE_SEGMENT);
    write(&mut engine, ONE, 1, 16, &[1; 16]).unwrap();
    engine.create_snapshot(ONE, SnapshotId(1), Seq(2)).unwrap();
    write(&mut engine, ONE, 3, 32, &[3; 16]).unwrap();
    engine.erase(ONE, Seq(4), 0, 128 * EXTENT).unwrap();
    assert!(engine.erase(ONE, Seq(5), 0, 129 * EXTENT).is_err());
    checkpoint(&mut engine);
    assert_sound(&dir);
    for engine in [&mut engine, &mut restart(&dir).1] {
        assert_eq!(changed(engine, View::Live, 0), (0..128).map(|extent| (extent, 4)).collect::<Vec<_>>());
        assert_eq!(changed(engine, View::Snapshot(SnapshotId(1)), 0), [(1, 1)]);
        assert_eq!((read(engine, ONE, 0, 48), used_extents(engine)), (vec![0; 48], 1));
    }
}
