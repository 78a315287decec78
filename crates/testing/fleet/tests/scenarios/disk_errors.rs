//! The record of a disk's damage and I/O errors.

use crate::*;

fn small(nodes: u64) -> Fleet {
    start(Layout { nodes, gateways: 1, volumes: 4, attached: 2, segments: 2, copy_time: SECOND, ..USUAL })
}

/// The number of errors of node-1, and whether it keeps failing.
fn record(fleet: &Fleet) -> (u64, bool) {
    let record = fleet.single_node(NodeId(1)).disk_record.unwrap();
    (record.errors.unwrap().count(), record.failing)
}

fn spoil(fleet: &mut Fleet, extents: u64) {
    fleet.nodes[0].errors.damaged_extents += extents;
    fleet.run(2 * SECOND);
}

fn events(fleet: &Fleet) -> Vec<String> {
    fleet
        .state()
        .events()
        .after(0)
        .map(|event| event.kind.clone())
        .filter(|kind| kind.starts_with("disk_"))
        .collect()
}

#[test]
fn a_few_errors_outlive_the_node_and_the_leader_and_raise_no_alarm() {
    let mut fleet = small(3);
    spoil(&mut fleet, 1);
    spoil(&mut fleet, 1);
    assert_eq!(fleet.status(true).problems, [""; 0]);
    fleet.nodes[0].kill();
    fleet.nodes[0].errors = v1::DiskErrors::default();
    fleet.run(10 * SECOND);
    change_leader(&mut fleet);
    fleet.nodes[0].start();
    fleet.until(MINUTE, is_healthy);
    assert_eq!(record(&fleet), (2, false));
    assert_eq!(events(&fleet), ["disk_errors"]);
}

#[test]
fn a_flood_of_errors_takes_few_commands_and_is_named_until_it_is_cleared() {
    let mut fleet = small(3);
    let mut recorded = BTreeSet::new();
    for _ in 0..50 {
        spoil(&mut fleet, 10_000);
        recorded.insert(fleet.state().nodes()[&NodeId(1)].disk_record.lifetime.count());
    }
    assert_eq!(recorded.len(), 2);
    assert_says(&fleet, "node-1 keeps failing: it has had 500000 damaged extents; add a disk");
    assert!(!is_healthy(&fleet));
    fleet.call(v1::ClearDiskErrorsRequest { name: "node-1".to_owned() }).unwrap();
    assert!(is_healthy(&fleet));
    change_leader(&mut fleet);
    fleet.until(MINUTE, is_healthy);
    spoil(&mut fleet, 1);
    assert_eq!(record(&fleet), (1, false));
    assert_eq!(events(&fleet), ["disk_failing", "disk_errors_cleared", "disk_errors"]);
}

#[test]
fn the_advised_drain_restores_health_and_a_new_disk_starts_clean() {
    let mut fleet = small(6);
    spoil(&mut fleet, 100);
    assert_says(&fleet, "`quoin node drain node-1`");
    set_mode(&mut fleet, 1, v1::NodeMode::Draining);
    fleet.until(10 * MINUTE, |fleet| is_healthy(fleet) && is_at_rest(fleet));
    assert_eq!((record(&fleet), copies_on(&fleet, 1)), ((100, true), 0));
    set_mode(&mut fleet, 1, v1::NodeMode::Open);
    assert_says(&fleet, "`quoin node cordon node-1`");
    set_mode(&mut fleet, 1, v1::NodeMode::Draining);
    fleet.nodes[0].kill();
    fleet.run(10 * SECOND);
    fleet.nodes[0].swap_disk();
    fleet.nodes[0].start();
    fleet.run(10 * SECOND);
    assert_eq!(record(&fleet), (0, false));
}
