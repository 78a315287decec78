//! Scrub finds and names damage, and ignores what is being written.

use crate::common::*;
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation};
use quoin_store::{Damage, Engine, Harm, Scrub, ScrubReport, View};
use quoin_types::{BlockIndex, ExtentIndex, ReplicaId, Seq};

const TWO: ReplicaId = ReplicaId(2);

fn two_replicas() -> (MemDir, Engine) {
    let (dir, mut engine) = disk(32);
    engine.create_replica(TWO, 64 * EXTENT, Bytes::new()).unwrap();
    for seq in 1..=6 {
        write(&mut engine, ONE, seq, seq * 8, &[seq; 8]).unwrap();
        write(&mut engine, TWO, seq, seq * 16, &[seq + 10; 16]).unwrap();
        sync(&mut engine);
    }
    checkpoint(&mut engine);
    (dir, engine)
}

/// Runs one lap. A small budget makes many steps.
fn lap(engine: &mut Engine, scrub: &mut Scrub, budget: u64) -> (ScrubReport, u64) {
    let (mut all, mut steps) = (ScrubReport::default(), 0);
    while let Some(mut job) = engine.start_scrub(scrub, budget) {
        job.run();
        let step = engine.finish_scrub(job);
        assert!(step.bytes < budget + EXTENT + 96);
        all.extents += step.extents;
        all.bytes += step.bytes;
        all.skipped += step.skipped;
        all.damaged.extend(step.damaged);
        steps += 1;
    }
    (all, steps)
}

#[test]
fn everything_is_checked_at_the_given_rate() {
    let (_, mut engine) = two_replicas();
    let mut scrub = Scrub::default();
    let (report, steps) = lap(&mut engine, &mut scrub, 1 << 40);
    assert_eq!((report.extents, report.skipped, steps, report.damaged), (10, 0, 1, vec![]));
    assert_eq!(report.bytes, (6 * 8 + 6 * 16) * BLOCK as u64 + 10 * 96);
    let (report, steps) = lap(&mut engine, &mut scrub, 1);
    assert_eq!((report.extents, steps, scrub.laps()), (10, 10, 2));
    // A replica that is dropped in the middle of a lap is skipped.
    engine.start_scrub(&mut scrub, 1).unwrap();
    engine.drop_replica(ONE).unwrap();
    assert_eq!(lap(&mut engine, &mut scrub, 1).0.extents, 6);
}

#[test]
fn damage_is_named_and_can_be_repaired() {
    let (dir, mut engine) = two_replicas();
    checkpoint_into_maps(&mut engine);
    damage(&dir, "data", find(&dir, 13) + 2 * BLOCK as u64 + 7);
    damage(&dir, "map.1", 4096 + 2 * 96 + 20);
    let mut scrub = Scrub::default();
    let (report, _) = lap(&mut engine, &mut scrub, 1 << 20);
    let entry =
        Damage { replica: ONE, snapshot: None, extent: ExtentIndex(2), version: None, harm: Harm::Entry };
    let data = Damage {
        replica: TWO,
        snapshot: None,
        extent: ExtentIndex(3),
        version: Some(Seq(3)),
        harm: Harm::Block(BlockIndex(50)),
    };
    assert_eq!(report.damaged, [entry, data]);
    assert_eq!(entry.to_string(), "the map entry of extent 2 of copy 1 is damaged");
    assert_eq!(data.to_string(), "block 50 (extent 3) of copy 2 is damaged");
    // Every list of changes includes the extent whose version is unknown.
    assert_eq!(
        engine.changed_since(ONE, View::Live, Seq(99), ExtentIndex(0), 9).unwrap(),
        [(ExtentIndex(2), Seq(u64::MAX))]
    );
    assert_eq!(engine.count_changed_since(ONE, View::Live, Seq(99)).unwrap(), 1);
    for (id, extent, version, value) in [(ONE, 2, 5, 4), (TWO, 3, 3, 13)] {
        let (sums, data) = blocks(&[value; 16]);
        engine
            .put_extent(
                id,
                extent_of(ExtentIndex(extent), Seq(version), sums.try_into().unwrap(), 0, data),
                0,
            )
            .unwrap();
    }
    checkpoint(&mut engine);
    assert_eq!(lap(&mut engine, &mut scrub, 1 << 20).0.damaged, []);
    assert_eq!(read(&mut engine, TWO, 48, 16), [13; 16]);
    assert_eq!(engine.changed_since(ONE, View::Live, Seq(99), ExtentIndex(0), 9).unwrap(), []);
}

#[test]
fn extents_written_meanwhile_are_not_damaged() {
    let (_, mut engine) = two_replicas();
    let mut scrub = Scrub::default();
    let mut job = engine.start_scrub(&mut scrub, 1 << 40).unwrap();
    write(&mut engine, TWO, 7, 17, &[99]).unwrap();
    write(&mut engine, TWO, 8, 32, &[98; 16]).unwrap();
    sync(&mut engine);
    job.run();
    let report = engine.finish_scrub(job);
    assert_eq!((report.damaged, report.skipped), (vec![], 1));
    write(&mut engine, TWO, 9, 17, &[97]).unwrap();
    sync_only(&mut engine);
    while engine.start_scrub(&mut scrub, 1).is_some() {}
    let (report, _) = lap(&mut engine, &mut scrub, 1 << 40);
    assert_eq!((report.damaged, report.skipped, report.extents), (vec![], 1, 9));
}

/// With a request for each block, the default rate would use most of what a cloud disk allows.
#[test]
fn an_extent_takes_one_read() {
    let (memory, engine) = two_replicas();
    engine.shutdown().unwrap();
    let dir = FaultyDir::new(memory);
    let mut engine = open(&dir);
    let extents = used_extents(&engine);
    for (after, unreadable) in [(extents - 1, 1), (extents, 0)] {
        let (operation, effect) = (Operation::Read, Effect::InputOutput);
        dir.inject(Fault { operation, name_prefix: "data".into(), after, times: u64::MAX, effect });
        assert_eq!(lap(&mut engine, &mut Scrub::default(), 1 << 20).0.damaged.len(), unreadable);
        dir.heal();
    }
}

#[test]
fn a_check_on_demand_finds_damage_beside_a_block_that_is_being_written() {
    let (dir, mut engine) = two_replicas();
    checkpoint_into_maps(&mut engine);
    damage(&dir, "data", find(&dir, 13) + 2 * BLOCK as u64 + 7);
    write(&mut engine, TWO, 7, 48, &[99]).unwrap();
    write(&mut engine, TWO, 8, 64, &[98]).unwrap();
    let job = engine.start_scrub_of(TWO, View::Live, 0..64).unwrap();
    let found = engine.finish_scrub(job).damaged;
    assert_eq!(Vec::from_iter(found.iter().map(|damage| damage.harm)), [Harm::Block(BlockIndex(50))]);
}

/// A disk whose first extent has three blocks in its slot, and a fourth that is being written.
fn with_busy_extent() -> (MemDir, FaultyDir, Engine) {
    let (memory, dir, mut engine) = faulty_disk();
    write(&mut engine, ONE, 1, 0, &[1, 2, 3]).unwrap();
    checkpoint_into_maps(&mut engine);
    write(&mut engine, ONE, 2, 3, &[4]).unwrap();
    (memory, dir, engine)
}

/// The engine's owner ends the step, and must not wait for a device that fails.
#[test]
fn the_end_of_a_step_does_not_repeat_a_read_that_has_failed() {
    let (_, dir, mut engine) = with_busy_extent();
    let mut job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
    dir.inject(lasting_fault(Operation::Read, "", Effect::InputOutput));
    job.run();
    dir.heal();
    dir.inject(fault(Operation::Read, "data", Effect::InputOutput));
    let found = engine.finish_scrub(job).damaged;
    assert!(dir.has_faults_left(), "it has read again");
    assert_eq!(Vec::from_iter(found.iter().map(|damage| damage.harm)), [Harm::Unreadable]);
}

#[test]
fn an_extent_that_is_being_written_is_checked_on_the_device() {
    let (memory, _, mut engine) = with_busy_extent();
    let first = find(&memory, 1);
    damage(&memory, "data", first);
    // Only the page cache gets the right content back.
    memory.open("data", OpenMode::Existing).unwrap().write_at(&block(1), first).unwrap();
    memory.fail_write_back("data", || true);
    assert_eq!(read(&mut engine, ONE, 0, 1), [1]);
    let job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
    let found = engine.finish_scrub(job).damaged;
    assert_eq!(Vec::from_iter(found.iter().map(|damage| damage.harm)), [Harm::Block(BlockIndex(0))]);
}

#[test]
fn an_extent_that_is_being_written_counts_as_checked() {
    let (_, _, mut engine) = with_busy_extent();
    let job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
    assert_eq!(engine.finish_scrub(job).extents, 1);
    assert_eq!(engine.statistics().scrubbed_bytes, 4 * BLOCK as u64 + 96);
}

#[test]
fn a_device_that_has_failed_shows_no_damage() {
    let (_, dir, mut engine) = with_busy_extent();
    checkpoint_into_maps(&mut engine);
    dir.inject(lasting_fault(Operation::Read, "", Effect::InputOutput));
    let job = engine.start_scrub_of(ONE, View::Live, 0..1).unwrap();
    assert_eq!(engine.finish_scrub(job).damaged, []);
    assert!(engine.ensure_healthy().is_err());
}
