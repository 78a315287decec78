//! The `Agent` service for storage nodes and gateways. [`quoin_cluster_manager::member`] decides what is answered.

use crate::failure::to_status;
use crate::route::Api;
use crate::watch::{WatchStream, watch};
use quoin_api::v1;
use quoin_cluster::rules::check_member_name;
use quoin_cluster_manager::member::Request as Asked;
use quoin_cluster_manager::watch::{GatewayWatch, NodeWatch};
use quoin_rpc::{Agent, agent_client};
use quoin_types::{DiskId, GatewayId, NodeId};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The service, which every member offers.
pub(crate) struct AgentService(pub(crate) Arc<Api>);

/// Answers a method here or at the leader.
macro_rules! route {
    ($self:ident, $request:ident, $method:ident, $asked:path) => {
        $self
            .0
            .route(
                $request,
                |api, call, message| async move { api.ask(call, $asked(message)).await },
                |channel, request| async move { agent_client(channel).$method(request).await },
            )
            .await
    };
}

impl AgentService {
    /// Storage nodes and gateways at rest send nothing but heartbeats. If they send them to the leader, no other member
    /// has to forward them.
    fn name_leader(&self, reply: &mut v1::HeartbeatReply) {
        let leader = self.0.shared.leadership.borrow().leader;
        reply.leader = leader.and_then(|leader| self.0.address_of(leader)).unwrap_or_default();
    }

    /// A storage node that belongs to a cluster proves that there is one, so a manager without a place must not found
    /// another.
    fn hear_of_cluster(&self, asked: Asked) {
        if self.0.shared.waits_for().is_some() {
            self.0.member.note_request(asked);
        }
    }
}

#[tonic::async_trait]
impl Agent for AgentService {
    type WatchReplicasStream = WatchStream<v1::ReplicaAssignments>;
    type WatchGatewayStream = WatchStream<v1::GatewayView>;

    async fn register_node(
        &self,
        request: Request<v1::RegisterNodeRequest>,
    ) -> Result<Response<v1::RegisterNodeReply>, Status> {
        self.hear_of_cluster(Asked::RegisterNode(request.get_ref().clone()));
        route!(self, request, register_node, Asked::RegisterNode)
    }

    async fn node_heartbeat(
        &self,
        request: Request<v1::NodeHeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatReply>, Status> {
        self.hear_of_cluster(Asked::NodeHeartbeat(request.get_ref().clone()));
        let mut reply = route!(self, request, node_heartbeat, Asked::NodeHeartbeat)?;
        self.name_leader(reply.get_mut());
        Ok(reply)
    }

    async fn report_replicas(
        &self,
        request: Request<v1::ReportReplicasRequest>,
    ) -> Result<Response<v1::ReportReplicasReply>, Status> {
        route!(self, request, report_replicas, Asked::ReportReplicas)
    }

    async fn attach(&self, request: Request<v1::AttachRequest>) -> Result<Response<v1::AttachReply>, Status> {
        route!(self, request, attach, Asked::Attach)
    }

    async fn detach(&self, request: Request<v1::DetachRequest>) -> Result<Response<v1::DetachReply>, Status> {
        route!(self, request, detach, Asked::Detach)
    }

    async fn announce_login(
        &self,
        request: Request<v1::AnnounceLoginRequest>,
    ) -> Result<Response<v1::AnnounceLoginReply>, Status> {
        route!(self, request, announce_login, Asked::AnnounceLogin)
    }

    async fn set_reservations(
        &self,
        request: Request<v1::SetReservationsRequest>,
    ) -> Result<Response<v1::SetReservationsReply>, Status> {
        route!(self, request, set_reservations, Asked::SetReservations)
    }

    async fn gateway_heartbeat(
        &self,
        request: Request<v1::GatewayHeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatReply>, Status> {
        let mut reply = route!(self, request, gateway_heartbeat, Asked::GatewayHeartbeat)?;
        self.name_leader(reply.get_mut());
        Ok(reply)
    }

    async fn watch_replicas(
        &self,
        request: Request<v1::WatchReplicasRequest>,
    ) -> Result<Response<Self::WatchReplicasStream>, Status> {
        let asked = request.into_inner();
        let mut stream = NodeWatch::new(NodeId(asked.node), disk_id(&asked.disk)?, asked.differences);
        Ok(Response::new(watch(&self.0, move |state| stream.next(state))))
    }

    async fn watch_gateway(
        &self,
        request: Request<v1::WatchGatewayRequest>,
    ) -> Result<Response<Self::WatchGatewayStream>, Status> {
        let asked = request.into_inner();
        let gateway = GatewayId(asked.gateway);
        check_member_name(&gateway.0, "a gateway").map_err(|refusal| to_status(&refusal.into()))?;
        let mut stream = GatewayWatch::new(gateway, asked.differences);
        Ok(Response::new(watch(&self.0, move |state| stream.next(state))))
    }
}

fn disk_id(bytes: &[u8]) -> Result<DiskId, Status> {
    DiskId::from_slice(bytes).ok_or_else(|| Status::invalid_argument("a disk's id has 16 bytes"))
}
