//! The `Cluster` service for people and tools, and the `Agent` service for storage nodes and gateways. Every member
//! offers both. Their methods are generated from the table of requests; only the two streams are written here.

use crate::route::{Api, to_status};
use crate::watch::{WatchStream, watch};
use quoin_api::v1;
use quoin_cluster::rules::check_member_name;
use quoin_cluster_manager::watch::{GatewayWatch, NodeWatch};
use quoin_rpc::{Agent, Cluster, agent_client, cluster_client};
use quoin_types::{DiskId, GatewayId, NodeId};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Both services.
pub(crate) struct Services(pub(crate) Arc<Api>);

/// Implements one service. Each method is answered here or at the leader.
macro_rules! service {
    (
        $service:ident $client:ident
        { $($method:ident $name:ident($request:ty) -> $reply:ty = $handler:path, $role:ident, $effect:ident;)* }
        $($streams:tt)*
    ) => {
        #[tonic::async_trait]
        impl $service for Services {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$reply>, Status> {
                self.0.route(request, |channel, request| async move { $client(channel).$method(request).await }).await
            })*

            $($streams)*
        }
    };
}

macro_rules! services {
    (Cluster $cluster:tt Agent $agent:tt Internal $internal:tt) => {
        service!(Cluster cluster_client $cluster);
        service! {
            Agent agent_client $agent

            type WatchReplicasStream = WatchStream<v1::ReplicaAssignments>;
            type WatchGatewayStream = WatchStream<v1::GatewayView>;

            async fn watch_replicas(
                &self,
                request: Request<v1::WatchReplicasRequest>,
            ) -> Result<Response<Self::WatchReplicasStream>, Status> {
                watch_replicas(&self.0, request.get_ref()).map(Response::new)
            }

            async fn watch_gateway(
                &self,
                request: Request<v1::WatchGatewayRequest>,
            ) -> Result<Response<Self::WatchGatewayStream>, Status> {
                watch_gateway(&self.0, request.into_inner()).map(Response::new)
            }
        }
    };
}

quoin_cluster_manager::requests!(services);

fn watch_replicas(
    api: &Arc<Api>,
    request: &v1::WatchReplicasRequest,
) -> Result<WatchStream<v1::ReplicaAssignments>, Status> {
    let disk = DiskId::from_slice(&request.disk)
        .ok_or_else(|| Status::invalid_argument("a disk's id has 16 bytes"))?;
    let mut stream = NodeWatch::new(NodeId(request.node), disk, request.differences);
    Ok(watch(api, move |state| stream.next(state)))
}

fn watch_gateway(
    api: &Arc<Api>,
    request: v1::WatchGatewayRequest,
) -> Result<WatchStream<v1::GatewayView>, Status> {
    check_member_name(&request.gateway, "a gateway").map_err(|refusal| to_status(refusal.into()))?;
    let mut stream = GatewayWatch::new(GatewayId(request.gateway), request.differences);
    Ok(watch(api, move |state| stream.next(state)))
}
