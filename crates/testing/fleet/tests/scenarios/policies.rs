//! Snapshots on a schedule. Most tests move the wall clocks instead of waiting for hours.

use crate::publications::volume;
use crate::*;
use quoin_cluster::{Snapshot, SnapshotState};
use quoin_cluster_manager::watch::NodeWatch;
use quoin_fleet::Life;
use std::collections::BTreeMap;

pub(crate) const HOUR_MS: i64 = 3_600_000;
/// 2027-01-04, 00:00 UTC.
pub(crate) const MONDAY_MS: u64 = 1_799_020_800_000;

const SMALL: Layout = Layout { nodes: 3, volumes: 2, attached: 1, segments: 1, ..USUAL };

fn start_on_monday(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    fleet.managers.network.wall_clocks = (1..=3).map(|machine| (machine, MONDAY_MS)).collect();
    fleet
}

pub(crate) fn move_clocks(fleet: &mut Fleet, ms: i64) {
    fleet.managers.network.wall_clocks.values_mut().for_each(|clock| *clock = clock.strict_add_signed(ms));
}

/// On the hour, for all volumes.
pub(crate) fn hourly(last: u32) -> v1::Policy {
    v1::Policy {
        name: "hourly".to_owned(),
        every_seconds: 3600,
        at_seconds: Some(0),
        keep: Some(v1::Keep { last, ..Default::default() }),
        prefix: Some(String::new()),
        ..Default::default()
    }
}

pub(crate) fn set(fleet: &mut Fleet, policy: v1::Policy) {
    fleet.call(v1::SetPolicyRequest { policy: Some(policy) }).unwrap();
}

fn snapshots(fleet: &Fleet, volume: u64) -> Vec<Snapshot> {
    fleet.state().volume_named(&format!("volume-{volume}")).unwrap().snapshots.clone()
}

fn names(fleet: &Fleet, volume: u64) -> Vec<String> {
    snapshots(fleet, volume).into_iter().map(|snapshot| snapshot.name).collect()
}

/// Lets so many runs pass.
fn hours(fleet: &mut Fleet, count: usize) {
    for _ in 0..count {
        move_clocks(fleet, HOUR_MS);
        fleet.run(12 * SECOND);
    }
}

pub(crate) fn status(fleet: &mut Fleet) -> v1::PolicyStatus {
    fleet.call(v1::ListPoliciesRequest {}).unwrap().policies.remove(0).status.unwrap()
}

fn events(fleet: &Fleet) -> Vec<String> {
    let kinds = fleet.state().events().after(0).map(|event| event.kind.clone()).collect::<Vec<_>>();
    kinds.into_iter().filter(|kind| kind.starts_with("policy_")).collect()
}

fn hand_over(fleet: &mut Fleet) {
    let leader = fleet.managers.network.leader().unwrap();
    fleet.call(v1::TransferLeaderRequest { from: leader, to: leader % 3 + 1 }).unwrap();
}

#[test]
fn a_policy_rotates_its_own_snapshots_and_makes_up_missed_runs_once() {
    let mut fleet = start_on_monday(SMALL);
    let by_hand =
        v1::CreateSnapshotRequest { volume: "volume-1".into(), name: "mine".into(), no_wait: false };
    fleet.call(by_hand).unwrap();
    set(&mut fleet, hourly(2));
    fleet.run(12 * SECOND);
    hours(&mut fleet, 2);
    assert_eq!(names(&fleet, 1), ["mine", "hourly-20270104-0100", "hourly-20270104-0200"]);
    let taken = fleet.state().counters().snapshot;
    move_clocks(&mut fleet, 24 * HOUR_MS);
    fleet.run(MINUTE);
    assert_eq!(fleet.state().counters().snapshot, taken + 1);

    // A rebuild of the managers' state takes both from the nodes.
    let disk = fleet.state().nodes()[&NodeId(1)].disk;
    let catalog = NodeWatch::new(NodeId(1), disk, true).next(&fleet.state()).unwrap();
    assert_eq!(catalog.roster.unwrap().policies[0].name, "hourly");
    assert_eq!(catalog.volumes[0].snapshots[1].policy, "hourly");

    let kept = names(&fleet, 1);
    fleet.call(v1::DeletePolicyRequest { name: "hourly".to_owned() }).unwrap();
    hours(&mut fleet, 1);
    assert_eq!(
        (names(&fleet, 1), events(&fleet)),
        (kept, vec!["policy_created".into(), "policy_deleted".into()])
    );
}

#[test]
fn volumes_without_clients_are_skipped_and_not_late_until_a_client_returns() {
    let mut fleet = start_on_monday(SMALL);
    fleet.gateways[0].is_idle = true;
    // The steward that one policy needs must not look like a client to the other.
    set(&mut fleet, hourly(9));
    fleet.run(12 * SECOND);
    set(&mut fleet, v1::Policy { name: "other".to_owned(), ..hourly(9) });
    hours(&mut fleet, 1);
    hand_over(&mut fleet);
    hours(&mut fleet, 5);
    assert_eq!([1, 2].map(|volume| snapshots(&fleet, volume).len()), [2, 2]);
    assert_eq!(status(&mut fleet), v1::PolicyStatus { volumes: 2, unused: 2, ..Default::default() });

    fleet.gateways[0].is_idle = false;
    fleet.ask(&fleet.gateways[0].attach("volume-2")).unwrap();
    for _ in 0..50 {
        let status = status(&mut fleet);
        assert!(status.late == 0 && status.age_seconds <= 3600, "{status:?}");
    }
    assert_eq!([1, 2].map(|volume| snapshots(&fleet, volume).len()), [4, 4]);
}

#[test]
pub(crate) fn a_stricter_rule_deletes_two_for_each_new_snapshot() {
    let mut fleet = start_on_monday(SMALL);
    set(&mut fleet, hourly(9));
    hours(&mut fleet, 5);
    set(&mut fleet, hourly(1));
    for expected in [5, 4, 3, 2, 1, 1] {
        hand_over(&mut fleet);
        fleet.run(10 * SECOND);
        assert_eq!(snapshots(&fleet, 1).len(), expected);
        hours(&mut fleet, 1);
    }
}

#[test]
fn a_snapshot_that_is_needed_is_only_hidden_and_does_not_count_as_kept() {
    let mut fleet = start_on_monday(SMALL);
    set(&mut fleet, hourly(2));
    fleet.run(12 * SECOND);
    let id = snapshots(&fleet, 1)[0].id.0;
    let snapshot = Some(v1::SnapshotRef { volume: volume(&fleet, 1), id, ..Default::default() });
    fleet.call(v1::HoldSnapshotRequest { snapshot, hold: "backup".to_owned(), release: false }).unwrap();
    hours(&mut fleet, 3);
    let hidden = format!("hourly-20270104-0000~{id}");
    assert_eq!(names(&fleet, 1), [&hidden, "hourly-20270104-0200", "hourly-20270104-0300"]);
}

#[test]
fn the_snapshots_of_policies_do_not_keep_the_volume_of_a_deleted_claim() {
    let mut fleet = start_on_monday(Layout { volumes: 3, attached: 0, ..SMALL });
    let by_hand =
        v1::CreateSnapshotRequest { volume: "volume-3".into(), name: "mine".into(), no_wait: false };
    fleet.call(by_hand).unwrap();
    set(&mut fleet, hourly(2));
    fleet.run(15 * SECOND);
    assert_eq!([1, 2, 3].map(|volume| snapshots(&fleet, volume).len()), [1, 1, 2]);
    let [first, others @ ..] = [1, 2, 3].map(|id| v1::DeleteVolumeRequest {
        unused: volume(&fleet, id),
        now: true,
        ..Default::default()
    });
    fleet.call(first).unwrap();
    for delete in others {
        fleet.call(v1::RetainVolumeRequest { delete: Some(delete) }).unwrap();
    }
    hours(&mut fleet, 1);
    let left: Vec<_> =
        fleet.state().volumes().values().map(|one| (one.name.clone(), one.snapshots.len())).collect();
    assert_eq!((left, status(&mut fleet).volumes), (vec![("volume-3~3".to_owned(), 1)], 0));
}

#[test]
fn a_late_policy_says_why_and_has_one_event_however_often_the_leader_changes() {
    let mut fleet = start_on_monday(Layout { volumes: 1, ..SMALL });
    set(&mut fleet, hourly(1));
    fleet.run(12 * SECOND);
    let before = names(&fleet, 1);
    fleet.gateways[0].life = Life::CutOff;
    hours(&mut fleet, 3);
    for _ in 0..2 {
        hand_over(&mut fleet);
        fleet.run(70 * SECOND);
        assert_says(&fleet, "policy hourly is late for volume volume-1: its snapshot needs a gateway");
        assert!(status(&mut fleet).age_seconds > 3 * 3600);
    }
    assert_eq!(names(&fleet, 1)[..1], before, "nothing is deleted before the next one is ready");
    fleet.gateways[0].life = Life::Running;
    fleet.until(MINUTE, |fleet| fleet.status(true).problems.is_empty());
    fleet.run(2 * SECOND);
    assert_eq!(events(&fleet), ["policy_created", "policy_late", "policy_caught_up"]);
}

#[test]
fn a_policy_waits_for_the_fill_of_a_rollback_and_prunes_nothing_meanwhile() {
    let mut fleet = start_on_monday(Layout { volumes: 1, copy_bytes: 1 << 30, ..SMALL });
    set(&mut fleet, hourly(1));
    fleet.run(12 * SECOND);
    let target = names(&fleet, 1).remove(0);
    for gateway in &mut fleet.gateways {
        (gateway.is_idle, gateway.stalled_fills) = (true, [1].into());
    }
    fleet.run(2 * SECOND);
    let to = vec![lineage::at(&format!("volume-1@{target}"))];
    let mark =
        fleet.call(v1::RollBackRequest { to, ..Default::default() }).unwrap().volumes.remove(0).mark_name;
    fleet.gateways[0].is_idle = false;
    fleet.ask(&fleet.gateways[0].attach("volume-1")).unwrap();
    hours(&mut fleet, 2);
    fleet.run(40 * SECOND);
    assert_eq!(names(&fleet, 1), [target.clone(), mark.clone()], "F5");
    assert_says(&fleet, "policy hourly is late for volume volume-1: a rollback is still copying data");

    fleet.gateways[0].stalled_fills.clear();
    fleet.until(MINUTE, |fleet| !names(fleet, 1).contains(&target));
    fleet.run(12 * SECOND);
    let left = snapshots(&fleet, 1);
    assert!(matches!(&left[..], [one, next] if one.name == mark && next.policy == "hourly"), "{left:?}");
    assert_eq!(events(&fleet), ["policy_created", "policy_late", "policy_caught_up"]);
}

#[test]
fn a_group_gets_its_snapshots_together_or_not_at_all() {
    let mut fleet = start_on_monday(Layout { volumes: 3, attached: 2, ..SMALL });
    set(&mut fleet, v1::Policy { group: true, at_seconds: None, ..hourly(2) });
    fleet.run(15 * SECOND);
    hours(&mut fleet, 3);
    let groups = |fleet: &Fleet, volume| -> Vec<_> {
        let ready = snapshots(fleet, volume).into_iter().filter(|one| one.state == SnapshotState::Ready);
        ready.map(|one| (one.name, one.group.unwrap().id)).collect()
    };
    let before = groups(&fleet, 1);
    // The third volume has no clients, but is not skipped while the others have.
    assert!(before.len() == 2 && groups(&fleet, 2) == before && groups(&fleet, 3) == before, "{before:?}");

    fleet.gateways[1].is_impatient = true;
    hours(&mut fleet, 2);
    fleet.run(2 * MINUTE);
    assert_says(&fleet, "policy hourly is late for 3 volumes");
    assert!((1..=3).all(|volume| groups(&fleet, volume) == before));
    fleet.gateways[1].is_impatient = false;
    fleet.until(10 * MINUTE, |fleet| groups(fleet, 3)[0] == before[1]);
    assert!((1..=3).all(|volume| groups(&fleet, volume) == groups(&fleet, 3)));
}

#[test]
fn a_group_that_has_outgrown_its_limit_is_not_taken_in_part() {
    let mut fleet = start_on_monday(Layout { volumes: 70, attached: 70, copy_bytes: 1 << 20, ..SMALL });
    set(&mut fleet, v1::Policy { group: true, every_seconds: 60, ..hourly(1) });
    fleet.run(70 * SECOND);
    assert_says(&fleet, "late for 70 volumes, such as volume-1: a group has at most 64 volumes");
    assert_eq!((status(&mut fleet).volumes, snapshots(&fleet, 1)), (70, Vec::new()));
}

#[test]
fn a_label_that_has_no_effect_is_a_problem() {
    let mut fleet = start_on_monday(SMALL);
    set(&mut fleet, v1::Policy { prefix: None, ..hourly(1) });
    for (id, key, value) in [(1, "policy/hourley", "true"), (2, "policy/hourly", "yes")] {
        let set_labels = [(key.to_owned(), value.to_owned())].into();
        fleet
            .call(v1::ModifyVolumeRequest { volume: volume(&fleet, id), set_labels, ..Default::default() })
            .unwrap();
    }
    fleet.run(12 * SECOND);
    assert_says(&fleet, "volume volume-1 asks for policy hourley, which does not exist");
    assert_says(&fleet, "its value must be true or false");
    assert!(is_healthy(&fleet) && snapshots(&fleet, 1).is_empty() && snapshots(&fleet, 2).is_empty());
}

#[test]
fn detached_volumes_leave_stewards_for_repairs() {
    let mut fleet = start_on_monday(Layout { volumes: 30, attached: 0, gateways: 1, ..SMALL });
    set(&mut fleet, hourly(1));
    fleet.until(5 * MINUTE, |fleet| {
        let state = fleet.state();
        assert!(state.volumes().values().filter(|volume| volume.is_taking()).count() <= 2);
        state.volumes().values().all(|volume| volume.unused_since.is_some())
    });
}

#[test]
fn thousands_of_volumes_get_each_snapshot_once_through_leader_changes_and_clock_jumps() {
    let volumes = std::env::var("QUOIN_VOLUMES").map_or(10_000, |number| number.parse().unwrap());
    let layout = Layout {
        nodes: 30,
        gateways: 30,
        volumes,
        attached: volumes,
        copy_bytes: 1 << 20,
        checks_watches: false,
        ..SMALL
    };
    let mut fleet = start_on_monday(layout);
    let keep = Some(v1::Keep { within_seconds: 86_400, ..Default::default() });
    set(&mut fleet, v1::Policy { keep, ..hourly(0) });
    let first = fleet.state().counters().snapshot;
    // The third run is ten years ahead, where all earlier snapshots have expired. The fourth is back in the present.
    let decade = 87_600 * HOUR_MS;
    for (run, (jump, kept)) in
        (1..).zip([(0, 1..=1), (HOUR_MS, 2..=2), (decade, 1..=3), (HOUR_MS - decade, 2..=4)])
    {
        move_clocks(&mut fleet, jump);
        let begun = |fleet: &Fleet| fleet.state().counters().snapshot - first;
        fleet.until(MINUTE, |fleet| begun(fleet) > (run - 1) * volumes + volumes / 4);
        hand_over(&mut fleet);
        fleet.until(5 * MINUTE, |fleet| {
            begun(fleet) >= run * volumes && fleet.state().tended_volumes().count() == 0
        });
        fleet.run(2 * SECOND);
        assert_eq!(begun(&fleet), run * volumes);
        let state = fleet.state();
        let mut counts = BTreeMap::new();
        for volume in state.volumes().values() {
            assert!(volume.snapshots.iter().all(|snapshot| snapshot.state == SnapshotState::Ready));
            assert!(volume.snapshots.last().unwrap().id.0 > first + (run - 1) * volumes);
            *counts.entry(volume.snapshots.len()).or_insert(0) += 1;
        }
        // A leader that loses its office just after a snapshot leaves its deletions to the next run.
        assert!(
            counts.keys().all(|count| kept.contains(count)) && counts[kept.start()] > volumes / 2,
            "{counts:?}"
        );
    }
    assert_eq!((status(&mut fleet).volumes, status(&mut fleet).late), (volumes, 0));
}

#[test]
fn the_leader_passes_on_how_full_a_filesystem_is_if_its_own_machine_says_so() {
    let mut fleet = start(SMALL);
    let ask = |fleet: &mut Fleet| {
        let volumes = [1, 2, 99].iter().filter_map(|id| volume(fleet, *id)).collect();
        fleet.call(v1::GetFilesystemsRequest { volumes }).unwrap().filesystems
    };
    for (id, gateway, used_bytes) in [(1, "gateway-1", 7), (1, "gateway-2", 8), (2, "gateway-1", 9)] {
        let usage = Some(v1::FilesystemUsage { used_bytes, available_bytes: 1 });
        let request =
            v1::ReportFilesystemRequest { volume: volume(&fleet, id), gateway: gateway.into(), usage };
        fleet.call(request).unwrap();
    }
    fleet.managers.suspend(MINUTE);
    let found = ask(&mut fleet);
    assert!(
        matches!(&found[..], [one] if one.usage.unwrap().used_bytes == 7 && one.age_ms >= 60_000),
        "{found:?}"
    );
    fleet.managers.suspend(10 * MINUTE);
    assert_eq!(ask(&mut fleet), []);
}
