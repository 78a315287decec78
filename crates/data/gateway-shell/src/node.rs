//! Sessions with storage nodes: one connection for each, which is opened again whenever it breaks.

use super::Shell;
use quoin_gateway::core::{CONNECT_MAX, NodeKind, RETRY_MAX, RETRY_MIN};
use quoin_identity::HandshakeError;
use quoin_transport::{Inbox, Outbox, ReadError, Stream, seldom};
use quoin_types::NodeId;
use quoin_wire::{Hello, Speaker};
use std::io;
use std::rc::Rc;
use tokio_util::sync::CancellationToken;

/// A node is disconnected if more than this waits to be sent to it. The segments' windows keep it far lower.
const UNSENT_BYTES_MAX: usize = 256 << 20;

/// The session with one node.
pub(super) struct NodeLink {
    outbox: Option<Outbox>,
    disconnect: CancellationToken,
    /// Ends the task that keeps the session, for example when the node has moved.
    stop: CancellationToken,
}

impl NodeLink {
    /// Where to send messages; `None` without a session.
    pub(super) fn outbox(&self) -> Option<&Outbox> {
        self.outbox.as_ref()
    }

    /// Ends the current session.
    pub(super) fn disconnect(&self) {
        self.disconnect.cancel();
    }
}

/// What logs call the other side. A mover serves backups as a storage node serves snapshots.
pub(super) fn role(id: NodeId) -> &'static str {
    if id.is_mover() { "mover" } else { "storage node" }
}

/// Stops keeping a session with a node.
pub(super) fn abandon(shell: &Shell, id: NodeId) {
    if let Some(former) = shell.nodes.borrow_mut().remove(&id) {
        former.stop.cancel();
        former.disconnect.cancel();
    }
}

/// Keeps a session with the node at this address from now on.
pub(super) fn connect(shell: &Rc<Shell>, id: NodeId, address: String) {
    let stop = CancellationToken::new();
    let link = NodeLink { outbox: None, disconnect: CancellationToken::new(), stop: stop.clone() };
    abandon(shell, id);
    shell.nodes.borrow_mut().insert(id, link);
    let shell = shell.clone();
    tokio::task::spawn_local(async move {
        let stopping = shell.stopping.clone();
        tokio::select! {
            () = keep(&shell, id, &address, &stop) => {}
            () = seldom(stopping.cancelled()) => {}
        }
    });
}

async fn keep(shell: &Rc<Shell>, id: NodeId, address: &str, stop: &CancellationToken) {
    let (mut wait, mut has_warned) = (RETRY_MIN, false);
    while !stop.is_cancelled() {
        let greet = async |stream| greet(shell, id, stream).await;
        match tokio::time::timeout(CONNECT_MAX, shell.routes.connect(id, address, greet)).await {
            // The core must not hear of a session that it no longer wants.
            _ if stop.is_cancelled() => return,
            Ok(Ok((stream, inbox, kind))) => {
                (wait, has_warned) = (RETRY_MIN, false);
                let error = session(shell, (id, kind), stream, inbox, stop).await;
                tracing::info!(node = %id, address, %error, "the session with a {} has ended", role(id));
            }
            Ok(Err(ReadError::Socket(error)))
                if !has_warned && HandshakeError::cause_of(&error).is_some() =>
            {
                has_warned = true;
                tracing::warn!(node = %id, address, %error, "a {} answers, but is not trusted", role(id));
            }
            Ok(Err(error)) => {
                tracing::debug!(node = %id, address, %error, "a {} cannot be reached", role(id));
            }
            Err(_) => tracing::debug!(node = %id, address, "a {} does not answer", role(id)),
        }
        tokio::select! {
            () = tokio::time::sleep(wait) => wait = (wait * 2).min(RETRY_MAX),
            () = stop.cancelled() => {}
        }
    }
}

/// Begins a session.
async fn greet(
    shell: &Rc<Shell>,
    id: NodeId,
    stream: Stream,
) -> Result<(Rc<Stream>, Inbox, NodeKind), ReadError> {
    let Some(cluster) = shell.control.borrow().cluster() else {
        return Err(io::Error::other("the cluster is not known").into());
    };
    let stream = Rc::new(stream);
    let instance = shell.core.borrow().instance();
    let (mut inbox, hello) =
        (Inbox::new(&stream), Hello { cluster, speaker: Speaker::Gateway(instance), node: id });
    let reply = quoin_transport::greet(&stream, &mut inbox, hello).await?;
    let kind = NodeKind {
        local: stream.is_local(),
        knows_write_zeros: reply.knows_write_zeros,
        knows_readers: reply.knows_readers,
    };
    Ok((stream, inbox, kind))
}

/// Serves one session until it ends, and returns the reason.
async fn session(
    shell: &Rc<Shell>,
    (id, kind): (NodeId, NodeKind),
    stream: Rc<Stream>,
    mut inbox: Inbox,
    stop: &CancellationToken,
) -> ReadError {
    let outbox = Outbox::new(stream.clone()).with_senders(&shell.senders);
    let disconnect = CancellationToken::new();
    if let Some(link) = shell.nodes.borrow_mut().get_mut(&id) {
        link.outbox = Some(outbox.clone());
        link.disconnect = disconnect.clone();
    }
    tracing::info!(node = %id, local = kind.local, "a session with a {} begins", role(id));
    shell.event(|core, now| core.on_session_up(id, kind, now));
    let ended = async {
        tokio::select! {
            result = outbox.run() => result.err().unwrap_or_else(|| io::Error::other("ended")),
            error = quoin_transport::until_shut_out(&shell.routes.security, &stream) => error,
            () = disconnect.cancelled() => io::Error::new(io::ErrorKind::TimedOut, "disconnected by the gateway"),
            () = stop.cancelled() => io::Error::other("the node has moved"),
        }
    };
    let error = tokio::select! {
        biased;
        error = seldom(ended) => ReadError::Socket(error),
        error = receive(shell, id, &stream, &mut inbox, &outbox) => error,
    };
    if !stop.is_cancelled()
        && let Some(link) = shell.nodes.borrow_mut().get_mut(&id)
    {
        link.outbox = None;
    }
    shell.event(|core, now| core.on_session_down(id, now));
    error
}

async fn receive(
    shell: &Rc<Shell>,
    id: NodeId,
    stream: &Stream,
    inbox: &mut Inbox,
    outbox: &Outbox,
) -> ReadError {
    loop {
        let broken = shell.event(|core, now| {
            loop {
                match inbox.next_message() {
                    Ok(Some(message)) => core.on_message(id, message, now),
                    Ok(None) => return None,
                    Err(error) => return Some(error),
                }
            }
        });
        if let Some(error) = broken {
            return error.into();
        }
        if outbox.len() > UNSENT_BYTES_MAX {
            return io::Error::new(io::ErrorKind::TimedOut, "it does not take what is sent").into();
        }
        if let Err(error) = inbox.fill(stream).await {
            return error;
        }
    }
}
