//! Messages between managers. Raft's messages go through one stream for each address. It is fed from a bounded queue
//! that drops its oldest message when full (raft repeats what matters), and reopened with backoff when it breaks.
//! Snapshots and greetings are separate calls.

use crate::channels::Channels;
use crate::driver::Handle;
use quoin_api::v1;
use quoin_cluster_manager::member::{Greeted, OutboundMessage};
use quoin_cluster_manager::metrics::Metrics;
use quoin_rpc::{Raft, RaftClient, Refusal};
use quoin_types::Backoff;
use quoin_types::identity::Role;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

/// How many messages may wait for one address.
const QUEUE_MAX: usize = 1024;
/// How many messages may be between the queue and the socket.
const STREAM_MAX: usize = 16;
/// The largest message that is accepted.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// A snapshot is sent in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;
/// The largest snapshot that is accepted: ten times that of 100,000 volumes of 1 TiB.
const SNAPSHOT_BYTES_MAX: u64 = 2 << 30;
/// How long a snapshot may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a manager may take to answer a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF: Backoff = Backoff::new(BACKOFF_MIN, Duration::from_secs(1));

/// Messages for one address, oldest first.
#[derive(Default)]
struct Queue {
    messages: Mutex<VecDeque<v1::RaftEnvelope>>,
    filled: Notify,
}

impl Queue {
    fn push(&self, message: v1::RaftEnvelope) -> bool {
        let mut messages = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        let dropped = messages.len() >= QUEUE_MAX && messages.pop_front().is_some();
        messages.push_back(message);
        drop(messages);
        self.filled.notify_one();
        dropped
    }

    async fn pop(&self) -> v1::RaftEnvelope {
        loop {
            let message = self.messages.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            match message {
                Some(message) => return message,
                None => self.filled.notified().await,
            }
        }
    }
}

/// Passes a member's messages to the tasks that send them.
pub(crate) struct Post {
    messages: mpsc::UnboundedSender<OutboundMessage>,
}

impl Post {
    /// Both ends: the member puts its messages into one, and the carrier takes them from the other.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<OutboundMessage>) {
        let (messages, receiver) = mpsc::unbounded_channel();
        (Self { messages }, receiver)
    }

    /// Passes on a message. Never blocks.
    pub(crate) fn send(&self, message: OutboundMessage) {
        // If there is no carrier, this member is ending.
        let _ = self.messages.send(message);
    }
}

/// Sends a member's messages to the others.
pub(crate) struct Carrier {
    pub(crate) channels: Channels,
    pub(crate) member: Handle,
    pub(crate) metrics: Metrics,
    /// The addresses about which the log says that there is no trust.
    pub(crate) distrusted: Mutex<BTreeSet<String>>,
}

impl Carrier {
    /// Sends messages for ever. Everything in progress ends when this is dropped.
    pub(crate) async fn run(self, mut messages: mpsc::UnboundedReceiver<OutboundMessage>) {
        let carrier = Arc::new(self);
        let mut tasks = JoinSet::new();
        let mut links: BTreeMap<String, Arc<Queue>> = BTreeMap::new();
        while let Some(message) = messages.recv().await {
            while tasks.try_join_next().is_some() {}
            match message {
                OutboundMessage::Greeting { address, greeting } => {
                    drop(tasks.spawn(carrier.clone().greet(address, greeting)));
                }
                OutboundMessage::Snapshot { address, envelope } => {
                    drop(tasks.spawn(carrier.clone().install(address, envelope)));
                }
                OutboundMessage::Raft { address, envelope } => {
                    let queue = links.entry(address).or_insert_with_key(|address| {
                        let queue = Arc::<Queue>::default();
                        tasks.spawn(carrier.clone().link(address.clone(), queue.clone()));
                        queue
                    });
                    if queue.push(envelope) {
                        carrier.metrics.messages_dropped.inc();
                    }
                }
            }
        }
    }

    /// Finds out who is at an address.
    async fn greet(self: Arc<Self>, address: String, greeting: Box<v1::Greeting>) {
        let greeted = match self.channels.to(&address) {
            None => Greeted::Silent,
            Some(channel) => {
                let mut client = RaftClient::new(channel);
                match tokio::time::timeout(GREETING_TIMEOUT, client.greet(*greeting)).await {
                    Ok(Ok(answer)) => Greeted::Answer(Box::new(answer.into_inner())),
                    // The first release does not greet. An answer without a version gets it refused like the others.
                    Ok(Err(status)) if status.code() == Code::Unimplemented => {
                        Greeted::Answer(Box::default())
                    }
                    Ok(Err(status)) => {
                        self.note_distrust(&address, status);
                        Greeted::Silent
                    }
                    Err(_) => Greeted::Silent,
                }
            }
        };
        self.member.greeted(address, greeted);
    }

    /// To raft, such a manager is only silent, so the log must say why.
    fn note_distrust(&self, address: &str, status: Status) {
        let status = quoin_rpc::explain(status, Role::Manager, address);
        let is_new =
            || self.distrusted.lock().unwrap_or_else(PoisonError::into_inner).insert(address.to_owned());
        if quoin_rpc::is_distrust(&status) && is_new() {
            let (error, hint) = (Refusal::from(&status).message, "give all managers the same `ca`");
            tracing::error!(address, error, hint, "this manager and another do not trust each other");
        }
    }

    /// Sends a snapshot, and tells raft whether it arrived.
    async fn install(self: Arc<Self>, address: String, envelope: v1::RaftEnvelope) {
        let member = envelope.to;
        let mut arrived = false;
        if let Some(channel) = self.channels.to(&address) {
            let call = send_snapshot(channel, envelope);
            arrived = matches!(tokio::time::timeout(SNAPSHOT_TIMEOUT, call).await, Ok(Ok(_)));
        }
        tracing::info!(member, address, arrived, "sent a snapshot to a member that is far behind");
        self.member.snapshot_sent(member, arrived);
    }

    /// Sends messages from this member to one address.
    async fn link(self: Arc<Self>, address: String, queue: Arc<Queue>) {
        let Some(channel) = self.channels.to(&address) else {
            return tracing::error!(address, "a manager cannot be reached: its address is invalid");
        };
        let mut pause = BACKOFF_MIN;
        loop {
            let (carried, member) = carry(&channel, &queue).await;
            member.into_iter().for_each(|member| self.member.unreachable(member));
            pause = if carried > 0 { BACKOFF_MIN } else { BACKOFF.after(pause) };
            tokio::time::sleep(pause).await;
        }
    }
}

/// Sends a snapshot in pieces.
async fn send_snapshot(
    channel: Channel,
    mut envelope: v1::RaftEnvelope,
) -> Result<Response<v1::RaftAck>, Status> {
    let mut client = RaftClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let whole = std::mem::take(&mut envelope.message);
    let head = v1::RaftEnvelope { message_bytes: whole.len() as u64, ..envelope };
    let pieces = (0..whole.len()).step_by(PIECE_BYTES).map(move |at| v1::RaftEnvelope {
        message: whole[at..whole.len().min(at + PIECE_BYTES)].to_vec(),
        ..head.clone()
    });
    client.install_pieces(tokio_stream::iter(pieces)).await
}

/// Opens one stream and feeds it until it breaks. Returns how many messages were sent beyond those that only filled the
/// buffers, and whom the last one was for.
async fn carry(channel: &Channel, queue: &Queue) -> (u64, Option<u64>) {
    let first = queue.pop().await;
    let mut member = Some(first.to);
    let (sender, receiver) = mpsc::channel(STREAM_MAX);
    // The channel is empty, and its receiver is still there.
    let _ = sender.try_send(first);
    let mut client = RaftClient::new(channel.clone());
    let mut carried = 0;
    let feed = async {
        loop {
            let message = queue.pop().await;
            member = Some(message.to);
            if sender.send(message).await.is_err() {
                return;
            }
            carried += u64::from(sender.capacity() > 0);
        }
    };
    tokio::select! {
        result = client.exchange(ReceiverStream::new(receiver)) => {
            if let Err(status) = result {
                tracing::debug!(%status, "the stream to a member broke");
            }
        }
        () = feed => {}
    }
    (u64::saturating_sub(carried, STREAM_MAX as u64), member)
}

/// The receiving end.
pub(crate) struct RaftService {
    pub(crate) member: Handle,
    pub(crate) ended: CancellationToken,
}

impl RaftService {
    /// Passes a message to the member, which checks it.
    fn take(&self, envelope: v1::RaftEnvelope) -> Result<(), Status> {
        self.member.message(envelope).map_err(|_| stopping())
    }
}

fn stopping() -> Status {
    Status::unavailable("this member is stopping")
}

#[tonic::async_trait]
impl Raft for RaftService {
    async fn exchange(
        &self,
        request: Request<Streaming<v1::RaftEnvelope>>,
    ) -> Result<Response<v1::RaftAck>, Status> {
        let mut stream = request.into_inner();
        loop {
            tokio::select! {
                () = self.ended.cancelled() => return Err(stopping()),
                message = stream.message() => match message? {
                    Some(envelope) => self.take(envelope)?,
                    None => return Ok(Response::new(v1::RaftAck {})),
                },
            }
        }
    }

    async fn install(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftAck>, Status> {
        self.take(request.into_inner())?;
        Ok(Response::new(v1::RaftAck {}))
    }

    async fn install_pieces(
        &self,
        request: Request<Streaming<v1::RaftEnvelope>>,
    ) -> Result<Response<v1::RaftAck>, Status> {
        let mut pieces = request.into_inner();
        let cut_short = || Status::invalid_argument("the snapshot ends too early");
        let mut whole = pieces.message().await?.ok_or_else(cut_short)?;
        if whole.message_bytes > SNAPSHOT_BYTES_MAX {
            return Err(Status::invalid_argument("a snapshot may have 2 GiB at most"));
        }
        while (whole.message.len() as u64) < whole.message_bytes {
            whole.message.extend(pieces.message().await?.ok_or_else(cut_short)?.message);
        }
        self.install(Request::new(whole)).await
    }

    async fn greet(&self, request: Request<v1::Greeting>) -> Result<Response<v1::Greeting>, Status> {
        let answer = self.member.greet(request.into_inner()).await.map_err(|_| stopping())?;
        Ok(Response::new(answer))
    }
}
