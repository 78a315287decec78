//! The `Cluster` service for people and tools, the `Agent` service for storage nodes and gateways, and the `Identity`
//! service for all who join. Every member offers them. The methods of the first two are generated from the table of
//! requests, except for the streams and for what each manager answers by itself.

use crate::callers::{self, Asker};
use crate::route::{Api, to_status};
use crate::run::RunError;
use crate::watch::{WatchStream, watch};
use crate::{ports, usage};
use quoin_api::v1;
use quoin_cluster::rules::check_member_name;
use quoin_cluster_manager::member::{Refused, Reply};
use quoin_cluster_manager::watch::{GatewayWatch, NodeWatch, TrustWatch};
use quoin_identity::Error;
use quoin_rpc::{Agent, Cluster, Identity, IdentityClient, Refusal, agent_client, cluster_client};
use quoin_service::refusals;
use quoin_types::{DiskId, GatewayId, NodeId};
use std::sync::{Arc, PoisonError};
use tonic::{Code, Request, Response, Status};

/// The three services.
pub(crate) struct Services(pub(crate) Arc<Api>);

/// How a method is called at the leader.
macro_rules! forward {
    ($client:path, $method:ident, $name:ident) => {
        |channel, request| {
            Box::pin(async move { Ok($client(channel).$method(request).await?.map(Reply::$name)) })
        }
    };
}

/// Implements one service. Each method is answered here or at the leader.
macro_rules! service {
    (
        $service:ident $client:ident
        { $($method:ident $name:ident($request:ty) -> $reply:ty = $handler:path, $audience:ident, $effect:ident;)* }
        $($streams:tt)*
    ) => {
        #[tonic::async_trait]
        impl $service for Services {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$reply>, Status> {
                self.0.route(request, forward!($client, $method, $name)).await
            })*

            $($streams)*
        }
    };
}

macro_rules! services {
    (Cluster $cluster:tt Agent $agent:tt Identity $identity:tt Internal $internal:tt) => {
        service! {
            Cluster cluster_client $cluster

            async fn get_usage(
                &self,
                request: Request<v1::GetUsageRequest>,
            ) -> Result<Response<v1::Usage>, Status> {
                usage::answer(&self.0, request.into_inner()).map(Response::new)
            }

            async fn claim_alerts(
                &self,
                request: Request<v1::ClaimAlertsRequest>,
            ) -> Result<Response<v1::ClaimAlertsReply>, Status> {
                let mut claims = self.0.alert_claims.lock().unwrap_or_else(PoisonError::into_inner);
                claims.answer(request.into_inner(), quoin_os::clock::now()).map(Response::new).map_err(to_status)
            }

            async fn try_ports(
                &self,
                request: Request<v1::TryPortsRequest>,
            ) -> Result<Response<v1::TryPortsReply>, Status> {
                ports::answer(self, request).await.map(Response::new)
            }

            async fn hand_authority(
                &self,
                request: Request<v1::HandAuthorityRequest>,
            ) -> Result<Response<v1::HandAuthorityReply>, Status> {
                hand_authority(&self.0, Asker::of(&request), &request.get_ref().file).await.map(Response::new)
            }

            async fn describe_manager(
                &self,
                _: Request<v1::DescribeManagerRequest>,
            ) -> Result<Response<v1::MemberDescription>, Status> {
                let described = tokio::task::spawn_blocking(quoin_rpc::describe_process).await;
                described.map(Response::new).map_err(|error| Status::internal(error.to_string()))
            }
        }
        service! {
            Agent agent_client $agent

            type WatchReplicasStream = WatchStream<v1::ReplicaAssignments>;
            type WatchGatewayStream = WatchStream<v1::GatewayView>;

            async fn watch_replicas(
                &self,
                request: Request<v1::WatchReplicasRequest>,
            ) -> Result<Response<Self::WatchReplicasStream>, Status> {
                watch_replicas(&self.0, Asker::of(&request), request.get_ref()).map(Response::new)
            }

            async fn watch_gateway(
                &self,
                request: Request<v1::WatchGatewayRequest>,
            ) -> Result<Response<Self::WatchGatewayStream>, Status> {
                watch_gateway(&self.0, Asker::of(&request), request.get_ref()).map(Response::new)
            }
        }
    };
}

quoin_cluster_manager::requests!(services);

#[tonic::async_trait]
impl Identity for Services {
    type WatchTrustStream = WatchStream<v1::Trust>;

    async fn join(&self, mut request: Request<v1::JoinRequest>) -> Result<Response<v1::Issued>, Status> {
        let vouched = callers::vouch(self.0.voucher.as_deref(), &mut request).await;
        match &vouched {
            // Without a secret the leader refuses it too, and so can show it in the status.
            Err(status) if status.code() == Code::PermissionDenied => request.get_mut().secret.clear(),
            Err(status) => return Err(status.clone()),
            Ok(()) => {}
        }
        let joined = self.0.route(request, forward!(IdentityClient::new, join, Join)).await;
        vouched.and(joined)
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::Issued>, Status> {
        self.0.route(request, forward!(IdentityClient::new, renew, Renew)).await
    }

    async fn watch_trust(
        &self,
        _: Request<v1::WatchTrustRequest>,
    ) -> Result<Response<Self::WatchTrustStream>, Status> {
        let mut stream = TrustWatch::default();
        Ok(Response::new(watch(&self.0, move |state| stream.next(state))))
    }
}

async fn hand_authority(api: &Api, asker: &Asker, file: &[u8]) -> Result<v1::HandAuthorityReply, Status> {
    let refused = |error: RunError| {
        let hint = "give the manager a lasting file that it may write, or add a new CA to `ca` on every manager yourself";
        let hint = if matches!(error, RunError::Authority(Error::File { .. })) {
            hint
        } else {
            "see `quoin status`"
        };
        let (code, message) = ("ca_not_stored".to_owned(), error.to_string());
        Refusal { code, message, hint: hint.to_owned() }.into_status(Code::FailedPrecondition)
    };
    if !file.is_empty() {
        api.signer.add(file, &api.shared.state()).map_err(refused)?;
        tracing::info!(caller = %asker, "stored the next CA");
        api.member.set_authorities(api.signer.authorities()).await;
    }
    api.signer.describe(&api.shared.state()).map_err(|error| refused(error.into()))
}

fn refuse_watch(asker: &Asker) -> impl FnOnce(Refused) -> Status {
    move |refused| {
        refusals::record(refused.code, asker, format_args!("a watch: {}", refused.message));
        to_status(refused)
    }
}

fn watch_replicas(
    api: &Arc<Api>,
    asker: &Asker,
    request: &v1::WatchReplicasRequest,
) -> Result<WatchStream<v1::ReplicaAssignments>, Status> {
    asker.caller.may_watch_node(NodeId(request.node), &api.shared.state()).map_err(refuse_watch(asker))?;
    let disk = DiskId::from_slice(&request.disk)
        .ok_or_else(|| Status::invalid_argument("a disk's id has 16 bytes"))?;
    let mut stream = NodeWatch::new(NodeId(request.node), disk, request.differences);
    Ok(watch(api, move |state| stream.next(state)))
}

fn watch_gateway(
    api: &Arc<Api>,
    asker: &Asker,
    request: &v1::WatchGatewayRequest,
) -> Result<WatchStream<v1::GatewayView>, Status> {
    check_member_name(&request.gateway, "a gateway").map_err(|refusal| to_status(refusal.into()))?;
    asker.caller.may_watch_gateway(&request.gateway).map_err(refuse_watch(asker))?;
    let (mut stream, own) =
        (GatewayWatch::new(GatewayId(request.gateway.clone()), request.differences), api.clone());
    let caller = asker.caller.clone();
    Ok(watch(api, move |state| {
        // The grants are for the present holder of the name.
        let mut view = stream.next(state).filter(|_| !caller.is_superseded(state))?;
        for volume in &mut view.volumes {
            if let Err(error) = own.signer.grant(&view.cluster_id, volume) {
                tracing::error!(%error, volume = volume.name, "cannot sign a grant");
            }
        }
        Some(view)
    }))
}
