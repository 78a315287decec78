//! Snapshots and stewards, step by step (rule C4).

use crate::support::{candidates, in_old_format, initialised_with, settle};
use quoin_cluster::commands::{
    AssignSteward, Attach, BeginBackup, BeginGroup, BeginRollback, BeginSnapshot, CommitSnapshot,
    CreateVolume, DeleteSnapshot, Detach, OpenSnapshotReserve, PublishVolume, RaiseFormat, RetainVolume,
    RollbackTarget, WithdrawPublication,
};
use quoin_cluster::{
    Access, Command, Format, Outcome, Refusal, SnapshotState, State, Volume, VolumeSettings, apply,
};
use quoin_types::{Epoch, GatewayId, InstanceId, SnapshotId, VolumeId};

fn created() -> State {
    with_volume(initialised_with(3))
}

fn with_volume(mut state: State) -> State {
    let create = Command::CreateVolume(CreateVolume {
        name: "v".to_owned(),
        size_bytes: 65536,
        segment_bytes: 65536,
        candidates: candidates(1..=3),
        settings: VolumeSettings::with_replicas(3),
        ..Default::default()
    });
    apply(&mut state, &create).unwrap();
    settle(&mut state);
    state
}

fn volume(state: &State) -> &Volume {
    state.volume_named("v").unwrap()
}

fn gateway() -> GatewayId {
    GatewayId("gw".to_owned())
}

fn attach(state: &mut State) -> Result<Outcome, Refusal> {
    let (expected_epoch, instance) = (volume(state).epoch, InstanceId([1; 16]));
    apply(
        state,
        &Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway: gateway(),
            instance,
            expected_epoch,
            knows_sources: false,
        }),
    )
}

fn assign(state: &mut State) -> Result<Outcome, Refusal> {
    let (expected_epoch, instance) = (volume(state).epoch, InstanceId([2; 16]));
    let volume = VolumeId(1);
    apply(
        state,
        &Command::AssignSteward(AssignSteward {
            volume,
            gateway: gateway(),
            instance,
            expected_epoch,
            knows_sources: false,
        }),
    )
}

fn detach(state: &mut State, clean: bool) {
    let epoch = volume(state).epoch;
    apply(
        state,
        &Command::Detach(Detach {
            volume: "v".to_owned(),
            gateway: gateway(),
            epoch,
            clean,
            unless_awaited: false,
        }),
    )
    .unwrap();
}

fn snapshot(state: &mut State, name: &str) -> Result<Outcome, Refusal> {
    apply(state, &Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: name.to_owned() }))
}

fn commit(state: &mut State, id: u64, epoch: u64) -> Result<Outcome, Refusal> {
    let snapshot = SnapshotId(id);
    apply(
        state,
        &Command::CommitSnapshot(CommitSnapshot {
            volume: VolumeId(1),
            snapshot,
            epoch: Epoch(epoch),
            freeze: None,
            size_bytes: None,
        }),
    )
}

fn raise(state: &mut State, format: Format) {
    apply(state, &RaiseFormat { format, members: [1].into() }.into()).unwrap();
}

/// The volume is attached, and the reserve of snapshots is still closed.
fn in_format(format: Format) -> State {
    let mut state = with_volume(in_old_format(format, 3));
    attach(&mut state).unwrap();
    state
}

/// Guards the volume, which stays attached.
fn publish(state: &mut State) {
    let command = PublishVolume {
        volume: VolumeId(1),
        gateway: gateway(),
        read_only: false,
        sets_content: false,
        volumes_max: 0,
        expected_epoch: volume(state).epoch,
    };
    apply(state, &command.into()).unwrap();
}

/// Takes snapshots until one is refused, and returns how many it has taken.
fn fill(state: &mut State, prefix: &str) -> usize {
    let mut taken = 0;
    while let Ok(Outcome::Snapshot(id)) = snapshot(state, &format!("{prefix}{taken}")) {
        taken += 1;
        commit(state, id.0, 1).unwrap();
    }
    taken
}

/// Ids, states and epochs.
fn snapshots(state: &State) -> Vec<(u64, SnapshotState, Option<u64>)> {
    let told = volume(state).snapshots.iter();
    told.map(|snapshot| (snapshot.id.0, snapshot.state, snapshot.epoch.map(|epoch| epoch.0))).collect()
}

#[test]
fn in_format_6_a_snapshot_is_kept_under_the_epoch_that_took_it_and_ends_with_it_otherwise() {
    let mut state = with_volume(in_old_format(Format::V6, 3));
    attach(&mut state).unwrap();
    assert_eq!(snapshot(&mut state, "one"), Ok(Outcome::Snapshot(SnapshotId(1))));
    snapshot(&mut state, "two").unwrap();
    assert!(matches!(snapshot(&mut state, "two"), Err(Refusal::SnapshotExists { .. })));
    assert_eq!(commit(&mut state, 1, 2), Err(Refusal::SnapshotEnded));
    commit(&mut state, 1, 1).unwrap();
    commit(&mut state, 1, 1).unwrap();
    // With another attachment, snapshots that were not committed are gone, and their ids are not reused.
    attach(&mut state).unwrap();
    assert_eq!(snapshots(&state), [(1, SnapshotState::Ready, Some(1))]);
    assert_eq!(commit(&mut state, 2, 1), Err(Refusal::SnapshotEnded));
    assert_eq!(snapshot(&mut state, "two"), Ok(Outcome::Snapshot(SnapshotId(3))));
    detach(&mut state, true);
    assert_eq!(snapshots(&state), [(1, SnapshotState::Ready, Some(1))]);
}

#[test]
fn a_snapshot_of_a_detached_volume_waits_for_the_next_attachment() {
    let mut state = created();
    snapshot(&mut state, "one").unwrap();
    assert_eq!(snapshots(&state), [(1, SnapshotState::Taking, None)]);
    assign(&mut state).unwrap();
    assert_eq!(snapshots(&state), [(1, SnapshotState::Taking, Some(1))]);
    commit(&mut state, 1, 1).unwrap();
    assert_eq!(volume(&state).snapshots[0].size_bytes, 65536);
    // Storage nodes must hear of it at once, so the revision rises.
    let node = volume(&state).segments[0].replicas[0].node;
    let before = state.node_revision(node);
    let delete = Command::DeleteSnapshot(DeleteSnapshot { volume: "v".to_owned(), name: "one".to_owned() });
    apply(&mut state, &delete).unwrap();
    assert!(state.node_revision(node) > before);
    assert!(matches!(apply(&mut state, &delete), Err(Refusal::SnapshotUnknown { .. })));
    assert!(matches!(snapshot(&mut state, "/etc"), Err(Refusal::Invalid(..))));
}

#[test]
fn a_snapshot_is_taken_again_when_its_volume_is_unpublished() {
    let mut state = created();
    attach(&mut state).unwrap();
    publish(&mut state);
    snapshot(&mut state, "one").unwrap();
    let withdraw = Command::from(WithdrawPublication { volume: VolumeId(1), gateway: gateway() });
    apply(&mut state, &withdraw).unwrap();
    assert_eq!(snapshots(&state), [(2, SnapshotState::Taking, None)]);
    assert_eq!(commit(&mut state, 1, 1), Err(Refusal::SnapshotEnded));

    // A repeated request does not take the snapshot from the steward.
    assign(&mut state).unwrap();
    apply(&mut state, &withdraw).unwrap();
    commit(&mut state, 2, 2).unwrap();
    assert_eq!(volume(&state).snapshot_named("one").unwrap().state, SnapshotState::Ready);
}

#[test]
fn a_steward_yields_to_everyone_and_takes_from_nobody() {
    let mut state = created();
    assert!(matches!(assign(&mut state), Ok(Outcome::Attached { epoch: Epoch(1), previous: None, .. })));
    assert!(volume(&state).attachment.as_ref().unwrap().purpose.is_steward());
    // Another steward replaces it, and then a gateway with clients.
    assert!(matches!(assign(&mut state), Ok(Outcome::Attached { epoch: Epoch(2), .. })));
    assert!(matches!(attach(&mut state), Ok(Outcome::Attached { epoch: Epoch(3), .. })));
    assert!(!volume(&state).attachment.as_ref().unwrap().purpose.is_steward());
    assert_eq!(assign(&mut state), Err(Refusal::NoStewardNeeded(VolumeId(1))));
    let late = Command::AssignSteward(AssignSteward {
        volume: VolumeId(1),
        gateway: gateway(),
        instance: InstanceId([2; 16]),
        expected_epoch: Epoch(2),
        knows_sources: false,
    });
    assert!(matches!(apply(&mut state, &late), Err(Refusal::AttachedMeanwhile(_))));
}

#[test]
fn a_volume_is_dirty_from_an_end_that_was_not_clean_to_one_that_was() {
    let mut state = created();
    assert!(!volume(&state).dirty);
    attach(&mut state).unwrap();
    detach(&mut state, false);
    assert!(volume(&state).dirty);
    assign(&mut state).unwrap();
    assign(&mut state).unwrap();
    assert!(volume(&state).dirty, "a steward that was replaced has not finished checking");
    detach(&mut state, true);
    assert!(!volume(&state).dirty);
    assert_eq!(State::decode(&state.encode()).unwrap(), state);
}

#[test]
fn a_state_of_a_later_format_is_refused() {
    let mut state = created();
    attach(&mut state).unwrap();
    // The format is the first field.
    let mut bytes = state.encode();
    assert_eq!(bytes[..2], [0x08, 8]);
    assert_eq!(State::decode(&bytes).unwrap(), state);
    bytes[1] = Format::NEWEST as u8 + 1;
    let refused = State::decode(&bytes).unwrap_err();
    assert!(refused.to_string().contains("later version"), "{refused}");
}

#[test]
fn a_volume_that_was_retained_before_guards_were_kept_counts_as_guarded() {
    for (format, access) in [(Format::V6, Access::Guarded), (Format::V7, Access::Open)] {
        let mut state = in_format(format);
        snapshot(&mut state, "one").unwrap();
        commit(&mut state, 1, 1).unwrap();
        apply(&mut state, &RetainVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }.into())
            .unwrap();
        raise(&mut state, Format::V7);
        assert_eq!(state.volumes()[&VolumeId(1)].access, access);
    }
}

#[test]
fn a_volume_that_takes_no_more_snapshots_can_be_backed_up_and_rolled_back() {
    let mut state = in_format(Format::V7);
    assert_eq!(fill(&mut state, "s"), 1024);
    let volume = VolumeId(1);
    let backup = |number: u64| {
        Command::from(BeginBackup {
            repository_id: Default::default(),
            repository: "main".to_owned(),
            volume,
            snapshot: None,
            name: format!("b{number}"),
        })
    };
    let target =
        RollbackTarget { volume, snapshot: SnapshotId(1), expected_epoch: Epoch(1), accepts_loss: false };
    let rollback = BeginRollback { targets: vec![target] };
    let closed = Some(Refusal::SnapshotReserveClosed("v".to_owned()));
    assert_eq!(apply(&mut state, &backup(0)).err(), closed);
    assert_eq!(rollback.check(&state, false).err(), closed);

    apply(&mut state, &OpenSnapshotReserve.into()).unwrap();
    let mut state = State::decode(&state.encode()).unwrap();
    let full = Some(Refusal::TooManySnapshots("v".to_owned()));
    let group = BeginGroup { volumes: vec![volume], name: "group".to_owned() };
    assert_eq!(apply(&mut state, &group.into()).err(), full);
    assert_eq!(snapshot(&mut state, "backup-mine").err(), full);
    for id in 1025..=1040 {
        rollback.check(&state, false).unwrap();
        apply(&mut state, &backup(id)).unwrap();
        commit(&mut state, id, 1).unwrap();
    }
    assert_eq!(apply(&mut state, &backup(0)).err(), full);
    assert_eq!(rollback.check(&state, false).err(), full);
}

#[test]
fn the_backups_of_the_csi_driver_get_half_of_the_reserve() {
    let mut state = created();
    attach(&mut state).unwrap();
    publish(&mut state);
    assert_eq!(fill(&mut state, "s"), 1024);
    assert_eq!(fill(&mut state, "backup-"), 8);
    assert!(state.has_snapshot_room(volume(&state)), "policies and rollbacks have the rest");
}
