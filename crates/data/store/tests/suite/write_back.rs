//! Checkpoints write small data step by step: what reads and crashes find in between, and how far behind it counts.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Effect, Fault, FaultyDir, MemDir, Operation, Outcome, device_error};
use quoin_store::{CheckpointJob, Engine, Error, Options, ReadOutcome, View};
use quoin_types::{BootId, Seq, mark};
use std::sync::Arc;

const EXTENTS: u64 = 48;

/// Fills all extents with ones, then writes two blocks with a gap into each, and starts their checkpoint.
fn scattered(engine: &mut Engine) -> CheckpointJob {
    for extent in 0..EXTENTS {
        write(engine, ONE, 1 + extent, extent * 16, &[1; 16]).unwrap();
    }
    checkpoint(engine);
    for extent in 0..EXTENTS {
        write(engine, ONE, 100 + 2 * extent, extent * 16 + 1, &[2]).unwrap();
        write(engine, ONE, 101 + 2 * extent, extent * 16 + 4, &[3]).unwrap();
    }
    sync(engine);
    engine.start_checkpoint(false).expect("enough for a checkpoint")
}

/// A disk with a journal of this size, and a replica as large as half of it.
fn open_with(dir: Arc<dyn quoin_disk::Dir>, extents: u64, journal_bytes: u64) -> Engine {
    format(&*dir, 2 * extents);
    let options = Options { journal_file_bytes: journal_bytes / 4, ..options() };
    let mut engine = Engine::open(dir, Some(CLUSTER), BootId([1; 16]), options).unwrap().0;
    engine.create_replica(ONE, extents * EXTENT, Bytes::new()).unwrap();
    engine
}

fn assert_all(engine: &mut Engine, expected: [u64; 6]) {
    for extent in 0..EXTENTS {
        assert_eq!(read(engine, ONE, extent * 16, 6), expected, "extent {extent}");
    }
}

#[test]
fn reads_and_power_failures_between_the_steps_find_the_newest_data() {
    let dir = MemDir::new();
    let mut engine = open_with(Arc::new(dir.clone()), EXTENTS, 1 << 20);
    let job = scattered(&mut engine);
    // One of these replaces a block of the checkpoint, and the other lies in a gap that it fills.
    for extent in 0..EXTENTS {
        write(&mut engine, ONE, 200 + extent, extent * 16 + 3, &[4, 5]).unwrap();
    }
    sync(&mut engine);
    assert_eq!(engine.unapplied_bytes(), 0);
    let check = |engine: &mut Engine, seed| {
        assert_all(engine, [1, 2, 1, 4, 5, 1]);
        assert_all(&mut try_open(Arc::new(dir.crash(seed)), 2).unwrap().0, [1, 2, 1, 4, 5, 1]);
    };
    let mut steps = 0;
    while job.step().is_some() {
        steps += 1;
        check(&mut engine, steps);
    }
    assert!(steps >= 3, "{steps} steps");
    engine.finish_checkpoint(job.run()).unwrap();
    check(&mut engine, 0);
    checkpoint(&mut engine);
    check(&mut engine, 0);
}

#[test]
fn only_the_memory_of_small_writes_is_kept_until_the_checkpoint() {
    for (count, is_kept) in [(1, true), (4, true), (5, false)] {
        let (_, mut engine) = disk(16);
        let (checksums, data) = blocks(&vec![7; count]);
        engine.write(ONE, Seq(1), 0, &checksums, data.clone()).unwrap();
        sync(&mut engine);
        assert_eq!(data.is_unique(), !is_kept, "{count} blocks");
        checkpoint(&mut engine);
        assert!(data.is_unique());
    }
}

#[test]
fn the_backlog_falls_with_each_step() {
    let mut engine = open_with(Arc::new(MemDir::new()), EXTENTS, 1 << 20);
    let job = scattered(&mut engine);
    let mut before = engine.backlog();
    assert!(before > 0.5, "{before}");
    while job.step().is_some() {
        let now = engine.backlog();
        assert!(now < before, "{now} after {before}");
        before = now;
    }
    engine.finish_checkpoint(job.run()).unwrap();
    assert_eq!((before, engine.backlog()), (0.0, 0.0), "nothing is left for the end");
}

/// E4: a later write or sync that succeeds does not make up for the failure.
#[test]
fn a_failed_step_fails_the_checkpoint() {
    for operation in [Operation::Write, Operation::Sync] {
        let dir = MemDir::new();
        let faulty = FaultyDir::new(dir.clone());
        let mut engine = open_with(Arc::new(faulty.clone()), EXTENTS, 1 << 20);
        let job = scattered(&mut engine);
        assert!(job.step().is_some());
        let (name_prefix, effect) = ("data".to_owned(), Effect::InputOutput);
        faulty.inject(Fault { operation, name_prefix, after: 0, times: 1, effect });
        assert!(job.step().is_none());
        assert!(engine.finish_checkpoint(job.run()).is_err());
        assert!(matches!(engine.commit(), Err(Error::Poisoned { .. })));
        assert_all(&mut try_open(Arc::new(dir.crash(1)), 2).unwrap().0, [1, 2, 1, 1, 3, 1]);
    }
}

/// An engine that has seen that its disk is fast.
fn on_a_fast_disk(dir: Arc<dyn quoin_disk::Dir>) -> Engine {
    let mut engine = open_with(dir, EXTENTS, 4 << 20);
    write_each(&mut engine, 0..EXTENTS, 1);
    checkpoint(&mut engine);
    engine
}

/// Writes a number to blocks 0, 3 and 4 of each extent, and starts a checkpoint with two groups in flight.
fn rewrite(engine: &mut Engine, value: u64) -> CheckpointJob {
    write_each(engine, 0..EXTENTS, value);
    for extent in 0..EXTENTS {
        let seq = engine.replica(ONE).unwrap().position.0 + 1;
        write(engine, ONE, seq, extent * 16 + 3, &[value; 2]).unwrap();
    }
    sync(engine);
    engine.start_checkpoint(true).unwrap()
}

/// Runs a checkpoint, and returns whether it wrote around the page cache.
fn is_direct(engine: &mut Engine, job: CheckpointJob) -> bool {
    mark::take();
    engine.finish_checkpoint(job.run()).unwrap();
    mark::take().contains_key("write_back.direct")
}

#[test]
fn direct_writes_may_end_in_any_order_or_be_refused() {
    let dir = MemDir::new();
    let mut engine = on_a_fast_disk(Arc::new(dir.clone()));
    let job = rewrite(&mut engine, 2);
    let check = |engine: &mut Engine, seed| {
        assert_all(engine, [2, 0, 0, 2, 2, 0]);
        assert_all(&mut try_open(Arc::new(dir.crash(seed)), 2).unwrap().0, [2, 0, 0, 2, 2, 0]);
    };
    mark::take();
    for seed in (0..100).take_while(|_| job.step().is_some()) {
        check(&mut engine, seed);
    }
    assert!(mark::take().contains_key("write_back.direct_refused"));
    engine.finish_checkpoint(job.run()).unwrap();
    (0..8).for_each(|seed| check(&mut engine, seed));
}

#[test]
fn a_failed_direct_write_fails_the_checkpoint_and_loses_nothing() {
    for (after, effect) in [(0, Effect::InputOutput), (17, Effect::Half), (2 * EXTENTS - 1, Effect::NoSpace)]
    {
        let dir = MemDir::new();
        let faulty = FaultyDir::new(dir.clone());
        let mut engine = on_a_fast_disk(Arc::new(faulty.clone()));
        let job = rewrite(&mut engine, 2);
        faulty.inject(Fault { after, ..fault(Operation::Write, "data", effect) });
        let done = job.run();
        assert_all(&mut engine, [2, 0, 0, 2, 2, 0]);
        assert!(engine.finish_checkpoint(done).is_err());
        assert!(matches!(engine.commit(), Err(Error::Poisoned { .. })));
        for image in [dir.process_crash(), dir.crash(after)] {
            assert_all(&mut try_open(Arc::new(image), 2).unwrap().0, [2, 0, 0, 2, 2, 0]);
        }
    }
}

#[test]
fn a_read_that_fails_in_a_queue_is_repeated() {
    let mut engine = on_a_fast_disk(Arc::new(MemDir::new()));
    let mut plan = engine.read(ONE, View::Live, 0, 4096).unwrap();
    plan.complete(Outcome::Failed(device_error()));
    assert!(plan.is_unread());
    assert!(matches!(engine.finish_read(plan), Ok(ReadOutcome::Data { .. })));
}

#[test]
fn the_page_cache_is_used_while_clients_read() {
    let mut engine = on_a_fast_disk(Arc::new(MemDir::new()));
    let ways = [0, 1, EXTENTS / 2, 0].map(|reads| {
        (0..reads).for_each(|extent| _ = read(&mut engine, ONE, extent * 16, 1));
        let job = rewrite(&mut engine, 2);
        is_direct(&mut engine, job)
    });
    assert_eq!(ways, [true, true, false, true]);
}

#[test]
fn the_page_cache_is_used_without_a_queue() {
    let dir = WatchedDir::default();
    let mut engine = on_a_fast_disk(Arc::new(dir.clone()));
    let job = rewrite(&mut engine, 2);
    assert!(!is_direct(&mut engine, job));
    assert_all(&mut try_open(Arc::new(dir.memory.crash(1)), 2).unwrap().0, [2, 0, 0, 2, 2, 0]);
}

/// A snapshot of many extents that own one block and borrow one, and a function that writes a third to one of them.
fn after_a_snapshot() -> (Engine, impl Fn(&mut Engine, u64)) {
    const MANY: u64 = 10_000;
    let mut engine = open_with(Arc::new(MemDir::new()), 2 * MANY, 128 << 20);
    for (round, block) in [(0, 0), (1, 2)] {
        let first = round * (MANY + 1) + 1;
        for extent in 0..MANY {
            write(&mut engine, ONE, first + extent, extent * 16 + block, &[1]).unwrap();
        }
        take_snapshot(&mut engine, round + 1);
    }
    while engine.backlog() > 0.0 {
        checkpoint(&mut engine);
    }
    (engine, |engine, extent| {
        write(engine, ONE, 2 * MANY + 3 + extent, extent * 16 + 1, &[2]).unwrap();
    })
}

/// After a second snapshot, each small write copies, so the limit on a restart's work comes before the journal's.
#[test]
fn copies_count_as_backlog_long_before_writes_have_to_wait() {
    let (mut engine, write_to) = after_a_snapshot();
    let write_one = |extent| {
        write_to(&mut engine, extent);
        (engine.backlog(), engine.must_wait())
    };
    let after: Vec<(f64, bool)> = (0..8000).map(write_one).collect();
    let behind = after.iter().position(|(backlog, _)| *backlog >= 1.0).expect("a full backlog");
    let waits = after.iter().position(|(_, must_wait)| *must_wait).expect("the limit");
    assert!(behind + 2000 < waits, "behind after {behind} writes, and no room after {waits}");
}

/// Copies of nearly empty extents fill neither the journal nor the memory.
#[test]
fn a_checkpoint_begins_before_copies_slow_clients_down() {
    let (mut engine, write_to) = after_a_snapshot();
    let mut extents = 0..;
    while engine.start_checkpoint(false).is_none() {
        extents.by_ref().take(100).for_each(|extent| write_to(&mut engine, extent));
        sync(&mut engine);
    }
    assert!(engine.backlog() < 0.5, "{}", engine.backlog());
}
