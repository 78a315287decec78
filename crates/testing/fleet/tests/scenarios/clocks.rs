//! Nothing expires by a clock that is in doubt, and everything resumes once it is right.

use crate::backup_policies::{after_hours, assert_no_problem, hours_later, on_monday, to_main};
use crate::lineage::{delete, named};
use crate::movers::Site;
use crate::policies::{HOUR_MS, MONDAY_MS, hourly, move_clocks, set};
use crate::*;

const YEAR_HOURS: i64 = 365 * 24;

fn monthly(policy: v1::Policy) -> v1::Policy {
    v1::Policy { keep: Some(v1::Keep { monthly: 6, ..Default::default() }), ..policy }
}

/// The names of the backups and snapshots of `db` that policies have made, up to the month.
fn months(site: &mut Site) -> BTreeSet<String> {
    let snapshots = named(&site.fleet, "db").snapshots.into_iter().filter(|one| !one.policy.is_empty());
    let names = site.names().into_iter().chain(snapshots.map(|one| one.name));
    names.map(|name| name["hourly-".len()..][..6].to_owned()).collect()
}

/// A policy has taken six months of a volume that is in use.
fn half_a_year_of(policy: v1::Policy) -> (Site, BTreeSet<String>) {
    let mut site = on_monday();
    let attach = site.fleet.gateways[0].attach("db");
    site.fleet.ask(&attach).unwrap();
    set(&mut site.fleet, monthly(policy));
    [0, 31, 31, 31, 31, 31].into_iter().for_each(|days| after_hours(&mut site, days * 24));
    let months = months(&mut site);
    assert_eq!(months.len(), 6, "{months:?}");
    (site, months)
}

fn move_leaders_clock(site: &mut Site, hours: i64) {
    let leader = site.fleet.managers.network.leader().unwrap();
    let clock = site.fleet.managers.network.wall_clocks.get_mut(&leader).unwrap();
    *clock = clock.strict_add_signed(hours * HOUR_MS);
    after_hours(site, 0);
}

#[test]
pub(crate) fn clocks_that_jump_by_years_cost_no_snapshot_and_no_backup() {
    type Jump = fn(&mut Site, i64);
    let cases: [(Jump, i64); 3] = [(move_leaders_clock, -57), (move_leaders_clock, 10), (after_hours, -57)];
    for (policy, (jump, years)) in
        [hourly(0), to_main(0)].iter().flat_map(|one| cases.map(|case| (one, case)))
    {
        let (mut site, history) = half_a_year_of(policy.clone());
        for _ in 0..3 {
            jump(&mut site, years * YEAR_HOURS);
            jump(&mut site, -years * YEAR_HOURS);
            after_hours(&mut site, 1);
        }
        let left = months(&mut site);
        assert!(left.is_superset(&history) && left.len() == 7, "{years} years: {left:?}");

        (0..7).for_each(|_| after_hours(&mut site, 31 * 24));
        let later = months(&mut site);
        assert!(later.len() == 6 && later.is_disjoint(&left), "{years} years: {later:?}");
        assert_no_problem(&site);
    }
}

#[test]
fn the_backups_of_a_deleted_volume_do_not_expire_by_a_disputed_clock() {
    let mut site = on_monday();
    set(&mut site.fleet, v1::Policy { keep_deleted_seconds: Some(7200), ..to_main(1) });
    after_hours(&mut site, 0);
    delete(&mut site.fleet, "db");
    move_leaders_clock(&mut site, YEAR_HOURS);
    assert_says(&site.fleet, "is 365 d ahead of most others");
    move_leaders_clock(&mut site, -YEAR_HOURS);
    assert_eq!(site.names().len(), 1);
    hours_later(&mut site, 3);
    assert_eq!(site.names().len(), 0);
}

#[test]
fn clocks_before_the_oldest_event_are_named_and_only_believed_after_a_day() {
    let believed_until =
        |fleet: &mut Fleet| fleet.call(v1::ListPoliciesRequest {}).unwrap().believed_until_unix_ms.unwrap();
    let mut fleet = start(USUAL);
    fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, MONDAY_MS)).collect();
    create(&mut fleet, "early", 3, None).unwrap();
    assert!(believed_until(&mut fleet) > MONDAY_MS);

    move_clocks(&mut fleet, -YEAR_HOURS * HOUR_MS);
    create(&mut fleet, "late", 3, None).unwrap();
    move_clocks(&mut fleet, 23 * HOUR_MS);
    fleet.run(5 * SECOND);
    assert_says(&fleet, "before the cluster's oldest event");
    assert_eq!(believed_until(&mut fleet), 0);

    move_clocks(&mut fleet, HOUR_MS);
    fleet.run(5 * SECOND);
    assert_eq!(fleet.status(true).problems, [""; 0]);
    assert!(believed_until(&mut fleet) > 0);
}
