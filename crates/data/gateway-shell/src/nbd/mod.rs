//! The front end for NBD clients.

mod access;
mod handshake;
mod transmission;

pub(super) use access::{Access, watch_rules};

use super::clients::Arriving;
use super::front_end::{Caller, Client, Ended, FrontEnd, LEAVE_MAX, Pace, Tag};
use super::socket::{ClientSocket, Peer, TlsStartError};
use super::{Gateway, Shell, freezers};
use bytes::{Bytes, BytesMut};
use quoin_cipher::Cipher;
use quoin_gateway::access::NbdRights;
use quoin_gateway::connections::Terms;
use quoin_gateway::control::Description;
use quoin_gateway::core::{Location, Reply, SnapshotRef};
use quoin_gateway::nbd::{ReplyTo, Sink};
use quoin_gateway::shards::Shard;
use quoin_nbd::{ContextKind, ExportInfo, Limits, Negotiated, ProtocolError, ReplyEncoder, Transmission};
use quoin_replication::writer::Failure;
use quoin_service::admission::Permit;
use quoin_transport::{Outbox, Queue, seldom};
use quoin_types::Moment;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::time::timeout;
use transmission::Session;

/// How much to read at once during the handshake, when there may be many unknown clients.
const HANDSHAKE_READ_BYTES: usize = 4 * 1024;

impl From<ProtocolError> for Ended {
    fn from(error: ProtocolError) -> Self {
        Self::Protocol(error.into())
    }
}

impl From<TlsStartError> for Ended {
    fn from(error: TlsStartError) -> Self {
        match error {
            TlsStartError::Socket(error) => error.into(),
            TlsStartError::Tls(error) => error.into(),
        }
    }
}

/// What an export stands for.
enum Exported {
    Volume(Description),
    Snapshot(SnapshotRef, Location, Option<Cipher>),
    /// An offer to freeze the volume's filesystem.
    Freezer(Description),
}

/// An export that a client has chosen.
struct Chosen {
    exported: Exported,
    export: ExportInfo,
    negotiated: Negotiated,
}

impl Chosen {
    /// Those of the granted rights that its session depends on.
    fn needs(&self, granted: NbdRights) -> NbdRights {
        let mut contexts = self.negotiated.contexts.iter();
        let compares = contexts.any(|context| matches!(context.kind, ContextKind::ChangedSince(_)));
        let snapshots = compares || matches!(self.exported, Exported::Snapshot(..));
        let writes = !self.export.read_only;
        let write_back = granted.write_back && writes && !self.negotiated.knows_attachment;
        NbdRights { writes, snapshots, write_back }
    }
}

/// Encodes the answers of one client.
struct Answers {
    encoder: ReplyEncoder,
    /// The requests in flight, by tag.
    requests: RefCell<Slab<ReplyTo>>,
    /// Whether the first byte of the next reply has been sent ahead.
    has_begun: Cell<bool>,
}

impl FrontEnd for Answers {
    fn answer(&self, Tag(tag): Tag, reply: Result<Reply, Failure>, outbox: &Outbox<ClientSocket>, _: Moment) {
        let request = self.requests.borrow_mut().remove(tag);
        outbox.with(|queue| request.answer(self.encoder, reply, &mut QueueSink(queue, &self.has_begun)));
    }
}

/// The second field is [`Answers::has_begun`].
struct QueueSink<'a>(&'a mut Queue, &'a Cell<bool>);

impl Sink for QueueSink<'_> {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        if !self.1.take() {
            return self.0.append(put);
        }
        let mut header = BytesMut::new();
        put(&mut header);
        self.0.push_payload(header.freeze().slice(1..));
    }

    fn data(&mut self, data: Bytes) {
        self.0.push_payload(data);
    }
}

/// Runs a client's handshake, and then has the shard of its volume serve it until its session ends.
pub(super) async fn serve(
    gateway: &Gateway,
    socket: ClientSocket,
    peer: Peer,
    permit: Permit,
) -> Result<(), Ended> {
    let (shell, socket) = (&gateway.shell, Rc::new(socket));
    let limits = shell.config.limits;
    socket.prepare(limits.peer_timeout, shell.config.tcp_congestion_control.as_deref())?;
    let mut input = BytesMut::with_capacity(HANDSHAKE_READ_BYTES);
    let arriving = Arriving::from(peer.client_name());
    let chosen = tokio::select! {
        chosen = timeout(limits.handshake_timeout, handshake::run(gateway, &socket, peer, &permit, &arriving, &mut input)) => {
            chosen.map_err(|_| Ended::Slow)??
        }
        () = permit.displaced() => return Err(Ended::Displaced),
        () = shell.shutdown.cancelled() => None,
    };
    let Some((chosen, pass)) = chosen else {
        end(&socket).await;
        return Ok(());
    };
    let shard = match &chosen.exported {
        Exported::Volume(volume) | Exported::Freezer(volume) => gateway.shards.home(volume.id),
        Exported::Snapshot(..) => Shard::FIRST,
    };
    let serve = async move |shell: Rc<Shell>, socket: Rc<ClientSocket>| {
        let needed = chosen.needs(pass.rights);
        tokio::select! {
            // No request is taken once the rules have changed.
            biased;
            () = seldom(pass.revoked(needed)) => return Err(Ended::Revoked),
            served = serve_session(&shell, &socket, arriving, chosen, needed, input) => served?,
        }
        end(&socket).await;
        Ok(())
    };
    gateway.shards.hand_over(shard, socket, serve).await
}

/// Does not wait for a client that has left already, or that stays. After an error nothing announces the end, because
/// the connection should look broken.
async fn end(socket: &ClientSocket) {
    let _ = timeout(LEAVE_MAX, socket.end()).await;
}

async fn serve_session(
    shell: &Rc<Shell>,
    socket: &Rc<ClientSocket>,
    arriving: Arriving,
    Chosen { exported, export, negotiated }: Chosen,
    rights: NbdRights,
    mut input: BytesMut,
) -> Result<(), Ended> {
    let terms = Terms::nbd(&arriving, &export, &negotiated, rights.write_back);
    let transmission = Transmission::new(&export, negotiated, Limits::default());
    let answers = Rc::new(Answers {
        encoder: transmission.replies(),
        requests: RefCell::default(),
        has_begun: Cell::new(false),
    });
    let caller = Caller { socket: socket.clone(), pace: Pace::Socket, front_end: answers.clone() };
    let client = match exported {
        Exported::Freezer(volume) => return freezers::serve(shell, socket, volume).await,
        Exported::Volume(volume) => Client::open(shell, &volume, terms, caller)?,
        Exported::Snapshot(of, location, cipher) => {
            Client::open_snapshot(shell, of, location, cipher, terms, caller)
        }
    };
    drop(arriving);
    let mut session = Session::new(shell, socket, &client, transmission, &answers);
    tokio::select! {
        result = session.run(&mut input) => result,
        ended = seldom(client.ended()) => Err(ended),
    }
}
