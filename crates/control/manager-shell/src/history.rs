//! Names this manager's history in every response, and learns from requests whether it is abandoned (rule C7).

use crate::callers::Asker;
use crate::route::{Api, unavailable};
use quoin_api::v1;
use quoin_cluster_manager::shared::{ABANDONED, ABANDONED_HINT};
use quoin_rpc::headers::{self, ANSWERER, HISTORY};
use quoin_service::refusals;
use quoin_types::identity::Role;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;

/// A service for clients, with the check of histories around each call.
#[derive(Clone)]
pub(crate) struct WithHistory<S> {
    service: S,
    api: Arc<Api>,
}

impl<S> WithHistory<S> {
    pub(crate) fn new(service: S, api: &Arc<Api>) -> Self {
        Self { service, api: api.clone() }
    }
}

impl<S: NamedService> NamedService for WithHistory<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for WithHistory<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Response<Body>, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let api = self.api.clone();
        if let Some(history) = headers::get(request.headers_mut(), HISTORY)
            && api.shared.is_news(&history)
            && is_believed(&api, &history, request.extensions().get())
            && api.shared.hear_of(history)
        {
            api.member.wake();
        }
        let answer = (!api.shared.is_abandoned()).then(|| self.service.call(request));
        Box::pin(async move {
            let mut response = match answer {
                Some(answer) => answer.await?,
                None => unavailable("history_abandoned", ABANDONED, ABANDONED_HINT).into_http(),
            };
            // A forwarded answer has the leader's header.
            if !response.headers().contains_key(ANSWERER) {
                headers::put(response.headers_mut(), ANSWERER, &answerer(&api));
            }
            Ok(response)
        })
    }
}

/// A later history stops this manager for good. So in a secure cluster it needs a proof, and a caller that has more than a
/// view: anybody who has seen the proof of a drill could repeat it.
fn is_believed(api: &Api, history: &v1::History, asker: Option<&Asker>) -> bool {
    let security = &api.signer.security;
    if !security.is_required() {
        return true;
    }
    let is_member = |asker: &&Asker| asker.caller.principal().is_some_and(|who| who.role != Role::ReadOnly);
    let Some(asker) = asker.filter(is_member) else { return false };
    let verified = security.trust().verify_history(history);
    if let Err(error) = &verified {
        let message = format!("its claim that the managers were recovered is ignored: {error}");
        refusals::record("unproven_recovery", asker, &message);
    }
    verified.is_ok()
}

fn answerer(api: &Api) -> v1::Answerer {
    // A follower's list of members may be behind.
    let leads = api.leads();
    let state = api.shared.state();
    let addresses = state.managers().values().map(|manager| &manager.address);
    let members = addresses.filter(|address| leads && !address.is_empty()).cloned().collect();
    v1::Answerer { history: state.ranked_history().map(|history| api.signer.prove(history)), members }
}
