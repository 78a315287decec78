//! Answers each call here if this member leads, otherwise at the leader. Without a leader the call waits for a while,
//! because an election takes seconds and clients should not notice it.

use crate::channels::Channels;
use crate::driver::Handle;
use crate::failure::{Failure, with_hint};
use crate::versions::Versions;
use quoin_cluster::RequestId;
use quoin_cluster_manager::member::{Answer, Current, OtherReply, Reply, Request as Asked};
use quoin_cluster_manager::shared::Shared;
use quoin_rpc::REQUEST_ID;
use quoin_types::hex;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

/// Every call is answered within this time. It is less than the five seconds that `quoin_rpc` waits, so that a
/// client gets an answer, and not its own time-out.
const ANSWER_WITHIN: Duration = Duration::from_millis(4500);
/// How long to wait before looking for a leader again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Ticks of silence after which another member counts as unreachable.
pub(crate) const MEMBER_SILENCE_TICKS: u32 = 10;
/// Set on forwarded calls, to the milliseconds left. Such a call is not forwarded again.
const FORWARDED: &str = "quoin-forwarded-budget-ms";

/// What every service needs.
pub(crate) struct Api {
    pub(crate) shared: Arc<Shared>,
    pub(crate) member: Handle,
    pub(crate) channels: Channels,
    pub(crate) versions: Versions,
    /// The configured addresses of the managers.
    pub(crate) peers: BTreeMap<u64, String>,
    pub(crate) tick: Duration,
    /// Cancelled when this member stops, or is dropped.
    pub(crate) ended: CancellationToken,
}

/// A call, as the leader handles it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) request: RequestId,
    pub(crate) deadline: Instant,
}

impl Api {
    /// Answers `request` with `here` if this member leads, otherwise with `there` at the leader. Tries again if
    /// leadership changes on the way, until the time is up.
    pub(crate) async fn route<Q, A, H, HF, T, TF>(
        self: &Arc<Self>,
        request: Request<Q>,
        here: H,
        there: T,
    ) -> Result<Response<A>, Status>
    where
        Q: Clone,
        H: Fn(Arc<Self>, Call, Q) -> HF,
        HF: Future<Output = Result<A, Failure>>,
        T: Fn(Channel, Request<Q>) -> TF,
        TF: Future<Output = Result<Response<A>, Status>>,
    {
        let (metadata, _, message) = request.into_parts();
        let forwarded = forwarded_budget(&metadata);
        let call = Call {
            request: request_id(&metadata)?,
            deadline: Instant::now() + forwarded.unwrap_or(ANSWER_WITHIN).min(ANSWER_WITHIN),
        };
        loop {
            if self.leads() {
                match here(self.clone(), call, message.clone()).await {
                    Ok(answer) => return Ok(Response::new(answer)),
                    Err(Failure::Status(status)) => return Err(status),
                    Err(Failure::TryAgain) => {}
                }
            } else if forwarded.is_some() && !self.shared.leadership.borrow().is_own() {
                return Err(Status::unavailable("this member does not lead"));
            } else if let Some(answer) = self.forward(call, &message, &there).await {
                return answer;
            }
            self.wait_for_leader(call.deadline).await?;
        }
    }

    /// Whether this member leads an initialised cluster.
    pub(crate) fn leads(&self) -> bool {
        let leading = self.shared.leadership.borrow().leading && !self.ended.is_cancelled();
        leading && self.shared.state().cluster_id().is_some()
    }

    /// A member's address, by its member id.
    pub(crate) fn address_of(&self, member: u64) -> Option<String> {
        let state = self.shared.state();
        let registered = state.managers().get(&member);
        // The configured address is used if the state has only that of the founding (before format 5), or none yet
        // because this member has just heard of its leader.
        let registered =
            registered.filter(|manager| manager.directory.is_some() || !self.peers.contains_key(&member));
        registered.map(|manager| manager.address.clone()).or_else(|| self.peers.get(&member).cloned())
    }

    /// Asks the leader. `None` if it did not answer, or lost leadership on the way.
    async fn forward<Q, A, T, TF>(
        &self,
        call: Call,
        message: &Q,
        there: &T,
    ) -> Option<Result<Response<A>, Status>>
    where
        Q: Clone,
        T: Fn(Channel, Request<Q>) -> TF,
        TF: Future<Output = Result<Response<A>, Status>>,
    {
        let mut leadership = self.shared.leadership.subscribe();
        let leader = leadership.borrow_and_update().leader?;
        let channel = self.channels.to(&self.address_of(leader)?)?;
        let mut request = Request::new(message.clone());
        let left = call.deadline.saturating_duration_since(Instant::now());
        mark_forwarded(request.metadata_mut(), call.request, left);
        let other_leader = leadership.wait_for(|now| now.leader != Some(leader));
        let answer = tokio::select! {
            answer = there(channel, request) => answer,
            _ = other_leader => return None,
            () = tokio::time::sleep_until(call.deadline) => return None,
        };
        match answer {
            Err(status) if is_retryable(&status) => None,
            answer => Some(answer),
        }
    }

    async fn wait_for_leader(&self, deadline: Instant) -> Result<(), Status> {
        if Instant::now() + LOOK_AGAIN >= deadline {
            return Err(Status::unavailable(with_hint(
                "the cluster managers have no leader that answers",
                "a majority of them must be running and must reach each other",
            )));
        }
        let mut leadership = self.shared.leadership.subscribe();
        tokio::select! {
            () = self.ended.cancelled() => Err(Status::unavailable("this member is stopping")),
            _ = leadership.changed() => Ok(()),
            () = tokio::time::sleep(LOOK_AGAIN) => Ok(()),
        }
    }

    /// Asks the member under the call's request id, within the call's time.
    pub(crate) async fn ask<R>(&self, call: Call, request: Asked) -> Result<R, Failure>
    where
        R: TryFrom<Reply, Error = OtherReply>,
    {
        let left = call.deadline.saturating_duration_since(Instant::now());
        match self.member.ask(call.request, left, request).await {
            Answer::Reply(reply) => {
                R::try_from(reply).map_err(|_| Status::internal("the reply to another request").into())
            }
            Answer::Refused(refused) => Err(refused.into()),
            Answer::TryAgain { .. } => Err(Failure::TryAgain),
        }
    }

    /// Waits until this member has applied everything that was committed when the call came. Reading is linearizable
    /// then.
    pub(crate) async fn read_barrier(&self, call: Call) -> Result<(), Failure> {
        self.ask::<Current>(call, Asked::Read).await.map(drop)
    }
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

fn mark_forwarded(metadata: &mut MetadataMap, request: RequestId, left: Duration) {
    if let Ok(value) = MetadataValue::try_from(hex::encode(&request.0)) {
        metadata.insert(REQUEST_ID, value);
    }
    let left = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    metadata.insert(FORWARDED, MetadataValue::from(left));
}

/// Whether the leader may not have answered by itself, because it is gone or no longer leads. A status that was made on
/// this side has a source, whatever its code (a connection that breaks during a call is `Internal`). One that came over
/// the network has none.
fn is_retryable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded)
        || std::error::Error::source(status).is_some()
}
