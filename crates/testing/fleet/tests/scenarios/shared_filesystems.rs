//! Storage nodes whose filesystems have less room than their capacities promise.

use crate::forecasts::comes_true;
use crate::lineage::*;
use crate::*;

/// Puts some nodes on a filesystem of this size.
fn share(fleet: &mut Fleet, nodes: &[u64], gib: u64) {
    let ids: Vec<NodeId> = nodes.iter().map(|node| id_of(fleet, *node)).collect();
    for node in nodes {
        fleet.nodes[*node as usize - 1].filesystem = Some((ids.clone(), gib << 30));
    }
    fleet.run(2 * SECOND);
}

fn free_gib(fleet: &Fleet) -> u64 {
    v1::ClusterSpace::of(&fleet.status(true).nodes).free_bytes >> 30
}

#[test]
fn free_space_is_counted_once() {
    let mut fleet = start(Layout { nodes: 2, capacity_bytes: 54 << 30, ..SMALL });
    assert_eq!(free_gib(&fleet), 108, "the nodes report no filesystem");
    share(&mut fleet, &[1, 2], 60);
    assert_eq!(free_gib(&fleet), 60);
    let capacity = fleet.call(v1::GetCapacityRequest { replicas: 2, ..Default::default() }).unwrap();
    assert_eq!(capacity.bytes, 30 << 30);
    share(&mut fleet, &[1], 60);
    share(&mut fleet, &[2], 10);
    assert_eq!(free_gib(&fleet), 64);
    assert!(!fleet.status(true).problems.concat().contains("disks are"), "a small disk is not a full one");
}

#[test]
fn a_filesystem_that_fills_up_is_reported_long_before_the_capacity_is_used() {
    let mut fleet = start(Layout { volumes: 5, ..SMALL });
    share(&mut fleet, &[1, 2], 48);
    assert_says(&fleet, "disks are filling up: node-1 (83 %), node-2 (83 %)");
}

#[test]
fn new_copies_get_all_of_a_filesystem_and_no_more() {
    let mut fleet = start(Layout { volumes: 1, copy_bytes: 16 << 30, replace_after: MINUTE, ..SMALL });
    (0..2).for_each(|_| fleet.add_node_with(|node| node.set_machine("machine-4")));
    // Half of it would hold only one copy.
    share(&mut fleet, &[4, 5], 60);
    let more = v1::SetReplicasRequest { volume: "volume-1".into(), replicas: 4 };
    assert_eq!(refusal(&mut fleet, more), "disk_too_full");
    let forecast = comes_true(&mut fleet, &[3]);
    assert_eq!((forecast.rebuilt_copies, forecast.unplaced_copies), (3, 1));
}

#[test]
fn the_nodes_of_one_machine_are_named_if_their_filesystem_is_too_small_for_both() {
    let mut fleet = start(Layout { nodes: 3, volumes: 0, attached: 0, ..USUAL });
    fleet.add_node_with(|node| node.set_machine("machine-1"));
    share(&mut fleet, &[1, 4], 2000);
    assert!(!fleet.status(true).problems.concat().contains("share a filesystem"));
    share(&mut fleet, &[1, 4], 700);
    assert_says(&fleet, "storage nodes node-1, node-4 share a filesystem");
}
