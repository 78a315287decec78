//! The rules one by one, step by step.

use crate::support::{candidates, initialised, initialised_with, node, report_of, settle};
use quoin_cluster::commands::check_next_start;
use quoin_cluster::commands::{
    AssignSteward, Attach, CreateVolume, DeleteVolume, Detach, MarkLossy, RegisterNode, ReportReplicas,
    ResizeVolume, SetOvercommit,
};
use quoin_cluster::{
    Command, Outcome, Proposal, Refusal, ReplicaState, RequestId, State, VolumeSettings, VolumeStage, apply,
};
use quoin_types::{DiskId, Epoch, GatewayId, InstanceId, NodeId, ReplicaId, StartMark};

fn create(state: &mut State, name: &str, replicas: u32) {
    let command = Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes: 100 * 4096,
        segment_bytes: 65536,
        candidates: candidates(1..=3),
        settings: VolumeSettings::with_replicas(replicas),
        ..Default::default()
    });
    apply(state, &command).unwrap();
}

fn attach(state: &mut State, gateway: &str, expected: u64) -> Result<Outcome, Refusal> {
    let gateway = GatewayId(gateway.to_owned());
    let instance = InstanceId([1; 16]);
    apply(
        state,
        &Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway,
            instance,
            expected_epoch: Epoch(expected),
            knows_sources: false,
        }),
    )
}

#[test]
fn a_volume_is_attached_once_it_exists_everywhere() {
    let mut state = initialised();
    create(&mut state, "v", 3);
    assert_eq!(state.volume_named("v").unwrap().segments.len(), 7);
    assert!(matches!(attach(&mut state, "a", 0), Err(Refusal::VolumeNotReady(_))));
    settle(&mut state);
    assert!(matches!(
        attach(&mut state, "a", 0),
        Ok(Outcome::Attached { epoch: Epoch(1), previous: None, .. })
    ));
    // A proposer that looked before that must look again.
    assert!(matches!(attach(&mut state, "b", 0), Err(Refusal::AttachedMeanwhile(_))));
    let Ok(Outcome::Attached { epoch, previous, .. }) = attach(&mut state, "b", 1) else { panic!() };
    assert_eq!((epoch, previous.unwrap().epoch), (Epoch(2), Epoch(1)));
    // A late detach of the replaced gateway changes nothing. A valid one ends the attachment and keeps the epoch.
    let detach = |gateway: &str, epoch| {
        Command::Detach(Detach {
            volume: "v".to_owned(),
            gateway: GatewayId(gateway.to_owned()),
            epoch: Epoch(epoch),
            clean: true,
            unless_awaited: false,
        })
    };
    apply(&mut state, &detach("a", 1)).unwrap();
    assert!(state.volume_named("v").unwrap().attachment.is_some());
    apply(&mut state, &detach("b", 2)).unwrap();
    let volume = state.volume_named("v").unwrap();
    assert_eq!((volume.attachment.is_none(), volume.epoch), (true, Epoch(2)));
}

/// A gateway's clients may rely on what they were told since this epoch (rules A2, C4).
#[test]
fn a_run_ends_when_another_gateway_serves_the_volume_or_writes_are_lost() {
    let mut state = initialised();
    create(&mut state, "v", 3);
    settle(&mut state);
    let id = state.volume_named("v").unwrap().id;
    let since = |state: &State| state.volume_named("v").unwrap().unbroken_since().map(|epoch| epoch.0);
    let detach = |state: &mut State, gateway: &str, epoch, clean| {
        let (volume, gateway) = ("v".to_owned(), GatewayId(gateway.to_owned()));
        apply(
            state,
            &Command::Detach(Detach { volume, gateway, epoch: Epoch(epoch), clean, unless_awaited: false }),
        )
        .unwrap();
    };
    let steward = |state: &mut State, gateway: &str, expected| {
        let (gateway, instance) = (GatewayId(gateway.to_owned()), InstanceId([3; 16]));
        let expected_epoch = Epoch(expected);
        apply(
            state,
            &Command::AssignSteward(AssignSteward {
                volume: id,
                gateway,
                instance,
                expected_epoch,
                knows_sources: false,
            }),
        )
        .unwrap();
    };
    let lose = |state: &mut State, epoch| {
        apply(state, &Command::MarkLossy(MarkLossy { volume: id, epoch: Epoch(epoch) })).unwrap();
    };
    assert_eq!(since(&state), None);
    attach(&mut state, "a", 0).unwrap();
    assert_eq!(since(&state), Some(1));
    // It is killed and restarted. Then it is upgraded, while a steward has the volume.
    attach(&mut state, "a", 1).unwrap();
    assert_eq!(since(&state), Some(1));
    detach(&mut state, "a", 2, false);
    assert_eq!(since(&state), None);
    steward(&mut state, "b", 2);
    assert_eq!(since(&state), None, "a steward serves no clients");
    attach(&mut state, "a", 3).unwrap();
    assert_eq!(since(&state), Some(1));
    // A member that gets the state as a snapshot knows it, too, whether the volume is attached or not.
    assert_eq!(since(&State::decode(&state.encode()).unwrap()), Some(1));
    detach(&mut state, "a", 4, true);
    let mut state = State::decode(&state.encode()).unwrap();
    attach(&mut state, "a", 4).unwrap();
    assert_eq!(since(&state), Some(1));
    // Another gateway serves it, if only for a moment.
    attach(&mut state, "b", 5).unwrap();
    assert_eq!(since(&state), Some(6));
    attach(&mut state, "a", 6).unwrap();
    assert_eq!(since(&state), Some(7));
    // Accepted writes may be lost: first in the gateway's own attachment, then in a steward's between two of them.
    attach(&mut state, "a", 7).unwrap();
    lose(&mut state, 7);
    assert_eq!(since(&state), Some(7), "that attachment is over");
    lose(&mut state, 8);
    lose(&mut state, 8);
    attach(&mut state, "a", 8).unwrap();
    assert_eq!(since(&state), Some(8));
    detach(&mut state, "a", 9, false);
    steward(&mut state, "a", 9);
    lose(&mut state, 10);
    attach(&mut state, "a", 10).unwrap();
    assert_eq!(since(&state), Some(10), "no earlier epoch counts");
}

#[test]
fn a_volume_grows_when_its_new_segments_exist() {
    let mut state = initialised();
    create(&mut state, "v", 2);
    settle(&mut state);
    let resize = |size_bytes| {
        Command::ResizeVolume(ResizeVolume {
            name: "v".to_owned(),
            size_bytes,
            candidates: candidates(1..=3),
        })
    };
    // At once within the last segment; beyond it, when the replicas exist.
    apply(&mut state, &resize(101 * 4096)).unwrap();
    assert_eq!(state.volume_named("v").unwrap().size_bytes, 101 * 4096);
    apply(&mut state, &resize(200 * 4096)).unwrap();
    let volume = state.volume_named("v").unwrap();
    assert_eq!((volume.size_bytes, volume.stage()), (101 * 4096, VolumeStage::Ready));
    assert_eq!((volume.served_segments().len(), volume.segments.len()), (7, 13));
    settle(&mut state);
    assert_eq!(state.volume_named("v").unwrap().size_bytes, 200 * 4096);
    assert!(matches!(apply(&mut state, &resize(4096)), Err(Refusal::Shrinking { .. })));
}

/// Nobody has written to the new segments, so nothing is lost with their copies. Without new copies the volume would
/// never finish growing, and the node could never come back.
#[test]
fn a_disk_that_is_lost_while_a_volume_grows_is_replaced_by_a_new_one() {
    let mut state = initialised_with(4);
    create(&mut state, "v", 3);
    settle(&mut state);
    let grow = Command::ResizeVolume(ResizeVolume {
        name: "v".to_owned(),
        size_bytes: 200 * 4096,
        candidates: candidates(4..=4).into_iter().chain(candidates(1..=2)).collect(),
    });
    apply(&mut state, &grow).unwrap();
    // One copy exists by the disk's own report, the others do not yet.
    let first = state.replicas_on(NodeId(4)).map(|(.., replica)| replica.id).next().unwrap();
    let disk = DiskId([4; 16]);
    let report = Command::ReportReplicas(ReportReplicas {
        node: NodeId(4),
        disk,
        created: vec![first],
        dropped: vec![],
    });
    apply(&mut state, &report).unwrap();
    let before: Vec<ReplicaId> = state.replicas_on(NodeId(4)).map(|(.., replica)| replica.id).collect();
    apply(&mut state, &Command::RegisterNode(node(4, 14, 1))).unwrap();
    let recreated: Vec<_> = state.replicas_on(NodeId(4)).map(|(.., replica)| replica).collect();
    assert_eq!(recreated.len(), before.len());
    for replica in recreated {
        assert!(!before.contains(&replica.id), "C2: an id dies with its disk");
        assert_eq!((replica.disk, replica.state), (DiskId([14; 16]), ReplicaState::Creating));
    }
    settle(&mut state);
    let volume = state.volume_named("v").unwrap();
    assert_eq!((volume.size_bytes, volume.growing_to_bytes), (200 * 4096, None));
    // From now on somebody may have written to them.
    let refused = apply(&mut state, &Command::RegisterNode(node(4, 24, 1)));
    assert!(matches!(refused, Err(Refusal::DiskReplaced { .. })));
}

#[test]
fn a_disk_that_is_lost_while_a_volume_is_created_is_replaced_by_a_new_one() {
    let mut state = initialised();
    create(&mut state, "v", 3);
    for number in [1, 2] {
        let report = report_of(&state, number);
        apply(&mut state, &report).unwrap();
    }
    apply(&mut state, &Command::RegisterNode(node(2, 12, 1))).unwrap();
    settle(&mut state);
    let volume = state.volume_named("v").unwrap();
    assert_eq!(volume.stage(), VolumeStage::Ready);
    assert!(volume.replicas().all(|(.., replica)| replica.disk != DiskId([2; 16])));
}

#[test]
fn a_deleted_volume_frees_its_name_and_keeps_its_tombstone() {
    let mut state = initialised();
    create(&mut state, "v", 3);
    settle(&mut state);
    let first = state.volume_named("v").unwrap().id;
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    create(&mut state, "v", 3);
    let second = state.volume_named("v").unwrap().id;
    assert!(second > first && state.volumes().contains_key(&first));
    settle(&mut state);
    assert!(!state.volumes().contains_key(&first));
    assert_eq!(state.volume_named("v").unwrap().stage(), VolumeStage::Ready);
}

#[test]
fn a_wiped_disk_does_not_answer_for_lost_replicas() {
    let mut state = initialised();
    let register = |state: &mut State, node: RegisterNode| apply(state, &Command::RegisterNode(node));
    create(&mut state, "v", 3);
    settle(&mut state);
    assert!(matches!(register(&mut state, node(1, 7, 1)), Err(Refusal::DiskReplaced { replicas: 7, .. })));
    // Replicas that only wait to be dropped go with the disk.
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    assert_eq!(register(&mut state, node(1, 7, 1)), Ok(Outcome::Node(NodeId(1))));
    assert_eq!(state.replica_count_on(NodeId(1)), 0);
    assert!(matches!(register(&mut state, node(1, 1, 9)), Err(Refusal::DiskRetired(_))));
    assert!(matches!(register(&mut state, node(4, 7, 9)), Err(Refusal::DiskOfOtherNode { .. })));
}

#[test]
fn a_start_that_is_known_is_refused_unless_the_same_process_repeats_it() {
    let mut state = initialised();
    let register = |state: &mut State, node: RegisterNode| apply(state, &Command::RegisterNode(node));
    let mine = RegisterNode { instance: Some(InstanceId([1; 16])), ..node(1, 1, 2) };
    register(&mut state, mine.clone()).unwrap();
    register(&mut state, mine.clone()).unwrap();
    let clone = RegisterNode { instance: Some(InstanceId([2; 16])), ..mine };
    assert!(matches!(register(&mut state, clone), Err(Refusal::StartCountNotAbove { .. })));
    assert!(matches!(register(&mut state, node(1, 1, 2)), Err(Refusal::StartCountNotAbove { .. })));
    assert!(matches!(register(&mut state, node(1, 1, 1)), Err(Refusal::StartCountNotAbove { .. })));
    register(&mut state, node(1, 1, 3)).unwrap();
    let other = RegisterNode { cluster_id: quoin_types::ClusterId([1; 16]), ..node(1, 1, 4) };
    assert!(matches!(register(&mut state, other), Err(Refusal::OtherCluster { .. })));
}

/// The snapshot does not show what changed before it, so a gateway without volumes must count as changed, too.
#[test]
fn watchers_of_a_member_that_caught_up_by_a_snapshot_learn_that_nothing_is_left() {
    let empty = State::default();
    let mut state = initialised_with(4);
    create(&mut state, "v", 1);
    settle(&mut state);
    attach(&mut state, "old", 0).unwrap();
    attach(&mut state, "new", 1).unwrap();
    let caught_up = State::decode(&state.encode()).unwrap();
    let gateway = GatewayId("old".to_owned());
    assert_ne!(caught_up.gateway_revision(&gateway), empty.gateway_revision(&gateway));
    let idle = state.nodes().keys().find(|id| state.replica_count_on(**id) == 0).unwrap();
    assert_ne!(caught_up.node_revision(*idle), empty.node_revision(*idle));
}

/// C2: a disk is checked before it starts. The question records nothing, so a refused disk stays refused, and a good
/// one is not locked out by a crash before or after its start.
#[test]
fn a_disk_is_judged_before_it_starts() {
    let mut state = initialised();
    let by =
        |number: u8, count| RegisterNode { instance: Some(InstanceId([number; 16])), ..node(5, 5, count) };
    let mark = |number: u8| StartMark([number; 8]);
    let may = |state: &State, count, last| check_next_start(state, &by(9, count), last);
    let register = |state: &mut State, node: RegisterNode| apply(state, &Command::RegisterNode(node));
    assert_eq!(may(&state, 1, StartMark::default()), Ok(()));
    register(&mut state, by(1, 1)).unwrap();
    let before = state.revision();
    // The process ends before or after it has written its start to the disk, once or twice.
    for count in [2, 2, 3, 4] {
        let last = if count == 2 { mark(1) } else { mark(8) };
        assert_eq!(may(&state, count, last), Ok(()));
    }
    assert_eq!(state.revision(), before);
    register(&mut state, by(2, 4)).unwrap();
    // The disk was rolled back to before that start.
    for _ in 0..3 {
        for count in 1..=4 {
            assert!(matches!(may(&state, count, mark(1)), Err(Refusal::StartCountNotAbove { .. })));
        }
    }
    // Two copies were both allowed to make start 4, and the other one made it.
    assert!(matches!(register(&mut state, by(3, 4)), Err(Refusal::StartCountNotAbove { .. })));
    assert!(matches!(may(&state, 5, mark(3)), Err(Refusal::DiskCloned { start_count: 4, .. })));
    assert_eq!(may(&state, 5, mark(2)), Ok(()));
    // The disk is older than marks, or its record of starts is damaged.
    assert_eq!(may(&state, 5, StartMark::default()), Ok(()));
    let other_disk = RegisterNode { disk: DiskId([7; 16]), ..node(1, 1, 1) };
    assert_eq!(check_next_start(&state, &other_disk, StartMark::default()), Ok(()));
    create(&mut state, "v", 3);
    settle(&mut state);
    let refused = check_next_start(&state, &other_disk, StartMark::default());
    assert!(matches!(refused, Err(Refusal::DiskReplaced { .. })));
}

#[test]
fn watchers_learn_of_changes_by_the_revision() {
    let mut state = initialised();
    create(&mut state, "v", 1);
    settle(&mut state);
    let holder = state.volume_named("v").unwrap().segments[0].replicas[0].node;
    let before = state.node_revision(holder);
    apply(&mut state, &Command::RegisterNode(node(3, 3, 2))).unwrap();
    assert_eq!(state.node_revision(holder), before);
    attach(&mut state, "gw", 0).unwrap();
    let gateway = GatewayId("gw".to_owned());
    let attached = state.gateway_revision(&gateway);
    assert_eq!(attached, state.revision());
    // When a node's address changes, the gateways that use it must hear of it.
    let number = u8::try_from(holder.0).unwrap();
    apply(&mut state, &Command::RegisterNode(node(number, number, 5))).unwrap();
    assert_eq!(state.gateway_revision(&gateway), state.revision());
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    assert_eq!(state.volumes_attached_to(&gateway).count(), 0);
    assert!(
        state.gateway_revision(&gateway) == state.revision()
            && state.node_revision(holder) == state.revision()
    );
}

#[test]
fn a_command_with_an_unknown_field_is_refused() {
    let command = Command::SetOvercommit(SetOvercommit { percent: None });
    let mut bytes =
        Proposal { request: RequestId([1; 16]), unix_ms: 1, elapsed_ms: 0, actor: String::new(), command }
            .encode();
    assert!(Proposal::decode(&bytes).is_ok());
    // Field 2047, with the value 1.
    bytes.extend([0xF8, 0x7F, 1]);
    assert!(Proposal::decode(&bytes).unwrap_err().to_string().contains("later version"));
}
