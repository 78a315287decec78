//! After a failed write-back, Linux shows pages that the device never got (rules E4, A2).

use crate::common::*;
use quoin_disk::{Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_store::{Engine, Error, View};
use quoin_types::{ReplicaId, Seq, SnapshotId};
use std::sync::Arc;

#[test]
fn zeroed_data_stays_away_after_a_write_to_its_map_was_lost() {
    for is_reported in [true, false] {
        let memory = MemDir::new();
        format(&memory, 64);
        let dir = FaultyDir::new(memory.clone());
        let (mut engine, _) = try_open(Arc::new(dir.clone()), 1).unwrap();
        engine.create_replica(ONE, 32 * EXTENT, bytes::Bytes::new()).unwrap();
        write_each(&mut engine, 0..32, 5);
        checkpoint(&mut engine);
        // Fewer entries would be deferred, and not be written to the map at all.
        engine.zero(ONE, Seq(33), 0, 16 * EXTENT).unwrap();
        sync(&mut engine);
        if is_reported {
            dir.inject(fault(Operation::Sync, "map", Effect::InputOutput));
            assert!(engine.shutdown().is_err());
        } else {
            memory.fail_write_back("map.1", || true);
        }
        let (image, engine) = restart(&memory);
        engine.shutdown().unwrap();
        let mut engine = open(&image.crash(1));
        assert_eq!([15, 16].map(|extent| read(&mut engine, ONE, extent * 16, 1)), [[0], [5]]);
    }
}

#[test]
fn a_failed_sync_counts_as_a_loss_of_power_until_that_is_noted() {
    let (memory, dir, mut engine) = faulty_disk();
    let accepted = engine.commit().unwrap();
    dir.inject(fault(Operation::Sync, "journal", Effect::InputOutput));
    // The process is killed before the engine hears of it.
    engine.start_sync().unwrap().run();
    let image = Arc::new(memory.process_crash());
    for is_noted in [false, true] {
        let (mut engine, opened) = start(image.clone(), 1).unwrap();
        assert!(opened.end < accepted && opened.power_was_lost);
        if is_noted {
            engine.power_loss_noted().unwrap();
        }
    }
    assert!(!start(image, 1).unwrap().1.power_was_lost);
}

/// Uses every file of the disk. `durable` counts the steps that must survive.
fn work(dir: &FaultyDir, durable: &mut u64) -> Result<(), Error> {
    for step in 1..=4 {
        let (mut engine, _) = try_open(Arc::new(dir.clone()), 1)?;
        match step {
            1 => engine.create_snapshot(ONE, SnapshotId(1), Seq(10)),
            2 => write(&mut engine, ONE, 11, 0, &[6; 17]),
            3 => engine.zero(ONE, Seq(12), 0, EXTENT),
            _ => engine.create_replica(ReplicaId(2), EXTENT, bytes::Bytes::new()),
        }?;
        engine.commit()?;
        let job = engine.start_sync().expect("something to sync");
        engine.finish_sync(job.run())?;
        *durable = step;
        engine.shutdown()?;
    }
    Ok(())
}

fn steps_done(engine: &mut Engine) -> u64 {
    if engine.snapshots(ONE).unwrap().is_empty() {
        return 0;
    }
    assert_eq!(read_view(engine, View::Snapshot(SnapshotId(1)), 0, 1), [5]);
    match [0, 16].map(|block| read(engine, ONE, block, 1)[0]) {
        [5, 5] => 1,
        [6, 6] => 2,
        [0, 6] => 2 + engine.replicas().count() as u64,
        other => panic!("{other:?}"),
    }
}

/// What the next start finds must also be there once the cache is gone, even if the power fails during that start.
fn check_restart(memory: &MemDir, durable: u64) {
    for after in [1, 2, 3, 4, u64::MAX] {
        let image = memory.process_crash();
        let dir = FaultyDir::new(image.clone());
        dir.inject(Fault { after, ..lasting_fault(Operation::Write, "", Effect::Half) });
        let found = try_open(Arc::new(dir), 1).map(|(mut engine, _)| steps_done(&mut engine));
        let rebooted = image.crash(after);
        let kept = steps_done(&mut open(&rebooted));
        assert!(kept >= durable && found.unwrap_or(kept) == kept);
        assert_sound(&rebooted);
    }
}

#[test]
fn any_call_may_fail_with_any_error() {
    let (before, _, mut engine) = faulty_disk();
    write_each(&mut engine, 0..2, 5);
    engine.shutdown().unwrap();
    for operation in
        [Operation::Read, Operation::Write, Operation::Sync, Operation::Allocate, Operation::Metadata]
    {
        for effect in [Effect::InputOutput, Effect::NoSpace, Effect::TooLarge] {
            for after in 0.. {
                let memory = before.crash(0);
                let dir = FaultyDir::new(memory.clone());
                dir.inject(Fault { after, ..fault(operation, "", effect) });
                let mut durable = 0;
                let outcome = work(&dir, &mut durable);
                if dir.has_faults_left() {
                    assert!(outcome.is_ok() && after > 0);
                    break;
                }
                println!("{operation:?} {after} fails with {effect:?}: {outcome:?}");
                check_restart(&memory, durable);
            }
        }
    }
}
