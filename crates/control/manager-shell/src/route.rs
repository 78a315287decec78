//! Answers each call here if this member leads, otherwise at the leader. Without a leader the call waits for a while,
//! because an election takes seconds and clients should not notice it.

use crate::audit;
use crate::callers::{Asker, CALLER};
use crate::channels::Channels;
use crate::driver::Handle;
use crate::signer::Signer;
use quoin_cluster::{RefusalKind, RequestId};
use quoin_cluster_manager::alert_claims::AlertClaims;
use quoin_cluster_manager::member::{self, Answer, Method, Refused, Reply, address_of};
use quoin_cluster_manager::shared::Shared;
use quoin_identity::Voucher;
use quoin_rpc::{REQUEST_ID, Refusal, headers, is_unfinished, is_unreachable, unfinished};
use quoin_types::hex;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Response, Status};

/// Every call is answered within this time. It is less than the five seconds that `quoin_rpc` waits, so that a
/// client gets an answer, and not its own time-out.
const ANSWER_WITHIN: Duration = Duration::from_millis(4500);
/// The leader notices that a call's time is up only at its next tick. A follower waits this much longer for its reason.
const LEADER_GRACE: Duration = Duration::from_millis(250);
/// How long to wait before looking for a leader again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Set on forwarded calls, to the milliseconds left. Such a call is not forwarded again.
const FORWARDED: &str = "quoin-forwarded-budget-ms";

/// A call to the leader. All methods have this type, so that their routing is compiled only once.
type Forwarded = Pin<Box<dyn Future<Output = Result<Response<Reply>, Status>> + Send>>;
/// Forwards a request with these headers.
type Forward<'a> = dyn Fn(Channel, MetadataMap) -> Forwarded + Sync + 'a;

/// What every service needs.
pub(crate) struct Api {
    pub(crate) shared: Arc<Shared>,
    pub(crate) member: Handle,
    pub(crate) channels: Channels,
    pub(crate) signer: Signer,
    pub(crate) voucher: Option<Arc<dyn Voucher>>,
    pub(crate) alert_claims: Mutex<AlertClaims>,
    /// The configured addresses of the managers.
    pub(crate) peers: BTreeMap<u64, String>,
    /// Cancelled when this member stops, or is dropped.
    pub(crate) ended: CancellationToken,
}

/// What all attempts of one call share.
#[derive(Clone, Copy, Debug)]
struct Attempts<'a> {
    asker: &'a Asker,
    request: RequestId,
    deadline: Instant,
}

impl Api {
    /// Answers `request` here if this member leads, otherwise with `there` at the leader. Tries again if leadership
    /// changes on the way, until the time is up.
    pub(crate) async fn route<Q: Method + Clone + Sync>(
        &self,
        request: Request<Q>,
        there: fn(Channel, Request<Q>) -> Forwarded,
    ) -> Result<Response<Q::Reply>, Status> {
        let message = request.get_ref().clone();
        let there = |channel, headers| {
            there(channel, Request::from_parts(headers, Extensions::new(), message.clone()))
        };
        let (metadata, reply, extensions) =
            self.route_any(request.map(Into::into), &there).await?.into_parts();
        let reply = Q::reply(reply).ok_or_else(|| Status::internal("the reply to another request"))?;
        Ok(Response::from_parts(metadata, reply, extensions))
    }

    async fn route_any(
        &self,
        request: Request<member::Request>,
        there: &Forward<'_>,
    ) -> Result<Response<Reply>, Status> {
        let asker = Asker::of(&request).clone();
        let (metadata, _, message) = request.into_parts();
        let forwarded = forwarded_budget(&metadata);
        let call = Attempts {
            asker: &asker,
            request: request_id(&metadata)?,
            deadline: Instant::now() + forwarded.unwrap_or(ANSWER_WITHIN).min(ANSWER_WITHIN),
        };
        // Even without a leader, the member answers some requests and learns from others.
        let has_leader = self.shared.leadership.borrow().leader.is_some();
        if !has_leader && let Some(answer) = self.ask(call, &message).await {
            return answer;
        }
        loop {
            if self.leads() {
                if let Some(answer) = self.ask(call, &message).await {
                    return answer;
                }
            } else if forwarded.is_some() && !self.shared.leadership.borrow().is_own() {
                return Err(Status::unavailable("this manager is not the leader"));
            } else if let Some(answer) = self.forward(call, there).await {
                return answer;
            }
            self.wait_for_leader(call.deadline).await?;
        }
    }

    /// Whether this member leads an initialised cluster.
    pub(crate) fn leads(&self) -> bool {
        let leading = self.shared.leadership.borrow().leading && !self.ended.is_cancelled();
        leading && self.shared.state().is_raised()
    }

    /// Asks the leader. `None` if it did not answer, or lost leadership on the way.
    async fn forward(
        &self,
        call: Attempts<'_>,
        there: &Forward<'_>,
    ) -> Option<Result<Response<Reply>, Status>> {
        let mut leadership = self.shared.leadership.subscribe();
        let leader = leadership.borrow_and_update().leader?;
        let address = address_of(leader, &self.shared.state(), &self.peers)?;
        let channel = self.channels.to(&address)?;
        let left = call.deadline.saturating_duration_since(Instant::now());
        let other_leader = leadership.wait_for(|now| now.leader != Some(leader));
        let answer = tokio::select! {
            answer = there(channel, forwarding_headers(call, left)) => answer,
            _ = other_leader => return None,
            () = tokio::time::sleep_until(call.deadline + LEADER_GRACE) => return None,
        };
        match answer {
            Err(status) if is_unreachable(&status) && !is_unfinished(&status) => None,
            answer => Some(answer),
        }
    }

    async fn wait_for_leader(&self, deadline: Instant) -> Result<(), Status> {
        if is_over(deadline) {
            let hint = "a majority of them must be running and must reach each other";
            return Err(unavailable("no_leader", "the cluster managers have no leader that answers", hint));
        }
        let mut leadership = self.shared.leadership.subscribe();
        tokio::select! {
            () = self.ended.cancelled() => Err(Status::unavailable("this manager is stopping")),
            _ = leadership.changed() => Ok(()),
            () = tokio::time::sleep(LOOK_AGAIN) => Ok(()),
        }
    }

    /// Asks this member. `None` if it does not lead, or lost leadership on the way.
    async fn ask(
        &self,
        call: Attempts<'_>,
        request: &member::Request,
    ) -> Option<Result<Response<Reply>, Status>> {
        let left = call.deadline.saturating_duration_since(Instant::now());
        let entry = audit::Entry::new(call.asker, request, &self.shared);
        let answer = self.member.ask(call.request, call.asker.caller.clone(), left, request.clone()).await;
        entry.log(&answer);
        match answer {
            Answer::Reply(mut reply) => {
                Some(match self.signer.complete(&call.asker.caller, request, &mut reply) {
                    Ok(()) => Ok(Response::new(reply)),
                    Err(error) => Err(Status::internal(error.to_string())),
                })
            }
            Answer::Refused(refused) => Some(Err(to_status(refused))),
            Answer::TryAgain { leader: Some(_) } if is_over(call.deadline) && self.leads() => {
                Some(Err(unfinished()))
            }
            Answer::TryAgain { .. } => None,
        }
    }
}

/// Whether too little time is left for another attempt.
fn is_over(deadline: Instant) -> bool {
    Instant::now() + LOOK_AGAIN >= deadline
}

/// A refusal as a status.
pub(crate) fn to_status(Refused { kind, code, message, hint, .. }: Refused) -> Status {
    Refusal { code: code.to_owned(), message, hint }.into_status(match kind {
        RefusalKind::Invalid => Code::InvalidArgument,
        RefusalKind::NotFound => Code::NotFound,
        RefusalKind::AlreadyExists => Code::AlreadyExists,
        RefusalKind::Precondition => Code::FailedPrecondition,
        RefusalKind::Exhausted => Code::ResourceExhausted,
        RefusalKind::Stale => Code::Aborted,
        RefusalKind::Unauthenticated => Code::Unauthenticated,
        RefusalKind::Denied => Code::PermissionDenied,
    })
}

/// The status that sends clients of every version on to the next manager.
pub(crate) fn unavailable(code: &str, message: &str, hint: &str) -> Status {
    let [code, message, hint] = [code, message, hint].map(str::to_owned);
    Refusal { code, message, hint }.into_status(Code::Unavailable)
}

/// A fresh random id.
fn random_16() -> Result<[u8; 16], Status> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| Status::internal(format!("no random bytes: {error}")))?;
    Ok(bytes)
}

fn request_id(metadata: &MetadataMap) -> Result<RequestId, Status> {
    let given = metadata.get(REQUEST_ID).and_then(|value| value.to_str().ok());
    match given.map(hex::decode_16) {
        Some(Ok(id)) => Ok(RequestId(id)),
        Some(Err(_)) => Err(Status::invalid_argument("quoin-request-id must be 32 hexadecimal digits")),
        None => random_16().map(RequestId),
    }
}

fn forwarded_budget(metadata: &MetadataMap) -> Option<Duration> {
    let value = metadata.get(FORWARDED)?.to_str().ok()?;
    value.parse().ok().map(Duration::from_millis)
}

fn forwarding_headers(call: Attempts<'_>, left: Duration) -> MetadataMap {
    let mut caller = Default::default();
    headers::put(&mut caller, CALLER, &call.asker.to_message());
    let mut metadata = MetadataMap::from_headers(caller);
    if let Ok(value) = MetadataValue::try_from(hex::encode(&call.request.0)) {
        metadata.insert(REQUEST_ID, value);
    }
    let left = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    metadata.insert(FORWARDED, MetadataValue::from(left));
    metadata
}
