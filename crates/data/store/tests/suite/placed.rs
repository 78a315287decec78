//! Whole extents are written once, straight to new slots, and are as safe as data that goes through the journal.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, ExtentOutcome, Lsn, ReadOutcome, View};
use quoin_types::{ExtentIndex, ReplicaId, Seq};
use std::sync::Arc;

/// A disk with nothing to sync.
fn synced_disk(extents: u64) -> (MemDir, Engine) {
    let (dir, mut engine) = disk(extents);
    sync(&mut engine);
    (dir, engine)
}

/// Overwrites half of a block, as if the rest of a write had not reached the device.
fn tear(dir: &MemDir, at: u64) {
    overwrite(dir, "data", at, &[0xee; 2048]);
}

fn reopened(dir: &MemDir) -> (Engine, Lsn) {
    let (engine, opened) = try_open(Arc::new(dir.process_crash()), 1).unwrap();
    (engine, opened.end)
}

#[test]
fn whole_extents_are_written_once() {
    let (dir, mut engine) = synced_disk(64);
    let before = engine.statistics();
    write(&mut engine, ONE, 1, 8, &[1; 24]).unwrap();
    let expected = [[0; 8].as_slice(), &[1; 24], &[0; 8]].concat();
    assert_eq!(read(&mut engine, ONE, 0, 40), expected);
    sync(&mut engine);
    let after = engine.statistics();
    assert_eq!(after.placed_bytes - before.placed_bytes, EXTENT);
    assert_eq!(after.data_bytes - before.data_bytes, EXTENT + EXTENT / 2);
    assert_eq!(after.payload_bytes - before.payload_bytes, EXTENT + EXTENT / 2);
    assert!(after.journal_bytes - before.journal_bytes < EXTENT / 2 + 2 * BLOCK as u64);
    assert_eq!(read(&mut engine, ONE, 0, 40), expected);
    assert_eq!(reopened(&dir).1, Lsn(2));
}

/// A write of zeros takes space like any other, but only one block of each extent is written. What the slot contained
/// before does not matter.
#[test]
fn zeros_take_slots_and_little_time() {
    let (dir, mut engine) = synced_disk(2);
    write(&mut engine, ONE, 1, 0, &[9; 16]).unwrap();
    write(&mut engine, ONE, 2, 16, &[9; 16]).unwrap();
    checkpoint(&mut engine);
    engine.zero(ONE, Seq(3), 0, 2 * EXTENT).unwrap();
    checkpoint(&mut engine);
    assert_eq!(used_extents(&engine), 0);
    let before = engine.statistics();
    write(&mut engine, ONE, 4, 0, &[0; 24]).unwrap();
    assert_eq!((read(&mut engine, ONE, 0, 32), used_extents(&engine)), (vec![0; 32], 2));
    sync(&mut engine);
    let after = engine.statistics();
    assert_eq!(after.placed_bytes - before.placed_bytes, BLOCK as u64);
    assert_eq!(after.data_bytes - before.data_bytes, (1 + 8) * BLOCK as u64);
    write(&mut engine, ONE, 5, 5, &[5]).unwrap();
    let expected = [[0; 5].as_slice(), &[5], &[0; 26]].concat();
    sync(&mut engine);
    for _ in 0..2 {
        assert_eq!(read(&mut engine, ONE, 0, 32), expected);
        engine = reopened(&dir).0;
    }
    assert_eq!(used_extents(&engine), 2);
    assert_sound(&dir);
}

/// E1: the old slot keeps the old data until the record is durable. By then the new slot has the new data.
#[test]
fn the_old_slot_stays_as_it_was() {
    let (dir, mut engine) = synced_disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    checkpoint(&mut engine);
    let old = find(&dir, 1);
    write(&mut engine, ONE, 2, 0, &[2; 16]).unwrap();
    assert_eq!(read(&mut engine, ONE, 0, 16), [2; 16]);
    engine.commit().unwrap();
    assert_eq!((find(&dir, 1), read(&mut engine, ONE, 0, 16)), (old, vec![2; 16]));
    for seed in 0..40 {
        let (mut engine, opened) = try_open(Arc::new(dir.crash(seed)), 2).unwrap();
        let expected = if opened.end == Lsn(3) { 2 } else { 1 };
        assert_eq!(read(&mut engine, ONE, 0, 16), [expected; 16]);
    }
    assert_eq!(sync_only(&mut engine), Lsn(3));
    for seed in 0..40 {
        let (mut engine, _) = try_open(Arc::new(dir.crash(seed)), 2).unwrap();
        assert_eq!(read(&mut engine, ONE, 0, 16), [2; 16]);
    }
}

/// E2: when an extent is rewritten, its old slot is not reused before a checkpoint past that, nor during a read.
#[test]
fn the_old_slot_waits_for_the_checkpoint_and_for_reads() {
    let (dir, mut engine) = synced_disk(3);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    checkpoint(&mut engine);
    let mut plan = engine.read(ONE, View::Live, 0, EXTENT).unwrap();
    write(&mut engine, ONE, 2, 0, &[2; 16]).unwrap();
    sync(&mut engine);
    write(&mut engine, ONE, 3, 16, &[3; 16]).unwrap();
    // No slot is left for a new copy, so the data goes through the journal to the old one.
    write(&mut engine, ONE, 4, 0, &[4; 16]).unwrap();
    assert!(matches!(write(&mut engine, ONE, 5, 32, &[5]), Err(Error::NoSpace)));
    sync(&mut engine);
    find(&dir, 1);
    checkpoint(&mut engine);
    assert!(matches!(write(&mut engine, ONE, 5, 32, &[5]), Err(Error::NoSpace)));
    plan.run();
    let ReadOutcome::Data { data, .. } = engine.finish_read(plan).unwrap() else { panic!("no data") };
    assert!(data == block(1).repeat(16));
    write(&mut engine, ONE, 5, 32, &[5]).unwrap();
    sync(&mut engine);
    assert_eq!(read(&mut engine, ONE, 0, 34)[14..], [[4; 2].as_slice(), &[3; 16], &[5, 0]].concat());
    let (mut engine, _) = reopened(&dir);
    assert_eq!(read(&mut engine, ONE, 0, 34)[14..], [[4; 2].as_slice(), &[3; 16], &[5, 0]].concat());
}

/// E4: the journal ends before a record whose placed data did not reach the device.
#[test]
fn torn_data_outside_of_the_journal_ends_it() {
    let (dir, mut engine) = synced_disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    sync(&mut engine);
    write(&mut engine, ONE, 2, 0, &[2; 16]).unwrap();
    write(&mut engine, ONE, 3, 20, &[3]).unwrap();
    engine.commit().unwrap();
    tear(&dir, find(&dir, 2));
    let (mut engine, end) = reopened(&dir);
    assert_eq!((end, read(&mut engine, ONE, 0, 32)), (Lsn(2), [[1; 16], [0; 16]].concat()));
    // The next write takes its place, and its slots.
    write(&mut engine, ONE, 2, 0, &[4; 16]).unwrap();
    sync(&mut engine);
    assert_eq!(read(&mut engine, ONE, 0, 16), [4; 16]);
}

/// E4: a block may have the data of a later record, whole or torn, because that record is applied again.
#[test]
fn a_block_of_a_later_record_is_not_damage() {
    let (dir, mut engine) = synced_disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    engine.commit().unwrap();
    write(&mut engine, ONE, 2, 3, &[2, 2]).unwrap();
    sync_only(&mut engine);
    apply(&mut engine);
    let unfinished = engine.start_checkpoint(true).unwrap();
    while unfinished.step().is_some() {}
    let at = find(&dir, 2);
    // No later batch reports all of this as durable, so recovery has to check it.
    remove_summaries(&dir);
    let expected = [[1; 3].as_slice(), &[2; 2], &[1; 11]].concat();
    let (mut engine, end) = reopened(&dir);
    assert_eq!((end, read(&mut engine, ONE, 0, 16)), (Lsn(3), expected.clone()));
    tear(&dir, at);
    let (mut engine, end) = reopened(&dir);
    assert_eq!((end, read(&mut engine, ONE, 0, 16)), (Lsn(3), expected));
    tear(&dir, at - BLOCK as u64);
    assert_eq!(reopened(&dir).1, Lsn(1));
}

/// Recovery does not read data again that a batch reports as durable. Reads find damage to it.
#[test]
fn damage_to_durable_placed_data_is_named_by_reads() {
    let (dir, mut engine) = synced_disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    sync(&mut engine);
    write(&mut engine, ONE, 2, 16, &[2]).unwrap();
    engine.commit().unwrap();
    tear(&dir, find(&dir, 1) + 5 * BLOCK as u64);
    let (mut engine, end) = reopened(&dir);
    assert_eq!(end, Lsn(3));
    assert_eq!(try_read(&mut engine, ONE, 0, 16), Err(5));
    assert_eq!(read(&mut engine, ONE, 16, 1), [2]);
}

/// No batch reports the last writes of an idle disk as durable, and the lost checkpoint has freed the slot of the first.
#[test]
fn flushed_writes_survive_the_loss_of_the_checkpoint_after_them() {
    let (dir, mut engine) = clean_disk(8);
    write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
    let freed = find(&dir, 1);
    write(&mut engine, ONE, 2, 0, &[2; 16]).unwrap();
    checkpoint(&mut engine);
    assert_eq!(used_extents(&engine), 1);
    overwrite(&dir, "data", freed, &block(0));
    damage_last_checkpoint(&dir);
    assert_eq!(read(&mut reopened(&dir).0, ONE, 0, 16), [2; 16]);
}

/// While a volume grows, a peer may already have extents that this replica does not.
#[test]
fn an_extent_past_the_end_gets_no_slot() {
    let (_, mut engine) = disk(8);
    let (_, data) = blocks(&[7; 16]);
    for extent in [64, 100_000, u32::MAX] {
        assert!(engine.place_extent(ONE, ExtentIndex(extent), Seq(1), 0, &data).unwrap().is_none());
    }
    assert_eq!(used_extents(&engine), 0);
}

#[test]
fn a_put_extent_goes_to_a_new_slot() {
    let (dir, mut engine) = synced_disk(8);
    write(&mut engine, ONE, 1, 0, &[1, 1]).unwrap();
    checkpoint(&mut engine);
    let (sums, data) = blocks(&[7, 8]);
    let mut checksums = [0; 16];
    (checksums[3], checksums[9]) = (sums[0], sums[1]);
    let zero_mask = !(1 << 3 | 1 << 9);
    let before = engine.statistics();
    let place = engine.place_extent(ONE, ExtentIndex(0), Seq(9), zero_mask, &data).unwrap().unwrap();
    run_places(&mut engine).unwrap();
    engine.put_placed_extent(ONE, ExtentIndex(0), Seq(9), &checksums, zero_mask, place).unwrap();
    let check = |engine: &mut Engine| {
        let mut plan = engine.read_extent(ONE, View::Live, ExtentIndex(0)).unwrap();
        plan.run();
        let ExtentOutcome::Data(content) = engine.finish_extent(plan).unwrap() else { panic!("no data") };
        assert!(content.data == [block(7), block(8)].concat() && content.zero_mask == zero_mask);
        assert_eq!((content.version, engine.replica(ONE).unwrap().extents_allocated), (Seq(9), 1));
    };
    check(&mut engine);
    sync_only(&mut engine);
    assert_eq!(engine.statistics().placed_bytes - before.placed_bytes, 2 * BLOCK as u64);
    find(&dir, 1);
    check(&mut engine);
    check(&mut reopened(&dir).0);
    apply(&mut engine);
    check(&mut engine);
    assert_eq!(engine.space().used_bytes, 2 * EXTENT);
    checkpoint(&mut engine);
    assert_eq!(engine.space().used_bytes, EXTENT);
}

#[test]
fn a_failure_to_place_or_to_sync_it_poisons() {
    for (operation, effect) in [
        (Operation::Write, Effect::InputOutput),
        (Operation::Write, Effect::Half),
        (Operation::Sync, Effect::InputOutput),
    ] {
        let memory = MemDir::new();
        format(&memory, 8);
        let dir = FaultyDir::new(memory.clone());
        let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
        engine.create_replica(ONE, 8 * EXTENT, Bytes::new()).unwrap();
        write(&mut engine, ONE, 1, 0, &[1; 16]).unwrap();
        sync(&mut engine);
        dir.inject(Fault { operation, name_prefix: "data".into(), after: 0, times: 1, effect });
        let failed = write(&mut engine, ONE, 2, 0, &[2; 16]).is_err()
            || engine.commit().is_err()
            || engine.start_sync().is_some_and(|job| engine.finish_sync(job.run()).is_err());
        assert!(failed && matches!(engine.commit(), Err(Error::Poisoned { .. })));
        let mut engine = open(&memory.crash(1));
        assert!([[1; 16], [2; 16]].contains(&read(&mut engine, ONE, 0, 16).try_into().unwrap()));
    }
}

/// Takes crash images at every sync of a run, and between them, with unsynced data torn. Everything durable must be
/// there, and of the rest a prefix.
#[test]
fn every_sync_of_a_run_may_be_the_last() {
    // `QUOIN_SEED_FROM` and `QUOIN_SEEDS` choose other runs.
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first: u64 = number("QUOIN_SEED_FROM", 0);
    for run in first..first + number("QUOIN_SEEDS", 6) {
        let (dir, mut engine) = synced_disk(40);
        let mut states: Vec<Vec<u64>> = vec![vec![0; 96], vec![0; 96]];
        let mut losses = Losses::of(&dir, run.wrapping_mul(1000));
        for step in 1..=60u64 {
            let mut state = states[states.len() - 1].clone();
            let (first, count) = match (step * 7 + run) % 5 {
                0 | 1 => ((step * 5 + run) % 6 * 16, 16),
                2 => ((step + run) % 5 * 16, 24),
                3 => (step * 11 % 90, 5),
                _ => ((step * 3 + run) % 4 * 16 + 9, 30),
            };
            write(&mut engine, ONE, step, first, &vec![step; count as usize]).unwrap();
            state[first as usize..(first + count) as usize].fill(step);
            states.push(state);
            match (step + run) % 7 {
                0 | 3 => drop(engine.commit().unwrap()),
                1 => drop(sync_only(&mut engine)),
                2 => drop(sync(&mut engine)),
                4 => losses.during_checkpoint(&mut engine),
                5 => losses.during_sync(&mut engine),
                _ => {}
            }
            losses.now(&engine);
        }
        for (image, durable) in losses.images {
            let (mut engine, opened) = try_open(Arc::new(image), 2).unwrap();
            assert!(opened.end >= durable && opened.damaged.is_empty());
            assert_eq!(read(&mut engine, ONE, 0, 96), states[opened.end.0 as usize]);
        }
    }
}

#[test]
fn under_a_limit_replicas_take_turns_with_one_short_job() {
    const TWO: ReplicaId = ReplicaId(2);
    let (_, mut engine) = synced_disk(64);
    engine.create_replica(TWO, 4 * EXTENT, Bytes::new()).unwrap();
    engine.limit_placing(Some(0));
    let long = begin_write(&mut engine, ONE, 1, 0, &[1; 256]).unwrap().unwrap();
    let short = begin_write(&mut engine, TWO, 1, 0, &[2; 16]).unwrap().unwrap();
    let mut extents = Vec::new();
    while !engine.is_placed(short) {
        let jobs: Vec<_> = std::iter::from_fn(|| engine.start_place()).collect();
        extents.push(jobs.iter().map(|job| job.bytes() / EXTENT).collect::<Vec<_>>());
        jobs.into_iter().for_each(|job| engine.finish_place(job.run()).unwrap());
        engine.check_invariants();
    }
    assert_eq!(extents, [vec![4], vec![1], vec![0, 4]], "the job without data is a sync");
    assert!(!engine.is_placed(long));
}

#[test]
fn pulled_extents_share_a_job_while_the_device_is_busy() {
    let (_, mut engine) = synced_disk(64);
    let (data, mut jobs) = (Bytes::from(vec![1; EXTENT as usize]), Vec::new());
    for extent in 0..7 {
        engine.place_extent(ONE, ExtentIndex(extent), Seq(1), 0, &data).unwrap().unwrap();
        jobs.extend(engine.start_place());
    }
    assert_eq!(jobs.iter().map(|job| job.bytes() / EXTENT).collect::<Vec<_>>(), [1, 4]);
    jobs.into_iter().for_each(|job| engine.finish_place(job.run()).unwrap());
    assert_eq!(engine.start_place().map(|job| job.bytes() / EXTENT), Some(2), "an idle device gets the rest");
}

#[test]
fn under_a_limit_data_is_durable_without_the_journals_sync() {
    let (dir, mut engine) = synced_disk(64);
    engine.limit_placing(Some(0));
    write(&mut engine, ONE, 1, 0, &[1; 96]).unwrap();
    engine.commit().unwrap();
    let job = engine.start_sync().unwrap();
    assert!(job.is_of_journal_only());
    engine.finish_sync(job.run()).unwrap();
    for seed in 0..8 {
        assert_eq!(read(&mut open(&dir.crash(seed)), ONE, 0, 96), [1; 96]);
    }
}
