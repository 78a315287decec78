//! Publishing and unpublishing: makes a staged volume appear at a workload's path.

use super::disk::{self, Disk};
use super::rules;
use super::stage::{self, Staging};
use crate::node::{self, Node, failed, with_retries};
use crate::v1::volume_capability::access_mode::Mode;
use crate::v1::*;
use crate::{Access, Claim, required};
use quoin_attach::mounts::{self, Mount, bound_device};
use quoin_attach::{Error, State};
use tonic::{Result, Status};

pub(super) fn publish(node: &Node, request: &NodePublishVolumeRequest) -> Result<NodePublishVolumeResponse> {
    required(&request.volume_id, "volume_id")?;
    let target = &disk::mount_point(&request.target_path, "target_path")?;
    let access = &rules::access(&request.volume_id, request.volume_capability.as_ref())?;
    if request.staging_target_path.is_empty() {
        return Err(Status::failed_precondition("`staging_target_path` is missing"));
    }
    let path = &disk::mount_point(&request.staging_target_path, "staging_target_path")?;
    if path.starts_with(target) {
        return Err(Status::invalid_argument("`target_path` would cover `staging_target_path`"));
    }
    let handle = &Claim::of_request(&request.volume_id)?;
    let tools = &node.lock(handle)?;
    // Kubelet sometimes leaves out staging. Binding the bare directory would let the pod write to the node's own disk.
    let (disk, staged) = Staging { node, tools, handle, path, access }.ensure()?;
    let read_only =
        request.readonly || rules::is_read_only(access) || (disk.attached.read_only && staged.has("ro"));
    if let Some(mount) = disk.at(target) {
        return match rules::difference(mount, access, read_only) {
            Some(how) => Err(Status::already_exists(format!("the volume is already published there {how}"))),
            None => Ok(NodePublishVolumeResponse {}),
        };
    }
    if let Some(why) = obstacle(&disk, &staged, access, read_only) {
        return Err(Status::failed_precondition(why));
    }
    stage::clear_point(node, target)?;
    disk::require_vacant(node, target)?;
    if let Some(device) = bound_device(&staged) {
        // A read-only mount does not prevent writes to a device file in it.
        device.set_read_only(read_only).map_err(failed)?;
    }
    disk::make_point(target, access.mount.is_none())?;
    mounts::bind(&staged.point, target, read_only).map_err(failed)?;
    Ok(NodePublishVolumeResponse {})
}

/// Why a volume cannot get one more target.
fn obstacle(disk: &Disk, staged: &Mount, access: &Access, read_only: bool) -> Option<String> {
    if let Some(how) = rules::difference(staged, access, read_only && staged.has("ro")) {
        return Some(format!("the volume is staged {how}"));
    }
    let other = disk.target(Some(staged))?;
    let why = match access.mode {
        Mode::MultiNodeReaderOnly => return None,
        Mode::SingleNodeMultiWriter | Mode::MultiNodeMultiWriter
            if access.mount.is_some() || other.has("ro") == read_only =>
        {
            return None;
        }
        Mode::SingleNodeMultiWriter | Mode::MultiNodeMultiWriter => {
            "a block device cannot be read-only and writable at once"
        }
        _ => "its access mode allows only one target",
    };
    Some(format!("the volume is already published on {}, and {why}", other.point.display()))
}

/// Does not ask the managers.
pub(super) fn unpublish(
    node: &Node,
    request: &NodeUnpublishVolumeRequest,
) -> Result<NodeUnpublishVolumeResponse> {
    let target = disk::resolve(required(&request.target_path, "target_path")?);
    let Some(handle) = &Claim::parse(required(&request.volume_id, "volume_id")?) else {
        return Ok(NodeUnpublishVolumeResponse {});
    };
    let _tools = node.lock(handle)?;
    while let Some(disk) = Disk::find(node, handle)?
        && disk.mounts().any(|mount| mount.point == target)
    {
        match mounts::unmount(&target, false) {
            Err(Error::MountInUse(_)) if with_retries(|| node::state(&disk.attached))? == State::Failed => {
                mounts::unmount(&target, true).map_err(failed)?;
            }
            unmounted => unmounted.map_err(failed)?,
        }
    }
    stage::clear_point(node, &target)?;
    Ok(NodeUnpublishVolumeResponse {})
}
