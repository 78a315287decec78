//! The gRPC service: passes each call to its module.

use super::{expand, health, publish, rules, stage, usage};
use crate::Calls;
use crate::node::{self, Node};
use crate::v1::node_service_capability::{Rpc, Type, rpc};
use crate::v1::*;
use std::sync::Arc;
use tonic::{Request, Response, Result, Status};

const CAPABILITIES: [rpc::Type; 6] = [
    rpc::Type::StageUnstageVolume,
    rpc::Type::GetVolumeStats,
    rpc::Type::ExpandVolume,
    rpc::Type::SingleNodeMultiWriter,
    rpc::Type::GetVolumeHealth,
    rpc::Type::GetStorageHealth,
];

pub(super) struct Service {
    pub(super) node: Arc<Node>,
    pub(super) calls: Calls,
}

async fn on_thread<Q: Send + 'static, A: Send + 'static>(
    node: Arc<Node>,
    request: Request<Q>,
    work: fn(&Node, &Q) -> Result<A>,
) -> Result<A> {
    let answer = tokio::task::spawn_blocking(move || work(&node, request.get_ref())).await;
    answer.map_err(|error| Status::unavailable(error.to_string()))?
}

#[tonic::async_trait]
impl node_server::Node for Service {
    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>> {
        let id = request.get_ref().volume_id.clone();
        self.calls.change("NodeStageVolume", id, on_thread(self.node.clone(), request, stage::stage)).await
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>> {
        let id = request.get_ref().volume_id.clone();
        self.calls
            .change("NodeUnstageVolume", id, on_thread(self.node.clone(), request, stage::unstage))
            .await
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>> {
        let id = request.get_ref().volume_id.clone();
        self.calls
            .change("NodePublishVolume", id, on_thread(self.node.clone(), request, publish::publish))
            .await
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>> {
        let id = request.get_ref().volume_id.clone();
        self.calls
            .change("NodeUnpublishVolume", id, on_thread(self.node.clone(), request, publish::unpublish))
            .await
    }

    async fn node_expand_volume(
        &self,
        request: Request<NodeExpandVolumeRequest>,
    ) -> Result<Response<NodeExpandVolumeResponse>> {
        let id = request.get_ref().volume_id.clone();
        self.calls.change("NodeExpandVolume", id, on_thread(self.node.clone(), request, expand::expand)).await
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>> {
        self.calls.answer("NodeGetVolumeStats", usage::get(&self.node, request.into_inner()).await)
    }

    async fn node_get_volume_health(
        &self,
        request: Request<NodeGetVolumeHealthRequest>,
    ) -> Result<Response<NodeGetVolumeHealthResponse>> {
        self.calls
            .answer("NodeGetVolumeHealth", on_thread(self.node.clone(), request, health::of_volume).await)
    }

    async fn node_get_storage_health(
        &self,
        _: Request<NodeGetStorageHealthRequest>,
    ) -> Result<Response<NodeGetStorageHealthResponse>> {
        self.calls.answer("NodeGetStorageHealth", Ok(health::of_storage(&self.node).await))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>> {
        let kinds = CAPABILITIES.map(|kind| Type::Rpc(Rpc { r#type: kind.into() }));
        let capabilities = kinds.map(|kind| NodeServiceCapability { r#type: Some(kind) }).into();
        self.calls.answer("NodeGetCapabilities", Ok(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Result<Response<NodeGetInfoResponse>> {
        let (config, system) = (&self.node.config, rustix::system::sysinfo());
        let suitable = rules::volumes_max(system.totalram * u64::from(system.mem_unit));
        // Without NBD the key is left out, not `false`: kubelet refuses a plugin that changes a label's value.
        let accessible_topology = node::require_nbd().is_ok().then(crate::attach_topology);
        let info = NodeGetInfoResponse {
            node_id: config.name.clone(),
            max_volumes_per_node: config.volumes_per_node.unwrap_or(suitable).into(),
            accessible_topology,
        };
        self.calls.answer("NodeGetInfo", Ok(info))
    }
}
