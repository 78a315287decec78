//! Machines that stop with all their nodes, and nodes that are gone for good.

use crate::support::{candidates, gone_or_back, in_old_format, initialised_with, node, report_of, settle};
use quoin_cluster::commands::{CreateVolume, DeleteVolume, RegisterNode, RemoveNode};
use quoin_cluster::planner::changes::plan_spread;
use quoin_cluster::{
    Command, Format, Refusal, Replica, ReplicaState, State, VolumeSettings, VolumeStage, apply,
};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// One node on each of these machines.
fn on_machines(machines: &[&str]) -> State {
    let mut state = initialised_with(0);
    for (number, machine) in (1..).zip(machines) {
        register(&mut state, number, 1, machine);
    }
    state
}

fn register(state: &mut State, number: u8, start_count: u64, machine: &str) {
    let zone = "all".to_owned();
    let node = RegisterNode { machine: (*machine).to_owned(), zone, ..node(number, number, start_count) };
    apply(state, &Command::RegisterNode(node)).unwrap();
}

fn create(state: &mut State, replicas: u32, nodes: std::ops::RangeInclusive<u64>) -> Result<(), Refusal> {
    let command = Command::CreateVolume(CreateVolume {
        name: "v".to_owned(),
        size_bytes: 65536,
        segment_bytes: 65536,
        candidates: candidates(nodes),
        settings: VolumeSettings::with_replicas(replicas),
        ..Default::default()
    });
    apply(state, &command).map(drop)
}

fn nodes_of(state: &State) -> BTreeSet<u64> {
    let segment = &state.volume_named("v").unwrap().segments[0];
    segment.voters().map(|replica| replica.node.0).collect()
}

fn machines_of(state: &State, nodes: &BTreeSet<u64>) -> BTreeSet<String> {
    nodes.iter().map(|node| state.nodes()[&NodeId(*node)].machine().to_owned()).collect()
}

fn gone(state: &mut State, number: u64) {
    let gone = gone_or_back(state, number);
    apply(state, &gone).unwrap();
}

#[test]
fn machines_are_ignored_in_a_log_of_format_4() {
    let mut state = in_old_format(Format::V4, 0);
    for (number, machine) in [(1, "a"), (2, "a"), (3, "b")] {
        register(&mut state, number, 1, machine);
    }
    create(&mut state, 2, 1..=3).unwrap();
    assert_eq!(nodes_of(&state), [1, 2].into());
}

#[test]
fn copies_go_to_different_machines() {
    let mut state = on_machines(&["a", "a", "a", "b", "b", "c"]);
    create(&mut state, 3, 1..=6).unwrap();
    assert_eq!(machines_of(&state, &nodes_of(&state)).len(), 3);
}

#[test]
fn copies_on_one_machine_are_moved_apart() {
    let mut state = on_machines(&["a", "a", "a"]);
    create(&mut state, 3, 1..=3).unwrap();
    settle(&mut state);
    register(&mut state, 4, 1, "b");
    register(&mut state, 5, 1, "c");
    let volume = state.volume_named("v").unwrap();
    // The copy on node 2 is the one that would be missed most.
    let worth = |replica: &Replica| u32::from(replica.node == NodeId(2));
    let planned = plan_spread(&state, volume, &candidates(1..=5), worth).unwrap();
    let added: BTreeSet<u64> = planned[0].add.iter().map(|node| node.0).collect();
    assert_eq!((planned.len(), added), (1, [4, 5].into()));
    let leaves = |number: u64| {
        let mut replicas = volume.segments[0].replicas.iter();
        planned[0].remove.contains(&replicas.find(|replica| replica.node.0 == number).unwrap().id)
    };
    assert_eq!([1, 2, 3].map(leaves), [true, false, true]);
    // With only one other machine, one more copy stays. With none, the plan fails.
    let planned = plan_spread(&state, volume, &candidates(1..=4), worth).unwrap();
    assert_eq!(planned[0].add, [NodeId(4)]);
    let refused = plan_spread(&state, volume, &candidates(1..=3), worth).unwrap_err();
    assert_eq!(refused, Refusal::NoOtherMachine("v".to_owned()));
}

#[test]
fn a_restarted_machine_counts_as_one_while_its_nodes_come_back() {
    let mut state = on_machines(&["boot-1", "boot-1", "other"]);
    gone(&mut state, 1);
    gone(&mut state, 2);
    register(&mut state, 1, 2, "boot-2");
    assert!(state.stop_together(NodeId(1), NodeId(2)));
    // If one of a machine's nodes is online, the others keep their machine.
    register(&mut state, 3, 2, "boot-2");
    register(&mut state, 3, 3, "other");
    assert!(state.stop_together(NodeId(1), NodeId(2)) && !state.stop_together(NodeId(1), NodeId(3)));
}

#[test]
fn a_node_is_forgotten_when_it_is_gone_and_nobody_relies_on_it() {
    let mut state = on_machines(&["a", "b", "c", "d"]);
    create(&mut state, 3, 1..=3).unwrap();
    settle(&mut state);
    let remove = |state: &mut State, number: u64| {
        let node = &state.nodes()[&NodeId(number)];
        let command =
            Command::RemoveNode(RemoveNode { node: node.id, disk: node.disk, start_count: node.start_count });
        apply(state, &command)
    };
    assert!(matches!(remove(&mut state, 4), Err(Refusal::NodeStillThere(_))));
    gone(&mut state, 4);
    gone(&mut state, 3);
    remove(&mut state, 4).unwrap();
    assert_eq!((state.nodes().len(), state.node_named("node-4")), (3, None));
    assert!(matches!(remove(&mut state, 3), Err(Refusal::NodeHoldsReplicas { replicas: 1, .. })));
    // Replicas that were only to be dropped are gone with their node, and the tombstone with them.
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    for number in [1, 2] {
        let report = report_of(&state, number);
        apply(&mut state, &report).unwrap();
    }
    assert_eq!(state.volumes().len(), 1);
    remove(&mut state, 3).unwrap();
    assert!(state.volumes().is_empty());
    // Its disk belongs to no node and is never taken back; its name is free.
    let back = apply(&mut state, &Command::RegisterNode(node(3, 3, 2)));
    assert!(matches!(back, Err(Refusal::DiskRetired(_))), "{back:?}");
    apply(&mut state, &Command::RegisterNode(node(3, 7, 1))).unwrap();
    assert_eq!(state.node_named("node-3").unwrap().id, NodeId(5), "an id is never given twice");
    assert_eq!(State::decode(&state.encode()).unwrap(), state);
}

#[test]
fn unwritten_copies_are_created_elsewhere_when_their_node_is_removed() {
    let mut state = on_machines(&["a", "b", "c", "d"]);
    create(&mut state, 3, 1..=3).unwrap();
    gone(&mut state, 3);
    let node = &state.nodes()[&NodeId(3)];
    let remove = Command::RemoveNode(RemoveNode { node: node.id, disk: node.disk, start_count: 1 });
    apply(&mut state, &remove).unwrap();
    assert_eq!(nodes_of(&state), [1, 2, 4].into());
    let states: Vec<ReplicaState> =
        state.volume_named("v").unwrap().replicas().map(|(.., replica)| replica.state).collect();
    assert_eq!(states, [ReplicaState::Creating; 3]);
    settle(&mut state);
    assert_eq!(state.volume_named("v").unwrap().stage(), VolumeStage::Ready);
}
