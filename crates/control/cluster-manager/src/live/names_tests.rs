//! Who gets a name that another process has, or had.

use super::*;
use quoin_cluster::commands::{Attach, CreateVolume, RegisterNode, ReportReplicas};
use quoin_cluster::{Candidate, Command, State, VolumeSettings, apply};
use quoin_types::{ClusterId, DiskId, Epoch, InstanceId};

const SECOND: Duration = Duration::from_secs(1);

/// Advances the clock to this many tenths of a second.
fn at(live: &mut Live, tenths: u32) -> &mut Live {
    (0..=tenths).for_each(|tenths| live.advance(Moment::ZERO + SECOND * tenths / 10));
    live
}

fn process(number: u8) -> InstanceId {
    InstanceId([number; 16])
}

/// A leader since second 0, and `node-1`, which has registered with disk 1.
fn leader() -> (State, Live) {
    let (cluster_id, live) = (ClusterId([9; 16]), Live::new(SECOND, Moment::ZERO, ClusterTime::ZERO));
    let mut state = State::found(cluster_id, Default::default(), BTreeMap::new(), Default::default());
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
    (state, live)
}

fn node_speaks(state: &State, live: &mut Live, tenths: u32, leaving: bool) {
    let node = state.node_named("node-1").unwrap();
    at(live, tenths).record_node_report(node, NodeReport { leaving, ..NodeReport::default() });
}

/// A storage node with another disk than node-1's.
fn other<'a>(name: &'a str, address: &'a str) -> NodeClaimant<'a> {
    NodeClaimant { name, address, disk: Some(DiskId([2; 16])), instance: process(2) }
}

#[test]
fn a_name_or_address_of_a_node_that_is_alive_is_not_given_away() {
    for claimant in [other("node-1", "host-2:7410"), other("node-2", "host-1:7410")] {
        let (state, mut live) = leader();
        node_speaks(&state, &mut live, 10, false);
        assert_eq!(at(&mut live, 12).claim_of_node(&state, claimant), Claim::NotKnownYet);
        node_speaks(&state, &mut live, 20, false);
        let Claim::Taken(by) = at(&mut live, 21).claim_of_node(&state, claimant) else {
            panic!("{claimant:?}")
        };
        assert!(by.contains("node-1") && by.contains("host-1:7410"), "{by}");
    }
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    assert_eq!(at(&mut live, 12).claim_of_node(&state, other("node-2", "host-2:7410")), Claim::Free);
}

#[test]
fn a_name_of_a_node_that_is_gone_is_free_when_that_is_known() {
    let claimant = other("node-1", "host-1:7410");
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    assert_eq!(at(&mut live, 40).claim_of_node(&state, claimant), Claim::NotKnownYet);
    assert_eq!(at(&mut live, 41).claim_of_node(&state, claimant), Claim::Free);
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, true);
    assert_eq!(at(&mut live, 11).claim_of_node(&state, claimant), Claim::Free, "it said good-bye");
    // With its own disk, a node always gets its name back.
    let (state, mut live) = leader();
    node_speaks(&state, &mut live, 10, false);
    let itself = NodeClaimant { disk: Some(DiskId([1; 16])), instance: process(3), ..claimant };
    assert_eq!(at(&mut live, 11).claim_of_node(&state, itself), Claim::Free);
}

#[test]
fn if_two_ask_for_a_new_name_at_once_the_second_one_waits() {
    let (state, mut live) = leader();
    let first = other("node-5", "host-5:7410");
    let second = NodeClaimant { disk: Some(DiskId([3; 16])), instance: process(3), ..first };
    assert_eq!(at(&mut live, 10).claim_of_node(&state, first), Claim::Free);
    at(&mut live, 10).allow_node(first.instance);
    assert_eq!(at(&mut live, 10).claim_of_node(&state, second), Claim::NotKnownYet);
    assert_eq!(at(&mut live, 11).claim_of_node(&state, first), Claim::Free, "asked again");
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
    apply(
        state,
        &Command::Attach(Attach {
            volume,
            gateway,
            instance,
            expected_epoch: Epoch::ZERO,
            knows_sources: false,
        }),
    )
    .unwrap();
}

/// What process `number` of `gw` is told at that time. If it may have the name, it reports.
fn reports(state: &State, live: &mut Live, number: u8, gone: &[u8], tenths: u32) -> Claim {
    let (name, gone): (_, Vec<InstanceId>) =
        (GatewayId("gw".to_owned()), gone.iter().map(|number| process(*number)).collect());
    let claimant = GatewayClaimant { name: &name, instance: process(number), gone: &gone };
    let claim = at(live, tenths).claim_of_gateway(state, claimant);
    if claim == Claim::Free {
        let (gateway, machine, host) = (name.0, "m".to_owned(), format!("host-{number}"));
        let heartbeat =
            quoin_api::v1::GatewayHeartbeatRequest { gateway, machine, host, ..Default::default() };
        live.record_gateway_report(process(number), &heartbeat);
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
    // The process was only out of reach: its clients have continued.
    assert_eq!(reports(&state, &mut live, 1, &[], 35), Claim::Free);
    assert_eq!(reports(&state, &mut live, 2, &[], 36), Claim::NotKnownYet);
}
