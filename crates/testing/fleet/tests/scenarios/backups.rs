//! The managers number the jobs of movers, keep their snapshots, and accept their heads (rules B1, B5).

use crate::lineage::*;
use crate::movers::{Site, backing_up};
use crate::*;
use quoin_backup::{JobId, Order, edit};
use quoin_cluster::backups::{FAILURES_MAX, JobStage};
use quoin_cluster_manager::member::{Answer, Method};
use std::collections::BTreeMap;

const HOUR: Duration = Duration::from_secs(3600);

fn accepted(site: &Site, job: u64) -> JobId {
    let head = site.fleet.state().backups().accepted(site.job(job).series()).expect("an accepted head");
    JobId { number: head.number, random: head.random }
}

#[test]
fn a_job_keeps_its_snapshot_until_it_ends_even_if_the_volume_is_deleted() {
    let mut site = Site::new(1, 1, HOUR);
    let jobs = [site.back_up("db", "now"), site.back_up("db@monday", "")];
    site.until(&[0], true, |site| site.is_busy(0));
    assert_says(&site.fleet, "backup db@now to repository main runs on mover mover-0, 0 % done");
    assert_says(&site.fleet, "backup db@monday to repository main waits for its turn");
    delete(&mut site.fleet, "db");
    assert_eq!(everything(&site.fleet), ["db~", "db~@monday~", "db~@backup~"]);
    next_leader(&mut site.fleet);
    for job in jobs {
        let ended = site.finish(&[0], job);
        assert_eq!((ended.stage, ended.trouble.as_str()), (JobStage::Done, ""));
    }
    assert_eq!(site.names(), ["monday", "now"]);
    assert_eq!(site.head().0, accepted(&site, jobs[1]));
    assert!(everything(&site.fleet).is_empty());
    let event = last_event(&site.fleet, "backup_created");
    assert_eq!(event.unwrap(), "backup db@monday to repository main is complete");

    let request = site.deleting("now");
    let foreign = v1::DeleteBackupRequest { cluster_id: vec![9; 16], ..request.clone() };
    assert_eq!(refusal(&mut site.fleet, foreign), "backup_of_other_cluster");
    let job = site.fleet.call(request).unwrap().job.unwrap().id;
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
    assert_eq!(site.names(), ["monday"]);
    let stored = site.fleet.state().encode();
    assert_eq!(quoin_cluster::State::decode(&stored).unwrap().backups(), site.fleet.state().backups());
}

#[test]
fn a_snapshot_and_a_backup_are_still_made_if_a_client_comes_and_goes_meanwhile() {
    let mut site = Site::new(1, 1, HOUR);
    site.fleet.gateways.iter_mut().for_each(|gateway| gateway.is_watch_stalled = true);
    let job = site.back_up("db", "now");
    let request = v1::CreateSnapshotRequest { volume: "db".into(), name: "tuesday".into(), no_wait: true };
    let first = site.fleet.call(request).unwrap().id;
    site.until(&[0], false, |site| named(&site.fleet, "db").attachment.is_some());

    let attach = site.fleet.gateways[0].attach("db");
    site.fleet.ask(&attach).unwrap();
    let epoch = named(&site.fleet, "db").epoch.0;
    let detach = v1::DetachRequest { volume: "db".into(), gateway: "gateway-1".into(), epoch, clean: true };
    site.fleet.call(detach).unwrap();
    site.fleet.gateways.iter_mut().for_each(|gateway| gateway.is_watch_stalled = false);

    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
    rest(&mut site.fleet);
    assert_eq!(site.names(), ["now"]);
    assert_eq!(everything(&site.fleet), ["db", "db@monday", "db@tuesday"]);
    assert!(named(&site.fleet, "db").snapshots[1].id.0 > first, "N1");
}

#[test]
fn a_request_that_waits_for_a_snapshot_gets_the_one_that_is_taken_in_its_place() {
    let mut fleet = with_monday(SMALL);
    let attach = fleet.gateways[0].attach("db");
    fleet.ask(&attach).unwrap();
    fleet.gateways.iter_mut().for_each(|gateway| gateway.is_watch_stalled = true);
    let request = v1::CreateSnapshotRequest { volume: "db".into(), name: "tuesday".into(), no_wait: false };
    let ticket = fleet.managers.request(request.into());
    fleet.run(SECOND / 5);
    let before = named(&fleet, "db");

    let epoch = before.epoch.0;
    let detach = v1::DetachRequest { volume: "db".into(), gateway: "gateway-1".into(), epoch, clean: true };
    fleet.managers.request(detach.into());
    // An answer is only kept for one step.
    let answer = (0..600).find_map(|_| {
        fleet.run(SECOND / 10);
        fleet.gateways.iter_mut().for_each(|gateway| gateway.is_watch_stalled = false);
        fleet.managers.network.answers.remove(&ticket)
    });
    let Some(Answer::Reply(reply)) = answer else { panic!("{answer:?}") };
    let taken = v1::CreateSnapshotRequest::reply(reply).unwrap();
    assert_eq!((taken.name.as_str(), taken.state()), ("tuesday", v1::SnapshotState::Ready));
    assert!(taken.id > before.snapshots[1].id.0, "N1");
}

#[test]
fn what_cannot_be_done_is_refused_at_once_and_a_job_can_be_cancelled() {
    let mut site = Site::new(2, 1, HOUR);
    let job = site.back_up("db", "now");
    // A new leader would wait for more movers before it says that none has a repository.
    let later = site.fleet.managers.now() + 10 * SECOND;
    site.until(&[0], true, |site| site.fleet.managers.now() >= later);
    let elsewhere = v1::CreateBackupRequest { repository: "other".to_owned(), ..backing_up("db", "") };
    for (request, code) in [
        (backing_up("db", "now"), "backup_pending"),
        (backing_up("db", "latest"), "invalid"),
        (backing_up("db", "no good"), "invalid"),
        (backing_up("db@sunday", ""), "snapshot_unknown"),
        (backing_up("other", ""), "volume_unknown"),
        (elsewhere, "repository_unknown"),
    ] {
        site.report(0);
        let before = site.fleet.state().backups().pending().len();
        let refused = site.fleet.call(request).unwrap_err();
        assert_eq!((refused.code, site.fleet.state().backups().pending().len()), (code, before));
    }
    assert!(site.is_busy(0));
    site.fleet.call(v1::CancelBackupJobRequest { id: job }).unwrap();
    assert_eq!(everything(&site.fleet), ["db", "db@monday"]);
    site.report(0);
    assert!(!site.is_busy(0));
    assert_eq!(
        site.fleet.call(v1::CancelBackupJobRequest { id: job }).unwrap_err().code,
        "backup_job_not_pending"
    );

    site.movers[0].core.on_opened("main", Err("the bucket\nis gone".to_owned()));
    site.report(0);
    assert_says(&site.fleet, "mover mover-0 cannot use repository main: the bucket is gone");
    assert_eq!(site.fleet.call(backing_up("db", "")).unwrap_err().code, "repository_unusable");
    site.fleet.run(5 * SECOND);
    assert_says(&site.fleet, "mover mover-0 no longer reports");
    assert_eq!(site.fleet.call(backing_up("db", "")).unwrap_err().code, "no_mover");
}

#[test]
fn the_job_of_a_silent_mover_goes_to_another_and_its_late_head_does_not_count() {
    let mut site = Site::new(3, 2, HOUR);
    let first = site.back_up("db", "first");
    site.until(&[0, 1], true, |site| site.is_busy(0) || site.is_busy(1));
    let (silent, other) = if site.is_busy(0) { (0, 1) } else { (1, 0) };
    // It has listed the heads, and so will not notice those that follow.
    site.work(silent, 6, false);
    assert_eq!(site.finish(&[other], first).stage, JobStage::Done);
    assert!(last_event(&site.fleet, "backup_retried").unwrap().ends_with("no longer reports"));
    let second = site.back_up("db", "second");
    site.finish(&[other], second);

    let heads = |site: &Site| site.objects.objects.keys().filter(|name| name.starts_with("heads/")).count();
    site.work(silent, usize::MAX, false);
    assert_eq!(heads(&site), 3);
    site.report(silent);
    site.fleet.run(SECOND);
    assert_eq!(site.head().0, accepted(&site, second));
    assert_eq!(site.names(), ["first", "second"]);
}

#[test]
fn a_long_job_continues_in_parts_with_the_same_snapshot() {
    let mut site = Site::new(4, 1, Duration::ZERO);
    let job = site.back_up("db", "long");
    for part in 0..3 {
        assert!(site.names().is_empty(), "after {part} parts");
        site.until(&[0], true, |site| site.is_busy(0));
        site.report(0);
        site.work(0, usize::MAX, false);
    }
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
    assert_eq!(site.names(), ["long"]);
    assert_eq!(everything(&site.fleet), ["db", "db@monday"]);
}

#[test]
fn a_job_that_keeps_failing_is_given_up_and_shown_until_a_backup_succeeds() {
    let mut site = Site::new(5, 1, HOUR);
    let (job, begun) = (site.back_up("db", "doomed"), site.fleet.managers.now());
    for _ in 0..FAILURES_MAX {
        site.until(&[0], true, |site| site.is_busy(0));
        site.work(0, usize::MAX, true);
    }
    assert_eq!(site.finish(&[0], job).stage, JobStage::Failed);
    assert!(site.fleet.managers.now().since(begun) > 2 * MINUTE, "the attempts are spread out");
    assert_says(&site.fleet, "backup db@doomed to repository main has failed: cannot");
    assert_eq!(everything(&site.fleet), ["db", "db@monday"]);

    let job = site.back_up("db", "good");
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
    assert!(site.fleet.status(true).problems.iter().all(|problem| !problem.contains("backup")));
    let again = site.back_up("db", "good");
    let ended = site.finish(&[0], again);
    assert_eq!((ended.stage, ended.failures), (JobStage::Failed, 1));
    assert!(ended.trouble.contains("already has a backup named good"), "{}", ended.trouble);
}

#[test]
fn after_a_recovery_numbers_continue_above_the_heads_of_the_lost_managers() {
    let mut site = Site::new(6, 1, HOUR);
    let job = site.back_up("db", "before");
    site.finish(&[0], job);
    let lost = JobId { number: 1 << 50, random: [7; 16] };
    site.operate(async |repository, series| {
        edit(repository, Order { series, job: lost, accepted: None }, |_| {}).await.unwrap();
    });
    site.fleet.managers.recover_from_first();
    site.fleet.until(MINUTE, is_at_rest);
    site.report(0);
    let job = site.back_up("db", "after");
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
    assert!(accepted(&site, job).number > lost.number + 1000);
    assert_eq!(site.names(), ["after", "before"]);
}

#[test]
fn whatever_was_reported_as_done_stays_so_while_movers_pause_and_replies_are_lost() {
    let (mut retried, mut done) = (0, 0);
    for seed in 0..8 {
        let mut site = Site::new(seed, 3, if seed % 2 == 0 { HOUR } else { SECOND });
        // Each job, with its backup and whether it makes that.
        let mut jobs = BTreeMap::<u64, (String, bool)>::new();
        let mut is_paused = [false; 3];
        for step in 0..900 {
            let mover = site.random.index(3);
            is_paused[mover] ^= site.random.permille(60);
            if !is_paused[mover] {
                site.report(mover);
                let (calls, loses_replies) = (site.random.index(6), site.random.permille(30));
                site.work(mover, calls, loses_replies);
            }
            site.fleet.run(SECOND / 10);
            if site.random.permille(3) {
                next_leader(&mut site.fleet);
            }
            if step % 40 != 0 {
                continue;
            }
            let listed = site.listed();
            check(&site, &jobs, &listed);
            site.report(mover);
            let (status, job) = match listed.into_iter().next().filter(|_| site.random.permille(300)) {
                Some((name, _)) => {
                    let request = site.deleting(&name);
                    (site.fleet.call(request), (name, false))
                }
                None => (site.fleet.call(backing_up("db", &format!("b{step}"))), (format!("b{step}"), true)),
            };
            jobs.insert(status.unwrap().job.unwrap().id, job);
        }
        site.until(&[0, 1, 2], false, |site| site.fleet.state().backups().pending().len() == 0);
        let listed = site.listed();
        check(&site, &jobs, &listed);
        assert_eq!(everything(&site.fleet), ["db", "db@monday"], "seed {seed}");
        retried += usize::from(last_event(&site.fleet, "backup_retried").is_some());
        done += jobs.keys().filter(|job| site.job(**job).stage == JobStage::Done).count();
    }
    assert!(retried >= 6 && done > 100, "{retried} runs had retries, and {done} jobs were done");
}

/// A backup that was made is listed until somebody wants it deleted, and never after that was done.
#[track_caller]
fn check(site: &Site, jobs: &BTreeMap<u64, (String, bool)>, listed: &BTreeMap<String, JobId>) {
    for (_, (name, makes)) in jobs.iter().filter(|(job, _)| site.job(**job).stage == JobStage::Done) {
        let is_doomed = jobs.values().any(|(other, makes)| other == name && !makes);
        if *makes {
            assert!(is_doomed || listed.contains_key(name), "{name} is lost");
        } else {
            assert!(!listed.contains_key(name), "{name} is back");
        }
    }
}

/// Has the backup `old`, and room for one of the next backup's two packs. That is called `new`, and keeps failing.
fn with_full_repository() -> (Site, u64) {
    let mut site = Site::new(1, 1, HOUR);
    site.movers[0].packs_max = 3;
    let old = site.back_up("db", "old");
    site.finish(&[0], old);
    let new = site.back_up("db", "new");
    site.until(&[0], false, |site| site.job(new).failures == 2);
    (site, new)
}

#[test]
fn a_backup_that_does_not_fit_gives_its_space_back() {
    let (mut site, _) = with_full_repository();
    assert_eq!(backup_policies::objects(&site, "data/").len(), 1);
    assert_eq!(site.names(), ["old"]);
}

#[test]
fn a_deletion_makes_room_for_a_backup_that_keeps_failing_but_does_not_overtake_its_own() {
    let (mut site, new) = with_full_repository();
    // The collection comes after both, so the backup has to collect by itself.
    let [_, own] = ["old", "new"].map(|name| site.fleet.call(site.deleting(name)).unwrap().job.unwrap().id);
    assert_eq!(site.finish(&[0], new).stage, JobStage::Done);
    site.finish(&[0], own);
    assert_eq!(site.names(), [""; 0]);
}
