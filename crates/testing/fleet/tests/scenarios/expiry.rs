//! The backups of deleted volumes.

use crate::backup_policies::{after_hours, assert_no_problem, hours_later, objects, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::set;
use crate::restores::{backup, pinning, pins, to_new};
use crate::series::pin_first;
use crate::*;
use quoin_backup::unpin;
use quoin_cluster::State;
use quoin_cluster::backups::{JobStage, Task};
use quoin_types::VolumeId;

fn for_days(days: u64) -> v1::Policy {
    v1::Policy { keep_deleted_seconds: Some(days * 86_400), ..to_main(1) }
}

/// The policy has made one backup of `db`.
fn under(policy: v1::Policy) -> Site {
    let mut site = on_monday();
    set(&mut site.fleet, policy);
    after_hours(&mut site, 0);
    site
}

/// How many backups are left after so many more days.
fn left_after(site: &mut Site, days: usize) -> usize {
    (0..days).for_each(|_| hours_later(site, 24));
    site.names().len()
}

#[test]
fn a_policys_own_backups_expire_in_their_time_whatever_the_clock_says() {
    let mut site = under(for_days(3));
    site.back_up("db", "mine");
    assert_eq!(left_after(&mut site, 4), 2, "the volume exists");
    delete(&mut site.fleet, "db");
    for hours in [9000, -9000, 9000, -9000, 9000, -9000] {
        after_hours(&mut site, hours);
    }
    next_leader(&mut site.fleet);
    assert_eq!(left_after(&mut site, 2), 2);
    let stored = site.fleet.state().encode();
    assert_eq!(State::decode(&stored).unwrap().backups(), site.fleet.state().backups());

    assert_eq!(left_after(&mut site, 1), 1);
    assert_eq!(site.names(), ["mine"]);
    assert!(last_event(&site.fleet, "backups_expired").is_some());
    assert_no_problem(&site);
}

#[test]
fn nothing_expires_by_default_or_beside_a_pin_and_an_empty_series_is_forgotten() {
    let mut site = under(to_main(1));
    delete(&mut site.fleet, "db");
    assert_eq!(left_after(&mut site, 2), 1);

    let id = pin_first(&mut site);
    set(&mut site.fleet, for_days(1));
    assert_eq!(left_after(&mut site, 1), 1);
    assert!(last_event(&site.fleet, "expiry_postponed").unwrap().ends_with("has pinned a backup"));

    site.operate(async |repository, series| unpin(repository, series, id).await.unwrap());
    assert_eq!(left_after(&mut site, 2), 0);
    assert_eq!(objects(&site, "data/"), [""; 0]);
    assert_eq!(site.fleet.state().backups().records_from(VolumeId(0)).count(), 0);
}

#[test]
fn an_expiry_that_waits_for_a_mover_is_cancelled_when_its_policy_is_corrected() {
    let mut site = under(for_days(10));
    delete(&mut site.fleet, "db");
    assert_eq!(left_after(&mut site, 2), 1);
    set(&mut site.fleet, for_days(1));
    site.until(&[0], true, |site| site.is_busy(0));
    // The mover falls silent before it has done anything.
    site.fleet.run(10 * SECOND);
    let job = site.fleet.state().backups().pending().next().unwrap().clone();
    assert!(matches!(job.task, Task::Expire { .. }) && job.attempt.is_none(), "{job:?}");

    set(&mut site.fleet, for_days(10));
    assert_eq!(site.finish(&[0], job.id).stage, JobStage::Cancelled);
    assert_eq!(left_after(&mut site, 2), 1);
}

#[test]
fn a_volume_that_had_left_the_policy_keeps_its_backups() {
    let mut site = under(for_days(1));
    set(&mut site.fleet, v1::Policy { prefix: None, ..for_days(1) });
    delete(&mut site.fleet, "db");
    set(&mut site.fleet, for_days(1));
    assert_eq!(left_after(&mut site, 3), 1);
}

#[test]
fn the_time_begins_again_when_the_managers_are_recovered() {
    let mut site = under(for_days(4));
    delete(&mut site.fleet, "db");
    assert_eq!(left_after(&mut site, 3), 1);
    site.fleet.managers.recover_from_first();
    site.fleet.run(10 * SECOND);
    assert_eq!(left_after(&mut site, 2), 1);
    assert_eq!(left_after(&mut site, 3), 0);
}

#[test]
fn the_time_begins_again_for_a_group_when_one_of_its_volumes_is_restored() {
    let mut site = on_monday();
    create(&mut site.fleet, "db-log", 3, None).unwrap();
    set(&mut site.fleet, v1::Policy { group: true, ..for_days(4) });
    after_hours(&mut site, 0);
    let (name, log) = (site.names().remove(0), named(&site.fleet, "db-log").id);
    ["db", "db-log"].into_iter().for_each(|volume| delete(&mut site.fleet, volume));
    assert_eq!(left_after(&mut site, 3), 1);

    let of_log =
        backup(&site, &name).map(|one| v1::BackupRef { volume_id: log.0, volume: "db-log".into(), ..one });
    let request = v1::RestoreVolumeRequest { backup: of_log, ..to_new(&site, "back") };
    pinning(&mut site, request).unwrap();
    assert_eq!(pins(&mut site), [], "nothing else keeps the backup of db");
    assert_eq!(left_after(&mut site, 3), 1);
    assert_eq!(left_after(&mut site, 2), 0);
}

#[test]
pub(crate) fn a_jump_of_all_clocks_neither_hastens_the_expiry_nor_holds_it_up() {
    const DECADE_HOURS: i64 = 87_600;
    let mut site = under(for_days(1));
    after_hours(&mut site, DECADE_HOURS);
    delete(&mut site.fleet, "db");
    after_hours(&mut site, DECADE_HOURS);
    assert!(!site.names().is_empty());
    after_hours(&mut site, -2 * DECADE_HOURS);
    assert!(!site.names().is_empty());
    assert_eq!(left_after(&mut site, 1), 0, "although the deletion is dated in the future");
}

#[test]
fn the_backups_of_an_undeleted_volume_do_not_expire() {
    let mut site = under(for_days(1));
    bin::to_bin(&mut site.fleet, "db");
    hours_later(&mut site, 12);
    bin::undelete(&mut site.fleet, "db", "").unwrap();
    assert_eq!(left_after(&mut site, 3), 1);
    assert_eq!(last_event(&site.fleet, "backups_expired"), None);
}
