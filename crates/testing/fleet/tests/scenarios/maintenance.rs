//! `quoin node maintenance` as the gate before a reboot.

use crate::*;
use quoin_fleet::Life;

/// The smallest real cluster. Each volume has a copy on each node.
const THREE: Layout = Layout { nodes: 3, gateways: 1, volumes: 2, attached: 1, ..USUAL };

fn request(node: u64, time: Duration, force: bool) -> Request {
    let (name, for_ms) = (format!("node-{node}"), time.as_millis() as u64);
    Request::AnnounceMaintenance(v1::AnnounceMaintenanceRequest {
        name,
        for_ms,
        force,
        exclusive: false,
        owner: String::new(),
    })
}

pub(crate) fn announce(fleet: &mut Fleet, node: u64) -> Result<(), String> {
    fleet.ask(&request(node, 5 * MINUTE, false)).map(drop).map_err(|refused| refused.message)
}

#[track_caller]
pub(crate) fn assert_refused(fleet: &mut Fleet, node: u64, words: &str) {
    let why = announce(fleet, node).unwrap_err();
    assert!(why.contains(words), "{why}");
}

#[test]
fn one_machine_at_a_time_is_granted_maintenance() {
    let mut fleet = start(THREE);
    announce(&mut fleet, 1).unwrap();
    announce(&mut fleet, 1).expect("it can be extended");
    assert_refused(&mut fleet, 2, "volume-1, volume-2 (node-1 is in maintenance)");
    change_leader(&mut fleet);
    assert_refused(&mut fleet, 3, "node-1 is in maintenance");
    fleet.ask(&request(1, Duration::ZERO, false)).unwrap();
    announce(&mut fleet, 2).unwrap();
    fleet.run(5 * MINUTE);
    announce(&mut fleet, 3).expect("the other one has expired");
    fleet.ask(&request(1, MINUTE, true)).expect("it can be forced");
}

#[test]
fn a_machine_with_only_a_manager_takes_its_turn() {
    let mut fleet = witness::two_servers();
    let witness = |for_ms| v1::AnnounceMaintenanceRequest {
        name: "machine-3".to_owned(),
        for_ms,
        ..Default::default()
    };
    fleet.call(witness(300_000)).unwrap();
    let stored = quoin_cluster::State::decode(&fleet.state().encode()).unwrap();
    let manager = quoin_cluster::Process::Manager(quoin_fleet::network::address(3));
    assert!(stored.maintenance_until(&manager) > quoin_cluster::ClusterTime::ZERO);
    assert_refused(&mut fleet, 1, "manager 3 is in maintenance");
    fleet.call(witness(0)).unwrap();
    announce(&mut fleet, 1).unwrap();
    assert!(fleet.call(witness(300_000)).unwrap_err().message.contains("manager 1 is in maintenance"));
}

#[test]
fn of_requests_that_arrive_together_one_is_granted() {
    let mut fleet = start(THREE);
    for node in 1..=3 {
        fleet.managers.request(request(node, 5 * MINUTE, false));
    }
    fleet.run(10 * SECOND);
    assert_eq!(fleet.status(true).nodes.iter().filter(|node| node.maintenance_ms > 0).count(), 1);
}

#[test]
fn a_machine_that_is_away_holds_up_the_others_but_not_itself() {
    let mut fleet = start(THREE);
    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    assert_refused(&mut fleet, 2, "node-1 does not report");
    announce(&mut fleet, 1).unwrap();
    fleet.nodes[1].kill();
    fleet.run(5 * SECOND);
    assert_refused(&mut fleet, 3, "node-1 is in maintenance, node-2 does not report");
}

#[test]
fn a_machine_that_reboots_is_expected_back_and_then_the_next_one_may_go() {
    let mut fleet = start(THREE);
    fleet.ask(&request(1, 60 * MINUTE, false)).unwrap();
    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    assert_says(&fleet, "maintenance ends in 60 minutes");
    assert_refused(&mut fleet, 2, "clients would wait: volume-1, volume-2");
    fleet.ask(&request(1, Duration::ZERO, false)).unwrap();
    fleet.nodes[0].start();
    fleet.until(MINUTE, is_at_rest);
    announce(&mut fleet, 2).unwrap();
    assert!(is_healthy(&fleet));
}

#[test]
fn copies_that_nobody_has_confirmed_do_not_count() {
    let mut fleet = start(THREE);
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_refused(&mut fleet, 1, "volume-1 (no gateway has confirmed that node-2 is in sync");
    fleet.gateways[0].life = Life::Running;
    fleet.run(2 * SECOND);
    announce(&mut fleet, 1).unwrap();
}

#[test]
fn machines_that_share_no_volume_may_stop_together() {
    let mut fleet = start(Layout { nodes: 6, volumes: 1, segments: 1, ..THREE });
    let (used, unused): (Vec<u64>, Vec<u64>) = (1..=6).partition(|node| copies_on(&fleet, *node) > 0);
    unused.iter().chain(&used[..1]).for_each(|node| announce(&mut fleet, *node).unwrap());
    assert_refused(&mut fleet, used[1], "is in maintenance");
}

#[test]
fn the_machine_with_the_last_undamaged_copy_waits_for_the_repair() {
    let mut fleet = start(THREE);
    fleet.nodes[1].damaged.insert(1, 1);
    fleet.nodes[2].damaged.insert(1, 1);
    fleet.run(2 * SECOND);
    assert_refused(&mut fleet, 1, "only damaged copies left, so reads could fail: volume-1");
    announce(&mut fleet, 2).expect("an undamaged copy stays");
    fleet.ask(&request(2, Duration::ZERO, false)).unwrap();

    fleet.nodes[1].damaged.clear();
    fleet.run(2 * SECOND);
    announce(&mut fleet, 1).unwrap();
}

#[test]
fn damage_in_all_copies_does_not_hold_up_maintenance() {
    let mut fleet = start(THREE);
    fleet.nodes.iter_mut().for_each(|node| node.damaged = [(1, 1)].into());
    fleet.run(2 * SECOND);
    announce(&mut fleet, 1).unwrap();
}

#[test]
fn copies_at_rest_that_their_node_doubts_count_only_after_a_check() {
    let mut fleet = start(Layout { volumes: 20, attached: 0, ..THREE });
    fleet.gateways[0].stop(&mut fleet.managers);
    fleet.nodes[1].doubt_copies(&fleet.managers.leader().state());
    fleet.run(5 * SECOND);
    assert!(!is_healthy(&fleet));
    assert_eq!(fleet.status(true).verdict.unwrap().condition(), v1::Condition::Unknown);
    assert_refused(&mut fleet, 1, "no gateway has confirmed that node-2 is in sync");
    fleet.gateways[0].start();
    let newest = |fleet: &Fleet| fleet.state().volumes().values().map(|volume| volume.epoch.0).max().unwrap();
    fleet.until(MINUTE, |fleet| newest(fleet) > 0);
    let first = newest(&fleet);
    fleet.until(MINUTE, is_at_rest);
    let epochs: Vec<u64> = fleet.state().volumes().values().map(|volume| volume.epoch.0).collect();
    assert_eq!(epochs, [first; 20], "each gets one steward");
    announce(&mut fleet, 1).unwrap();
}

/// Begins to move a copy of a new volume to an empty node. No gateway runs, so the move gets no further. Returns the
/// nodes that have the copies, and that empty node.
fn with_move(replicas: u32) -> (Fleet, Vec<u64>, u64) {
    let mut fleet = start(Layout { nodes: 4, volumes: 0, attached: 0, ..THREE });
    let volume =
        v1::CreateVolumeRequest { name: "db".into(), size_bytes: 1 << 30, replicas, ..Default::default() };
    fleet.call(volume).unwrap();
    fleet.gateways[0].stop(&mut fleet.managers);
    let (used, empty): (Vec<u64>, Vec<u64>) = (1..=4).partition(|node| copies_on(&fleet, *node) > 0);
    let [from, to] = [used[0], empty[0]].map(|node| format!("node-{node}"));
    fleet.call(v1::MoveReplicaRequest { volume: "db".into(), segment: None, from, to }).unwrap();
    (fleet, used, empty[0])
}

#[test]
fn a_machine_that_is_about_to_get_the_only_copy_may_not_stop() {
    let (mut fleet, _, to) = with_move(1);
    assert_refused(&mut fleet, to, "clients would wait: db");
}

#[test]
fn a_new_copy_in_maintenance_holds_up_the_machines_of_the_copies_that_stay() {
    let (mut fleet, used, to) = with_move(3);
    announce(&mut fleet, used[1]).expect("the new copy votes only when it is in sync");
    fleet.ask(&request(used[1], Duration::ZERO, false)).unwrap();

    announce(&mut fleet, to).unwrap();
    assert_refused(&mut fleet, used[1], &format!("db (node-{to} is in maintenance)"));
}

#[test]
fn new_volumes_avoid_a_machine_in_maintenance_unless_they_need_it() {
    let mut fleet = start(Layout { volumes: 0, attached: 0, ..THREE });
    announce(&mut fleet, 1).unwrap();
    for (name, replicas) in [("a", 1), ("b", 1), ("c", 1), ("d", 2), ("e", 2)] {
        create(&mut fleet, name, replicas, None).unwrap();
    }
    assert_eq!(copies_on(&fleet, 1), 0);
    create(&mut fleet, "three", 3, None).unwrap();
    assert_ne!(copies_on(&fleet, 1), 0);
}

#[test]
fn a_drain_avoids_a_machine_in_maintenance() {
    let mut fleet = start(Layout { volumes: 0, attached: 0, ..THREE });
    set_mode(&mut fleet, 1, v1::NodeMode::Cordoned);
    for name in ["a", "b", "c", "d"] {
        create(&mut fleet, name, 1, None).unwrap();
    }
    assert_ne!(copies_on(&fleet, 2), 0);
    set_mode(&mut fleet, 1, v1::NodeMode::Open);
    announce(&mut fleet, 1).unwrap();
    set_mode(&mut fleet, 2, v1::NodeMode::Draining);
    fleet.until(4 * MINUTE, |fleet| copies_on(fleet, 2) == 0);
    assert_eq!(copies_on(&fleet, 1), 0);
}
