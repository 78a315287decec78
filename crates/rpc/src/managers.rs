//! Calls to the cluster managers.
//!
//! Any manager serves any request (it forwards to the leader), so a client only needs one that is alive. [`Managers`]
//! remembers the last one that worked, and moves on to the next when a call fails for want of a connection.

use crate::{AgentClient, ClusterClient, RequestId};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quoin_api::v1::{HeartbeatReply, ListVolumesRequest, Volume};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one call may take before another manager is tried. Does not apply to watch streams.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// See [`Managers::call`].
const ASK_NEXT_AFTER: Duration = Duration::from_millis(500);
/// The longest reply that is accepted. `quoin status` has the longest: about 0.4 KiB for each volume of three copies,
/// and 0.1 KiB for each further copy of a segment.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;
/// The longest request that a manager accepts from anybody who reaches it. Reports of gateways are the longest: about
/// 30 bytes for each copy of a segment.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;
/// How many heartbeats avoid a leader that left one unanswered.
const SHUNNED_FOR: usize = 30;

/// A client for one manager's service for operators and tools.
pub fn cluster_client(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// A client for one manager's service for storage nodes and gateways.
pub fn agent_client(channel: Channel) -> AgentClient<Channel> {
    AgentClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// A client for one attempt of one request. It adds the request's id.
pub type Attempt = ClusterClient<InterceptedService<Channel, RequestId>>;

/// The same for the service that storage nodes and gateways use.
pub type AgentAttempt = AgentClient<InterceptedService<Channel, RequestId>>;

/// A client of all managers of one cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Managers {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    addresses: Vec<String>,
    calls: Vec<Channel>,
    streams: Vec<Channel>,
    current: AtomicUsize,
    /// The index of the manager that gets the heartbeats: the leader, once one was answered.
    heartbeats: AtomicUsize,
    /// The last manager that did not answer a heartbeat in time, and how many more heartbeats avoid it even if it
    /// leads: it may be unreachable from here alone.
    shunned: AtomicUsize,
    shunned_for: AtomicUsize,
}

/// The address is not a `host:port`, or no address was given.
#[derive(Debug, thiserror::Error)]
#[error("`{address}` is not the address of a cluster manager: expected host:port")]
pub struct AddressError {
    /// The address as given.
    pub address: String,
}

impl Managers {
    /// Prepares connections to the given `host:port` addresses; connects on first use. Must be called within a tokio
    /// runtime.
    pub fn new(addresses: &[String]) -> Result<Self, AddressError> {
        let mut calls = Vec::with_capacity(addresses.len());
        let mut streams = Vec::with_capacity(addresses.len());
        for address in addresses {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(|_| AddressError { address: address.clone() })?
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(Duration::from_secs(2))
                .keep_alive_timeout(Duration::from_secs(2))
                .keep_alive_while_idle(false)
                .tcp_nodelay(true);
            streams.push(endpoint.connect_lazy());
            calls.push(endpoint.timeout(CALL_TIMEOUT).connect_lazy());
        }
        if calls.is_empty() {
            return Err(AddressError { address: String::new() });
        }
        let [current, heartbeats, shunned, shunned_for] = std::array::from_fn(|_| AtomicUsize::new(0));
        let addresses = addresses.to_vec();
        let inner = Inner { addresses, calls, streams, current, heartbeats, shunned, shunned_for };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The addresses, as given.
    pub fn addresses(&self) -> &[String] {
        &self.inner.addresses
    }

    /// Tries `call` on each manager, at most once, until one is available. `call` makes one request, which is
    /// carried out at most once.
    pub async fn cluster<T, F>(&self, mut call: F) -> Result<T, Status>
    where
        F: AsyncFnMut(Attempt) -> Result<T, Status>,
    {
        let id = RequestId::new()?;
        self.each(&self.inner.current, async |index| call(self.attempt(index, &id)).await).await
    }

    /// Like [`Managers::cluster`], for servers: the future can be sent to another thread. If a manager is slow to answer,
    /// the next one is asked too, because a failover cannot wait to find out that the first was on the dead machine.
    /// Whenever the outcome is not known, the error is `UNAVAILABLE`.
    pub async fn call<Q: Clone, T, F>(
        &self,
        request: Q,
        method: impl Fn(Attempt, Q) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let id = RequestId::new()?;
        let (first, count) = (self.inner.current.load(Ordering::Relaxed), self.inner.calls.len());
        let (mut unasked, mut attempts) = (first..first + count, FuturesUnordered::new());
        loop {
            if let Some(index) = unasked.next().map(|index| index % count) {
                let attempt = method(self.attempt(index, &id), request.clone());
                attempts.push(async move { (index, attempt.await) });
            }
            let Ok(Some((index, answer))) = tokio::time::timeout(ASK_NEXT_AFTER, attempts.next()).await
            else {
                continue;
            };
            match answer {
                Err(status) if is_unreachable(&status) => {
                    if unasked.is_empty() && attempts.is_empty() {
                        return Err(Status::unavailable(format!(
                            "no cluster manager answers: {}",
                            status.message()
                        )));
                    }
                }
                answer => {
                    self.inner.current.store(index, Ordering::Relaxed);
                    return answer.map(Response::into_inner);
                }
            }
        }
    }

    fn attempt(&self, index: usize, id: &RequestId) -> Attempt {
        ClusterClient::with_interceptor(self.inner.calls[index].clone(), id.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Passes each volume that is asked for to `take`, page by page. Older managers send all volumes, with their
    /// segments, whatever was asked.
    pub async fn each_volume(
        &self,
        asked: ListVolumesRequest,
        mut take: impl FnMut(Volume),
    ) -> Result<(), Status> {
        let mut request = ListVolumesRequest { page_size: u32::MAX, ..asked };
        loop {
            let page =
                self.cluster(async |mut client| client.list_volumes(request).await).await?.into_inner();
            page.volumes.into_iter().filter(|volume| volume.id > request.after).for_each(&mut take);
            if page.next <= request.after {
                return Ok(());
            }
            request.after = page.next;
        }
    }

    /// Like [`Managers::cluster`], for the service that storage nodes and gateways use.
    pub async fn agent<T, F>(&self, mut call: F) -> Result<T, Status>
    where
        F: AsyncFnMut(AgentAttempt) -> Result<T, Status>,
    {
        let id = RequestId::new()?;
        self.each(&self.inner.current, async |index| {
            let client = AgentClient::with_interceptor(self.inner.calls[index].clone(), id.clone());
            call(client.max_decoding_message_size(ANSWER_BYTES_MAX)).await
        })
        .await
    }

    /// Like [`Managers::agent`], for heartbeats. They go straight to the leader, which every reply names. Each manager
    /// gets only `limit` to answer: one that forwards to a hung leader would delay the heartbeat until its sender
    /// counts as missing.
    pub async fn heartbeat<F>(&self, limit: Duration, mut call: F) -> Result<HeartbeatReply, Status>
    where
        F: AsyncFnMut(AgentClient<Channel>) -> Result<HeartbeatReply, Status>,
    {
        let Inner { addresses, heartbeats, shunned, shunned_for, .. } = &*self.inner;
        let reply = self.each(heartbeats, async |index| {
            let client = agent_client(self.inner.calls[index].clone());
            match tokio::time::timeout(limit, call(client)).await {
                Ok(answer) => answer,
                Err(_) => {
                    shunned.store(index, Ordering::Relaxed);
                    shunned_for.store(SHUNNED_FOR, Ordering::Relaxed);
                    Err(Status::deadline_exceeded("the cluster manager did not answer in time"))
                }
            }
        });
        let reply = reply.await?;
        // If the managers know the leader by another address than this client, heartbeats stay with the manager that
        // answered.
        if let Some(leader) = addresses.iter().position(|address| *address == reply.leader) {
            let left = shunned_for.load(Ordering::Relaxed);
            if left > 0 && shunned.load(Ordering::Relaxed) == leader {
                shunned_for.store(left - 1, Ordering::Relaxed);
            } else {
                heartbeats.store(leader, Ordering::Relaxed);
            }
        }
        Ok(reply)
    }

    /// Like [`Managers::agent`], without a time limit: for opening watch streams.
    pub async fn agent_stream<T, F>(&self, mut call: F) -> Result<T, Status>
    where
        F: AsyncFnMut(AgentClient<Channel>) -> Result<T, Status>,
    {
        let current = &self.inner.current;
        self.each(current, async |index| call(agent_client(self.inner.streams[index].clone())).await).await
    }

    async fn each<T>(
        &self,
        current: &AtomicUsize,
        mut call: impl AsyncFnMut(usize) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let count = self.inner.addresses.len();
        let mut last = Status::unavailable("no cluster manager answers");
        for _ in 0..count {
            let index = current.load(Ordering::Relaxed) % count;
            match call(index).await {
                Err(status) if is_unreachable(&status) => {
                    last = status;
                    let next = (index + 1) % count;
                    let _ = current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
                }
                answer => return answer,
            }
        }
        Err(last)
    }
}

/// Calls a method of the managers with [`Managers::call`].
#[macro_export]
macro_rules! ask {
    ($managers:expr, $method:ident, $request:expr) => {
        $managers.call($request, |mut client, request| async move { client.$method(request).await })
    };
}

/// Whether to try another manager: the call did not reach this one, or broke on the way, or this one could not reach
/// its leader. A status that was made here for a broken connection has a source; one sent by a manager has none.
pub fn is_unreachable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || std::error::Error::source(status).is_some()
}
