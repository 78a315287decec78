//! Calls to the cluster managers.
//!
//! Any manager serves any request (it forwards to the leader), so a client only needs one that is alive. [`Managers`]
//! remembers the last one that worked, and moves on to the next when that one cannot be reached or hangs. It learns
//! the present members from their answers, and treats managers of an abandoned history as unavailable (rule C7).

use crate::headers::Link;
use crate::patience::{Patience, until_hung};
use crate::peers::{Peer, Peers, Preferred};
use crate::versions::{OLD_MANAGERS, Versions};
use crate::{AgentClient, ClusterClient, IdentityClient, Refusal, RequestId, is_unfinished};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quoin_api::v1::{
    CheckSharingRequest, HeartbeatReply, ListVolumesRequest, Trust, Volume, WatchTrustRequest,
};
use quoin_disk::Dir;
use quoin_identity::Security;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tonic::metadata::BinaryMetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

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
const DISTRUST: &str = "this process and the cluster managers do not trust each other";
const TOO_OLD: &str = "the cluster managers are too old for this process";

/// A client for one manager's service for operators and tools.
pub fn cluster_client(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// A client for one manager's service for storage nodes and gateways.
pub fn agent_client(channel: Channel) -> AgentClient<Channel> {
    AgentClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// A client for one attempt of one request. It adds the request's id.
pub type Attempt = ClusterClient<InterceptedService<Link, RequestId>>;

/// The same for the service that storage nodes and gateways use.
pub type AgentAttempt = AgentClient<InterceptedService<Link, RequestId>>;

/// The same for the service through which members join.
pub(crate) type IdentityAttempt = IdentityClient<InterceptedService<Link, RequestId>>;

/// A client of all managers of one cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Managers {
    inner: Arc<Inner>,
    delegation: Option<BinaryMetadataValue>,
    is_quiet: bool,
}

#[derive(Debug)]
struct Inner {
    configured: Vec<String>,
    peers: Peers,
    versions: Arc<Versions>,
    current: Preferred,
    /// The manager that gets the heartbeats: the leader, once one was answered.
    heartbeats: Preferred,
    /// The managers that did not answer a heartbeat in time, and how many more heartbeats avoid each while it leads.
    /// This process may be the only one that cannot reach it.
    shunned: Mutex<BTreeMap<String, usize>>,
    /// Why the managers have refused this process, unless one has answered it since.
    refusal: Mutex<Option<Refusal>>,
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
        Self::with(addresses, None)
    }

    /// Like [`Managers::new`], but what is learned about the managers is kept in a directory, for the next process.
    pub fn remembered_in(dir: Arc<dyn Dir>, addresses: &[String]) -> Result<Self, AddressError> {
        Self::with(addresses, Some(dir))
    }

    fn with(addresses: &[String], dir: Option<Arc<dyn Dir>>) -> Result<Self, AddressError> {
        let (configured, peers) = (addresses.to_vec(), Peers::new(addresses, dir)?);
        let (versions, current, heartbeats, shunned, refusal) = Default::default();
        Ok(Self {
            inner: Arc::new(Inner { configured, peers, versions, current, heartbeats, shunned, refusal }),
            delegation: None,
            is_quiet: false,
        })
    }

    /// A client whose requests are made in the name of the person who has signed this delegation.
    #[must_use]
    pub fn on_behalf_of(&self, signed: &[u8]) -> Self {
        let mut delegation = BinaryMetadataValue::from_bytes(signed);
        delegation.set_sensitive(true);
        Self { inner: self.inner.clone(), delegation: Some(delegation), is_quiet: self.is_quiet }
    }

    /// The addresses, as given.
    pub fn addresses(&self) -> &[String] {
        &self.inner.configured
    }

    /// This client's identity. It has none until one is set.
    pub fn security(&self) -> &Security {
        &self.inner.peers.security
    }

    /// Tries `call` on each manager, at most once, until one is available. `call` makes one request, which is
    /// carried out at most once.
    pub async fn cluster<T, F>(&self, call: F) -> Result<T, Status>
    where
        F: AsyncFn(Attempt) -> Result<T, Status>,
    {
        let id = RequestId::new(self.delegation.clone())?;
        self.fail_over(
            &self.inner.current,
            |peer| &peer.calls,
            Patience::UnlessHung,
            |_, link| call(attempt(link, &id)),
        )
        .await
        .map(|(answer, _)| answer)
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
        self.call_slow(Duration::ZERO, request, method).await
    }

    /// Like [`Managers::call`], for a method that may take this long even if the manager is well. Asking the next one
    /// any sooner would make the leader do the work twice.
    pub async fn call_slow<Q: Clone, T, F>(
        &self,
        takes: Duration,
        request: Q,
        method: impl Fn(Attempt, Q) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.race(takes + ASK_NEXT_AFTER, request, |link, id, request| method(attempt(link, id), request))
            .await
    }

    /// Asks the manager at this address, and no other, to describe itself.
    pub async fn describe(&self, address: &str) -> Result<quoin_api::v1::MemberDescription, Status> {
        Ok(self.only(address)?.describe_manager(quoin_api::v1::DescribeManagerRequest {}).await?.into_inner())
    }

    /// A client for one request to the manager at this address, and to no other. Its version is not checked, because that
    /// would wait for the leader.
    pub fn only(&self, address: &str) -> Result<Attempt, Status> {
        let peer = Peer::new(address, self.security())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(attempt(self.inner.peers.link(&peer.calls), &RequestId::new(self.delegation.clone())?))
    }

    /// Like [`Managers::call`], for the service that storage nodes and gateways use.
    pub(crate) async fn call_agent<Q: Clone, T, F>(
        &self,
        request: Q,
        method: impl Fn(AgentAttempt, Q) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.race(ASK_NEXT_AFTER, request, |link, id, request| {
            method(AgentClient::with_interceptor(link, id.clone()), request)
        })
        .await
    }

    /// Like [`Managers::call`], for the service through which members join.
    pub(crate) async fn identity<Q: Clone, T, F>(
        &self,
        request: Q,
        method: impl Fn(IdentityAttempt, Q) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.race(ASK_NEXT_AFTER, request, |link, id, request| method(identity_attempt(link, id), request))
            .await
    }

    async fn race<Q: Clone, T, F>(
        &self,
        ask_next_after: Duration,
        request: Q,
        method: impl Fn(Link, &RequestId, Q) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let id = RequestId::new(self.delegation.clone())?;
        let call = move |_: Arc<Peer>, link: Link| method(link, &id, request.clone());
        match self
            .fail_over(&self.inner.current, |peer| &peer.calls, Patience::For(ask_next_after), call)
            .await
        {
            Err(status) if is_unreachable(&status) && !is_distrust(&status) && !is_unfinished(&status) => {
                Err(Status::unavailable(format!("no cluster manager answers: {}", status.message())))
            }
            answer => answer.map(|(reply, _)| reply.into_inner()),
        }
    }

    /// Passes each volume that is asked for to `take`, page by page.
    pub async fn each_volume(
        &self,
        filter: ListVolumesRequest,
        mut take: impl FnMut(Volume),
    ) -> Result<(), Status> {
        let mut request = ListVolumesRequest { page_size: u32::MAX, ..filter };
        loop {
            let page =
                self.cluster(async |client| crate::pages::volumes(client, request.clone()).await).await?;
            let page = page.into_inner();
            page.volumes.into_iter().for_each(&mut take);
            if page.next <= request.after {
                return Ok(());
            }
            request.after = page.next;
        }
    }

    /// Like [`Managers::cluster`], for the service that storage nodes and gateways use.
    pub async fn agent<T, F>(&self, call: F) -> Result<T, Status>
    where
        F: AsyncFn(AgentAttempt) -> Result<T, Status>,
    {
        let id = RequestId::new(self.delegation.clone())?;
        let ask = |_: Arc<Peer>, link: Link| {
            call(AgentClient::with_interceptor(link, id.clone()).max_decoding_message_size(ANSWER_BYTES_MAX))
        };
        self.fail_over(&self.inner.current, |peer| &peer.calls, Patience::UnlessHung, ask)
            .await
            .map(|(answer, _)| answer)
    }

    /// Like [`Managers::agent`], for heartbeats. They go straight to the leader, which every reply names. Each manager
    /// gets only `limit` to answer: one that forwards to a hung leader would delay the heartbeat until its sender
    /// counts as missing.
    pub async fn heartbeat<F>(&self, limit: Duration, call: F) -> Result<HeartbeatReply, Status>
    where
        F: AsyncFn(AgentClient<Link>) -> Result<HeartbeatReply, Status>,
    {
        let Inner { peers, heartbeats, shunned, .. } = &*self.inner;
        let shunned = || shunned.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = |peer: Arc<Peer>, link: Link| {
            let answer = tokio::time::timeout(limit, call(agent_over(link)));
            async move {
                answer.await.unwrap_or_else(|_| {
                    shunned().insert(peer.address.clone(), SHUNNED_FOR);
                    Err(Status::deadline_exceeded("the cluster manager did not answer in time"))
                })
            }
        };
        let (reply, _) =
            self.fail_over(heartbeats, |peer| &peer.calls, Patience::For(Duration::MAX), ask).await?;
        // The leader's address may not be reachable from here. Unless it is a configured one, heartbeats stay with the
        // manager that answered.
        if peers.is_configured(&reply.leader) {
            match shunned().get_mut(&reply.leader) {
                Some(left @ 1..) => *left -= 1,
                _ => heartbeats.try_first(&reply.leader),
            }
        }
        Ok(reply)
    }

    /// Like [`Managers::agent`], without a time limit: for opening watch streams.
    pub async fn agent_stream<T, F>(&self, call: F) -> Result<Watch<T>, Status>
    where
        F: AsyncFn(AgentClient<Link>) -> Result<Streaming<T>, Status>,
    {
        let (stream, peer) = self
            .fail_over(
                &self.inner.current,
                |peer| &peer.streams,
                Patience::UnlessHung,
                |_, link| call(agent_over(link)),
            )
            .await?;
        Ok(self.watching(stream, &peer))
    }

    /// Opens the stream of the cluster's trust.
    pub(crate) async fn watch_trust(&self) -> Result<Watch<Trust>, Status> {
        let id = RequestId::new(self.delegation.clone())?;
        let open = move |_: Arc<Peer>, link: Link| {
            let mut client = identity_attempt(link, &id);
            async move { client.watch_trust(WatchTrustRequest {}).await }
        };
        let (reply, peer) = self
            .fail_over(&self.inner.current, |peer| &peer.calls, Patience::For(ASK_NEXT_AFTER), open)
            .await?;
        Ok(self.watching(reply.into_inner(), &peer))
    }

    fn watching<T>(&self, stream: Streaming<T>, sender: &Peer) -> Watch<T> {
        let history_changes = Box::pin(self.inner.peers.history_changes());
        Watch { managers: self.clone(), address: sender.address.clone(), stream, history_changes }
    }

    /// Turns from a manager to the one that answers the heartbeats, which reaches the leader, or else to the next.
    fn turn_from(&self, address: &str) {
        let Inner { peers, current, heartbeats, .. } = &*self.inner;
        let answers = Some(heartbeats.get()).filter(|other| !other.is_empty() && other != address);
        if let Some(next) = answers.or_else(|| Some(peers.starting_at(current).get(1)?.address.clone())) {
            current.pass(address, &next);
        }
    }

    /// Asks each manager at most once, and returns the first answer and who gave it. The next one is asked when an attempt
    /// fails, or when `patience` has run out. Earlier attempts continue meanwhile.
    async fn fail_over<T, F>(
        &self,
        preferred: &Preferred,
        channel: fn(&Peer) -> &Channel,
        patience: Patience,
        call: impl Fn(Arc<Peer>, Link) -> F,
    ) -> Result<(T, Arc<Peer>), Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let peers = &self.inner.peers;
        let all = peers.starting_at(preferred);
        let mut unasked = 0..all.len();
        let mut attempts = FuturesUnordered::new();
        let mut failure: Option<Status> = None;
        let mut refusal: Option<Status> = None;
        while !unasked.is_empty() || !attempts.is_empty() {
            if let Some(index) = unasked.next() {
                let peer = all[index].clone();
                let link = peers.link(channel(&peer)).checking(self.inner.versions.clone());
                let answer = call(peer.clone(), link.clone());
                attempts.push(async move { (peers.accept(&peer, &link, answer.await).await, index, link) });
            }
            let (answer, index, link) = tokio::select! {
                biased;
                Some(ended) = attempts.next() => ended,
                () = self.run_out(patience, &all[unasked.start - 1], &all[unasked.clone()]) => continue,
            };
            match answer {
                Err(status) if is_distrust(&status) || Refusal::from(&status).code == OLD_MANAGERS => {
                    refusal = Some(status);
                }
                Err(status) if is_unreachable(&status) => {
                    // What a manager has said explains more than a connection that failed.
                    if failure.is_none() || link.answerer().is_some() {
                        failure = Some(status);
                    }
                }
                answer => {
                    *self.refusal() = None;
                    preferred.set(&all[index].address);
                    return answer.map(|answer| (answer, all[index].clone()));
                }
            }
            preferred.pass(&all[index].address, &all[(index + 1) % all.len()].address);
        }
        let status = refusal.inspect(|status| self.note_refusal(status)).or(failure);
        Err(status.expect("there is at least one manager"))
    }

    /// Ends when it is time to ask one of the `others`. It is boxed, so that it is not compiled into every call.
    fn run_out<'a>(
        &'a self,
        patience: Patience,
        awaited: &'a Arc<Peer>,
        others: &'a [Arc<Peer>],
    ) -> BoxFuture<'a, ()> {
        // The cheapest request that every role may make, and that goes all the way to the leader. Even a refusal shows
        // that the manager works.
        let check = |peer: &Arc<Peer>| {
            let mut client = ClusterClient::new(self.inner.peers.link(&peer.calls));
            async move { !client.check_sharing(CheckSharingRequest {}).await.is_err_and(|it| is_unreachable(&it)) }.boxed()
        };
        match patience {
            _ if others.is_empty() => std::future::pending().boxed(),
            Patience::For(time) => tokio::time::sleep(time).boxed(),
            Patience::UnlessHung => until_hung(awaited, others, check).boxed(),
        }
    }

    /// Most callers just try again, so a refusal is logged here, once.
    fn note_refusal(&self, status: &Status) {
        let refusal = Refusal::from(status);
        if self.refusal().replace(refusal.clone()).is_none() && !self.is_quiet {
            tracing::error!(error = refusal.message, hint = refusal.hint, "{}", title(&refusal));
        }
    }

    fn refusal(&self) -> MutexGuard<'_, Option<Refusal>> {
        self.inner.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For `/readyz`: fails from when the managers refuse this process's identity, or turn out to be too old, until one
    /// accepts a call again. Their silence changes nothing.
    pub fn check_accepted(&self) -> Result<(), String> {
        // That code only refuses a renewal. The certificate still works.
        let refusal = self.refusal().clone().filter(|refusal| refusal.code != "other_key");
        refusal.map_or(Ok(()), |why| Err(format!("{}: {}; {}", title(&why), why.message, why.hint)))
    }

    /// For a caller that reports refusals by itself.
    pub(crate) fn quiet(self) -> Self {
        Self { is_quiet: true, ..self }
    }
}

/// A stream from one manager. When it ends, the client turns to another.
pub struct Watch<T> {
    managers: Managers,
    address: String,
    stream: Streaming<T>,
    history_changes: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl<T> Watch<T> {
    /// Passes each [message](Watch::message) to `take`.
    pub async fn follow(mut self, mut take: impl FnMut(T)) -> Result<(), Status> {
        while let Some(message) = self.message().await? {
            take(message);
        }
        Ok(())
    }

    /// The next message. `None` when the stream has ended, or the client follows another history.
    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        let message = tokio::select! {
            biased;
            () = &mut self.history_changes => return Ok(None),
            message = self.stream.message() => message,
        };
        // A manager that is cut off from its leader ends its streams, but would accept new ones and have no news.
        if !matches!(message, Ok(Some(_))) {
            self.managers.turn_from(&self.address);
        }
        message
    }
}

/// Whether one side does not accept the other's identity. That may be the fault of this manager alone.
pub fn is_distrust(status: &Status) -> bool {
    status.code() == Code::Unauthenticated
}

fn title(refusal: &Refusal) -> &'static str {
    if refusal.code == OLD_MANAGERS { TOO_OLD } else { DISTRUST }
}

fn attempt(link: Link, id: &RequestId) -> Attempt {
    ClusterClient::with_interceptor(link, id.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// A newcomer may not list the managers, and no member's certificate should expire because they are old.
fn identity_attempt(link: Link, id: &RequestId) -> IdentityAttempt {
    IdentityClient::with_interceptor(link.unchecked(), id.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn agent_over(link: Link) -> AgentClient<Link> {
    AgentClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX)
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_for_each_manager_and_a_refusal_outranks_silence() {
        let managers = Managers::new(&["127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned)).unwrap();
        let asked = Cell::new(0);
        let answer = managers.cluster(async |_| {
            let number = asked.get() + 1;
            asked.set(number);
            tokio::time::sleep(ASK_NEXT_AFTER * 10).await;
            assert_eq!(asked.get(), number, "another manager was asked meanwhile");
            Err::<(), _>(if number == 1 {
                Status::unauthenticated("who?")
            } else {
                Status::unavailable("down")
            })
        });
        assert_eq!(answer.await.unwrap_err().code(), Code::Unauthenticated);
        assert_eq!(asked.get(), 2);
    }

    /// The link to the leader is cut, for this process and for the second manager, which is on its machine.
    #[tokio::test(start_paused = true)]
    async fn heartbeats_stay_with_the_only_manager_that_answers() {
        let addresses = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"].map(str::to_owned);
        let managers = Managers::new(&addresses).unwrap();
        let call = async |_| {
            if managers.inner.heartbeats.get() != addresses[2] {
                std::future::pending::<()>().await;
            }
            Ok(HeartbeatReply { leader: addresses[0].clone(), ..Default::default() })
        };
        let mut seconds = Vec::new();
        for _ in 0..SHUNNED_FOR + 3 {
            let began = tokio::time::Instant::now();
            managers.heartbeat(Duration::from_secs(1), call).await.unwrap();
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [&[2][..], &[0; SHUNNED_FOR], &[1, 0]].concat());
    }

    #[tokio::test]
    async fn the_end_of_a_stream_only_counts_against_the_manager_that_sent_it() {
        let addresses = ["127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned);
        let managers = Managers::new(&addresses).unwrap();
        let open = async |_| {
            let decoder = tonic_prost::ProstDecoder::<Volume>::default();
            Ok(Streaming::new_empty(decoder, tonic::body::Body::empty()))
        };
        let stream = managers.agent_stream(open).await.unwrap();
        // Another call has moved on meanwhile.
        managers.inner.current.set(&addresses[1]);
        stream.follow(drop).await.unwrap();
        assert_eq!(managers.inner.current.get(), addresses[1]);
    }

    #[tokio::test]
    async fn a_refusal_lasts_through_silence_until_a_call_is_accepted() {
        let managers = Managers::new(&["127.0.0.1:1".to_owned()]).unwrap();
        for (code, is_accepted) in [
            (Code::Unavailable, true),
            (Code::Unauthenticated, false),
            (Code::Unavailable, false),
            (Code::NotFound, true),
        ] {
            managers.cluster(async |_| Err::<(), _>(Status::new(code, "no"))).await.unwrap_err();
            assert_eq!(managers.check_accepted().is_ok(), is_accepted, "after {code:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_manager_is_only_asked_when_a_slow_method_is_overdue() {
        let managers = Managers::new(&["127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned)).unwrap();
        for (seconds, expected) in [(3, 1), (4, 2)] {
            let asked = Cell::new(0);
            let method = |_, ()| async {
                asked.set(asked.get() + 1);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(Response::new(()))
            };
            managers.call_slow(Duration::from_secs(3), (), method).await.unwrap();
            assert_eq!(asked.get(), expected);
        }
    }
}
