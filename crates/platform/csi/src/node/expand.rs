//! Growing a volume's filesystem. The device grows by itself, as soon as the gateway knows the new size.

use super::disk::Disk;
use crate::node::{self, Node, block_on, failed, with_retries, with_timeout};
use crate::v1::*;
use crate::{Access, Claim, VolumeHandle, required};
use quoin_attach::State;
use quoin_attach::mounts::bound_device;
use tonic::{Result, Status};

pub(super) fn expand(node: &Node, request: &NodeExpandVolumeRequest) -> Result<NodeExpandVolumeResponse> {
    let path = required(&request.volume_path, "volume_path")?;
    let handle = &Claim::of_request(&request.volume_id)?;
    let Claim::Volume(volume) = handle else { return Err(Status::out_of_range("a snapshot cannot grow")) };
    if request.volume_capability.is_some() {
        Access::of(request.volume_capability.as_ref())?;
    }
    let tools = node.lock(handle)?;
    let (_, mount) = Disk::at_volume_path(node, handle, path)?;
    let size_bytes = expected_bytes(node, *volume, request.capacity_range.unwrap_or_default())?;
    let disk = with_retries(|| {
        let (disk, _) = Disk::at_volume_path(node, handle, path)?;
        let (device, now_bytes) = (disk.attached.device, disk.attached.size_bytes);
        match node::state(&disk.attached)? {
            State::Failed => Err(Status::internal(format!("{device} has failed"))),
            _ if now_bytes >= size_bytes => Ok(disk),
            _ => Err(Status::unavailable(format!("{device} still has {now_bytes} of {size_bytes} bytes"))),
        }
    })?;
    if bound_device(&mount).is_none() {
        let writable = disk.mounts().find(|mount| mount.has("rw")).ok_or_else(|| {
            Status::failed_precondition(
                "the filesystem is read-only; it grows when it is next staged for writing",
            )
        })?;
        tools.grow(&disk.attached.device.path(), &mount.filesystem, &writable.point).map_err(failed)?;
    }
    Ok(NodeExpandVolumeResponse { capacity_bytes: disk.attached.size_bytes.cast_signed() })
}

/// The size that the device has to reach.
fn expected_bytes(node: &Node, handle: VolumeHandle, range: CapacityRange) -> Result<u64> {
    let (least, most) = crate::bounds(range)?;
    match block_on(with_timeout(handle.get(&node.managers))).map(|volume| volume.size_bytes) {
        Ok(bytes) if bytes < least || (most > 0 && bytes > most) => Err(Status::out_of_range(format!(
            "the volume has {bytes} bytes, which is not in the range; only ControllerExpandVolume changes that"
        ))),
        Err(_) if least > 0 => Ok(least),
        answer => answer,
    }
}
