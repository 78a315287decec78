//! Labels, copies near their clients, and large clusters.

use crate::*;
use quoin_cluster::Labels;

fn ssd() -> Labels {
    [("ssd".to_owned(), "true".to_owned())].into()
}

fn label(fleet: &mut Fleet, node: u64) {
    fleet
        .ask(&Request::LabelNode(v1::LabelNodeRequest {
            name: node.to_string(),
            set: ssd(),
            remove: Vec::new(),
        }))
        .unwrap();
}

fn nodes_of(fleet: &Fleet, volume: &str) -> Vec<u64> {
    let state = fleet.state();
    state.outline(state.volume_named(volume).unwrap()).nodes.iter().map(|node| node.0).collect()
}

#[test]
fn copies_only_ever_go_to_nodes_with_the_labels() {
    let mut fleet = start(Layout { nodes: 6, volumes: 0, attached: 0, ..USUAL });
    let on_ssd = || Some(v1::Placement { on: ssd(), local: false });
    (4..=6).for_each(|node| label(&mut fleet, node));
    set_mode(&mut fleet, 6, v1::NodeMode::Cordoned);
    let refused = create(&mut fleet, "db", 3, on_ssd()).unwrap_err().message;
    assert!(
        refused.contains("2 can take one now (node-6 is cordoned, node-1 lacks the label ssd=true"),
        "{refused}"
    );
    set_mode(&mut fleet, 6, v1::NodeMode::Open);
    create(&mut fleet, "db", 3, on_ssd()).unwrap();
    fleet
        .ask(&Request::ResizeVolume(v1::ResizeVolumeRequest { name: "db".to_owned(), size_bytes: 256 << 30 }))
        .unwrap();
    let more =
        fleet.ask(&Request::SetReplicas(v1::SetReplicasRequest { volume: "db".to_owned(), replicas: 4 }));
    assert!(more.unwrap_err().message.contains("node-3 lacks the label"));
    // Neither balance nor repair uses the empty nodes.
    fleet.run(31 * MINUTE);
    fleet.nodes[3].kill();
    fleet.run(11 * MINUTE);
    assert_eq!(nodes_of(&fleet, "db"), [4, 5, 6]);
    assert_says(&fleet, "no other machine can take its copies");
    label(&mut fleet, 1);
    fleet.until(5 * MINUTE, |fleet| nodes_of(fleet, "db") == [1, 5, 6]);
}

#[test]
fn one_copy_follows_the_clients_and_balance_leaves_it_there() {
    let mut fleet =
        start(Layout { nodes: 6, gateways: 6, volumes: 0, attached: 0, capacity_bytes: 128 << 30, ..USUAL });
    create(&mut fleet, "db", 3, Some(v1::Placement { local: true, ..Default::default() })).unwrap();
    for machine in [1, 4, 2] {
        fleet.ask(&fleet.gateways[machine - 1].attach("db")).unwrap();
        fleet.until(5 * MINUTE, |fleet| copies_on(fleet, machine as u64) == 4 && is_at_rest(fleet));
        assert_in_three_zones(&fleet);
    }
    fleet.run(33 * MINUTE);
    let begun = copies_begun(&fleet);
    fleet.run(5 * MINUTE);
    assert_eq!((copies_on(&fleet, 2), copies_begun(&fleet)), (4, begun));
    assert!(copies_on(&fleet, 4) < 4, "the copies that the clients have left behind are balanced");
}

#[test]
fn in_a_large_cluster_a_volume_uses_few_nodes_and_a_node_has_many_partners() {
    let fleet = start(Layout { nodes: 64, volumes: 100, segments: 16, capacity_bytes: 16 << 40, ..USUAL });
    assert_eq!(
        (1..=100).map(|n| nodes_of(&fleet, &format!("volume-{n}")).len()).max(),
        Some(12),
        "four stretches with three copies"
    );
    assert_in_three_zones(&fleet);
    let state = fleet.state();
    let partners: BTreeSet<NodeId> = state
        .needed_on(NodeId(1))
        .flat_map(|(_, segment, _)| segment.voters())
        .map(|replica| replica.node)
        .collect();
    assert!(partners.len() > 16, "{partners:?}");
}

#[test]
fn a_copy_that_was_moving_to_a_machine_that_died_follows_the_clients_to_the_next() {
    let mut fleet = start(Layout { gateways: 12, volumes: 0, attached: 0, ..USUAL });
    create(&mut fleet, "db", 3, Some(v1::Placement { local: true, ..Default::default() })).unwrap();
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.until(MINUTE, |fleet| !made_for(fleet, Reason::Local).is_empty());
    fleet.nodes[0].kill();
    fleet.ask(&fleet.gateways[3].attach("db")).unwrap();
    fleet.until(15 * MINUTE, |fleet| copies_on(fleet, 4) == 4 && is_at_rest(fleet));
}

#[test]
fn a_gateway_is_told_which_nodes_are_near_until_it_has_heard_it() {
    let mut fleet = start(Layout { nodes: 6, volumes: 0, attached: 0, ..USUAL });
    let cases = [
        (101, "machine-2", "", vec![2], vec![2, 5]),
        (102, "client-1", "zone-3", vec![], vec![3, 6]),
        (103, "client-2", "", vec![], vec![]),
    ];
    for (number, machine, zone, on_machine, in_zone) in cases {
        let mut report = |reply| {
            fleet.run(SECOND);
            let request = v1::GatewayHeartbeatRequest {
                gateway: format!("gateway-{number}"),
                instance: vec![number; 16],
                machine: machine.to_owned(),
                zone: zone.to_owned(),
                version: quoin_fleet::VERSION.to_owned(),
                seen: Some(v1::Seen { view_revision: 0, reply }),
                ..Default::default()
            };
            fleet.call(request).unwrap()
        };
        let first = report(None);
        let expected = Some(v1::Nearby { has_zone: !in_zone.is_empty(), on_machine, in_zone });
        assert_eq!(report(first.stamp).nearby, expected);
        let repeated = report(first.stamp);
        assert_eq!(repeated.nearby, expected, "the last reply was lost");
        assert_eq!(report(repeated.stamp).nearby, None);
    }
}
