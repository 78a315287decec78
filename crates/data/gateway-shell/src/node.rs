//! Sessions with storage nodes: one connection for each, which is opened again whenever it breaks.

use super::Shell;
use quoin_gateway::core::CONNECT_MAX;
use quoin_identity::HandshakeError;
use quoin_replication::timing::RECONNECT;
use quoin_transport::{Dialer, Greeted, Inbox, Outbox, ReadError, Stream, seldom};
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

/// The other side's role, for logs. A restored volume reads its backup from a mover, over the same kind of session.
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
    let mut dialer = Dialer::new(&shell.routes, address, CONNECT_MAX, RECONNECT);
    let mut has_warned = false;
    loop {
        let attempt = tokio::select! {
            // The core must not hear of a session that it no longer wants.
            biased;
            () = stop.cancelled() => return,
            attempt = dialer.dial(|| hello(shell, id)) => attempt,
        };
        match attempt {
            Ok(greeted) => {
                has_warned = false;
                let error = session(shell, id, greeted, stop).await;
                tracing::info!(node = %id, address, %error, "the session with a {} has ended", role(id));
            }
            Err(ReadError::Socket(error)) if !has_warned && HandshakeError::cause_of(&error).is_some() => {
                has_warned = true;
                tracing::warn!(node = %id, address, %error, "a {} answers, but is not trusted", role(id));
            }
            Err(error) => tracing::debug!(node = %id, address, %error, "a {} cannot be reached", role(id)),
        }
    }
}

fn hello(shell: &Shell, node: NodeId) -> io::Result<Hello> {
    let cluster =
        shell.control.borrow().cluster().ok_or_else(|| io::Error::other("the cluster is not known"))?;
    Ok(Hello { cluster, speaker: Speaker::Gateway(shell.core.borrow().instance()), node })
}

/// Serves one session until it ends, and returns the reason.
async fn session(shell: &Rc<Shell>, id: NodeId, greeted: Greeted, stop: &CancellationToken) -> ReadError {
    let Greeted { stream, mut inbox } = greeted;
    let local = stream.is_local();
    let outbox = Outbox::new(stream.clone()).with_senders(&shell.senders);
    let disconnect = CancellationToken::new();
    if let Some(link) = shell.nodes.borrow_mut().get_mut(&id) {
        link.outbox = Some(outbox.clone());
        link.disconnect = disconnect.clone();
    }
    tracing::info!(node = %id, local, "a session with a {} begins", role(id));
    shell.event(|core, now| core.on_session_up(id, local, now));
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
