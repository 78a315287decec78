//! Tells the leader about gateways that call with a revoked certificate, so that `quoin status` can name them.
//!
//! Their calls are refused by whichever manager they reach, and one that was away for long may not know the leader. So
//! that manager sends a heartbeat in the gateway's name, which the leader refuses too. Nothing of the call is passed on.

use crate::callers::Asker;
use crate::route::Api;
use crate::services::Services;
use quoin_api::v1;
use quoin_identity::{Origin, Untrusted};
use quoin_rpc::Agent;
use quoin_rpc::connections::Visitor;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::{Service, http};

/// How often the leader hears of one gateway, however often that calls. A new leader knows of it after this time.
const TELL_EVERY: Duration = Duration::from_secs(3);

/// A service whose callers are looked at before it refuses them.
#[derive(Clone)]
pub(crate) struct NoticingRevoked<S> {
    service: S,
    api: Arc<Api>,
    /// Those that the leader has just been told about. Only names that the cluster has revoked get in.
    told: Arc<Mutex<BTreeSet<Principal>>>,
}

impl<S> NoticingRevoked<S> {
    pub(crate) fn new(service: S, api: &Arc<Api>) -> Self {
        Self { service, api: api.clone(), told: Arc::default() }
    }

    fn tell_leader(&self, gateway: Principal, visitor: &Visitor) {
        if !self.told.lock().unwrap_or_else(PoisonError::into_inner).insert(gateway.clone()) {
            return;
        }
        // It names no gateway, so no leader accepts it.
        let mut heartbeat = tonic::Request::new(v1::GatewayHeartbeatRequest::default());
        heartbeat.extensions_mut().insert(Asker::revoked(gateway.clone(), visitor));
        let (services, told) = (Services(self.api.clone()), self.told.clone());
        tokio::spawn(async move {
            drop(services.gateway_heartbeat(heartbeat).await);
            drop(services);
            tokio::time::sleep(TELL_EVERY).await;
            told.lock().unwrap_or_else(PoisonError::into_inner).remove(&gateway);
        });
    }
}

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for NoticingRevoked<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> S::Future {
        // Commands on the gateway's machine use its certificate too, but only the gateway calls this service.
        if let Some(visitor) = request.extensions().get::<Arc<Visitor>>()
            && let Origin::Untrusted(Untrusted::Revoked(name)) = &visitor.origin
            && request.uri().path().starts_with("/quoin.v1.Agent/")
            && let Ok(gateway @ Principal { role: Role::Gateway, .. }) = name.parse()
        {
            self.tell_leader(gateway, visitor);
        }
        self.service.call(request)
    }
}
