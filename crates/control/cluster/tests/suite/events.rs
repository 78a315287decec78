//! What the managers tell people about the past.

use crate::support::{candidates, gone_or_back, in_old_format, initialised_with, settle};
use quoin_cluster::commands::{
    AssignSteward, Attach, BeginChange, BeginSnapshot, CommitSnapshot, CreateVolume, DeleteSnapshot,
    EnterJoint, FinishChange, MarkLossy, SetNodeMode,
};
use quoin_cluster::events::EVENTS_MAX;
use quoin_cluster::{
    Command, Format, Mode, Proposal, RequestId, SegmentAt, SegmentChange, State, VolumeSettings, apply,
    apply_proposal,
};
use quoin_types::{Epoch, GatewayId, InstanceId, NodeId, SnapshotId, VolumeId};

/// The kinds and subjects of all events after a number.
fn told(state: &State, after: u64) -> Vec<(&str, &str)> {
    state.events().after(after).map(|event| (event.kind.as_str(), event.subject.as_str())).collect()
}

fn cluster() -> State {
    initialised_with(4)
}

fn create() -> Command {
    Command::CreateVolume(CreateVolume {
        name: "v".to_owned(),
        size_bytes: 2 << 16,
        segment_bytes: 1 << 16,
        candidates: candidates(1..=3),
        settings: VolumeSettings::with_replicas(3),
        ..Default::default()
    })
}

#[test]
fn a_loss_that_a_steward_finds_is_still_known_when_clients_return() {
    let mut state = cluster();
    apply(&mut state, &create()).unwrap();
    settle(&mut state);
    let (volume, gateway, instance) = (VolumeId(1), GatewayId("gw".to_owned()), InstanceId([1; 16]));
    let commands = [
        Command::AssignSteward(AssignSteward {
            volume,
            gateway: gateway.clone(),
            instance,
            expected_epoch: Epoch(0),
            knows_sources: false,
        }),
        Command::MarkLossy(MarkLossy { volume, epoch: Epoch(1) }),
        Command::MarkLossy(MarkLossy { volume, epoch: Epoch(1) }),
        Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway,
            instance,
            expected_epoch: Epoch(1),
            knows_sources: false,
        }),
    ];
    for command in commands {
        apply(&mut state, &command).unwrap();
    }
    assert_eq!(told(&state, 5), [("volume_lossy", "v")]);
}

#[test]
fn in_format_5_a_lost_node_is_told_of_once_and_not_for_each_copy() {
    let mut state = in_old_format(Format::V5, 4);
    assert_eq!(told(&state, 3), [("node_joined", "node-4")]);
    let proposal = Proposal {
        request: RequestId([1; 16]),
        unix_ms: 5000,
        elapsed_ms: 0,
        actor: String::new(),
        command: create(),
    };
    apply_proposal(&mut state, &proposal).unwrap();
    assert_eq!(state.events().after(4).next().unwrap().unix_ms, 5000);
    settle(&mut state);
    let (volume, gateway) = (VolumeId(1), GatewayId("gw".to_owned()));
    let (instance, expected_epoch) = (InstanceId([1; 16]), Epoch(0));
    apply(
        &mut state,
        &Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway,
            instance,
            expected_epoch,
            knows_sources: false,
        }),
    )
    .unwrap();
    let gone = gone_or_back(&state, 3);
    apply(&mut state, &gone).unwrap();
    let epoch = Epoch(1);
    let at = |state: &State, index: u32| SegmentAt {
        index,
        generation: state.volumes()[&volume].segments[index as usize].generation,
    };
    for index in 0..2 {
        let lost = state.volumes()[&volume].segments[index as usize].replicas.iter();
        let remove = lost.filter(|replica| replica.node == NodeId(3)).map(|replica| replica.id).collect();
        let segments = vec![SegmentChange {
            at: at(&state, index),
            add: vec![NodeId(4)],
            remove,
            reason: quoin_cluster::Reason::Requested,
        }];
        apply(&mut state, &Command::BeginChange(BeginChange { volume, epoch, replicas: None, segments }))
            .unwrap();
    }
    settle(&mut state);
    for index in 0..2 {
        let segments = vec![at(&state, index)];
        apply(&mut state, &Command::EnterJoint(EnterJoint { volume, epoch, segments })).unwrap();
        let segments = vec![at(&state, index)];
        apply(&mut state, &Command::FinishChange(FinishChange { volume, epoch, segments })).unwrap();
    }
    let lost = [("node_silent", "node-3"), ("rebuild_begun", "node-3"), ("rebuild_done", "node-3")];
    assert_eq!(told(&state, 5), lost);
    // They are part of the state, so in format 5 they have the words of the version that introduced it.
    let texts: Vec<&str> = state.events().after(6).map(|event| event.text.as_str()).collect();
    assert!(texts[0].ends_with("made again elsewhere") && texts[1].ends_with("nobody needs it"), "{texts:?}");
    assert_eq!(told(&State::decode(&state.encode()).unwrap(), 5), lost);
}

#[test]
fn only_the_last_events_are_kept() {
    let mut state = cluster();
    for round in 0..EVENTS_MAX {
        let mode = if round % 2 == 0 { Mode::Cordoned } else { Mode::Open };
        // The second time changes nothing.
        for _ in 0..2 {
            apply(&mut state, &Command::SetNodeMode(SetNodeMode { node: NodeId(1), mode })).unwrap();
        }
    }
    assert_eq!(state.events().after(0).count(), EVENTS_MAX);
    assert_eq!(state.events().last(), EVENTS_MAX as u64 + 4);
    assert_eq!(told(&state, state.events().last() - 1), [("node_opened", "node-1")]);
    // Managers of the first release keep none, and would not have the same state.
    assert_eq!(told(&in_old_format(Format::V4, 4), 0), []);
}

#[test]
fn snapshots_are_recorded_from_format_6_on() {
    let both = [("snapshot_created", "v"), ("snapshot_deleted", "v")];
    for (format, expected) in [(Format::V5, &[][..]), (Format::V6, &both), (Format::NEWEST, &both)] {
        let mut state = in_old_format(format, 4);
        apply(&mut state, &create()).unwrap();
        settle(&mut state);
        let (volume, name) = (|| "v".to_owned(), || "s".to_owned());
        let (gateway, instance) = (GatewayId("gw".to_owned()), InstanceId([1; 16]));
        let commit = CommitSnapshot {
            volume: VolumeId(1),
            snapshot: SnapshotId(1),
            epoch: Epoch(1),
            freeze: None,
            size_bytes: None,
        };
        let commands: [Command; 5] = [
            Attach { volume: volume(), gateway, instance, expected_epoch: Epoch(0), knows_sources: false }
                .into(),
            BeginSnapshot { volume: volume(), name: name() }.into(),
            commit.clone().into(),
            commit.into(),
            DeleteSnapshot { volume: volume(), name: name() }.into(),
        ];
        for command in commands {
            apply(&mut state, &command).unwrap();
        }
        assert_eq!(told(&state, 5), expected);
        for _ in 0..EVENTS_MAX {
            apply(&mut state, &BeginSnapshot { volume: volume(), name: name() }.into()).unwrap();
            apply(&mut state, &DeleteSnapshot { volume: volume(), name: name() }.into()).unwrap();
        }
        assert!(told(&state, 0).contains(&("volume_created", "v")), "snapshots push out no other event");
    }
}
