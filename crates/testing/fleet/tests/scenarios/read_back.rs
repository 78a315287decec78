//! Backups are read back (rule B15). The time of these tests really passes.

use crate::backup_policies::{
    after_hours, assert_no_problem, hours_later, objects, on_monday, pass, to_main,
};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::{move_clocks, set};
use crate::*;
use quoin_api::v1::dismiss_request::What;
use quoin_cluster::backups::{JobStage, Lane};

const DAY_MS: u64 = 86_400_000;

fn offer(site: &mut Site, days: u64, bytes_per_second: u64) {
    site.movers[0]
        .core
        .offer_read_back("main", v1::ReadBackTerms { every_ms: days * DAY_MS, bytes_per_second });
}

/// The backups `a` and `b` of `db` have been read once.
fn with_backups() -> Site {
    let mut site = on_monday();
    offer(&mut site, 30, 1 << 20);
    for name in ["a", "b"] {
        let job = site.back_up("db", name);
        site.finish(&[0], job);
    }
    after_hours(&mut site, 0);
    site
}

fn flip(site: &mut Site, pack: usize) {
    let name = objects(site, "data/").remove(pack);
    let mut bytes = site.objects.objects[&name].to_vec();
    bytes[30] ^= 1;
    site.objects.objects.insert(name, bytes.into());
}

fn repository(site: &Site) -> v1::RepositoryStatus {
    site.fleet.status(true).repositories.remove(0)
}

pub(crate) fn dismiss(site: &mut Site, volume: &str) {
    site.fleet.call(v1::DismissRequest { what: Some(What::BackupsOf(volume.to_owned())) }).unwrap();
}

#[test]
fn a_flipped_bit_is_named_within_the_month_whatever_the_clocks_say_and_can_be_dismissed() {
    let mut site = with_backups();
    flip(&mut site, 0);
    move_clocks(&mut site.fleet, 400 * DAY_MS as i64);
    hours_later(&mut site, 26 * 24);
    assert_eq!(repository(&site).damaged_series, 0, "reading costs money");
    next_leader(&mut site.fleet);
    hours_later(&mut site, 2 * 24);
    assert_says(&site.fleet, "a backup of db in repository main is damaged: the object data/");
    assert_says(&site.fleet, "quoin dismiss backups db");
    assert_eq!(Vec::from_iter(site.head().1.backups.iter().map(|one| one.is_damaged)), [true, false]);
    let stored = site.fleet.state().encode();
    assert_eq!(quoin_cluster::State::decode(&stored).unwrap().backups(), site.fleet.state().backups());

    dismiss(&mut site, "db");
    hours_later(&mut site, 30 * 24);
    assert_no_problem(&site);
    flip(&mut site, 1);
    hours_later(&mut site, 30 * 24);
    dismiss(&mut site, "db");
    assert_says(&site.fleet, "the newest backup of db in repository main and 1 older one are damaged");
    assert_says(&site.fleet, "quoin backup create db");
}

#[test]
fn the_backups_of_a_deleted_volume_are_read_too() {
    let mut site = with_backups();
    delete(&mut site.fleet, "db");
    flip(&mut site, 1);
    hours_later(&mut site, 30 * 24);
    assert_says(&site.fleet, "the newest backup of db in repository main is damaged");
    dismiss(&mut site, "db");
    assert_no_problem(&site);
}

#[test]
fn a_policy_heals_its_newest_backup_without_waiting_for_its_schedule() {
    let mut site = on_monday();
    offer(&mut site, 1, 1 << 20);
    set(&mut site.fleet, v1::Policy { every_seconds: 366 * 86_400, ..to_main(9) });
    after_hours(&mut site, 0);
    hours_later(&mut site, 20);
    let before = site.head().1.backups.len();
    (0..before).for_each(|pack| flip(&mut site, pack));
    hours_later(&mut site, 24);
    after_hours(&mut site, 0);
    let marks = Vec::from_iter(site.head().1.backups.iter().map(|one| one.is_damaged));
    assert_eq!(marks, [vec![true; before], vec![false]].concat());
}

#[test]
fn a_reading_that_hangs_delays_no_backup() {
    let mut site = with_backups();
    site.movers[0]
        .core
        .offer_read_back("main", v1::ReadBackTerms { every_ms: 1000, bytes_per_second: 1 << 20 });
    site.until(&[0], true, |site| site.is_busy(0));
    let job = site.back_up("db", "c");
    site.until(&[0], true, |site| site.job(job).attempt.is_some());
    let lanes = Vec::from_iter(
        site.fleet.state().backups().pending().filter(|job| job.attempt.is_some()).map(|job| job.task.lane()),
    );
    assert!(lanes.contains(&Lane::Reading), "{lanes:?}");
    assert_eq!(site.finish(&[0], job).stage, JobStage::Done);
}

#[test]
fn the_rate_wins_over_the_month_and_the_status_shows_the_real_period() {
    let mut site = with_backups();
    let usual = repository(&site);
    assert_eq!((usual.series, usual.unmeasured, usual.period_ms), (1, 0, 30 * DAY_MS));
    site.movers[0].core.offer_read_back("main", v1::ReadBackTerms { every_ms: 1000, bytes_per_second: 1 });
    pass(&mut site, SECOND, true);
    assert_eq!(repository(&site).period_ms, usual.bytes * 1000);
    offer(&mut site, 0, 1 << 20);
    after_hours(&mut site, 0);
    flip(&mut site, 0);
    hours_later(&mut site, 90 * 24);
    assert_eq!((repository(&site).period_ms, repository(&site).damaged_series), (0, 0));
}

#[test]
fn managers_that_have_lost_their_records_search_for_the_series() {
    let mut site = with_backups();
    let job = site.back_up("db", "c");
    site.finish(&[0], job);
    // The same objects, for a cluster that has never heard of them.
    let mut rebuilt = on_monday();
    (rebuilt.objects, rebuilt.series) = (site.objects, site.series);
    assert_eq!(rebuilt.fleet.state().cluster_id(), Some(site.series.cluster));
    rebuilt.fleet.managers.recover_from_first();
    offer(&mut rebuilt, 30, 1 << 20);
    flip(&mut rebuilt, 0);
    rebuilt.until(&[0], false, |site| {
        site.fleet.status(true).repositories.iter().any(|one| one.damaged_series == 1)
    });
    assert_says(&rebuilt.fleet, "backup of db in repository main is damaged");
}
