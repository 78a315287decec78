//! Undoing a demotion without force (rule B8). The standby `copy` follows `db`.

use crate::backup_policies::objects;
use crate::lineage::*;
use crate::movers::Site;
use crate::restores::{call, pins, with_backup};
use crate::standbys::{demote, pass, promote, promoting, until_reached, with_standby};
use crate::*;
use quoin_backup::{JobId, Notice, NoticeId, Order, Outcome, Progress};
use quoin_cluster::State;
use quoin_cluster::backups::JobStage;

fn withdrawing(repository: &str) -> v1::WithdrawDemotionRequest {
    v1::WithdrawDemotionRequest { volume: "db".into(), repository: repository.into() }
}

/// Returns the job.
fn withdraw(site: &mut Site) -> u64 {
    call(site, withdrawing("main")).unwrap().job.unwrap().id
}

fn is_open(site: &Site) -> bool {
    named(&site.fleet, "db").is_primary()
}

fn dismiss(site: &mut Site) {
    let ids = site.operate(async |repository, series| {
        quoin_backup::notices(repository).await.unwrap()[&series].clone()
    });
    call(site, v1::DismissNoticesRequest { volume: "db".into(), notices: quoin_mover::summary(ids) })
        .unwrap();
}

/// A planned promotion was interrupted after its notice, which was then dismissed. Also returns the final backup's name.
fn with_dismissed_attempt() -> (Site, String) {
    let mut site = with_standby();
    let name = demote(&mut site);
    until_reached(&mut site, "copy", &name);
    let request = promoting(&mut site, &["copy"], &name, false, false);
    assert_eq!(call(&mut site, request).unwrap_err().code, "pin_pending");
    pins(&mut site);
    pass(&mut site, 60 * SECOND);
    dismiss(&mut site);
    (site, name)
}

#[test]
fn a_withdrawal_outlasts_its_leader_and_ends_the_final_backup() {
    let mut site = with_standby();
    assert_eq!(call(&mut site, withdrawing("")).unwrap_err().code, "not_demoted");
    let name = demote(&mut site);
    let job = withdraw(&mut site);
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().backups(), site.fleet.state().backups());
    next_leader(&mut site.fleet);
    assert_eq!((withdraw(&mut site), is_open(&site)), (job, false));
    site.finish(&[0], job);
    assert!(is_open(&site) && last_event(&site.fleet, "volume_demotion_undone").is_some());
    assert!(promote(&mut site, "copy", &name).is_err());
}

#[test]
fn after_a_promotion_it_makes_no_backup_until_the_notice_is_dismissed() {
    let mut site = with_standby();
    let name = demote(&mut site);
    promote(&mut site, "copy", &name).unwrap();
    let before = site.names();
    let job = withdraw(&mut site);
    assert!(site.finish(&[0], job).trouble.contains("a standby was promoted"));
    assert_eq!((is_open(&site), site.names()), (false, before));

    dismiss(&mut site);
    let job = withdraw(&mut site);
    site.finish(&[0], job);
    assert!(is_open(&site));
}

#[test]
fn dismissing_an_interrupted_promotion_does_not_hide_its_repetition() {
    let (mut site, name) = with_dismissed_attempt();
    promote(&mut site, "copy", &name).unwrap();
    let job = withdraw(&mut site);
    assert!(site.finish(&[0], job).trouble.contains("a standby was promoted"));
    assert!(!is_open(&site));
}

#[test]
fn a_repeated_promotion_looks_for_a_withdrawal_again() {
    let (mut site, name) = with_dismissed_attempt();
    let job = withdraw(&mut site);
    site.finish(&[0], job);
    assert!(is_open(&site));
    assert!(promote(&mut site, "copy", &name).is_err());
}

#[test]
fn it_fails_if_its_backup_does_not_count_as_the_newest() {
    let mut site = with_backup(1);
    demote(&mut site);
    let last = site.head().1.backups.pop().unwrap();
    withdraw(&mut site);
    site.until(&[0], true, |site| site.is_busy(0));
    let order = site.fleet.call(site.movers[0].heartbeat()).unwrap().backup_orders.remove(0);
    let work = quoin_mover::Work::of(order, [1; 16]).unwrap();
    let result = site.operate(async |repository, _| {
        work.run(repository, &Progress::default(), async |_, _| Ok(Outcome::Complete(Box::new(last)))).await
    });
    assert!(result.trouble.contains("its newest backup is still final"), "{result:?}");
}

#[test]
fn a_notice_just_before_its_head_is_seen_even_if_one_listing_lacks_it() {
    for hidden_from in 0..16 {
        let mut site = with_backup(1);
        demote(&mut site);
        let (backup, _) = site.head();
        let job = withdraw(&mut site);
        site.until(&[0], true, |site| site.is_busy(0));
        let has_head = (0..100).any(|_| {
            site.work(0, 1, false);
            site.head().0 != backup
        });
        assert!(has_head);
        let notice = Notice { series: site.series.to_string(), volume: "copy".into(), created_unix_ms: 1 };
        site.operate(async |repository, series| {
            quoin_backup::announce(repository, series, NoticeId { backup, random: [7; 16] }, &notice)
                .await
                .unwrap();
        });
        site.work(0, hidden_from, false);
        let name = objects(&site, "promotions/").remove(0);
        let hidden = site.objects.objects.remove_entry(&name);
        site.work(0, 1, false);
        site.objects.objects.extend(hidden);
        assert!(site.finish(&[0], job).trouble.contains("a standby was promoted"), "{hidden_from}");
        assert!(!is_open(&site));
    }
}

#[test]
fn a_planned_promotion_and_the_undoing_of_its_demotion_never_both_succeed() {
    let mut outcomes = BTreeSet::new();
    // The first site writes its head and looks for notices after so many of the second site's requests to the bucket.
    for calls in 0..16 {
        let mut site = with_standby();
        let name = demote(&mut site);
        until_reached(&mut site, "copy", &name);
        pins(&mut site);
        let request = promoting(&mut site, &["copy"], &name, false, false);
        assert_eq!(call(&mut site, request.clone()).unwrap_err().code, "pin_pending");
        site.until(&[0], true, |site| site.is_busy(0));
        site.work(0, calls, false);

        let job = JobId { number: site.head().0.number + 1000, random: [1; 16] };
        site.operate(async |repository, series| {
            let order = Order { series, job, accepted: None };
            quoin_backup::edit(repository, order, |draft| draft.retain(|one| !one.about.is_final))
                .await
                .unwrap();
        });
        let may_undo = objects(&site, "promotions/").is_empty();
        pins(&mut site);
        outcomes.insert((may_undo, call(&mut site, request).is_ok()));
    }
    assert_eq!(outcomes, [(true, false), (false, false), (false, true)].into());
}

#[test]
fn another_demotion_cancels_it() {
    let mut site = with_backup(1);
    demote(&mut site);
    let job = withdraw(&mut site);
    site.until(&[0], true, |site| site.is_busy(0));
    demote(&mut site);
    assert_eq!((site.job(job).stage, is_open(&site)), (JobStage::Cancelled, false));
}

#[test]
fn recovered_managers_only_finish_its_backup() {
    let mut site = with_backup(1);
    demote(&mut site);
    let job = withdraw(&mut site);
    site.until(&[0], true, |site| site.is_busy(0));
    site.fleet.managers.recover_from_first();
    assert_eq!((site.finish(&[0], job).stage, is_open(&site)), (JobStage::Done, false));
}

#[test]
fn the_volume_stays_closed_while_another_repository_has_a_final_backup() {
    let mut site = with_backup(2);
    demote(&mut site);
    let mut other = site.give_spare_repository(1);
    let mut in_spare = |site: &mut Site, begin: &dyn Fn(&mut Fleet) -> v1::BackupJobStatus| {
        std::mem::swap(&mut site.objects, &mut other);
        site.report(1);
        let job = begin(&mut site.fleet).job.unwrap().id;
        assert_eq!(site.finish(&[1], job).stage, JobStage::Done);
        std::mem::swap(&mut site.objects, &mut other);
    };
    in_spare(&mut site, &|fleet| {
        assert!(fleet.call(withdrawing("spare")).unwrap_err().message.contains("no final backup"));
        fleet.call(v1::DemoteVolumeRequest { volume: "db".into(), repository: "spare".into() }).unwrap()
    });
    let job = withdraw(&mut site);
    assert_eq!((site.finish(&[0], job).stage, is_open(&site)), (JobStage::Done, false));
    demote(&mut site);
    in_spare(&mut site, &|fleet| fleet.call(withdrawing("spare")).unwrap());
    assert!(!is_open(&site), "the first repository has a final backup again");
    let job = withdraw(&mut site);
    site.finish(&[0], job);
    assert!(is_open(&site));
}
