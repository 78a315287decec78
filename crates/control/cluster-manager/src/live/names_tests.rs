//! Who gets a name that another process has, or had.

use super::*;
use quoin_cluster::commands::{Attach, CreateVolume, InitCluster, RegisterNode, ReportReplicas};
use quoin_cluster::{Candidate, Command, State, VolumeSettings, apply};
use quoin_types::{ClusterId, DiskId, Epoch, InstanceId};

const SECOND: Duration = Duration::from_secs(1);

fn at(tenths: u32) -> Moment {
    Moment::ZERO + SECOND * tenths / 10
}

fn process(number: u8) -> InstanceId {
    InstanceId([number; 16])
}

/// A leader since second 0, and `node-1`, which has registered with disk 1.
fn leader() -> (State, Live) {
    let (mut state, mut live) = (State::default(), Live::new(SECOND));
    let cluster_id = ClusterId([9; 16]);
    apply(&mut state, &Command::InitCluster(InitCluster { cluster_id, managers: BTreeMap::new() })).unwrap();
    let node = RegisterNode {
        cluster_id,
        name: "node-1".to_owned(),
        disk: DiskId([1; 16]),
        start_count: 1,
        instance: Some(process(1)),
        data_address: "host-1:7410".to_owned(),
        ..RegisterNode::default()
    };
    apply(&mut state, &Command::RegisterNode(node)).unwrap();
    live.enter(Some(1), at(0), || ClusterTime::ZERO);
    (state, live)
}

fn node_speaks(state: &State, live: &mut Live, tenths: u32, leaving: bool) {
    let node = state.node_named("node-1").unwrap();
    live.node_heard(node, NodeReport { leaving, ..NodeReport::default() }, at(tenths));
}

/// A storage node with another disk than node-1's.
fn other<'a>(name: &'a str, address: &'a str) -> NodeAsker<'a> {
    NodeAsker { name, address, disk: Some(DiskId([2; 16])), instance: process(2) }
}

#[test]
fn a_name_or_address_of_a_node_that_is_alive_is_not_given_away() {
    for asker in [other("node-1", "host-2:7410"), other("node-2", "host-1:7410")] {
        let (state, mut live) = leader();
        node_speaks(&state, &mut live, 10, false);
        assert_eq!(live.claim_of_node(&state, asker, at(12)), Claim::NotKnownYet);
        node_speaks(&state, &mut live, 20, false);
        let Claim::Taken(by) = live.claim_of_node(&state, asker, at(21)) else { panic!("{asker:?}") };
        assert!(by.contains("node-1") && by.contains("host-1:7410"), "{by}");
    }
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    assert_eq!(live.claim_of_node(&state, other("node-2", "host-2:7410"), at(12)), Claim::Free);
}

#[test]
fn a_name_of_a_node_that_is_gone_is_free_when_that_is_known() {
    let asker = other("node-1", "host-1:7410");
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    assert_eq!(live.claim_of_node(&state, asker, at(40)), Claim::NotKnownYet);
    assert_eq!(live.claim_of_node(&state, asker, at(41)), Claim::Free);
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, true);
    assert_eq!(live.claim_of_node(&state, asker, at(11)), Claim::Free, "it said good-bye");
    // With its own disk, a node always gets its name back.
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    let itself = NodeAsker { disk: Some(DiskId([1; 16])), instance: process(3), ..asker };
    assert_eq!(live.claim_of_node(&state, itself, at(11)), Claim::Free);
}

#[test]
fn if_two_ask_for_a_new_name_at_once_the_second_one_waits() {
    let (state, mut live) = leader();
    let first = other("node-5", "host-5:7410");
    let second = NodeAsker { disk: Some(DiskId([3; 16])), instance: process(3), ..first };
    assert_eq!(live.claim_of_node(&state, first, at(10)), Claim::Free);
    live.allow_node(first.instance, at(10));
    assert_eq!(live.claim_of_node(&state, second, at(10)), Claim::NotKnownYet);
    assert_eq!(live.claim_of_node(&state, first, at(11)), Claim::Free, "asked again");
}

/// Creates a volume that is attached to this process of `gw`.
fn attach(state: &mut State, name: &str, instance: InstanceId) {
    let create = Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes: 4096,
        segment_bytes: 65536,
        candidates: vec![Candidate { node: NodeId(1), free_bytes: 1 << 40, replicas_max: None }],
        settings: VolumeSettings::with_replicas(1),
        ..Default::default()
    });
    apply(state, &create).unwrap();
    let created = state.volume_named(name).unwrap().replicas().map(|(.., replica)| replica.id).collect();
    let (node, disk) = (NodeId(1), DiskId([1; 16]));
    apply(state, &Command::ReportReplicas(ReportReplicas { node, disk, created, dropped: Vec::new() }))
        .unwrap();
    let (volume, gateway) = (name.to_owned(), GatewayId("gw".to_owned()));
    apply(state, &Command::Attach(Attach { volume, gateway, instance, expected_epoch: Epoch::ZERO }))
        .unwrap();
}

/// What process `number` of `gw` is told at that time. If it may have the name, it reports.
fn reports(state: &State, live: &mut Live, number: u8, gone: &[u8], tenths: u32) -> Claim {
    let (name, gone): (_, Vec<InstanceId>) =
        (GatewayId("gw".to_owned()), gone.iter().map(|number| process(*number)).collect());
    let asker = GatewayAsker { name: &name, instance: process(number), machine: "m", gone: &gone };
    let claim = live.claim_of_gateway(state, asker, at(tenths));
    if claim == Claim::Free {
        let report = GatewayReport {
            at: at(tenths),
            alone_since: at(tenths),
            instance: process(number),
            nbd_address: String::new(),
            iscsi_addresses: Vec::new(),
            version: String::new(),
            machine: "m".to_owned(),
            host: format!("host-{number}"),
            left: false,
            attachments: BTreeMap::new(),
            knows_publications: true,
            probes: false,
        };
        live.gateway_heard(name, report);
    }
    claim
}

#[test]
fn a_gateways_name_is_not_given_away_while_it_is_alive() {
    let (state, mut live) = leader();
    assert_eq!(reports(&state, &mut live, 1, &[], 10), Claim::Free);
    assert_eq!(reports(&state, &mut live, 2, &[], 15), Claim::NotKnownYet);
    assert_eq!(reports(&state, &mut live, 1, &[], 20), Claim::Free);
    let Claim::Taken(by) = reports(&state, &mut live, 2, &[], 25) else { panic!() };
    assert!(by.contains("host-1"), "{by}");
    // A process that was restarted on its machine gets the name back at once; one that has moved, when the other is
    // silent.
    assert_eq!(reports(&state, &mut live, 3, &[1], 26), Claim::Free);
    assert!(matches!(reports(&state, &mut live, 2, &[], 56), Claim::Taken(_)));
    assert_eq!(reports(&state, &mut live, 2, &[], 57), Claim::Free);
}

#[test]
fn a_new_leader_keeps_a_name_for_the_process_that_has_volumes() {
    let (mut state, mut live) = leader();
    attach(&mut state, "v", process(1));
    assert_eq!(reports(&state, &mut live, 2, &[], 5), Claim::NotKnownYet);
    assert_eq!(reports(&state, &mut live, 3, &[1], 6), Claim::Free, "the former process is proven gone");
    let (_, mut live) = leader();
    assert_eq!(reports(&state, &mut live, 2, &[], 31), Claim::Free, "nobody has spoken for so long");
    // The process was only out of reach: its clients have gone on.
    assert_eq!(reports(&state, &mut live, 1, &[], 35), Claim::Free);
    assert_eq!(reports(&state, &mut live, 2, &[], 36), Claim::NotKnownYet);
}
