//! E4 for files that several threads sync. Linux reports a failed write-back to only one of them, as the faults here do.

use crate::common::*;
use quoin_disk::{Effect, Fault, FaultyDir, Operation};
use quoin_store::{CheckpointJob, Engine, SyncJob};

fn fail_one_sync(dir: &FaultyDir, name: &str) {
    let (operation, effect) = (Operation::Sync, Effect::InputOutput);
    dir.inject(Fault { operation, name_prefix: name.into(), after: 0, times: 1, effect });
}

/// A checkpoint of a small write, and a sync of a placed one. Both need the data file.
fn both_jobs(engine: &mut Engine) -> (CheckpointJob, SyncJob) {
    write(engine, ONE, 1, 0, &[1]).unwrap();
    sync(engine);
    let checkpoint = engine.start_checkpoint(true).unwrap();
    write(engine, ONE, 2, 16, &[2; 16]).unwrap();
    engine.commit().unwrap();
    (checkpoint, engine.start_sync().unwrap())
}

#[test]
fn placed_data_is_not_durable_if_a_checkpoint_was_told_of_the_failure() {
    for fails_in_a_step in [true, false] {
        let (_, dir, mut engine) = faulty_disk();
        let (checkpoint, sync) = both_jobs(&mut engine);
        let durable = engine.durable();
        while !fails_in_a_step && checkpoint.step().is_some() {}
        fail_one_sync(&dir, "data");
        let _not_reported_yet = checkpoint.run();
        assert!(engine.finish_sync(sync.run()).is_err());
        assert_eq!(engine.durable(), durable);
    }
}

/// The next start would not replay the write whose block may be lost.
#[test]
fn no_checkpoint_is_written_if_a_sync_was_told_of_the_failure() {
    let (memory, dir, mut engine) = faulty_disk();
    let (checkpoint, sync) = both_jobs(&mut engine);
    let checkpoints = || ["checkpoint.0", "checkpoint.1"].map(|name| bytes_of(&memory, name));
    let before = checkpoints();
    while checkpoint.step().is_some() {}
    fail_one_sync(&dir, "data");
    let _not_reported_yet = sync.run();
    let done = checkpoint.run();
    assert!(checkpoints() == before);
    assert!(engine.finish_checkpoint(done).is_err());
}

/// The engine syncs by itself when the journal is full, even while a job does so.
#[test]
fn a_full_journal_is_not_durable_if_a_job_was_told_of_the_failure() {
    let (_, dir, mut engine) = faulty_disk();
    engine.commit().unwrap();
    let (durable, sync) = (engine.durable(), engine.start_sync().unwrap());
    fail_one_sync(&dir, "journal.");
    let _not_reported_yet = sync.run();
    let mut commit = |seq| write(&mut engine, ONE, seq, 0, &[seq]).and_then(|_| engine.commit());
    assert!((1..100).any(|seq| commit(seq).is_err()));
    assert_eq!(engine.durable(), durable);
}
