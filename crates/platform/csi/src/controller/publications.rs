//! Publishes volumes to nodes, and fences those nodes to unpublish them.

use super::ask;
use crate::v1::*;
use crate::{Access, Deadline, HoldHandle, VolumeHandle, required};
use quoin_api::v1 as api;
use quoin_rpc::{Managers, Refusal};
use tonic::{Result, Status};

pub(super) async fn publish(
    managers: Managers,
    request: ControllerPublishVolumeRequest,
    volumes_max: u32,
) -> Result<ControllerPublishVolumeResponse> {
    let gateway = required(&request.node_id, "node_id")?.to_owned();
    if let Some(hold) = HoldHandle::parse(&request.volume_id) {
        Access::of_snapshot(request.volume_capability.as_ref())?;
        return hold.get(&managers).await.map(|_| ControllerPublishVolumeResponse::default());
    }
    let access = Access::of(request.volume_capability.as_ref())?;
    let handle = VolumeHandle::of_request(&request.volume_id)?;
    if let Some(why) = access.conflict(handle.get(&managers).await?.shared) {
        return Err(Status::invalid_argument(why));
    }
    let publication = api::PublishVolumeRequest {
        gateway,
        read_only: access.is_read_only() || request.readonly,
        volume: Some(handle.into()),
        sets_content: true,
        volumes_max,
    };
    ask!(managers, publish_volume, publication).await.map_err(|status| {
        match Refusal::from(&status).code.as_str() {
            // The managers only keep it for its snapshots.
            "volume_retained" => Status::not_found(status.message()),
            _ => status,
        }
    })?;
    Ok(ControllerPublishVolumeResponse::default())
}

/// Succeeds only when the node can neither read nor write, whether or not it answers. No node means all of them.
pub(super) async fn unpublish(
    managers: Managers,
    request: ControllerUnpublishVolumeRequest,
) -> Result<ControllerUnpublishVolumeResponse> {
    if let Some(handle) = VolumeHandle::parse(required(&request.volume_id, "volume_id")?) {
        let fence = api::FenceRequest {
            volume: Some(handle.into()),
            all: request.node_id.is_empty(),
            gateway: request.node_id,
            ..Default::default()
        };
        let deadline = Deadline::start();
        while let api::FenceReply { done: false, detail } = ask!(managers, fence, fence.clone()).await? {
            deadline.pause(&format!("the node is not fenced yet: {detail}")).await?;
        }
    }
    Ok(ControllerUnpublishVolumeResponse {})
}
