//! Standbys, demotions and promotions (rules B6 to B9). The standby `copy` follows `db` in the same cluster, which takes
//! the same way through the bucket as between two.

use crate::backup_policies::{after_hours, assert_no_problem, objects, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{HOUR_MS, move_clocks, set};
use crate::restores::{backup, call, in_place, pinning, pins, stall_fills, to_new, with_backup};
use crate::*;
use quoin_cluster::backups::{JobStage, Task};
use quoin_cluster::commands::{BeginRound, Candidate, GrowStandby, Promote, PromoteTarget};
use quoin_cluster::standbys::Standby;
use quoin_cluster::{Content, State};

fn standby(site: &Site, name: &str) -> Standby {
    named(&site.fleet, name).standby.unwrap()
}

#[track_caller]
pub(crate) fn until_reached(site: &mut Site, name: &str, backup: &str) {
    stall_fills(site, false);
    site.until(&[0], false, |site| {
        let Standby { reached, is_exact, .. } = standby(site, name);
        is_exact && reached.is_some_and(|point| point.backup.name == backup)
    });
}

/// `copy` has reached the backup `monday`.
pub(crate) fn with_standby() -> Site {
    let mut site = with_backup(1);
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "copy")) };
    pinning(&mut site, request).unwrap();
    until_reached(&mut site, "copy", "monday");
    site
}

fn back_up(site: &mut Site, name: &str) {
    site.report(0);
    let job = site.back_up("db", name);
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
}

/// Makes a backup, and lets `copy` begin a round that does not end.
fn begin_round(site: &mut Site, name: &str) {
    stall_fills(site, true);
    back_up(site, name);
    site.until(&[0], false, |site| named(&site.fleet, "copy").is_filling());
}

pub(crate) fn promoting(
    site: &mut Site,
    names: &[&str],
    to: &str,
    force: bool,
    is_offline: bool,
) -> v1::PromoteStandbysRequest {
    let id = site.listed()[to];
    let id = Some(quoin_mover::head_of(id));
    let backup = backup(site, to).map(|backup| v1::BackupRef { id, ..backup });
    let choice =
        |name: &&str| v1::PromotionChoice { volume: (*name).to_owned(), backup: backup.clone(), is_offline };
    v1::PromoteStandbysRequest { choices: names.iter().map(choice).collect(), force }
}

/// Promotes a standby without force, which may have to wait for a pin and then for the notice.
pub(crate) fn promote(site: &mut Site, name: &str, to: &str) -> Result<(), &'static str> {
    let request = promoting(site, &[name], to, false, false);
    match pinning(site, request.clone()) {
        Err(refused) if refused.code == "pin_pending" => pinning(site, request),
        answer => answer,
    }
    .map(drop)
    .map_err(|refused| refused.code)
}

/// Demotes `db`, and returns the name of its final backup.
pub(crate) fn demote(site: &mut Site) -> String {
    let request = v1::DemoteVolumeRequest { volume: "db".into(), repository: "main".into() };
    let job = call(site, request).unwrap().job.unwrap().id;
    let Task::BackUp { name, .. } = site.finish(&[0], job).task else { panic!("no backup") };
    name
}

pub(crate) fn pass(site: &mut Site, time: Duration) {
    let end = site.fleet.managers.now() + time;
    site.until(&[0], false, |site| site.fleet.managers.now() > end);
}

fn listed(site: &mut Site) -> v1::StandbyStatus {
    call(site, v1::ListStandbysRequest {}).unwrap().standbys.remove(0)
}

#[track_caller]
fn assert_notice_has_failed(site: &Site, words: &str) {
    let event = last_event(&site.fleet, "backup_failed").unwrap();
    assert!(event.contains("the notice of the promotion") && event.contains(words), "{event}");
}

/// The number of the backup that the mover is told to compare `copy`'s source with.
fn base(site: &mut Site) -> Option<u64> {
    let id = named(&site.fleet, "copy").source.unwrap().snapshot.0;
    let orders = site.fleet.call(site.movers[0].heartbeat()).unwrap().restore_orders;
    orders.into_iter().find(|order| order.id == id).unwrap().base.map(|base| base.number)
}

fn snapshots(site: &Site, name: &str) -> Vec<String> {
    let kind = |name: &str| name.split(['-', '~']).next().unwrap().to_owned();
    named(&site.fleet, name).snapshots.iter().map(|one| kind(&one.name)).collect()
}

#[track_caller]
fn assert_closed(site: &mut Site, name: &str, code: &str) {
    let (volume, attach) = (reference(&site.fleet, name), site.fleet.gateways[0].attach(name));
    let gateway = "gateway-1".to_owned();
    let publish = v1::PublishVolumeRequest { volume, gateway, ..Default::default() };
    assert_eq!(site.fleet.ask(&attach).unwrap_err().code, code);
    assert_eq!(site.fleet.call(publish).unwrap_err().code, code);
    let restore = in_place(site, name);
    assert_eq!(pinning(site, restore).unwrap_err().code, code);
}

fn open(site: &mut Site, name: &str) {
    site.until(&[0], false, |site| named(&site.fleet, name).rollback.is_none());
    site.fleet.ask(&site.fleet.gateways[0].attach(name)).unwrap();
}

fn is_split(site: &Site) -> bool {
    site.fleet.status(false).problems.iter().any(|text| text.contains("a standby of volume db was promoted"))
}

#[test]
pub(crate) fn a_standby_follows_with_one_snapshot_and_one_pin_and_compares_indexes() {
    let mut site = with_standby();
    let monday = site.listed()["monday"];
    begin_round(&mut site, "tuesday");
    assert_eq!((base(&mut site), pins(&mut site).len()), (Some(monday.number), 2));
    assert_eq!(snapshots(&site, "copy"), ["standby", "mark"]);
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().volumes(), site.fleet.state().volumes());
    let listed = site.fleet.call(v1::ListStandbysRequest {}).unwrap().standbys;
    assert_eq!(listed[0].fallback.clone().unwrap().backup.unwrap().name, "monday");

    // The round is not interrupted, and the next one skips a backup.
    back_up(&mut site, "wednesday");
    back_up(&mut site, "thursday");
    next_leader(&mut site.fleet);
    assert_eq!(standby(&site, "copy").round.unwrap().backup.name, "tuesday");
    until_reached(&mut site, "copy", "thursday");
    assert_eq!(snapshots(&site, "copy"), ["standby"]);
    assert_eq!(Vec::from_iter(pins(&mut site).iter().map(|pin| pin.backup)), [site.listed()["thursday"]]);

    // Neither deleting the newest backup nor backing up an old snapshot takes it back.
    let job = site.fleet.call(site.deleting("thursday")).unwrap().job.unwrap().id;
    site.finish(&[0], job);
    let job = site.back_up("db@monday", "old");
    site.finish(&[0], job);
    let before = standby(&site, "copy");
    pass(&mut site, MINUTE);
    assert_eq!(standby(&site, "copy"), before);

    assert_closed(&mut site, "copy", "standby");
    delete(&mut site.fleet, "copy");
    site.until(&[0], false, |site| site.fleet.state().backups().unclaimed().next().is_none());
    assert!(
        pins(&mut site).is_empty() && !everything(&site.fleet).iter().any(|name| name.starts_with("copy"))
    );
}

#[test]
pub(crate) fn a_planned_move_needs_the_final_backup() {
    let mut site = with_standby();
    let early = promoting(&mut site, &["copy"], "monday", false, false);
    assert_eq!(call(&mut site, early).unwrap_err().code, "not_final");
    open(&mut site, "db");
    let (demote, epoch) = (
        v1::DemoteVolumeRequest { volume: "db".into(), ..Default::default() },
        named(&site.fleet, "db").epoch,
    );
    assert_eq!(call(&mut site, demote.clone()).unwrap_err().code, "volume_in_use");
    site.fleet.gateways[0].is_idle = true;
    site.fleet.run(2 * SECOND);
    let job = call(&mut site, demote).unwrap().job.unwrap().id;
    let Task::BackUp { name, snapshot, is_final: true, .. } = site.job(job).task else { panic!("not final") };
    site.until(&[0], true, |site| site.is_busy(0));
    assert!(
        named(&site.fleet, "db").snapshot(snapshot).unwrap().epoch > Some(epoch),
        "the clients' epoch is over"
    );
    site.finish(&[0], job);

    // The managers have not seen that backup yet.
    stall_fills(&mut site, true);
    promote(&mut site, "copy", &name).unwrap();
    assert_eq!(objects(&site, "promotions/").len(), 1);
    open(&mut site, "copy");
    assert_eq!(named(&site.fleet, "copy").restoring().unwrap().backup.name, name);
    assert!(base(&mut site).is_some());
    assert_eq!(last_event(&site.fleet, "volume_rolled_back"), None);
    stall_fills(&mut site, false);
    site.until(&[0], false, |site| named(&site.fleet, "copy").source.is_none());
    pass(&mut site, 2 * MINUTE);
    assert!(pins(&mut site).is_empty());
    assert!(!is_split(&site));
    assert_closed(&mut site, "db", "demoted");

    site.fleet.call(v1::UndoDemotionRequest { volume: "db".into() }).unwrap();
    open(&mut site, "db");
    assert!(is_split(&site));
}

#[test]
fn both_sites_are_told_if_a_restored_volume_has_taken_the_name_of_the_followed_one() {
    let mut site = with_standby();
    for name in ["new", "aside"] {
        let request = to_new(&site, name);
        pinning(&mut site, request).unwrap();
        site.until(&[0], false, |site| named(&site.fleet, name).source.is_none());
    }
    assert_eq!(listed(&mut site).replaced_by, "");
    for (former, name) in [("db", "old"), ("new", "db")] {
        let volume = reference(&site.fleet, former);
        call(&mut site, v1::RenameVolumeRequest { volume, name: name.to_owned() }).unwrap();
    }
    back_up(&mut site, "tuesday");
    let new = quoin_backup::Series { volume: named(&site.fleet, "db").id, ..site.series };
    let backups = site.operate(async |repository, _| repository.backups(new).await.unwrap().backups);
    assert!(backups[0].about.volume.settings.contains_key(&format!("continues.{}", site.series)));
    let says =
        |site: &Site, words: &str| site.fleet.status(true).problems.iter().any(|text| text.contains(words));
    site.until(&[0], false, |site| says(site, "standby copy falls behind: its volume was replaced"));
    assert_eq!(listed(&mut site).replaced_by, new.to_string());
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().volumes(), site.fleet.state().volumes());

    let request = promoting(&mut site, &["copy"], "monday", true, false);
    pinning(&mut site, request).unwrap();
    site.until(&[0], false, is_split);
    assert!(!says(&site, "a standby of volume aside"));
}

#[test]
fn a_final_backup_serves_one_promotion_and_only_while_it_is_the_last() {
    let mut site = with_standby();
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "other")) };
    pinning(&mut site, request).unwrap();
    let name = demote(&mut site);
    ["copy", "other"].iter().for_each(|one| until_reached(&mut site, one, &name));
    let backup = standby(&site, "copy").reached.unwrap().backup.id;
    let target =
        PromoteTarget { volume: named(&site.fleet, "copy").id, backup, job: None, is_offline: false };
    let unannounced = Request::Propose(Promote { targets: vec![target], force: false }.into());
    assert_eq!(site.fleet.ask(&unannounced).unwrap_err().code, "standby_changed");

    // The leader changes between the notice and the promotion.
    let request = promoting(&mut site, &["copy"], &name, false, false);
    assert_eq!(call(&mut site, request).unwrap_err().code, "pin_pending");
    next_leader(&mut site.fleet);
    promote(&mut site, "copy", &name).unwrap();
    assert!(promote(&mut site, "other", &name).is_err());
    assert_notice_has_failed(&site, "another standby was promoted");

    let name = demote(&mut site);
    back_up(&mut site, "undo");
    assert!(promote(&mut site, "other", &name).is_err());
    assert_notice_has_failed(&site, "no longer the last");
    assert_eq!(objects(&site, "promotions/").len(), 1);
    assert_closed(&mut site, "other", "standby");
}

#[test]
fn a_standby_keeps_up_with_a_policy_of_five_minutes_and_says_when_it_is_late() {
    let mut site = on_monday();
    let policy = v1::Policy { every_seconds: 300, ..to_main(2) };
    set(&mut site.fleet, policy);
    back_up(&mut site, "monday");
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "copy")) };
    pinning(&mut site, request).unwrap();
    let mut worst_ms = 0;
    for step in 0..200 {
        pass(&mut site, 5 * SECOND);
        if step % 47 == 0 {
            next_leader(&mut site.fleet);
        }
        worst_ms = worst_ms.max(listed(&mut site).behind_ms);
        assert!(!site.fleet.status(false).problems.iter().any(|text| text.contains("pinning")));
    }
    // Uploads take no time here, so the rest is that of looking, pinning and copying.
    assert!((300_000..330_000).contains(&worst_ms), "{worst_ms}");
    assert_eq!(
        objects(&site, "heads/").iter().filter(|name| !name.contains(&site.series.to_string())).count(),
        0
    );

    site.fleet.call(v1::DeletePolicyRequest { name: "hourly".to_owned() }).unwrap();
    pass(&mut site, MINUTE);
    assert_eq!((snapshots(&site, "copy").len(), pins(&mut site).len()), (1, 1));
    assert_eq!(listed(&mut site).behind_max_ms, 900_000);
    assert_no_problem(&site);
    move_clocks(&mut site.fleet, HOUR_MS);
    pass(&mut site, 5 * SECOND);
    assert_says(&site.fleet, "although the other site should make a backup every 5 min");
}

#[test]
fn nothing_is_late_for_a_volume_that_is_demoted() {
    let mut site = on_monday();
    set(&mut site.fleet, v1::Policy { drill_every_seconds: Some(86_400), ..to_main(2) });
    pass(&mut site, MINUTE);
    back_up(&mut site, "monday");
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "copy")) };
    pinning(&mut site, request).unwrap();
    let name = demote(&mut site);
    until_reached(&mut site, "copy", &name);
    after_hours(&mut site, 72);
    assert_no_problem(&site);
    assert!(listed(&mut site).fallback.unwrap().is_final);
}

#[test]
fn a_wrong_clock_at_the_first_site_does_not_stop_a_standby() {
    let mut site = on_monday();
    back_up(&mut site, "monday");
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "copy")) };
    pinning(&mut site, request).unwrap();
    until_reached(&mut site, "copy", "monday");
    move_clocks(&mut site.fleet, -24 * HOUR_MS);
    back_up(&mut site, "sunday");
    until_reached(&mut site, "copy", "sunday");
}

#[test]
fn a_standby_says_why_it_cannot_pin_a_backup_and_takes_the_next() {
    let mut site = with_standby();
    back_up(&mut site, "tuesday");
    let id = site.listed()["tuesday"];
    let manifest = format!("manifests/{}/{id}", site.series);
    site.objects.objects.remove(&manifest).unwrap();
    pass(&mut site, MINUTE);
    assert_says(&site.fleet, "standby copy falls behind: the pinning of backup db@tuesday");
    back_up(&mut site, "wednesday");
    until_reached(&mut site, "copy", "wednesday");
    assert_eq!((listed(&mut site).trouble.as_str(), pins(&mut site).len()), ("", 1));
}

#[test]
fn a_mover_that_rarely_looks_holds_up_neither_a_promotion_nor_a_standby_whose_next_backup_is_gone() {
    let mut site = with_standby();
    begin_round(&mut site, "tuesday");
    back_up(&mut site, "wednesday");
    site.movers[0].lookout = quoin_mover::Lookout::new(60 * MINUTE);
    back_up(&mut site, "thursday");
    let job = site.fleet.call(site.deleting("wednesday")).unwrap().job.unwrap().id;
    site.finish(&[0], job);
    until_reached(&mut site, "copy", "thursday");

    let name = demote(&mut site);
    pass(&mut site, MINUTE);
    assert_eq!(standby(&site, "copy").shows().unwrap().backup.name, "thursday");
    promote(&mut site, "copy", &name).unwrap();
}

#[test]
fn a_standby_is_not_promoted_to_a_backup_in_which_its_round_has_met_damage() {
    let mut site = with_standby();
    begin_round(&mut site, "tuesday");
    let [torn, whole] = ["tuesday", "monday"].map(|to| promoting(&mut site, &["copy"], to, true, false));
    let id = named(&site.fleet, "copy").restoring().unwrap().id.0;
    let restore_troubles = vec![v1::RestoreTrouble { id, trouble: "it is missing".into(), is_damage: true }];
    let heartbeat = v1::MoverHeartbeatRequest { restore_troubles, ..site.movers[0].heartbeat() };
    site.fleet.call(heartbeat).unwrap();
    assert_eq!(site.fleet.call(torn).unwrap_err().code, "backup_incomplete");
    pinning(&mut site, whole).unwrap();
}

#[test]
fn a_promotion_checks_the_backup_that_a_round_is_still_copying() {
    for force in [false, true] {
        let mut site = with_standby();
        stall_fills(&mut site, true);
        let name = demote(&mut site);
        site.until(&[0], false, |site| named(&site.fleet, "copy").is_filling());
        let request = promoting(&mut site, &["copy"], &name, force, false);
        let pack = objects(&site, "data/").pop().unwrap();
        let lost = site.objects.objects.remove(&pack).unwrap();
        assert_eq!(pinning(&mut site, request.clone()).unwrap_err().code, "backup_incomplete");
        assert_eq!(objects(&site, "promotions/"), [""; 0]);

        site.objects.objects.insert(pack, lost);
        if force {
            site.movers[0].is_read_only = true;
            pinning(&mut site, request).unwrap();
        } else {
            promote(&mut site, "copy", &name).unwrap();
        }
        assert_eq!(named(&site.fleet, "copy").restoring().unwrap().backup.name, name);
    }
}

#[test]
fn without_a_check_a_standby_is_only_promoted_to_what_it_has() {
    let mut site = with_standby();
    begin_round(&mut site, "tuesday");
    let snapshot = standby(&site, "copy").reached.unwrap().snapshot;
    let [unchecked, whole] = ["tuesday", "monday"].map(|to| promoting(&mut site, &["copy"], to, true, false));
    site.movers[0].core.on_opened("main", Err("it is away".to_owned()));
    assert_eq!(call(&mut site, unchecked.clone()).unwrap_err().code, "repository_unusable");
    site.fleet.run(10 * SECOND);
    assert_eq!(site.fleet.call(unchecked).unwrap_err().code, "no_mover");
    site.fleet.call(whole).unwrap();
    site.fleet.until(MINUTE, |fleet| named(fleet, "copy").rollback.is_none());
    assert_eq!(named(&site.fleet, "copy").source.map(|source| source.snapshot), snapshot);
}

#[test]
fn undoing_a_demotion_cancels_its_backup() {
    let mut site = with_backup(1);
    let job = call(&mut site, v1::DemoteVolumeRequest { volume: "db".into(), ..Default::default() }).unwrap();
    let undo = v1::UndoDemotionRequest { volume: "db".into() };
    site.fleet.call(undo.clone()).unwrap();
    assert_eq!(site.job(job.job.unwrap().id).stage, JobStage::Cancelled);
    assert_eq!(site.fleet.call(undo).unwrap_err().code, "not_demoted");
}

#[test]
fn without_the_bucket_a_promotion_goes_back_to_the_snapshot_and_is_announced_later() {
    let mut site = with_standby();
    begin_round(&mut site, "tuesday");
    let snapshot = standby(&site, "copy").reached.unwrap().snapshot;
    let [unforced, incomplete, request] = [("monday", false), ("tuesday", true), ("monday", true)]
        .map(|(to, force)| promoting(&mut site, &["copy"], to, force, true));
    site.fleet.run(10 * SECOND);
    assert_says(&site.fleet, "standby copy falls behind: no mover that is online can reach repository main");
    assert_eq!(site.fleet.call(unforced).unwrap_err().code, "not_final");
    assert_eq!(site.fleet.call(incomplete).unwrap_err().code, "standby_changed");
    site.fleet.call(request).unwrap();
    site.fleet.until(MINUTE, |fleet| named(fleet, "copy").rollback.is_none());
    site.fleet.ask(&site.fleet.gateways[0].attach("copy")).unwrap();
    assert_eq!(named(&site.fleet, "copy").source.map(|source| source.snapshot), snapshot);

    // The job fails for good, and another one takes its place.
    let is_notice = |job: &&quoin_cluster::backups::Job| matches!(job.task, Task::Announce(_));
    let job = site.fleet.state().backups().pending().find(is_notice).unwrap().id;
    while site.job(job).stage == JobStage::Pending {
        site.report(0);
        site.work(0, usize::MAX, true);
        site.fleet.run(SECOND);
    }
    assert_eq!(site.job(job).stage, JobStage::Failed);
    site.until(&[0], false, |site| {
        last_event(&site.fleet, "promotion_announced").is_some() && is_split(site)
    });
    let notices = site.operate(async |repository, series| {
        quoin_backup::notices(repository).await.unwrap()[&series].clone()
    });
    assert!(notices.len() > 1, "each attempt has written one");
    let notices = quoin_mover::summary(notices);
    site.fleet.call(v1::DismissNoticesRequest { volume: "db".into(), notices }).unwrap();
    assert!(!is_split(&site));
}

#[test]
fn several_standbys_are_promoted_together_or_not_at_all() {
    let mut site = with_standby();
    let request = v1::CreateStandbyRequest { restore: Some(to_new(&site, "other")) };
    pinning(&mut site, request).unwrap();
    back_up(&mut site, "tuesday");
    ["copy", "other"].iter().for_each(|name| until_reached(&mut site, name, "tuesday"));
    let mixed = promoting(&mut site, &["copy", "db"], "tuesday", true, false);
    assert_eq!(refusal(&mut site.fleet, mixed), "no_standby");

    // Both go back to an older backup, as a group does.
    stall_fills(&mut site, true);
    let request = promoting(&mut site, &["copy", "other"], "monday", true, false);
    pinning(&mut site, request).unwrap();
    for name in ["copy", "other"] {
        open(&mut site, name);
        assert_eq!(named(&site.fleet, name).restoring().unwrap().backup.name, "monday");
    }
    // A round that the leader has proposed before comes too late.
    let copy = named(&site.fleet, "copy");
    let late =
        BeginRound { volume: copy.id, job: 1, expected_epoch: copy.epoch, converts: false, notices: None };
    assert_eq!(site.fleet.ask(&Request::Propose(late.into())).unwrap_err().code, "no_standby");
}

#[test]
fn a_standby_grows_while_a_node_is_down_and_gets_the_missing_copy_later() {
    // Until the managers notice that the node is gone, they still place copies on it.
    for (is_promoted, is_noticed) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut site = with_backup(1);
        let mut restore = to_new(&site, "copy");
        restore.volume.as_mut().unwrap().segment_bytes = site.size_bytes;
        pinning(&mut site, v1::CreateStandbyRequest { restore: Some(restore) }).unwrap();
        until_reached(&mut site, "copy", "monday");
        begin_round(&mut site, "tuesday");
        site.size_bytes *= 2;
        back_up(&mut site, "larger");

        site.fleet.nodes[2].kill();
        if is_noticed {
            pass(&mut site, 10 * SECOND);
        } else {
            let candidate = |node| Candidate { node: NodeId(node), free_bytes: 1 << 30, replicas_max: None };
            let candidates = (1..=3).map(candidate).collect();
            let grow = GrowStandby { name: "copy".into(), size_bytes: site.size_bytes, candidates };
            site.fleet.ask(&Request::Propose(grow.into())).unwrap();
            assert_eq!(named(&site.fleet, "copy").segments[1].voters().count(), 3);
        }
        if is_promoted {
            let request = promoting(&mut site, &["copy"], "larger", true, false);
            pinning(&mut site, request).unwrap();
            open(&mut site, "copy");
        } else {
            until_reached(&mut site, "copy", "larger");
        }
        let copy = named(&site.fleet, "copy");
        assert_eq!((copy.size_bytes, copy.segments[1].voters().count()), (site.size_bytes, 2));

        site.fleet.nodes[2].start();
        stall_fills(&mut site, false);
        site.until(&[0], false, |site| named(&site.fleet, "copy").fewest_voters() == 3);
    }
}

#[test]
pub(crate) fn an_existing_volume_grows_and_keeps_what_it_had_in_a_snapshot() {
    let mut site = with_backup(1);
    let small = v1::CreateVolumeRequest { name: "copy".into(), size_bytes: 4096, ..Default::default() };
    site.fleet.call(small).unwrap();
    let converting = |site: &Site, name: &str| v1::ConvertToStandbyRequest {
        volume: name.to_owned(),
        backup: backup(site, "monday"),
        notices: 7,
    };
    let (own, request) = (converting(&site, "db"), converting(&site, "copy"));
    assert!(pinning(&mut site, own).unwrap_err().message.contains("cannot follow its own backups"));
    open(&mut site, "copy");
    assert_eq!(pinning(&mut site, request.clone()).unwrap_err().code, "volume_in_use");
    assert_eq!(named(&site.fleet, "copy").size_bytes, 4096, "a request that is refused changes nothing");
    site.fleet.gateways[0].is_idle = true;
    site.fleet.run(2 * SECOND);
    let volume = pinning(&mut site, request).unwrap();
    assert_eq!(named(&site.fleet, "copy").content, Content::HandedOut, "it must never be formatted");
    assert_eq!((volume.size_bytes, volume.dismissed_notices), (3 << 16, vec![7]));
    site.until(&[0], false, |site| named(&site.fleet, "copy").is_filling());
    assert_eq!(base(&mut site), None);
    until_reached(&mut site, "copy", "monday");
    back_up(&mut site, "tuesday");
    until_reached(&mut site, "copy", "tuesday");
    assert_eq!(snapshots(&site, "copy"), ["before", "standby"]);
}

#[test]
fn after_a_salvage_or_a_recovery_a_standby_does_not_trust_its_contents() {
    let mut site = with_standby();
    stall_fills(&mut site, true);
    lose_snapshots(&mut site.fleet, "copy");
    assert!(named(&site.fleet, "copy").fallback().is_none());
    site.until(&[0], false, |site| named(&site.fleet, "copy").is_filling());
    assert_eq!(base(&mut site), None);
    until_reached(&mut site, "copy", "monday");
    assert_eq!(snapshots(&site, "copy"), ["standby"]);

    // The lost managers may have promoted it.
    stall_fills(&mut site, true);
    site.fleet.run(SECOND);
    site.fleet.managers.recover_from_first();
    site.until(&[0], false, |site| named(&site.fleet, "copy").is_filling());
    assert_eq!(base(&mut site), None);
    until_reached(&mut site, "copy", "monday");
    assert_eq!(snapshots(&site, "copy"), ["before", "standby"]);
}

#[test]
fn restores_and_standbys_of_a_shared_volume_are_shared_and_guarded() {
    let mut site = with_backup(1);
    let mut first = to_new(&site, "vm");
    first.volume.as_mut().unwrap().shared = true;
    pinning(&mut site, first).unwrap();
    restores::fill(&mut site, "vm");
    site.series.volume = named(&site.fleet, "vm").id;
    let job = site.back_up("vm", "monday");
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);

    let restore = to_new(&site, "new");
    pinning(&mut site, restore).unwrap();
    let restore = Some(to_new(&site, "copy"));
    pinning(&mut site, v1::CreateStandbyRequest { restore }).unwrap();
    until_reached(&mut site, "copy", "monday");
    for name in ["vm", "new", "copy"] {
        let volume = named(&site.fleet, name);
        assert!(volume.settings.shared && volume.access == quoin_cluster::Access::Guarded, "{name}");
    }
}

#[test]
fn a_standby_rests_in_the_bin_and_follows_again_when_it_is_undeleted() {
    let mut site = with_standby();
    begin_round(&mut site, "tuesday");
    let name = bin::to_bin(&mut site.fleet, "copy");
    stall_fills(&mut site, false);
    back_up(&mut site, "wednesday");
    pass(&mut site, 3 * MINUTE);
    assert_eq!(standby(&site, &name).reached.unwrap().backup.name, "monday");
    assert_eq!(call(&mut site, v1::ListStandbysRequest {}).unwrap().standbys, []);
    assert_no_problem(&site);
    assert_eq!(promote(&mut site, &name, "wednesday"), Err("volume_in_bin"));

    bin::undelete(&mut site.fleet, "copy", "").unwrap();
    until_reached(&mut site, "copy", "wednesday");
}
