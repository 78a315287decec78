//! What the scenarios about clones, rollbacks and retained volumes share.

use crate::*;
use quoin_cluster::Volume;
use quoin_cluster::commands::Salvage;

pub(crate) const SMALL: Layout =
    Layout { nodes: 3, gateways: 2, volumes: 0, attached: 0, copy_bytes: 1 << 30, ..USUAL };

/// The detached volume `db` has the snapshot `monday`.
pub(crate) fn with_monday(layout: Layout) -> Fleet {
    let mut fleet = start(layout);
    create(&mut fleet, "db", 3, None).unwrap();
    snapshot(&mut fleet, "db", "monday").unwrap();
    rest(&mut fleet);
    fleet
}

/// Waits until the managers have nothing left to do, and checks that they agree.
#[track_caller]
pub(crate) fn rest(fleet: &mut Fleet) {
    fleet.until(5 * MINUTE, |fleet| is_at_rest(fleet) && fleet.state().deleted_volumes().next().is_none());
    fleet.run(SECOND);
    assert!(fleet.managers.members().iter().all(|member| *member.state() == *fleet.state()));
}

#[track_caller]
pub(crate) fn named(fleet: &Fleet, name: &str) -> Volume {
    fleet.state().volume_called(name).unwrap().clone()
}

pub(crate) fn reference(fleet: &Fleet, name: &str) -> Option<v1::VolumeRef> {
    publications::volume(fleet, named(fleet, name).id.0)
}

#[track_caller]
pub(crate) fn shown(fleet: &mut Fleet, name: &str) -> v1::Volume {
    fleet.call(v1::GetVolumeRequest { name: name.to_owned(), volume: None }).unwrap()
}

/// `VOLUME@SNAPSHOT`, or only `VOLUME`.
pub(crate) fn at(text: &str) -> v1::SnapshotRef {
    let (volume, name) = text.split_once('@').unwrap_or((text, ""));
    v1::SnapshotRef { volume_name: volume.to_owned(), name: name.to_owned(), ..Default::default() }
}

/// All volumes that are not tombstones, and all their snapshots. The ids in hidden names are left out.
pub(crate) fn everything(fleet: &Fleet) -> Vec<String> {
    let short = |name: &str| name.split_once('~').map_or(name.to_owned(), |(own, _)| format!("{own}~"));
    let mut all = Vec::new();
    for volume in fleet.state().volumes().values().filter(|volume| !volume.deleting) {
        all.push(short(&volume.name));
        all.extend(
            volume.snapshots.iter().map(|one| format!("{}@{}", short(&volume.name), short(&one.name))),
        );
    }
    all
}

pub(crate) fn snapshot(fleet: &mut Fleet, volume: &str, name: &str) -> Result<v1::Snapshot, Refused> {
    let taken = fleet.call(v1::CreateSnapshotRequest {
        volume: volume.to_owned(),
        name: name.to_owned(),
        no_wait: false,
    })?;
    assert_eq!(taken.state(), v1::SnapshotState::Ready);
    Ok(taken)
}

#[track_caller]
pub(crate) fn delete_snapshot(fleet: &mut Fleet, volume: &str, name: &str) {
    fleet.call(v1::DeleteSnapshotRequest { volume: volume.to_owned(), name: name.to_owned() }).unwrap();
}

/// Deletes a volume without the bin.
#[track_caller]
pub(crate) fn delete(fleet: &mut Fleet, name: &str) {
    fleet
        .call(v1::DeleteVolumeRequest { name: name.to_owned(), force: true, now: true, ..Default::default() })
        .unwrap();
}

pub(crate) fn cloning(name: &str, from: &str) -> v1::CloneVolumeRequest {
    let volume = Some(v1::CreateVolumeRequest { name: name.to_owned(), ..Default::default() });
    v1::CloneVolumeRequest { volume, from: Some(at(from)), ..Default::default() }
}

pub(crate) fn clone(fleet: &mut Fleet, name: &str, from: &str) -> Result<v1::Volume, Refused> {
    fleet.call(cloning(name, from))
}

pub(crate) fn flatten(fleet: &mut Fleet, name: &str) -> Result<v1::Volume, Refused> {
    fleet.call(v1::FlattenVolumeRequest { volume: reference(fleet, name) })
}

/// Makes a request that must be refused with a hint and must change nothing, and returns the refusal's code.
#[track_caller]
pub(crate) fn refusal(fleet: &mut Fleet, request: impl Into<Request>) -> &'static str {
    let before = fleet.state().volumes().clone();
    let refused = fleet.ask(&request.into()).unwrap_err();
    assert!(!refused.hint.is_empty(), "{refused:?}");
    assert_eq!(*fleet.state().volumes(), before);
    refused.code
}

/// Makes the next manager the leader.
pub(crate) fn next_leader(fleet: &mut Fleet) {
    let from = fleet.managers.network.leader().unwrap();
    fleet.call(v1::TransferLeaderRequest { from, to: from % 3 + 1 }).unwrap();
}

pub(crate) fn last_event(fleet: &Fleet, kind: &str) -> Option<String> {
    fleet.state().events().after(0).rev().find(|event| event.kind == kind).map(|event| event.text.clone())
}

/// Does to a volume's snapshots what a salvage from a copy without them does.
#[track_caller]
pub(crate) fn lose_snapshots(fleet: &mut Fleet, name: &str) {
    let volume = named(fleet, name);
    let lost_snapshots = volume.snapshots.iter().map(|snapshot| snapshot.id).collect();
    let salvage = Salvage {
        volume: volume.id,
        expected_epoch: volume.epoch,
        segments: Vec::new(),
        lost_snapshots,
        lossy: false,
    };
    fleet.ask(&Request::Propose(salvage.into())).unwrap();
}
