//! What the status says about movers, and what becomes of a job that hangs while its mover reports.

use crate::lineage::*;
use crate::movers::{STALL_TIMEOUT, Site};
use crate::*;
use quoin_cluster::backups::JobStage;

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn the_status_lists_the_movers_that_are_online_or_missed() {
    let mut site = Site::new(1, 3, HOUR);
    let listed = |site: &Site| -> Vec<(String, bool, u32)> {
        site.fleet.status(true).movers.into_iter().map(|one| (one.name, one.online, one.jobs)).collect()
    };
    site.movers[1].core.on_opened("main", Err("the bucket is gone".to_owned()));
    site.report(1);
    let farewell = v1::MoverHeartbeatRequest { leaving: true, ..site.movers[2].core.heartbeat(|_| 0) };
    site.fleet.call(farewell).unwrap();
    site.back_up("db", "now");
    site.until(&[0, 1], true, |site| site.is_busy(0));
    assert_eq!(listed(&site), [("mover-0".to_owned(), true, 1), ("mover-1".to_owned(), true, 0)]);
    let movers = site.fleet.status(true).movers;
    let [open, unusable] = [0, 1].map(|index| &movers[index].repositories[0]);
    assert_eq!((open.id.len(), unusable.id.len(), unusable.trouble.as_str()), (16, 0, "the bucket is gone"));

    site.until(&[0], true, |site| !listed(site)[1].1);
    let successor =
        v1::MoverHeartbeatRequest { instance: vec![9; 16], ..site.movers[1].core.heartbeat(|_| 0) };
    site.fleet.call(successor).unwrap();
    assert_eq!(listed(&site)[1..], [("mover-1".to_owned(), true, 0)]);
}

#[test]
fn a_heartbeat_that_arrives_late_does_not_bring_back_a_mover_that_has_stopped() {
    let mut site = Site::new(4, 1, HOUR);
    let late = site.movers[0].core.heartbeat(|_| 0);
    site.fleet.call(v1::MoverHeartbeatRequest { leaving: true, ..late.clone() }).unwrap();
    site.fleet.call(late).unwrap();
    assert_eq!(site.fleet.status(true).movers, []);
}

/// Lets these movers report for a while, without working.
fn idle(site: &mut Site, movers: &[usize], time: Duration) {
    let end = site.fleet.managers.now() + time;
    site.until(movers, true, |site| site.fleet.managers.now() >= end);
}

#[test]
fn a_job_that_hangs_is_shown_and_then_given_to_another_mover() {
    let mut site = Site::new(2, 2, HOUR);
    let job = site.back_up("db", "now");
    site.until(&[0, 1], true, |site| site.is_busy(0) || site.is_busy(1));
    let (stuck, other) = if site.is_busy(0) { (0, 1) } else { (1, 0) };
    site.work(stuck, 4, false);
    idle(&mut site, &[0, 1], 50 * SECOND);
    assert_says(&site.fleet, &format!("backup db@now to repository main runs on mover mover-{stuck}"));
    idle(&mut site, &[0, 1], 20 * SECOND);
    assert_says(&site.fleet, &format!("main has made no progress on mover mover-{stuck} for 1 min"));

    // The mover keeps the time, so a new leader does not begin to wait again.
    let deadline = site.fleet.managers.now() + STALL_TIMEOUT - MINUTE;
    next_leader(&mut site.fleet);
    site.until(&[0, 1], true, |site| site.is_busy(other));
    assert!(!site.is_busy(stuck) && site.fleet.managers.now() < deadline);
    assert_says(&site.fleet, &format!("has failed: it made no progress on mover mover-{stuck} for 6 min"));
    assert_eq!(site.finish(&[0, 1], job).stage, JobStage::Done);
    assert_eq!(site.names(), ["now"]);
}

#[test]
fn a_slow_job_keeps_its_mover_even_if_it_reads_no_snapshot() {
    let mut site = Site::new(3, 1, HOUR);
    let job = site.back_up("db", "now");
    site.finish(&[0], job);
    let request = site.deleting("now");
    let job = site.fleet.call(request).unwrap().job.unwrap().id;
    site.until(&[0], true, |site| site.is_busy(0));
    let attempt = site.job(job).attempt;
    site.work(0, 1, false);
    for _ in 0..2 {
        idle(&mut site, &[0], STALL_TIMEOUT * 2 / 3);
        site.work(0, 1, false);
        site.report(0);
        assert_says(&site.fleet, "runs on mover mover-0");
    }
    assert_eq!(site.job(job).attempt, attempt);
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
}

#[test]
fn a_restarted_mover_takes_the_place_of_one_whose_farewell_was_lost() {
    let mut site = Site::new(5, 1, HOUR);
    let job = site.back_up("db", "now");
    site.until(&[0], true, |site| site.is_busy(0));
    let mut successor = v1::MoverHeartbeatRequest {
        instance: vec![9; 16],
        attempts: Vec::new(),
        ..site.movers[0].heartbeat()
    };
    site.fleet.call(successor.clone()).unwrap();
    site.fleet.run(SECOND);
    assert_eq!(site.job(job).attempt.unwrap().instance.0, [9; 16]);

    // No job is accepted for a repository that only its predecessor had.
    successor.instance = vec![8; 16];
    successor.repositories[0].id = vec![7; 16];
    site.fleet.call(successor.clone()).unwrap();
    let job = site.back_up("db", "later");
    assert_eq!(site.job(job).repository_id.0, [7; 16]);

    let namesake =
        v1::MoverHeartbeatRequest { instance: vec![6; 16], address: "other:1".into(), ..successor };
    site.fleet.call(namesake).unwrap();
    assert_eq!(Vec::from_iter(site.fleet.status(true).movers.iter().map(|one| one.online)), [true; 2]);
}

/// The leader cannot tell whether a mover is dead, hangs or is cut off.
#[test]
fn the_others_take_the_job_of_a_mover_that_falls_silent_at_any_step() {
    // It has not heard of the job, is in the middle of it, or has done it without being able to say so.
    for calls in [None, Some(6), Some(usize::MAX)] {
        for has_election in [false, true] {
            let mut site = Site::new(6, 3, HOUR);
            idle(&mut site, &[0, 1, 2], 7 * SECOND);
            let job = site.back_up("db@monday", "");
            site.fleet.until(SECOND, |fleet| fleet.state().backups().job(job).unwrap().attempt.is_some());
            let name = site.job(job).attempt.unwrap().mover;
            let (silent, others): (Vec<usize>, Vec<usize>) =
                (0..3).partition(|at| name == format!("mover-{at}"));
            if let Some(calls) = calls {
                site.report(silent[0]);
                site.work(silent[0], calls, false);
            }
            if has_election {
                next_leader(&mut site.fleet);
            }
            idle(&mut site, &others, if has_election { 8 * SECOND } else { 5 * SECOND });
            assert!(others.iter().any(|other| site.is_busy(*other)), "{calls:?} {has_election}");
            assert_eq!(site.finish(&others, job).stage, JobStage::Done);
            site.work(silent[0], usize::MAX, false);
            site.report(silent[0]);
            assert_eq!(site.names(), ["monday"]);
        }
    }
}

#[test]
fn a_mover_that_has_missed_a_heartbeat_is_asked_last() {
    for (silent, other) in [(0, 1), (1, 0)] {
        let mut site = Site::new(7, 2, HOUR);
        idle(&mut site, &[other], 2 * SECOND);
        let found = site.fleet.call(v1::FindRepositoryRequest::default()).unwrap();
        assert_eq!(found.addresses, [other, silent].map(|index| format!("mover-{index}:1")));
    }
}
