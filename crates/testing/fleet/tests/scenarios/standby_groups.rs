//! The standbys of a group (rule B7): `data` follows `db`, and `log` follows `db-log`.

use crate::backup_policies::{after_hours, on_monday, to_main};
use crate::lineage::*;
use crate::movers::Site;
use crate::policies::set;
use crate::restores::{backup, call, pinning, to_new};
use crate::*;
use quoin_cluster::State;

const BOTH: [&str; 2] = ["data", "log"];

/// Both have the backups of the hour 0.
fn with_group() -> Site {
    let mut site = on_monday();
    create(&mut site.fleet, "db-log", 3, None).unwrap();
    set(&mut site.fleet, v1::Policy { group: true, ..to_main(9) });
    after_hours(&mut site, 0);
    for (origin, name) in [("db-log", "log"), ("db", "data")] {
        site.series.volume = named(&site.fleet, origin).id;
        let first = site.names().remove(0);
        let restore = v1::RestoreVolumeRequest { backup: backup(&site, &first), ..to_new(&site, name) };
        pinning(&mut site, v1::CreateStandbyRequest { restore: Some(restore) }).unwrap();
    }
    site.until(&[0], false, |site| BOTH.iter().all(|name| hours(site, name) == [0]));
    site
}

/// The hours of the group's backups whose snapshots a standby keeps.
fn hours(site: &Site, name: &str) -> Vec<u64> {
    let volume = named(&site.fleet, name);
    let kept = volume.standby.as_ref().unwrap().kept();
    let whole = kept.filter(|point| volume.has_snapshot_of(point) && !point.group.is_empty());
    whole.map(|point| point.created_unix_ms / 3_600_000 % 24).collect()
}

/// Lets the standbys do all that they can, and checks at every step that they have an instant in common.
fn settle(site: &mut Site) -> [Vec<u64>; 2] {
    let end = site.fleet.managers.now() + 90 * SECOND;
    site.until(&[0], false, |site| {
        let [data, log] = BOTH.map(|name| hours(site, name));
        assert!(data.iter().any(|hour| log.contains(hour)), "{data:?} and {log:?}");
        site.fleet.managers.now() > end
    });
    BOTH.map(|name| hours(site, name))
}

pub(crate) fn slow_down(site: &mut Site, names: &[&str]) {
    let ids: BTreeSet<u64> = names.iter().map(|name| named(&site.fleet, name).id.0).collect();
    site.fleet.gateways.iter_mut().for_each(|gateway| gateway.slow_fills.clone_from(&ids));
}

/// `log` has reached the hour 1, which `data` is still copying.
fn with_log_ahead() -> Site {
    let mut site = with_group();
    slow_down(&mut site, &["data"]);
    after_hours(&mut site, 1);
    assert_eq!(settle(&mut site), [vec![0], vec![1, 0]]);
    site
}

#[test]
fn a_group_advances_together_and_then_keeps_one_snapshot_each() {
    let mut site = with_log_ahead();
    assert_eq!(State::decode(&site.fleet.state().encode()).unwrap().volumes(), site.fleet.state().volumes());
    next_leader(&mut site.fleet);
    after_hours(&mut site, 1);
    assert_eq!(settle(&mut site), [vec![0], vec![1, 0]]);
    slow_down(&mut site, &["log"]);
    assert_eq!(settle(&mut site), [vec![2, 1], vec![1]]);
    slow_down(&mut site, &[]);
    assert_eq!(settle(&mut site), [vec![2], vec![2]]);
    assert_eq!(BOTH.map(|name| named(&site.fleet, name).snapshots.len()), [1, 1]);
}

#[test]
fn nobody_waits_for_a_round_that_is_stuck() {
    let mut site = with_log_ahead();
    let id = named(&site.fleet, "data").id.0;
    site.fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills = [id].into());
    after_hours(&mut site, 1);
    assert_eq!(settle(&mut site), [vec![0], vec![2, 0]]);
}

#[test]
fn without_the_bucket_a_group_is_promoted_to_the_instant_that_it_has_kept() {
    let mut site = with_log_ahead();
    // A backup outside the group takes the place of neither instant.
    let job = site.back_up("db-log", "mine");
    site.finish(&[0], job);
    assert_eq!(settle(&mut site), [vec![0], vec![1, 0]]);
    let listed = call(&mut site, v1::ListStandbysRequest {}).unwrap().standbys;
    let points = [listed[0].fallback.clone().unwrap(), listed[1].earlier[1].clone()];
    assert_eq!(points[0].created_unix_ms, points[1].created_unix_ms);

    site.objects.objects.clear();
    let choices = BOTH.into_iter().zip(&points).map(|(name, point)| v1::PromotionChoice {
        volume: name.to_owned(),
        backup: point.backup.clone(),
        is_offline: true,
    });
    slow_down(&mut site, &BOTH);
    site.fleet.call(v1::PromoteStandbysRequest { choices: choices.collect(), force: true }).unwrap();
    for (name, point) in BOTH.into_iter().zip(&points) {
        site.fleet.until(MINUTE, |fleet| named(fleet, name).rollback.is_none());
        assert_eq!(named(&site.fleet, name).source.unwrap().snapshot.0, point.snapshot);
    }
}

#[test]
fn a_volume_without_new_backups_holds_up_its_group_only_for_a_while() {
    let mut site = with_group();
    site.lagging = Some((site.series.volume.0, site.objects.clone()));
    for log in [vec![0], vec![0], vec![3, 0], vec![4, 0]] {
        after_hours(&mut site, 1);
        assert_eq!(settle(&mut site), [vec![0], log]);
    }
    site.lagging = None;
    assert_eq!(settle(&mut site), [vec![4], vec![4]]);
}

#[test]
fn no_member_is_promoted_if_the_backup_that_one_is_copying_lacks_an_object() {
    let mut site = with_log_ahead();
    let pack = backup_policies::objects(&site, &format!("data/{}/", site.series)).pop().unwrap();
    site.objects.objects.remove(&pack);
    let listed = call(&mut site, v1::ListStandbysRequest {}).unwrap().standbys;
    let choices = listed.into_iter().map(|status| v1::PromotionChoice {
        volume: status.volume,
        backup: status.standby.unwrap().round.or(status.fallback).unwrap().backup,
        is_offline: false,
    });
    let request = v1::PromoteStandbysRequest { choices: choices.collect(), force: true };
    assert_eq!(pinning(&mut site, request).unwrap_err().code, "backup_incomplete");
    assert_eq!(BOTH.map(|name| hours(&site, name)), [vec![0], vec![1, 0]]);
}
