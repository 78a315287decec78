//! What front ends build on. A front end speaks one protocol with clients, and this module knows none.
//!
//! For each client, a front end
//!
//! 1. attaches the volume ([`volumes::attach`](crate::volumes::attach)) and opens it for the client ([`Client::open`]),
//!    or opens a snapshot ([`Client::open_snapshot`]);
//! 2. submits requests in batches ([`Client::batch`], [`Client::submit`]), each with a [`Tag`], and waits for room
//!    before it takes more ([`Client::room`], [`Client::room_to_receive`]), or gives the client a window ([`Pace`]);
//! 3. encodes the answers ([`FrontEnd`]);
//! 4. disconnects the client when [`Client::ended`] says so, and otherwise calls [`Client::leave`] at the end.
//!
//! From the opening on, everything happens on the thread of the volume's shard. An answer is encoded while the core's outputs are carried out, and all
//! answers of a batch are sent with one system call.

use super::Shell;
use super::clients::{ClientId, Link};
use super::metrics::TurnedAway;
use super::socket::ClientSocket;
use super::tickets::Waiting;
use bytes::Bytes;
use quoin_cipher::Cipher;
use quoin_gateway::connections::{Connection, Opened, Terms};
use quoin_gateway::control::Description;
use quoin_gateway::core::{ANSWER_BYTES_MIN, ClientOperation, Core, Location, Reply, SnapshotRef};
use quoin_gateway::iscsi::Kept;
use quoin_os::clock;
use quoin_os::landing::{CHUNK_BYTES_MAX, Chunk};
use quoin_replication::writer::Failure;
use quoin_tls::TlsError;
use quoin_transport::{LARGE_BYTES_MIN, Outbox, Queue};
use quoin_types::Moment;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Payloads up to this size are copied out of the read buffer, so that it can be reused.
const COPY_BYTES_MAX: usize = 16 * 1024;
/// How much to read at once when it is unknown how much will arrive.
pub(super) const READ_BYTES: usize = 128 * 1024;
/// How long the client may take to fetch the last answers.
pub(super) const LEAVE_MAX: Duration = Duration::from_millis(500);

/// The front end's own name for a request in flight, by which it finds what it needs to encode the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Tag(pub(super) usize);

/// How the core's answers reach one client, encoded in its protocol.
pub(super) trait FrontEnd {
    /// Queues the answer to a request. Each request gets one, unless it is withdrawn or the client is disconnected
    /// before. It must not submit anything.
    fn answer(&self, tag: Tag, reply: Result<Reply, Failure>, outbox: &Outbox<ClientSocket>, now: Moment);
}

/// How a client is slowed down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pace {
    /// Its socket stays unread while there is no room.
    Socket,
    /// Its protocol limits its requests, and its socket is read all the time. Requests for which there is no room are
    /// postponed, and their data is counted with [`Client::keep`].
    Window,
}

/// A client that wants to open a volume.
pub(super) struct Caller {
    pub(super) socket: Rc<ClientSocket>,
    pub(super) pace: Pace,
    pub(super) front_end: Rc<dyn FrontEnd>,
}

/// A client that has a volume or a snapshot open. Dropping it closes that.
pub(super) struct Client {
    shell: Rc<Shell>,
    id: ClientId,
    link: Rc<Link>,
    /// Requests that wait because there was no room for them.
    postponed: RefCell<VecDeque<(Tag, ClientOperation)>>,
    /// Whether the volume or snapshot that it has open is encrypted.
    is_encrypted: bool,
}

/// Why the gateway ends a client's connection, or the connection broke.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Protocol(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("it took too long to choose a volume")]
    Slow,
    #[error("it had not chosen a volume when a newer connection needed room")]
    Displaced,
    #[error("it made no progress while memory for clients was short")]
    Stalled,
    #[error("its volume does not answer, and holds too many requests of earlier connections")]
    Clogged,
    #[error("it did not fetch its last answers")]
    Unfetched,
    #[error("another connection has replaced it, or its volume's attachment has ended or changed")]
    Fenced,
    #[error("the access rules no longer allow its session")]
    Revoked,
}

impl Ended {
    /// The reason under which the metrics count it; `None` if the gateway did not turn the client away.
    pub(super) fn reason(&self) -> Option<TurnedAway> {
        match self {
            Self::Protocol(_) => Some(TurnedAway::Protocol),
            Self::Tls(_) => Some(TurnedAway::Tls),
            Self::Slow => Some(TurnedAway::Handshake),
            Self::Displaced => Some(TurnedAway::Displaced),
            Self::Stalled | Self::Clogged => Some(TurnedAway::Stalled),
            Self::Socket(_) | Self::Unfetched | Self::Fenced | Self::Revoked => None,
        }
    }
}

impl Client {
    /// Opens a volume, as it was described to the client, and disconnects the clients that this one replaces.
    pub(super) fn open(
        shell: &Rc<Shell>,
        volume: &Description,
        terms: Terms,
        caller: Caller,
    ) -> Result<Self, Ended> {
        let current = shell.control.borrow().describe(&shell.core.borrow(), volume.id);
        let connection = Connection::to_volume(volume, current, terms).ok_or(Ended::Fenced)?;
        if !shell.clients.make_room(&shell.core.borrow(), &connection) {
            return Err(Ended::Clogged);
        }
        Ok(Self::new(shell, connection, volume.is_encrypted, caller))
    }

    /// Opens a snapshot.
    pub(super) fn open_snapshot(
        shell: &Rc<Shell>,
        of: SnapshotRef,
        location: Location,
        cipher: Option<Cipher>,
        terms: Terms,
        caller: Caller,
    ) -> Self {
        let is_encrypted = cipher.is_some();
        shell.event(|core, now| core.open_snapshot(of, location, cipher, now));
        Self::new(shell, Connection::to_snapshot(of, terms), is_encrypted, caller)
    }

    fn new(shell: &Rc<Shell>, connection: Connection, is_encrypted: bool, caller: Caller) -> Self {
        let link = Rc::new(Link {
            connection,
            pace: caller.pace,
            front_end: caller.front_end,
            outbox: Outbox::new(caller.socket.clone()),
            socket: caller.socket,
            account: shell.accounts.open(),
            closed: CancellationToken::new(),
        });
        let id = shell.clients.add(link.clone());
        shell.may_have_news.notify_one();
        Self { shell: shell.clone(), id, link, postponed: RefCell::default(), is_encrypted }
    }

    /// Lets `take` submit requests, as one batch, and sends what has been queued for the client.
    pub(super) fn batch<T>(
        &self,
        take: impl FnOnce(&mut Core, Moment) -> Result<T, Ended>,
    ) -> Result<T, Ended> {
        self.check_open()?;
        let result = self.shell.event(|core, now| {
            self.resume(core)?;
            take(core, now)
        });
        self.link.flush();
        result
    }

    /// U2 also holds for requests that are postponed, or that a front end carries out by itself.
    fn check_open(&self) -> Result<(), Ended> {
        if self.link.connection.is_open() { Ok(()) } else { Err(Ended::Fenced) }
    }

    /// Whether a request waits for [`Client::room`].
    pub(super) fn has_postponed(&self) -> bool {
        !self.postponed.borrow().is_empty()
    }

    /// Whether there is room for another request.
    pub(super) fn may_submit(&self) -> bool {
        !self.has_postponed() && self.link.account.may_take()
    }

    /// Submits a request, which has arrived completely. If there is no room for its answer, it begins with a later
    /// batch.
    pub(super) fn submit(&self, core: &mut Core, tag: Tag, operation: ClientOperation) -> Result<(), Ended> {
        self.check_open()?;
        let mut postponed = self.postponed.borrow_mut();
        if !postponed.is_empty() || !self.begin(core, &operation) {
            postponed.push_back((tag, operation));
            return Ok(());
        }
        self.pass_on(core, tag, operation)
    }

    /// Submits the postponed requests for which there is room now.
    fn resume(&self, core: &mut Core) -> Result<(), Ended> {
        let mut postponed = self.postponed.borrow_mut();
        while let Some((tag, operation)) =
            postponed.pop_front_if(|(_, operation)| self.begin(core, operation))
        {
            self.pass_on(core, tag, operation)?;
        }
        Ok(())
    }

    fn begin(&self, core: &Core, operation: &ClientOperation) -> bool {
        !self.needs_an_answer(core) && self.link.account.begin(operation.answer_bytes())
    }

    /// Whether the next request must wait for an earlier one. A window alone does not bound what the core holds: a
    /// write that is withdrawn too late frees its place, but not its memory.
    fn needs_an_answer(&self, core: &Core) -> bool {
        let Link { pace, account, .. } = &*self.link;
        *pace == Pace::Window && account.is_busy() && (account.is_full() || self.is_volume_full(core))
    }

    fn is_volume_full(&self, core: &Core) -> bool {
        match self.link.connection.opened() {
            Opened::Volume(id) => core.is_full(id),
            Opened::Snapshot(of) => core.snapshot_in_flight_bytes(of) > self.shell.config.in_flight_bytes_max,
        }
    }

    /// Takes requests back: what is not ordered yet never happens. They may still be answered.
    pub(super) fn withdraw(&self, core: &mut Core, is_meant: impl Fn(Tag) -> bool) {
        self.postponed.borrow_mut().retain(|(tag, _)| !is_meant(*tag));
        let is_meant = |waiting: &Waiting| waiting.client == self.id && is_meant(waiting.tag);
        self.shell.clients.withdraw(core, self.link.connection.opened(), is_meant);
    }

    fn pass_on(&self, core: &mut Core, tag: Tag, mut operation: ClientOperation) -> Result<(), Ended> {
        if let ClientOperation::Write { data, .. } = &mut operation
            && data.len() <= COPY_BYTES_MAX
        {
            // A slice would keep the whole read buffer alive as long as the write is retained (W2).
            *data = Bytes::copy_from_slice(data);
        }
        let waiting = Waiting {
            client: self.id,
            tag,
            answer_bytes: operation.answer_bytes(),
            begun: clock::now(),
            is_read: matches!(operation, ClientOperation::Read { .. }),
        };
        if self.shell.clients.submit(core, &self.link.connection, waiting, operation) {
            Ok(())
        } else {
            Err(Ended::Fenced)
        }
    }

    /// Waits until there is room for a request. Postponed ones come first, with the next batch.
    pub(super) async fn room(&self) {
        while self.needs_an_answer(&self.shell.core.borrow()) {
            self.link.account.next_answer().await;
        }
        let first = self.postponed.borrow().front().map(|(_, operation)| operation.answer_bytes());
        self.link.account.room(first.unwrap_or(ANSWER_BYTES_MIN)).await;
    }

    /// Waits until a request of this size may be received and held until it is complete.
    pub(super) async fn room_to_receive(&self, request_bytes: usize) {
        let is_volume_full = || self.is_volume_full(&self.shell.core.borrow());
        self.link.account.room_to_receive(request_bytes, is_volume_full).await;
    }

    /// Memory for the data of a large write, where storage nodes on this machine can read it, unless the volume is
    /// encrypted (rule K1).
    pub(super) fn landing(&self, bytes: usize) -> Option<Chunk> {
        let may_land =
            (LARGE_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&bytes) && !self.link.socket.is_encrypted();
        match (may_land, self.is_encrypted) {
            (false, _) => None,
            (true, true) => Some(self.shell.private_memory.take(bytes)),
            (true, false) => self.shell.routes.memory.landing().take_shared(bytes),
        }
    }

    /// This much is kept for a client with a window.
    pub(super) fn keep(&self, kept: Kept, is_incomplete: bool) {
        self.link.account.keep(kept, is_incomplete);
    }

    /// Whether the client leaves so much unread that nothing more should be taken from it.
    pub(super) fn is_congested(&self) -> bool {
        self.link.account.is_congested(self.link.outbox.len())
    }

    /// The client has sent this many bytes.
    pub(super) fn received(&self, bytes: usize) {
        self.link.account.moved(bytes);
    }

    /// Queues bytes that answer no submitted request. The end of the batch sends them.
    pub(super) fn send(&self, bytes: Bytes) {
        self.queue(|queue| queue.push_payload(bytes));
    }

    /// Like [`Client::send`], for bytes that are written in place.
    pub(super) fn queue(&self, put: impl FnOnce(&mut Queue)) {
        self.link.outbox.with(put);
    }

    /// Sends what was queued outside of a batch.
    pub(super) fn flush(&self) {
        self.link.flush();
    }

    /// Sends what a full socket has left, until the client must be disconnected.
    pub(super) async fn ended(&self) -> Ended {
        let Link { outbox, account, closed, .. } = &*self.link;
        let send = async {
            loop {
                if let Err(error) = outbox.send_some().await {
                    return error;
                }
                account.unsent(outbox.len());
            }
        };
        tokio::select! {
            error = send => error.into(),
            () = account.evicted() => Ended::Stalled,
            () = closed.cancelled() => Ended::Fenced,
        }
    }

    /// Waits for the answers to requests in flight, then sends them.
    pub(super) async fn leave(&self) -> Result<(), Ended> {
        while self.link.account.is_busy() {
            self.link.account.next_answer().await;
        }
        self.send_last().await
    }

    /// Sends what is queued. A client that does not fetch its answers must not delay the next gateway for the others.
    pub(super) async fn send_last(&self) -> Result<(), Ended> {
        match tokio::time::timeout(LEAVE_MAX, self.link.outbox.drain()).await {
            Ok(sent) => Ok(sent?),
            Err(_) => Err(Ended::Unfetched),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // The answers of this turn may not have been sent yet.
        self.link.flush();
        self.shell.clients.remove(self.id);
        match self.link.connection.opened() {
            Opened::Snapshot(of) => self.shell.handle(|core, now| {
                self.withdraw(core, |_| true);
                core.close_snapshot(of, now);
            }),
            // U7. A target withdraws the commands of its sessions itself.
            Opened::Volume(id)
                if self.link.pace == Pace::Socket && self.shell.core.borrow().has_backlog(id) =>
            {
                self.shell.handle(|core, _| self.withdraw(core, |_| true));
            }
            Opened::Volume(_) if self.link.pace == Pace::Socket && self.link.account.is_busy() => {
                self.shell.handle(|core, _| self.shell.clients.drop_reads(core, self.id, &self.link));
            }
            Opened::Volume(_) => {}
        }
        self.shell.may_have_news.notify_one();
    }
}
