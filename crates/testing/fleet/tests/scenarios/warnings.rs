//! The status says when backups or alerts cannot work, and when claims lack their volumes.

use crate::backup_policies::{after_hours, assert_no_problem, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::set;
use crate::read_back::dismiss;
use crate::*;
use quoin_api::v1::dismiss_request::What;
use quoin_cluster::backups::JobStage;

fn leave(site: &mut Site) {
    site.fleet.call(v1::MoverHeartbeatRequest { leaving: true, ..site.movers[0].heartbeat() }).unwrap();
}

#[test]
fn the_last_mover_is_missed_at_once_if_backups_were_asked_for() {
    let mut site = on_monday();
    leave(&mut site);
    site.fleet.run(MINUTE);
    assert_no_problem(&site);

    site.movers[0] = site.start_mover("mover-0".to_owned(), 60 * MINUTE);
    set(&mut site.fleet, to_main(2));
    after_hours(&mut site, 0);
    leave(&mut site);
    assert_says(&site.fleet, "no mover has repository main, so policy hourly makes no backups");
    dismiss(&mut site, "");
    assert_says(&site.fleet, "no mover has repository main");
    site.fleet.call(v1::DeletePolicyRequest { name: "hourly".to_owned() }).unwrap();
    assert_no_problem(&site);

    site.movers[0] = site.start_mover("mover-0".to_owned(), 60 * MINUTE);
    site.report(0);
    let job = site.back_up("db", "by-hand");
    site.finish(&[0], job);
    after_hours(&mut site, 0);
    leave(&mut site);
    assert_says(&site.fleet, "no mover has repository main, so its backups cannot be restored");
}

#[test]
fn a_mover_that_may_not_write_is_named_and_a_backup_fails_at_its_first_attempt() {
    let mut site = on_monday();
    let trial = v1::WriteTrial { trouble: "Read-only file system".to_owned(), is_denied: true };
    site.movers[0].is_read_only = true;
    site.movers[0].core.on_write_trial("main", trial);
    site.report(0);
    assert_no_problem(&site);
    let job = site.back_up("db", "a");
    let ended = site.finish(&[0], job);
    assert!(ended.stage == JobStage::Failed && ended.failures <= 1, "{ended:?}");

    set(&mut site.fleet, to_main(2));
    assert_says(&site.fleet, "mover mover-0 cannot write to repository main: Read-only file system");
    site.movers[0].is_read_only = false;
    site.movers[0].core.on_write_trial("main", v1::WriteTrial::default());
    after_hours(&mut site, 0);
    assert_no_problem(&site);
}

#[test]
fn alerts_that_nobody_can_send_are_a_note_and_no_problem() {
    let mut fleet = with_monday(SMALL);
    let report = |fleet: &mut Fleet, machine: &str, trouble: &str| {
        fleet
            .call(v1::ReportAlertsRequest { machine: machine.to_owned(), trouble: trouble.to_owned() })
            .unwrap();
        Vec::from_iter(fleet.status(true).notes.into_iter().map(|note| note.text))
    };
    assert_eq!(fleet.status(true).notes, []);
    assert_eq!(
        report(&mut fleet, "host-1", "has no mail server"),
        ["no machine can send alerts: host-1 has no mail server"]
    );
    let status = fleet.status(true);
    assert!(status.healthy && status.causes.is_empty() && status.problems.is_empty());
    assert_eq!(report(&mut fleet, "host-2", ""), [""; 0]);
    assert_eq!(fleet.status(true).alert_senders, ["host-2"]);
    fleet.run(3 * MINUTE);
    assert_eq!(report(&mut fleet, "host-1", "has no mail server").len(), 1, "host-2 is gone");
    fleet.call(v1::DismissRequest { what: Some(What::Alerts(true)) }).unwrap();
    next_leader(&mut fleet);
    assert_eq!(report(&mut fleet, "host-1", "has no mail server"), [""; 0]);
}

#[test]
fn claims_without_volumes_are_named_until_the_operator_takes_that_back() {
    let mut fleet = with_monday(SMALL);
    fleet.call(v1::ReportClaimsRequest { missing: 160, first_missing: "shop/db".to_owned() }).unwrap();
    assert_says(&fleet, "160 Kubernetes claims, such as shop/db, are bound to volumes that do not exist");
    fleet.call(v1::ReportClaimsRequest::default()).unwrap();
    assert_eq!(fleet.status(true).problems, [""; 0]);
}
