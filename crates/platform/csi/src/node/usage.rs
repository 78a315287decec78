//! What only a mounted filesystem can tell: how full it is, and whether it still works.

use super::disk::Disk;
use crate::node::{Node, block_on, cannot, with_timeout};
use crate::v1::volume_usage::Unit;
use crate::v1::*;
use crate::{Claim, VolumeHandle, required};
use quoin_api::v1::{FilesystemUsage, ReportFilesystemRequest};
use quoin_attach::mounts::{Mount, bound_device};
use rustix::io::Errno;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Result, Status};

const FILESYSTEM_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn get(
    node: &Arc<Node>,
    request: NodeGetVolumeStatsRequest,
) -> Result<NodeGetVolumeStatsResponse> {
    required(&request.volume_path, "volume_path")?;
    let handle = Claim::of_request(&request.volume_id)?;
    let (shared, measured) = (node.clone(), handle.clone());
    let usage = query(node, &handle, move || measure(&shared, &measured, &request.volume_path)).await??;
    // Only a filesystem has inodes.
    if let ([bytes, _inodes], Claim::Volume(handle)) = (&usage[..], handle) {
        let (used_bytes, available_bytes) = (bytes.used.cast_unsigned(), bytes.available.cast_unsigned());
        tokio::spawn(report(node.clone(), handle, FilesystemUsage { used_bytes, available_bytes }));
    }
    Ok(NodeGetVolumeStatsResponse { usage })
}

/// Passes a measurement on to the operator, which grows claims. One that arrived late would be taken for newer than it
/// is, so it is given up soon; kubelet asks again in a minute.
async fn report(node: Arc<Node>, handle: VolumeHandle, usage: FilesystemUsage) {
    let (volume, gateway) = (Some(handle.into()), node.config.name.clone());
    let request = ReportFilesystemRequest { volume, gateway, usage: Some(usage) };
    if let Err(status) = with_timeout(quoin_rpc::ask!(node.managers, report_filesystem, request)).await {
        tracing::debug!(%handle, "cannot report how full the filesystem is: {}", status.message());
    }
}

/// Whether a filesystem has stopped writing after an error.
pub(super) fn has_stopped(node: &Node, handle: &Claim, disk: &Disk) -> bool {
    let Some(mount) = disk.mounts().find(|mount| bound_device(mount).is_none()) else { return false };
    // XFS does not show this in `mountinfo`, nor does ext4 in some kernels. Both then refuse to look up any attribute.
    let point = mount.point.clone();
    let refuses = move || rustix::fs::getxattr(&point, "user.quoin", &mut [0_u8; 0]) == Err(Errno::IO);
    disk.mounts().any(Mount::has_stopped_writing)
        || block_on(with_timeout(query(node, handle, refuses))).unwrap_or(false)
}

/// A filesystem may not answer while its volume has no majority. Then only one thread waits for it, however often
/// kubelet asks.
async fn query<T: Send + 'static>(
    node: &Node,
    handle: &Claim,
    question: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let turn = node.query_locks.lock().share(&handle.to_string(), Default::default);
    let answer = async {
        let turn = turn.lock_owned().await;
        tokio::task::spawn_blocking(move || (question(), turn)).await
    };
    match tokio::time::timeout(FILESYSTEM_TIMEOUT, answer).await {
        Ok(Ok((answer, _turn))) => Ok(answer),
        _ => Err(Status::unavailable(
            "the filesystem does not answer; `quoin status` shows what it is waiting for",
        )),
    }
}

fn measure(node: &Node, handle: &Claim, path: &str) -> Result<Vec<VolumeUsage>> {
    let (disk, mount) = Disk::at_volume_path(node, handle, path)?;
    if bound_device(&mount).is_some() {
        return Ok(vec![usage(Unit::Bytes, [disk.attached.size_bytes, 0, 0])]);
    }
    let found =
        rustix::fs::statvfs(&mount.point).map_err(|errno| cannot("measure", &mount.point)(errno.into()))?;
    let blocks = [found.f_blocks, found.f_blocks.saturating_sub(found.f_bfree), found.f_bavail];
    Ok(vec![
        usage(Unit::Bytes, blocks.map(|blocks| blocks.saturating_mul(found.f_frsize))),
        usage(Unit::Inodes, [found.f_files, found.f_files.saturating_sub(found.f_ffree), found.f_ffree]),
    ])
}

fn usage(unit: Unit, figures: [u64; 3]) -> VolumeUsage {
    let [total, used, available] = figures.map(|figure| i64::try_from(figure).unwrap_or(i64::MAX));
    VolumeUsage { total, used, available, unit: unit.into() }
}
