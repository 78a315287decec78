//! The status says what is known, and no more.

use crate::*;
use quoin_fleet::Life;

#[test]
fn clients_of_a_silent_gateway_are_not_said_to_wait() {
    let mut fleet = start(Layout { nodes: 3, gateways: 1, volumes: 1, attached: 1, ..USUAL });
    fleet.gateways[0].life = Life::CutOff;
    for silent_nodes in 0..=3 {
        fleet.nodes[..silent_nodes].iter_mut().for_each(|node| node.kill());
        fleet.run(5 * SECOND);
        assert!(!is_healthy(&fleet));
        assert_says(&fleet, "volume volume-1: it is not known whether clients can use it");
        let status = fleet.status(false);
        let problems = status.problems.join("\n");
        assert!(
            ["not available", "wait", "is missing", "are missing"]
                .iter()
                .all(|claim| !problems.contains(claim)),
            "{problems}"
        );
        let mut copies = status.volumes[0].segments.iter().flat_map(|segment| &segment.replicas);
        assert!(copies.all(|copy| copy.health() == v1::ReplicaHealth::Unknown));
        let attachment = status.volumes[0].attachment.as_ref().unwrap();
        assert_eq!((attachment.silent, attachment.clients), (true, 1));
    }
}

#[test]
fn a_cluster_without_a_running_storage_node_is_not_healthy() {
    let mut fleet = start(Layout { nodes: 3, volumes: 0, attached: 0, ..USUAL });
    fleet.nodes.iter_mut().for_each(|node| node.kill());
    fleet.run(5 * SECOND);
    for node in 1..=3 {
        fleet.ask(&Request::RemoveNode(v1::RemoveNodeRequest { name: node.to_string() })).unwrap();
        assert!(!is_healthy(&fleet));
        assert_says(&fleet, "no storage node is online");
    }
}

#[test]
fn a_refused_node_is_forgotten_when_it_is_removed() {
    let mut fleet = start(Layout { nodes: 4, volumes: 0, attached: 0, ..USUAL });
    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    // A disk that was set back.
    let known = fleet.status(true).nodes.remove(0);
    let (name, disk, cluster_id) = (known.name, known.disk, fleet.status(true).cluster_id);
    let again = v1::RegisterNodeRequest {
        name,
        disk,
        cluster_id,
        start_count: 1,
        asks: true,
        version: quoin_fleet::VERSION.to_owned(),
        ..Default::default()
    };
    fleet.ask(&Request::RegisterNode(again)).unwrap_err();
    assert_says(&fleet, "node-1 is refused");
    fleet.ask(&Request::RemoveNode(v1::RemoveNodeRequest { name: "node-1".to_owned() })).unwrap();
    assert_eq!(fleet.status(true).problems, [""; 0]);
}
