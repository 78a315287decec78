//! Which nodes are unreachable: how the state records leaders' conclusions, and how it reads states of older versions.

use crate::support::{candidates, initialised, node};
use quoin_cluster::commands::{ChangeHealth, CreateVolume};
use quoin_cluster::{
    Absence, Cause, ClusterTime, Command, Health, HealthChange, Proposal, Refusal, RequestId, State,
    VolumeSettings, VolumeStage, apply,
};
use quoin_types::{DiskId, NodeId, hex};

/// A conclusion about the node's present start.
fn seen(state: &State, number: u8, absent: Option<Cause>) -> HealthChange {
    let node = &state.nodes()[&NodeId(number.into())];
    let (disk, start_count, known) = (node.disk, node.start_count, node.health.cause());
    HealthChange { node: node.id, disk, start_count, known, absent }
}

fn conclude(state: &mut State, at: u64, changes: Vec<HealthChange>) {
    apply(state, &Command::ChangeHealth(ChangeHealth { at: ClusterTime::from_millis(at), changes })).unwrap();
}

fn health(state: &State, number: u64) -> Health {
    state.nodes()[&NodeId(number)].health
}

fn absent(cause: Cause, since: u64) -> Health {
    Health::Unreachable(Absence { cause, since: ClusterTime::from_millis(since) })
}

#[test]
fn one_command_records_several_nodes_that_went_or_came_back() {
    let mut state = initialised();
    assert_eq!(health(&state, 1), Health::Online);
    let changes = vec![seen(&state, 1, Some(Cause::Silent)), seen(&state, 3, Some(Cause::Left))];
    conclude(&mut state, 100, changes);
    assert_eq!(health(&state, 1), absent(Cause::Silent, 100));
    assert_eq!(health(&state, 2), Health::Online);
    assert_eq!(health(&state, 3), absent(Cause::Left, 100));
    let back = vec![seen(&state, 1, None)];
    conclude(&mut state, 200, back);
    assert_eq!(health(&state, 1), Health::Online);
    // A node that registers is online, without a leader's conclusion.
    apply(&mut state, &Command::RegisterNode(node(3, 3, 2))).unwrap();
    assert_eq!(health(&state, 3), Health::Online);
    // A command without changes carries the time; an older time does not turn it back.
    conclude(&mut state, 900, Vec::new());
    conclude(&mut state, 500, Vec::new());
    assert_eq!(state.time(), ClusterTime::from_millis(900));
}

#[test]
fn a_conclusion_about_an_earlier_start_changes_nothing() {
    let mut state = initialised();
    let late = seen(&state, 1, Some(Cause::Left));
    let of_other_disk = HealthChange { disk: DiskId([7; 16]), ..seen(&state, 2, Some(Cause::Silent)) };
    apply(&mut state, &Command::RegisterNode(node(1, 1, 2))).unwrap();
    conclude(&mut state, 100, vec![late, of_other_disk]);
    assert_eq!((health(&state, 1), health(&state, 2)), (Health::Online, Health::Online));
}

#[test]
fn a_repeated_conclusion_does_not_restart_an_absence() {
    let mut state = initialised();
    let silent = seen(&state, 1, Some(Cause::Silent));
    conclude(&mut state, 100, vec![silent, silent]);
    conclude(&mut state, 200, vec![silent]);
    assert_eq!(health(&state, 1), absent(Cause::Silent, 100));
    // It was silent, and was then heard once more, saying that it stops.
    let left = seen(&state, 1, Some(Cause::Left));
    conclude(&mut state, 300, vec![left]);
    assert_eq!(health(&state, 1), absent(Cause::Left, 300));
}

#[test]
fn nothing_is_placed_on_a_node_that_went_after_the_proposal() {
    let mut state = initialised();
    let create = |replicas| {
        Command::CreateVolume(CreateVolume {
            name: "v".to_owned(),
            size_bytes: 4096,
            segment_bytes: 65536,
            candidates: candidates(1..=3),
            settings: VolumeSettings::with_replicas(replicas),
            ..Default::default()
        })
    };
    let gone = vec![seen(&state, 2, Some(Cause::Silent))];
    conclude(&mut state, 100, gone);
    let refused = apply(&mut state, &create(4));
    assert!(matches!(refused, Err(Refusal::TooFewNodes { replicas: 4, .. })), "{refused:?}");
    // C9: it begins with the two copies that have a place.
    apply(&mut state, &create(3)).unwrap();
    assert_eq!(state.replica_count_on(NodeId(2)), 0);
    let volume = state.volume_named("v").unwrap();
    assert_eq!((volume.segments[0].replicas.len(), volume.stage()), (2, VolumeStage::Creating));
}

#[test]
fn the_encoding_of_health_does_not_change() {
    let mut state = initialised();
    let changes = vec![seen(&state, 1, Some(Cause::Silent)), seen(&state, 2, Some(Cause::Left))];
    let command = Command::ChangeHealth(ChangeHealth { at: ClusterTime::from_millis(300), changes });
    let proposal =
        Proposal { request: RequestId([5; 16]), unix_ms: 0, elapsed_ms: 0, actor: String::new(), command };
    assert_eq!(
        hex::encode(&proposal.encode()),
        concat!(
            "0a1005050505050505050505050505050505",
            "5a3b08ac02",
            // Each: the node, its disk and start, the known cause, the new cause.
            "121a080112100101010101010101010101010101010118012001",
            "2802",
            "121a080212100202020202020202020202020202020218012001",
            "2803"
        )
    );
    apply(&mut state, &proposal.command).unwrap();
    assert_eq!(State::decode(&state.encode()).unwrap(), state);
    assert_eq!(health(&State::decode(&state.encode()).unwrap(), 2), absent(Cause::Left, 300));
}

#[test]
fn a_health_from_a_later_version_is_refused() {
    // A change of node 1 to the health 9, which no version has yet.
    let mut change = vec![0x08, 1, 0x12, 16];
    change.extend([1; 16]);
    change.extend([0x28, 9]);
    let mut command = vec![0x12, u8::try_from(change.len()).unwrap()];
    command.extend(change);
    let mut bytes = vec![0x0a, 16];
    bytes.extend([1; 16]);
    bytes.extend([0x5a, u8::try_from(command.len()).unwrap()]);
    bytes.extend(command);
    let error = Proposal::decode(&bytes).unwrap_err();
    assert!(error.to_string().contains("later version"), "{error}");
}
