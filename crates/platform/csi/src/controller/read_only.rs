//! `ReadOnlyMany` volumes. Each is only a hold on a snapshot, which every node reads through its own gateway. Nobody
//! writes, so there is nothing to publish or to fence.
//!
//! They are not listed, because the managers have no index of holds. The attacher therefore publishes them again from
//! time to time, which changes nothing.

use super::parameters::sizes;
use super::source::Source;
use super::{ask, if_found, names, refused_with};
use crate::v1::volume_capability::access_mode::Mode;
use crate::v1::*;
use crate::{Access, HoldHandle, SnapshotHandle};
use quoin_api::v1 as api;
use quoin_cluster::rules;
use quoin_rpc::Managers;
use tonic::{Code, Result, Status};

/// Whether a request asks for such a volume, and for nothing else.
pub(super) fn is_wanted(capabilities: &[VolumeCapability]) -> bool {
    let is_many = |one: &VolumeCapability| {
        one.access_mode.is_some_and(|access| access.mode() == Mode::MultiNodeReaderOnly)
    };
    capabilities.iter().any(is_many) && capabilities.iter().all(|one| Access::of_snapshot(Some(one)).is_ok())
}

pub(super) async fn create(
    managers: &Managers,
    request: &CreateVolumeRequest,
    snapshot: SnapshotHandle,
) -> Result<Volume> {
    let handle = HoldHandle { snapshot, name: names::name(&request.name, rules::check_snapshot_name)? };
    let named =
        api::GetVolumeRequest { name: names::name(&request.name, rules::check_volume_name)?, volume: None };
    if let Some(other) = if_found(ask!(managers, get_volume, named).await)? {
        return Err(Status::already_exists(format!(
            "volume `{}` already exists, and is writable",
            other.name
        )));
    }
    // A retry has to find the hold, even if the snapshot was deleted meanwhile.
    let found = match if_found(handle.get(managers).await)? {
        Some(held) => held,
        None => snapshot.get(managers).await?,
    };
    if !sizes(request.capacity_range.unwrap_or_default())?.contains(&found.size_bytes) {
        return Err(Status::out_of_range(format!(
            "a ReadOnlyMany volume has the size of its snapshot: ask for exactly {} bytes",
            found.size_bytes
        )));
    }
    if !found.holds.contains(&handle.name) {
        // Refuses a snapshot that no node could read.
        let located =
            api::LocateRequest::by_ids(snapshot.volume.cluster, snapshot.volume.volume, snapshot.snapshot);
        ask!(managers, locate, located).await?;
        ask!(managers, hold_snapshot, hold(&handle, false))
            .await
            .map_err(refused_with(Code::FailedPrecondition))?;
    }
    Ok(describe(&handle, &found))
}

pub(super) async fn delete(managers: &Managers, handle: &HoldHandle) -> Result<()> {
    if_found(ask!(managers, hold_snapshot, hold(handle, true)).await).map(drop)
}

fn hold(handle: &HoldHandle, release: bool) -> api::HoldSnapshotRequest {
    api::HoldSnapshotRequest { snapshot: Some(handle.snapshot.into()), hold: handle.name.clone(), release }
}

pub(super) fn describe(handle: &HoldHandle, snapshot: &api::Snapshot) -> Volume {
    Volume {
        volume_id: handle.to_string(),
        capacity_bytes: snapshot.size_bytes.cast_signed(),
        content_source: Some(Source::Snapshot(handle.snapshot).into()),
        accessible_topology: vec![crate::attach_topology()],
        ..Volume::default()
    }
}

/// Refuses to change such a volume, with the code that the call's sidecar treats as final.
pub(super) fn refuse_change(volume_id: &str, code: Code) -> Result<()> {
    let message =
        "a ReadOnlyMany volume is a snapshot, which never changes: make a ReadWriteOnce clone of it instead";
    HoldHandle::parse(volume_id).map_or(Ok(()), |_| Err(Status::new(code, message)))
}
