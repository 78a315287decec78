//! The gRPC service. Calls with the same key run one at a time. Growing and modifying have keys of their own, because
//! they can take long, and a failover must not wait for them.

use super::returning::Returns;
use super::{capacity, health, lists, publications, snapshots, volumes};
use crate::Calls;
use crate::v1::controller_service_capability::{self as capability, rpc::Type};
use crate::v1::*;
use quoin_rpc::Managers;
use std::sync::Arc;
use tonic::{Request, Response, Result};

const CAPABILITIES: &[Type] = &[
    Type::CreateDeleteVolume,
    Type::PublishUnpublishVolume,
    Type::ListVolumes,
    Type::GetCapacity,
    Type::CreateDeleteSnapshot,
    Type::ListSnapshots,
    Type::CloneVolume,
    Type::PublishReadonly,
    Type::ExpandVolume,
    Type::ListVolumesPublishedNodes,
    Type::GetVolume,
    Type::SingleNodeMultiWriter,
    Type::ModifyVolume,
    Type::GetSnapshot,
    Type::GetVolumeHealth,
    Type::ListVolumeHealth,
];

pub(super) struct Service {
    pub(super) managers: Managers,
    pub(super) calls: Calls,
    pub(super) volumes_per_node: u32,
    pub(super) returns: Arc<Returns>,
}

#[tonic::async_trait]
impl controller_server::Controller for Service {
    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Result<Response<CreateVolumeResponse>> {
        let request = request.into_inner();
        let key = format!("volume {}", request.name);
        let work = volumes::create(self.managers.clone(), self.returns.clone(), request);
        self.calls.change("CreateVolume", key, work).await
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Result<Response<DeleteVolumeResponse>> {
        let request = request.into_inner();
        let (key, work) = (request.volume_id.clone(), volumes::delete(self.managers.clone(), request));
        self.calls.change("DeleteVolume", key, work).await
    }

    async fn controller_publish_volume(
        &self,
        request: Request<ControllerPublishVolumeRequest>,
    ) -> Result<Response<ControllerPublishVolumeResponse>> {
        let request = request.into_inner();
        let (key, work) = (
            request.volume_id.clone(),
            publications::publish(self.managers.clone(), request, self.volumes_per_node),
        );
        self.calls.change("ControllerPublishVolume", key, work).await
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<ControllerUnpublishVolumeRequest>,
    ) -> Result<Response<ControllerUnpublishVolumeResponse>> {
        let request = request.into_inner();
        let (key, work) =
            (request.volume_id.clone(), publications::unpublish(self.managers.clone(), request));
        self.calls.change("ControllerUnpublishVolume", key, work).await
    }

    async fn controller_expand_volume(
        &self,
        request: Request<ControllerExpandVolumeRequest>,
    ) -> Result<Response<ControllerExpandVolumeResponse>> {
        let request = request.into_inner();
        let (key, work) =
            (format!("the size of {}", request.volume_id), volumes::expand(self.managers.clone(), request));
        self.calls.change("ControllerExpandVolume", key, work).await
    }

    async fn controller_modify_volume(
        &self,
        request: Request<ControllerModifyVolumeRequest>,
    ) -> Result<Response<ControllerModifyVolumeResponse>> {
        let request = request.into_inner();
        let (key, work) = (
            format!("the settings of {}", request.volume_id),
            volumes::modify(self.managers.clone(), request),
        );
        self.calls.change("ControllerModifyVolume", key, work).await
    }

    async fn create_snapshot(
        &self,
        request: Request<CreateSnapshotRequest>,
    ) -> Result<Response<CreateSnapshotResponse>> {
        let request = request.into_inner();
        let (key, work) =
            (format!("snapshot {}", request.name), snapshots::create(self.managers.clone(), request));
        self.calls.change("CreateSnapshot", key, work).await
    }

    async fn delete_snapshot(
        &self,
        request: Request<DeleteSnapshotRequest>,
    ) -> Result<Response<DeleteSnapshotResponse>> {
        let request = request.into_inner();
        let (key, work) = (request.snapshot_id.clone(), snapshots::delete(self.managers.clone(), request));
        self.calls.change("DeleteSnapshot", key, work).await
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<ValidateVolumeCapabilitiesResponse>> {
        self.calls.answer(
            "ValidateVolumeCapabilities",
            volumes::validate(&self.managers, request.into_inner()).await,
        )
    }

    async fn list_volumes(
        &self,
        request: Request<ListVolumesRequest>,
    ) -> Result<Response<ListVolumesResponse>> {
        self.calls.answer("ListVolumes", lists::volumes(&self.managers, request.into_inner()).await)
    }

    async fn controller_get_volume(
        &self,
        request: Request<ControllerGetVolumeRequest>,
    ) -> Result<Response<ControllerGetVolumeResponse>> {
        self.calls.answer("ControllerGetVolume", lists::volume(&self.managers, request.into_inner()).await)
    }

    async fn get_capacity(
        &self,
        request: Request<GetCapacityRequest>,
    ) -> Result<Response<GetCapacityResponse>> {
        self.calls.answer("GetCapacity", capacity::get(&self.managers, request.into_inner()).await)
    }

    async fn controller_get_volume_health(
        &self,
        request: Request<ControllerGetVolumeHealthRequest>,
    ) -> Result<Response<ControllerGetVolumeHealthResponse>> {
        self.calls
            .answer("ControllerGetVolumeHealth", health::get(&self.managers, request.into_inner()).await)
    }

    async fn controller_list_volume_health(
        &self,
        request: Request<ControllerListVolumeHealthRequest>,
    ) -> Result<Response<ControllerListVolumeHealthResponse>> {
        self.calls
            .answer("ControllerListVolumeHealth", health::list(&self.managers, request.into_inner()).await)
    }

    async fn list_snapshots(
        &self,
        request: Request<ListSnapshotsRequest>,
    ) -> Result<Response<ListSnapshotsResponse>> {
        self.calls.answer("ListSnapshots", snapshots::list(&self.managers, request.into_inner()).await)
    }

    async fn get_snapshot(
        &self,
        request: Request<GetSnapshotRequest>,
    ) -> Result<Response<GetSnapshotResponse>> {
        self.calls.answer("GetSnapshot", snapshots::get(&self.managers, request.into_inner()).await)
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<ControllerGetCapabilitiesResponse>> {
        let kinds =
            CAPABILITIES.iter().map(|kind| capability::Type::Rpc(capability::Rpc { r#type: (*kind).into() }));
        let capabilities = kinds.map(|kind| ControllerServiceCapability { r#type: Some(kind) }).collect();
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities }))
    }
}
