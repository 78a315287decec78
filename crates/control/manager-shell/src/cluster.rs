//! The `Cluster` service for people and tools. [`quoin_cluster_manager::member`] decides about everything that changes the state.

use crate::failure::Failure;
use crate::route::{Api, Call};
use quoin_api::v1;
use quoin_cluster::Refusal;
use quoin_cluster_manager::member::{Request as Asked, node_called, referred_to};
use quoin_cluster_manager::view::{View, events, quotas, with_reservations};
use quoin_cluster_manager::{capacity, lists};
use quoin_os::clock;
use quoin_rpc::{Cluster, cluster_client};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The service, which every member offers.
pub(crate) struct ClusterService(pub(crate) Arc<Api>);

/// Answers a method here or at the leader.
macro_rules! route {
    ($self:ident, $request:ident, $method:ident) => {
        $self
            .0
            .route(
                $request,
                |api, call, message| async move { api.$method(call, message).await },
                |channel, request| async move { cluster_client(channel).$method(request).await },
            )
            .await
    };
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn rename_volume(
        &self,
        _: Request<v1::RenameVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn detach_volume(
        &self,
        _: Request<v1::DetachVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn forget_gateway(
        &self,
        _: Request<v1::ForgetGatewayRequest>,
    ) -> Result<Response<v1::ForgetGatewayReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn create_volume(
        &self,
        request: Request<v1::CreateVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, create_volume)
    }

    async fn get_volume(
        &self,
        request: Request<v1::GetVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, get_volume)
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Result<Response<v1::ListVolumesReply>, Status> {
        route!(self, request, list_volumes)
    }

    async fn delete_volume(
        &self,
        request: Request<v1::DeleteVolumeRequest>,
    ) -> Result<Response<v1::DeleteVolumeReply>, Status> {
        route!(self, request, delete_volume)
    }

    async fn resize_volume(
        &self,
        request: Request<v1::ResizeVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, resize_volume)
    }

    async fn modify_volume(
        &self,
        request: Request<v1::ModifyVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, modify_volume)
    }

    async fn publish_volume(
        &self,
        request: Request<v1::PublishVolumeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, publish_volume)
    }

    async fn fence(&self, request: Request<v1::FenceRequest>) -> Result<Response<v1::FenceReply>, Status> {
        route!(self, request, fence)
    }

    async fn set_content(
        &self,
        request: Request<v1::SetContentRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, set_content)
    }

    async fn hand_over(&self, request: Request<v1::HandOverRequest>) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, hand_over)
    }

    async fn clear_reservations(
        &self,
        request: Request<v1::ClearReservationsRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, clear_reservations)
    }

    async fn salvage_volume(
        &self,
        request: Request<v1::SalvageVolumeRequest>,
    ) -> Result<Response<v1::SalvagePlan>, Status> {
        route!(self, request, salvage_volume)
    }

    async fn get_capacity(
        &self,
        request: Request<v1::GetCapacityRequest>,
    ) -> Result<Response<v1::Capacity>, Status> {
        route!(self, request, get_capacity)
    }

    async fn list_snapshots(
        &self,
        request: Request<v1::ListSnapshotsRequest>,
    ) -> Result<Response<v1::ListSnapshotsReply>, Status> {
        route!(self, request, list_snapshots)
    }

    async fn list_gateways(
        &self,
        request: Request<v1::ListGatewaysRequest>,
    ) -> Result<Response<v1::ListGatewaysReply>, Status> {
        route!(self, request, list_gateways)
    }

    async fn move_replica(
        &self,
        request: Request<v1::MoveReplicaRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, move_replica)
    }

    async fn spread_replicas(
        &self,
        request: Request<v1::SpreadReplicasRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, spread_replicas)
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeReply>, Status> {
        route!(self, request, remove_node)
    }

    async fn set_node_mode(
        &self,
        request: Request<v1::SetNodeModeRequest>,
    ) -> Result<Response<v1::Node>, Status> {
        route!(self, request, set_node_mode)
    }

    async fn label_node(&self, request: Request<v1::LabelNodeRequest>) -> Result<Response<v1::Node>, Status> {
        route!(self, request, label_node)
    }

    async fn announce_maintenance(
        &self,
        request: Request<v1::AnnounceMaintenanceRequest>,
    ) -> Result<Response<v1::AnnounceMaintenanceReply>, Status> {
        route!(self, request, announce_maintenance)
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::ChangeManagersReply>, Status> {
        route!(self, request, transfer_leader)
    }

    async fn list_events(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsReply>, Status> {
        route!(self, request, list_events)
    }

    async fn get_quotas(
        &self,
        request: Request<v1::GetQuotasRequest>,
    ) -> Result<Response<v1::Quotas>, Status> {
        route!(self, request, get_quotas)
    }

    async fn set_quota(&self, request: Request<v1::SetQuotaRequest>) -> Result<Response<v1::Quotas>, Status> {
        route!(self, request, set_quota)
    }

    async fn set_overcommit(
        &self,
        request: Request<v1::SetOvercommitRequest>,
    ) -> Result<Response<v1::Quotas>, Status> {
        route!(self, request, set_overcommit)
    }

    async fn set_replicas(
        &self,
        request: Request<v1::SetReplicasRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, set_replicas)
    }

    async fn abort_change(
        &self,
        request: Request<v1::AbortChangeRequest>,
    ) -> Result<Response<v1::Volume>, Status> {
        route!(self, request, abort_change)
    }

    async fn create_snapshot(
        &self,
        request: Request<v1::CreateSnapshotRequest>,
    ) -> Result<Response<v1::Snapshot>, Status> {
        route!(self, request, create_snapshot)
    }

    async fn delete_snapshot(
        &self,
        request: Request<v1::DeleteSnapshotRequest>,
    ) -> Result<Response<v1::DeleteSnapshotReply>, Status> {
        route!(self, request, delete_snapshot)
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesReply>, Status> {
        route!(self, request, list_nodes)
    }

    async fn get_node(&self, request: Request<v1::GetNodeRequest>) -> Result<Response<v1::Node>, Status> {
        route!(self, request, get_node)
    }

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::ClusterStatus>, Status> {
        route!(self, request, get_status)
    }

    async fn list_managers(
        &self,
        request: Request<v1::ListManagersRequest>,
    ) -> Result<Response<v1::ListManagersReply>, Status> {
        // The caller may want to know why there is no leader.
        if self.0.shared.leadership.borrow().leader.is_none() {
            return Ok(Response::new(self.0.managers_reply()));
        }
        route!(self, request, list_managers)
    }

    async fn add_manager(
        &self,
        request: Request<v1::AddManagerRequest>,
    ) -> Result<Response<v1::ChangeManagersReply>, Status> {
        route!(self, request, add_manager)
    }

    async fn replace_manager(
        &self,
        request: Request<v1::ReplaceManagerRequest>,
    ) -> Result<Response<v1::ChangeManagersReply>, Status> {
        route!(self, request, replace_manager)
    }

    async fn remove_manager(
        &self,
        request: Request<v1::RemoveManagerRequest>,
    ) -> Result<Response<v1::ChangeManagersReply>, Status> {
        route!(self, request, remove_manager)
    }
}

/// The methods as the leader answers them.
impl Api {
    async fn create_volume(&self, call: Call, asked: v1::CreateVolumeRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::CreateVolume(asked)).await
    }

    async fn get_volume(&self, call: Call, asked: v1::GetVolumeRequest) -> Result<v1::Volume, Failure> {
        self.read_barrier(call).await?;
        self.view(|view| {
            let volume = match &asked.volume {
                Some(volume) => referred_to(view.state, Some(volume))?,
                None => view.state.volume_named(&asked.name).ok_or(Refusal::VolumeUnknown(asked.name))?,
            };
            Ok(with_reservations(view.volume(volume), volume))
        })
    }

    async fn list_volumes(
        &self,
        call: Call,
        asked: v1::ListVolumesRequest,
    ) -> Result<v1::ListVolumesReply, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| lists::volumes(&view, &asked))?)
    }

    async fn delete_volume(
        &self,
        call: Call,
        asked: v1::DeleteVolumeRequest,
    ) -> Result<v1::DeleteVolumeReply, Failure> {
        self.ask(call, Asked::DeleteVolume(asked)).await
    }

    async fn resize_volume(&self, call: Call, asked: v1::ResizeVolumeRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::ResizeVolume(asked)).await
    }

    async fn modify_volume(&self, call: Call, asked: v1::ModifyVolumeRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::ModifyVolume(asked)).await
    }

    async fn publish_volume(
        &self,
        call: Call,
        asked: v1::PublishVolumeRequest,
    ) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::PublishVolume(asked)).await
    }

    async fn fence(&self, call: Call, asked: v1::FenceRequest) -> Result<v1::FenceReply, Failure> {
        self.ask(call, Asked::Fence(asked)).await
    }

    async fn set_content(&self, call: Call, asked: v1::SetContentRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::SetContent(asked)).await
    }

    async fn hand_over(&self, call: Call, asked: v1::HandOverRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::HandOver(asked)).await
    }

    async fn clear_reservations(
        &self,
        call: Call,
        asked: v1::ClearReservationsRequest,
    ) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::ClearReservations(asked)).await
    }

    async fn salvage_volume(
        &self,
        call: Call,
        asked: v1::SalvageVolumeRequest,
    ) -> Result<v1::SalvagePlan, Failure> {
        self.ask(call, Asked::SalvageVolume(asked)).await
    }

    async fn get_capacity(&self, call: Call, asked: v1::GetCapacityRequest) -> Result<v1::Capacity, Failure> {
        self.read_barrier(call).await?;
        self.view(|view| capacity::find(&view, asked))?.ok_or(Failure::TryAgain)
    }

    async fn list_snapshots(
        &self,
        call: Call,
        asked: v1::ListSnapshotsRequest,
    ) -> Result<v1::ListSnapshotsReply, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| lists::snapshots(view.state, &asked)))
    }

    async fn list_gateways(
        &self,
        call: Call,
        _: v1::ListGatewaysRequest,
    ) -> Result<v1::ListGatewaysReply, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| view.all_gateways()))
    }

    async fn move_replica(&self, call: Call, asked: v1::MoveReplicaRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::MoveReplica(asked)).await
    }

    async fn spread_replicas(
        &self,
        call: Call,
        asked: v1::SpreadReplicasRequest,
    ) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::SpreadReplicas(asked)).await
    }

    async fn remove_node(
        &self,
        call: Call,
        asked: v1::RemoveNodeRequest,
    ) -> Result<v1::RemoveNodeReply, Failure> {
        self.ask(call, Asked::RemoveNode(asked)).await
    }

    async fn label_node(&self, call: Call, asked: v1::LabelNodeRequest) -> Result<v1::Node, Failure> {
        self.ask(call, Asked::LabelNode(asked)).await
    }

    async fn set_node_mode(&self, call: Call, asked: v1::SetNodeModeRequest) -> Result<v1::Node, Failure> {
        self.ask(call, Asked::SetNodeMode(asked)).await
    }

    async fn announce_maintenance(
        &self,
        call: Call,
        asked: v1::AnnounceMaintenanceRequest,
    ) -> Result<v1::AnnounceMaintenanceReply, Failure> {
        self.ask(call, Asked::AnnounceMaintenance(asked)).await
    }

    async fn list_events(
        &self,
        call: Call,
        asked: v1::ListEventsRequest,
    ) -> Result<v1::ListEventsReply, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| events(view.state, &asked)))
    }

    async fn get_quotas(&self, call: Call, _: v1::GetQuotasRequest) -> Result<v1::Quotas, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| quotas(view.state)))
    }

    async fn set_quota(&self, call: Call, asked: v1::SetQuotaRequest) -> Result<v1::Quotas, Failure> {
        self.ask(call, Asked::SetQuota(asked)).await
    }

    async fn set_overcommit(
        &self,
        call: Call,
        asked: v1::SetOvercommitRequest,
    ) -> Result<v1::Quotas, Failure> {
        self.ask(call, Asked::SetOvercommit(asked)).await
    }

    async fn set_replicas(&self, call: Call, asked: v1::SetReplicasRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::SetReplicas(asked)).await
    }

    async fn abort_change(&self, call: Call, asked: v1::AbortChangeRequest) -> Result<v1::Volume, Failure> {
        self.ask(call, Asked::AbortChange(asked)).await
    }

    async fn create_snapshot(
        &self,
        call: Call,
        asked: v1::CreateSnapshotRequest,
    ) -> Result<v1::Snapshot, Failure> {
        self.ask(call, Asked::CreateSnapshot(asked)).await
    }

    async fn delete_snapshot(
        &self,
        call: Call,
        asked: v1::DeleteSnapshotRequest,
    ) -> Result<v1::DeleteSnapshotReply, Failure> {
        self.ask(call, Asked::DeleteSnapshot(asked)).await
    }

    async fn list_nodes(&self, call: Call, _: v1::ListNodesRequest) -> Result<v1::ListNodesReply, Failure> {
        self.read_barrier(call).await?;
        Ok(v1::ListNodesReply { nodes: self.view(|view| view.nodes()) })
    }

    async fn get_node(&self, call: Call, asked: v1::GetNodeRequest) -> Result<v1::Node, Failure> {
        self.read_barrier(call).await?;
        Ok(self.view(|view| node_called(view.state, &asked.name).map(|node| view.single_node(node)))?)
    }

    async fn get_status(
        &self,
        call: Call,
        asked: v1::GetStatusRequest,
    ) -> Result<v1::ClusterStatus, Failure> {
        self.read_barrier(call).await?;
        let managers = self.managers();
        let raft_term = self.shared.leadership.borrow().term;
        Ok(v1::ClusterStatus { raft_term, ..self.view(|view| lists::status(&view, managers, asked)) })
    }

    /// Passes the state and what was heard recently to `look`.
    pub(crate) fn view<T>(&self, look: impl FnOnce(View<'_>) -> T) -> T {
        self.shared.view(clock::now(), look)
    }
}
