//! Volumes whose source is a backup, and the pins that keep it (rules B4, F8).

use crate::lineage::*;
use crate::movers::{Site, backing_up};
use crate::*;
use quoin_backup::PinId;
use quoin_cluster::backups::JobStage;
use quoin_cluster::{Content, State};
use quoin_cluster_manager::member::Method;

const HOUR: Duration = Duration::from_secs(3600);

/// The volume `db` has a label, and the backup `monday`. Fills stand still.
pub(crate) fn with_backup(movers: usize) -> Site {
    let mut site = Site::new(1, movers, HOUR);
    let set_labels =
        [("team", "search"), ("tier", "1")].map(|(key, value)| (key.into(), value.into())).into();
    let volume = reference(&site.fleet, "db");
    site.fleet.call(v1::ModifyVolumeRequest { volume, set_labels, ..Default::default() }).unwrap();
    site.report(0);
    let job = site.back_up("db@monday", "");
    site.finish(&[0], job);
    stall_fills(&mut site, true);
    site
}

pub(crate) fn stall_fills(site: &mut Site, stall: bool) {
    let first = site.series.volume.0;
    let volumes = (first..first + 10).filter(|_| stall);
    site.fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills = volumes.clone().collect());
}

pub(crate) fn backup(site: &Site, name: &str) -> Option<v1::BackupRef> {
    let (cluster_id, volume_id) = (site.series.cluster.0.to_vec(), site.series.volume.0);
    Some(v1::BackupRef {
        cluster_id,
        volume_id,
        volume: "db".into(),
        name: name.into(),
        ..Default::default()
    })
}

pub(crate) fn to_new(site: &Site, volume: &str) -> v1::RestoreVolumeRequest {
    let volume = Some(v1::CreateVolumeRequest { name: volume.to_owned(), ..Default::default() });
    v1::RestoreVolumeRequest { volume, backup: backup(site, "monday"), ..Default::default() }
}

pub(crate) fn in_place(site: &Site, volume: &str) -> v1::RollBackRequest {
    v1::RollBackRequest { to: vec![at(volume)], backup: backup(site, "monday"), ..Default::default() }
}

pub(crate) fn pin_jobs(site: &Site) -> usize {
    site.fleet.state().backups().pending().filter(|job| job.task.is_about_pin()).count()
}

/// Makes a request while the first mover reports, but does no work.
pub(crate) fn call<M: Method>(site: &mut Site, request: M) -> Result<M::Reply, Refused> {
    site.report(0);
    site.fleet.call_beside(request, &site.movers[0].heartbeat().into())
}

/// Makes a request that needs a pin. Movers only work between requests, so the first try ends before that is written.
#[track_caller]
pub(crate) fn pinning<M: Method + Clone>(site: &mut Site, request: M) -> Result<M::Reply, Refused> {
    match call(site, request.clone()) {
        Err(refused) if refused.code == "pin_pending" => assert!(!refused.hint.is_empty()),
        answer => return answer,
    }
    site.until(&[0], false, |site| pin_jobs(site) == 0);
    call(site, request)
}

/// The pins, once all their jobs have ended.
pub(crate) fn pins(site: &mut Site) -> Vec<PinId> {
    site.until(&[0], false, |site| pin_jobs(site) == 0);
    site.operate(async |repository, series| quoin_backup::pins(repository, series).await.unwrap())
}

pub(crate) fn fill(site: &mut Site, volume: &str) {
    stall_fills(site, false);
    site.until(&[0], false, |site| named(&site.fleet, volume).source.is_none());
    stall_fills(site, true);
}

fn locate(site: &mut Site, volume: &str, id: quoin_types::SnapshotId) -> Result<v1::Location, Refused> {
    let request = v1::LocateRequest::by_ids(site.series.cluster, named(&site.fleet, volume).id, id);
    site.fleet.call(request)
}

#[test]
pub(crate) fn a_restored_volume_has_the_backups_settings_and_keeps_its_pin_until_it_is_full() {
    let mut site = with_backup(1);
    let mut request = to_new(&site, "new");
    request.volume.as_mut().unwrap().labels = [("tier".into(), "2".into())].into();
    let volume = pinning(&mut site, request).unwrap();
    assert_eq!(
        (volume.size_bytes, volume.replicas, volume.source_name.as_str()),
        (3 << 16, 3, "backup db@monday")
    );
    assert_eq!(Vec::from_iter(volume.labels.values()), ["search", "2"]);
    assert_eq!(pins(&mut site).len(), 1);
    site.until(&[0], false, |site| named(&site.fleet, "new").attachment.is_some());
    assert_says(&site.fleet, "until it is full, it gets no snapshots or backups");
    assert_eq!(refusal(&mut site.fleet, backing_up("new", "")), "restore_unfinished");
    assert_eq!(refusal(&mut site.fleet, cloning("clone", "new")), "restore_unfinished");
    let (pin, backup) = (pins(&mut site)[0].random.to_vec(), backup(&site, "monday"));
    assert_eq!(site.fleet.call(v1::UnpinBackupRequest { backup, pin }).unwrap_err().code, "pin_needed");
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().volumes(), site.fleet.state().volumes());

    next_leader(&mut site.fleet);
    let id = named(&site.fleet, "new").restores[0].id;
    fill(&mut site, "new");
    assert!(pins(&mut site).is_empty() && named(&site.fleet, "new").restores.is_empty());
    assert_eq!(
        last_event(&site.fleet, "volume_restored").unwrap(),
        "volume new has all the data of backup db@monday"
    );
    assert_eq!(locate(&mut site, "new", id).unwrap_err().code, "snapshot_gone");
    snapshot(&mut site.fleet, "new", "first").unwrap();
}

#[test]
fn readers_are_sent_to_movers_that_work_and_status_says_why_they_wait() {
    let mut site = with_backup(2);
    let request = to_new(&site, "new");
    pinning(&mut site, request).unwrap();
    let id = named(&site.fleet, "new").restores[0].id;
    let movers = |site: &mut Site| {
        Vec::from_iter(locate(site, "new", id).unwrap().nodes.into_iter().map(|one| one.name))
    };
    let complain = |site: &mut Site, index: usize, is_damage| {
        let restore_troubles = vec![v1::RestoreTrouble { id: id.0, trouble: "it\nbroke".into(), is_damage }];
        let heartbeat =
            v1::MoverHeartbeatRequest { restore_troubles, ..site.movers[index].core.heartbeat(|_| 0) };
        assert_eq!(site.fleet.call(heartbeat).unwrap().restore_orders[0].id, id.0);
    };
    for (index, order) in [(0, ["mover-1", "mover-0"]), (1, ["mover-0", "mover-1"])] {
        site.report(1 - index);
        complain(&mut site, index, false);
        assert_eq!(movers(&mut site), order);
        assert_eq!(shown(&mut site.fleet, "new").source_trouble, "");
    }
    complain(&mut site, 0, false);
    assert_says(
        &site.fleet,
        "cannot serve backup db@monday (it broke): what is not restored yet has to wait",
    );
    complain(&mut site, 0, true);
    assert_says(&site.fleet, "a part of backup db@monday is lost (it broke)");
    let suggests = |site: &Site, command: &str| {
        site.fleet.status(true).findings.iter().any(|finding| finding.command == command)
    };
    assert!(suggests(&site, "quoin volume set new --forget-source"));
    for mover in &site.movers {
        let trouble = "run `quoin volume delete db`".to_owned();
        let restore_troubles = vec![v1::RestoreTrouble { id: id.0, trouble, is_damage: false }];
        site.fleet
            .call(v1::MoverHeartbeatRequest { restore_troubles, ..mover.core.heartbeat(|_| 0) })
            .unwrap();
    }
    assert_says(&site.fleet, "quoin volume delete db");
    assert!(!suggests(&site, "quoin volume delete db"), "what a mover quotes is only text");
    site.fleet.run(10 * SECOND);
    assert!(movers(&mut site).is_empty());
    assert_says(&site.fleet, "volume new: no mover that is online can reach repository main");
}

#[test]
fn no_pin_is_left_however_a_restore_ends() {
    let mut site = with_backup(1);
    for name in ["deleted", "forgotten"] {
        let request = to_new(&site, name);
        pinning(&mut site, request).unwrap();
    }
    assert_eq!(pins(&mut site).len(), 2);
    delete(&mut site.fleet, "deleted");
    assert_eq!(pins(&mut site).len(), 1);
    let (volume, snapshot) =
        (reference(&site.fleet, "forgotten"), named(&site.fleet, "forgotten").restores[0].id.0);
    site.fleet.call(v1::ForgetSourceRequest { volume, snapshot }).unwrap();
    assert!(pins(&mut site).is_empty());

    let mut request = to_new(&site, "small");
    request.volume.as_mut().unwrap().size_bytes = 4096;
    assert_eq!(pinning(&mut site, request).unwrap_err().code, "smaller_than_source");
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().backups(), site.fleet.state().backups());
    assert_eq!(pins(&mut site).len(), 1);
    site.until(&[0], false, |site| site.fleet.state().backups().unclaimed().next().is_none());
    assert!(pins(&mut site).is_empty());

    // An attempt writes its pin, but its job is cancelled before it has reported.
    let request = to_new(&site, "cancelled");
    assert_eq!(call(&mut site, request).unwrap_err().code, "pin_pending");
    site.until(&[0], true, |site| site.is_busy(0));
    site.work(0, usize::MAX, false);
    assert_eq!(site.objects.objects.keys().filter(|name| name.starts_with("pins/")).count(), 1);
    let id = site.fleet.state().backups().pending().next().unwrap().id;
    site.fleet.call(v1::CancelBackupJobRequest { id }).unwrap();
    assert!(pins(&mut site).is_empty());
}

#[test]
fn a_pin_waits_for_no_backup_and_fails_if_its_backup_is_not_listed() {
    let mut site = with_backup(1);
    create(&mut site.fleet, "other", 3, None).unwrap();
    for volume in ["db", "other"] {
        site.report(0);
        site.back_up(volume, "slow");
    }
    let running =
        |site: &Site| site.fleet.state().backups().pending().filter(|job| job.attempt.is_some()).count();
    site.until(&[0], true, |site| running(site) == 2);
    let request = v1::RestoreVolumeRequest { backup: backup(&site, "sunday"), ..to_new(&site, "new") };
    assert_eq!(call(&mut site, request).unwrap_err().code, "pin_pending");
    let job = site.fleet.state().backups().pending().last().unwrap().id;
    site.until(&[0], true, |site| site.job(job).attempt.is_some());
    let ended = site.finish(&[0], job);
    assert_eq!((ended.stage, ended.trouble.as_str()), (JobStage::Failed, "the backup has been deleted"));
    assert!(site.fleet.state().volume_named("new").is_none());
    let request = to_new(&site, "db");
    assert_eq!(site.fleet.call(request).unwrap_err().code, "volume_exists");
}

#[test]
pub(crate) fn a_restore_in_place_is_a_rollback_with_the_same_guards() {
    let mut site = with_backup(1);
    site.fleet.ask(&site.fleet.gateways[0].attach("db")).unwrap();
    let request = in_place(&site, "db");
    assert_eq!(pinning(&mut site, request.clone()).unwrap_err().code, "volume_in_use");
    site.fleet.gateways[0].is_idle = true;
    site.fleet.run(2 * SECOND);
    let plan = pinning(&mut site, v1::RollBackRequest { plan_only: true, ..request.clone() }).unwrap();
    assert_eq!((plan.volumes[0].space_bytes, plan.volumes[0].undoable), (3 << 16, true));
    let reply = pinning(&mut site, request.clone()).unwrap();
    let (db, mark) = (named(&site.fleet, "db"), &reply.volumes[0].mark_name);
    let (source, first) = (db.source.unwrap(), pins(&mut site));
    assert!(reply.done && source.mark == Some(db.snapshot_named(mark).unwrap().id) && first.len() == 1);
    let location = locate(&mut site, "db", source.snapshot).unwrap();
    assert_eq!(
        (location.levels[0].size_bytes, location.earlier[0].id),
        (db.size_bytes, source.mark.unwrap().0)
    );

    // Another one begins before this one is copied.
    assert_eq!(pinning(&mut site, request.clone()).unwrap_err().code, "rollback_loses_data");
    let reply = pinning(&mut site, v1::RollBackRequest { accept_loss: vec![db.id.0], ..request }).unwrap();
    assert!(reply.done && !reply.volumes[0].undoable);
    let (hidden, second) = (named(&site.fleet, "db").source.unwrap().mark.unwrap(), pins(&mut site));
    assert!(second.len() == 1 && second != first);
    assert_eq!(locate(&mut site, "db", hidden).unwrap().levels.len(), 1, "movers read it to compare");
    fill(&mut site, "db");
    assert!(pins(&mut site).is_empty());
    assert_eq!(everything(&site.fleet), ["db".to_owned(), "db@monday".to_owned(), format!("db@{mark}")]);
    let undo = v1::RollBackRequest { to: vec![at(&format!("db@{mark}"))], ..Default::default() };
    assert!(site.fleet.call(undo).unwrap().done);
}

#[test]
fn only_a_new_volume_may_have_another_data_key_than_the_backup() {
    let mut site = with_backup(1);
    site.fleet.gateways[1].keys.names = ["a"].into();
    let mut request = to_new(&site, "secret");
    request.volume.as_mut().unwrap().encrypt = "a".to_owned();
    pinning(&mut site, request).unwrap();
    assert_eq!(named(&site.fleet, "secret").rekeying.unwrap().source_key, None);
    let request = in_place(&site, "secret");
    assert_eq!(pinning(&mut site, request.clone()).unwrap_err().code, "rekeying_unfinished");
    fill(&mut site, "secret");
    assert_eq!(pinning(&mut site, request).unwrap_err().code, "other_data_key");
}

#[test]
fn the_mark_of_a_clone_inherits_even_if_the_restore_interrupts_a_rollback_or_another_restore() {
    let mut site = with_backup(1);
    clone(&mut site.fleet, "test", "db@monday").unwrap();
    snapshot(&mut site.fleet, "test", "old").unwrap();
    let back = v1::RollBackRequest { to: vec![at("test@old")], ..Default::default() };
    assert!(site.fleet.call(back).unwrap().done);
    let accept_loss = vec![named(&site.fleet, "test").id.0];
    let request = v1::RollBackRequest { accept_loss, ..in_place(&site, "test") };
    for _ in 0..2 {
        let reply = pinning(&mut site, request.clone()).unwrap();
        assert!(reply.done && !reply.volumes[0].undoable);
        let mark = named(&site.fleet, "test").source.unwrap().mark.unwrap();
        let levels = locate(&mut site, "test", mark).unwrap().levels;
        assert_eq!(Vec::from_iter(levels[1..].iter().map(|level| level.volume)), [site.series.volume.0]);
    }
    fill(&mut site, "test");
    assert!(named(&site.fleet, "test").snapshots.iter().all(|snapshot| !snapshot.hidden));
}

#[test]
fn restored_data_is_never_formatted() {
    let mut site = with_backup(1);
    let (volume, gateway) = (reference(&site.fleet, "db"), "gateway-1".to_owned());
    publications::publish(&mut site.fleet, site.series.volume.0, 1).unwrap();
    let content = v1::Content::Formatting.into();
    site.fleet.call(v1::SetContentRequest { volume, gateway, content }).unwrap();
    publications::fence(&mut site.fleet, site.series.volume.0, false).unwrap();
    assert_eq!(named(&site.fleet, "db").content, Content::Formatting);
    let (over, new) = (in_place(&site, "db"), to_new(&site, "new"));
    pinning(&mut site, over).unwrap();
    pinning(&mut site, new).unwrap();
    assert_eq!(["db", "new"].map(|name| named(&site.fleet, name).content), [Content::HandedOut; 2]);
}

#[test]
fn h1_a_volume_that_is_not_restored_yet_needs_a_mover_on_another_machine() {
    let mut site = with_backup(2);
    let request = to_new(&site, "new");
    pinning(&mut site, request).unwrap();
    site.until(&[0, 1], false, |site| {
        named(&site.fleet, "new").attachment.is_some() && is_healthy(&site.fleet)
    });
    let mut with_movers_on = |machines: [&str; 2]| {
        for (mover, machine) in site.movers.iter().zip(machines) {
            site.fleet
                .call(v1::MoverHeartbeatRequest {
                    host: Some(v1::Host { machine: machine.to_owned(), name: String::new() }),
                    ..mover.heartbeat()
                })
                .unwrap();
        }
        let forecast =
            site.fleet.call(v1::ForecastLossRequest { names: vec!["machine-1".to_owned()] }).unwrap();
        let verdict = site.fleet.status(true).verdict.unwrap().text;
        (forecast.stopping, verdict, maintenance::announce(&mut site.fleet, 1))
    };
    let (stopping, verdict, maintenance) = with_movers_on(["machine-1"; 2]);
    assert_eq!((stopping, verdict.as_str()), (1, "1 volume would stop if machine-1 failed."));
    assert!(
        maintenance.as_ref().is_err_and(|why| why.contains("would lose their source")),
        "{maintenance:?}"
    );
    let (stopping, verdict, maintenance) = with_movers_on(["machine-1", "machine-2"]);
    assert!(
        stopping == 0 && verdict.starts_with("Your data is safe") && maintenance.is_ok(),
        "{verdict} {maintenance:?}"
    );
}
