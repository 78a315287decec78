//! The load and the space of the whole cluster.

use crate::*;
use quoin_fleet::Life;

const SMALL: Layout = Layout { nodes: 3, gateways: 2, volumes: 2, attached: 2, ..USUAL };

/// Lets some samples pass, and returns the writes in all of them.
fn writes(fleet: &mut Fleet) -> u64 {
    fleet.run(30 * SECOND);
    let request = v1::GetUsageRequest { last_ms: 3_600_000, as_sampled: false };
    let usage = fleet.managers.leader().usage(request, fleet.managers.now());
    usage.samples.iter().filter_map(|step| step.load).map(|load| load.writes).sum()
}

#[test]
fn requests_are_counted_once_without_the_log_and_a_silence_makes_no_burst() {
    let mut fleet = start(SMALL);
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(writes(&mut fleet), 0);
    let applied = fleet.managers.leader().applied_index();
    fleet.gateways[0].load.writes += 100;
    fleet.gateways[1].load.writes += 20;
    assert_eq!(writes(&mut fleet), 120);
    assert_eq!(fleet.managers.leader().applied_index(), applied);

    let life = std::mem::replace(&mut fleet.gateways[0].life, Life::CutOff);
    fleet.run(10 * SECOND);
    fleet.gateways[0].load.writes += 5000;
    fleet.gateways[0].life = life;
    assert_eq!(writes(&mut fleet), 120);

    change_leader(&mut fleet);
    assert_eq!(writes(&mut fleet), 0, "a new leader takes the gateways' totals for new requests");
}

#[test]
fn volumes_that_exceed_the_disks_leave_free_space_and_room_for_claims() {
    let mut fleet = start(Layout { capacity_bytes: 100 << 30, copy_bytes: 1 << 30, ..SMALL });
    let quotas = fleet.call(v1::GetQuotasRequest {}).unwrap();
    assert!(quotas.provisioned_bytes > quotas.capacity_bytes);
    let space = v1::ClusterSpace::of(&fleet.status(true).nodes);
    assert!(space.used_bytes > 0 && space.free_bytes > 240 << 30, "{space:?}");
    assert!(fleet.call(v1::GetCapacityRequest::default()).unwrap().bytes > 80 << 30);
}

#[test]
fn the_status_warns_a_week_before_a_pool_is_full() {
    let mut fleet = start(Layout { nodes: 3, volumes: 0, attached: 0, capacity_bytes: 100 << 30, ..USUAL });
    fleet
        .call(v1::CreateVolumeRequest { name: "db".to_owned(), size_bytes: 16 << 30, ..Default::default() })
        .unwrap();
    let is_warned =
        |status: &v1::ClusterStatus| status.problems.iter().any(|text| text.contains("will be full in"));
    for hour in 0..8 {
        let status = fleet.status(true);
        assert!(hour > 5 || (status.pools[0].full_in_ms.is_none() && !is_warned(&status)), "{status:?}");
        fleet.set_copy_bytes("db", hour << 30);
        fleet.run(60 * MINUTE);
    }
    let status = fleet.status(true);
    let pool = &status.pools[0];
    // Each of the three disks fills by 1 GiB an hour.
    assert!((70..=72).contains(&(pool.growth_bytes_per_day.unwrap() >> 30)), "{pool:?}");
    assert!((80..=95).contains(&(pool.full_in_ms.unwrap() / 3_600_000)), "{pool:?}");
    assert!(is_warned(&status) && status.healthy, "{status:?}");
}
