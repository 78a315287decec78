//! The snapshots of policies that are imported as VolumeSnapshots. A hold keeps each one usable when its policy or its claim
//! deletes it. The controller places that, and the operator releases it when Kubernetes no longer names the snapshot.

use crate::SnapshotHandle;
use quoin_api::v1::{HoldSnapshotRequest, Snapshot, SnapshotRef, SnapshotState};
use quoin_cluster::rules::IMPORT_HOLD;

/// Whether a snapshot has that hold.
pub fn is_imported(snapshot: &Snapshot) -> bool {
    snapshot.holds.iter().any(|hold| hold == IMPORT_HOLD)
}

/// Whether a snapshot needs that hold if it is imported, and lacks it.
pub fn could_expire(snapshot: &Snapshot) -> bool {
    let is_usable = snapshot.state() == SnapshotState::Ready && !snapshot.incomplete;
    is_usable && !snapshot.policy.is_empty() && !is_imported(snapshot)
}

/// Whether a snapshot exists, as far as Kubernetes is concerned.
pub(crate) fn is_offered(snapshot: &Snapshot) -> bool {
    !snapshot.hidden || is_imported(snapshot)
}

/// The request that places or releases that hold.
pub fn import_hold(handle: SnapshotHandle, release: bool) -> HoldSnapshotRequest {
    let snapshot =
        SnapshotRef { volume: Some(handle.volume.into()), id: handle.snapshot.0, ..Default::default() };
    HoldSnapshotRequest { snapshot: Some(snapshot), hold: IMPORT_HOLD.to_owned(), release }
}
