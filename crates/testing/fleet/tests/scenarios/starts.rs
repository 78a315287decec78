//! A copy of a running node's disk asks whether it may start (rule C2).

use crate::*;

/// What a new process asks if it finds the first node's disk as it is while that node runs.
fn asking(fleet: &Fleet) -> v1::RegisterNodeRequest {
    let state = fleet.state();
    let node = state.node_named("node-1").unwrap();
    v1::RegisterNodeRequest {
        cluster_id: state.cluster_id().unwrap().0.to_vec(),
        name: node.name.clone(),
        disk: node.disk.0.to_vec(),
        start_count: node.start_count + 1,
        instance: vec![9; 16],
        data_address: node.data_address.clone(),
        admin_address: node.admin_address.clone(),
        capacity_bytes: node.capacity_bytes,
        asks: true,
        version: quoin_fleet::VERSION.to_owned(),
        ..Default::default()
    }
}

#[test]
fn a_running_node_keeps_its_place_but_a_dead_one_does_not() {
    for (has_rebooted, address) in [(true, None), (false, Some("elsewhere:7410"))] {
        let mut fleet = start(USUAL);
        let mut copy = v1::RegisterNodeRequest { has_rebooted, ..asking(&fleet) };
        copy.data_address = address.map_or(copy.data_address, str::to_owned);
        assert_eq!(fleet.call(copy.clone()).unwrap_err().code, "disk_in_use");
        fleet.nodes[0].kill();
        fleet.call(v1::RegisterNodeRequest { instance: vec![10; 16], ..copy }).unwrap();
    }
}

#[test]
fn a_process_does_not_wait_for_a_predecessor_that_has_certainly_ended() {
    let mut fleet = start(USUAL);
    let restarted = asking(&fleet);
    let stopped = v1::RegisterNodeRequest { was_stopped: true, has_rebooted: true, ..restarted.clone() };
    // The node goes on reporting, so a request that waited would be refused.
    for request in [restarted, stopped] {
        fleet.call(request).unwrap();
    }
}
