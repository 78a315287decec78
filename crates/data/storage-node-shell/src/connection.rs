//! The data port: sessions of gateways and peers.

use super::{Link, Shell};
use quoin_identity::{Accepted, Origin};
use quoin_os::clock;
use quoin_service::admission::{Admission, Limits, Permit};
use quoin_service::busy_poll::Load;
use quoin_service::listener::{Listener, admitted};
use quoin_service::log_limit::LogLimit;
use quoin_service::refusals;
use quoin_storage_node::node::Node;
use quoin_transport::{Inbox, Outbox, ReadError, SocketFile, Stream, seldom};
use quoin_types::SessionId;
use quoin_wire::{FrameError, Hello, Message};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

/// How long a new connection may take to identify itself.
const HELLO_MAX: Duration = Duration::from_secs(5);
/// Nothing more is read from a session that has this many bytes of answers to fetch.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// How often a session that waits for memory looks again. That is rare, and waking it would cost every event something.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// The sockets that accept sessions.
pub(super) struct Listeners {
    pub(super) tcp: TcpListener,
    /// For processes of this machine. The file is removed before the socket closes.
    pub(super) local: Option<(SocketFile, UnixListener)>,
}

/// A socket that was just accepted.
enum Socket {
    Network(TcpStream),
    Local(UnixStream),
}

/// Accepts connections until the node stops.
pub(super) async fn accept(shell: Rc<Shell>, listeners: Listeners) {
    let admission = Admission::new(Limits::of(shell.budget.connections_max));
    let tcp = Listener::new(listeners.tcp, admission.clone());
    let short_frames = Rc::new(LogLimit::<1>::default());
    loop {
        let (socket, permit) = tokio::select! {
            (stream, permit) = tcp.accept() => (Socket::Network(stream), permit),
            accepted = accept_locally(listeners.local.as_ref(), &admission) => accepted,
            () = shell.stopping.cancelled() => return,
        };
        let (shell, short_frames) = (shell.clone(), short_frames.clone());
        tokio::task::spawn_local(async move {
            let peer = if let Socket::Network(stream) = &socket { stream.peer_addr().ok() } else { None };
            match serve(&shell, socket, &permit).await {
                Ok(()) => {}
                Err(error @ ReadError::Frame(FrameError::Short))
                    if short_frames.count(clock::now()).is_some() =>
                {
                    tracing::warn!(?peer, %error, "a connection has ended");
                }
                Err(error) => tracing::debug!(?peer, %error, "a connection has ended"),
            }
        });
    }
}

async fn accept_locally(
    local: Option<&(SocketFile, UnixListener)>,
    admission: &Arc<Admission>,
) -> (Socket, Permit) {
    let Some((_, listener)) = local else { return std::future::pending().await };
    let (stream, permit) = admitted(admission, || async { Ok(listener.accept().await?.0) }).await;
    (Socket::Local(stream), permit)
}

async fn serve(shell: &Shell, socket: Socket, permit: &Permit) -> Result<(), ReadError> {
    let security = &shell.routes.security;
    let greet = async {
        let mut stream = match socket {
            Socket::Network(stream) => {
                stream.set_nodelay(true)?;
                let Accepted { link, origin, .. } = security.accept(stream).await?;
                Stream::new(link, origin)
            }
            Socket::Local(stream) => stream.into(),
        };
        shell.routes.welcome(&mut stream).await?;
        let mut inbox = Inbox::new(&stream);
        let hello = inbox.receive_first(&stream).await?;
        Ok::<_, ReadError>((stream, hello, inbox))
    };
    let (stream, hello, mut inbox) = tokio::select! {
        biased;
        () = permit.displaced() => return Err(io::Error::other("a newer connection needed room").into()),
        greeted = tokio::time::timeout(HELLO_MAX, greet) => greeted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??,
    };
    let stream = Rc::new(stream);
    let Message::Hello(hello) = hello else { return Err(refuse("the first message is not a hello")) };
    if let Err((reason, what)) = quoin_transport::check_visitor(security, stream.origin(), hello.speaker) {
        record_refusal(reason, &stream, &what);
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, what).into());
    }
    check(shell, &hello)?;
    permit.set_stranger(false);
    // Only connections that have identified themselves get memory for large data.
    inbox.land_in(shell.routes.memory.landing().clone());
    let link = Link { outbox: Outbox::new(stream.clone()), closed: CancellationToken::new() };
    let (outbox, closed) = (link.outbox.clone(), link.closed.clone());
    let mut id = SessionId(0);
    // The link must exist before the node's first message on it is sent.
    let mut link = Some(link);
    shell.event(|node, _| {
        id = node.on_session(hello.speaker);
        shell.sessions.borrow_mut().insert(id, link.take().expect("one session"));
        Ok(())
    });
    tracing::debug!(session = %id, speaker = ?hello.speaker, "a session begins");
    let ended = async {
        tokio::select! {
            error = quoin_transport::until_shut_out(security, &stream) => Err(error),
            () = closed.cancelled() => Ok(()),
            () = shell.stopping.cancelled() => Ok(()),
            result = outbox.run() => result,
        }
    };
    let result = tokio::select! {
        // This comes first, so that nothing more is taken from somebody who is shut out.
        biased;
        result = seldom(ended) => result.map_err(ReadError::from),
        result = receive(shell, id, &stream, &mut inbox, &outbox) => result,
    };
    shell.sessions.borrow_mut().remove(&id);
    shell.event(|node, _| {
        node.on_session_closed(id);
        Ok(())
    });
    result
}

/// Passes everything that has arrived to the node as one batch, so that it answers once.
async fn receive(
    shell: &Shell,
    id: SessionId,
    stream: &Stream,
    inbox: &mut Inbox,
    outbox: &Outbox,
) -> Result<(), ReadError> {
    loop {
        let mut broken = None;
        let mut load = Load::default();
        let needs_grants = *stream.origin() != Origin::Local && shell.routes.security.is_required();
        shell.event(|node, now| {
            loop {
                match inbox.next_message() {
                    Ok(Some(Message::Grant(signed))) => take_grant(shell, node, id, stream, signed),
                    Ok(Some(mut message)) => {
                        if needs_grants {
                            message = match node.check_grants(id, message) {
                                Ok(allowed) => allowed,
                                Err(denied) => {
                                    record_refusal("no_grant", stream, denied);
                                    continue;
                                }
                            };
                        }
                        load.requests += 1;
                        load.changes +=
                            usize::from(!matches!(message, Message::Read(_) | Message::ReadSnapshot(_)));
                        node.on_message(id, message, now)?;
                    }
                    Ok(None) => {
                        if load.requests > 0 {
                            shell.busy_poll.under_way(load);
                        }
                        return Ok(());
                    }
                    Err(error) => {
                        broken = Some(error);
                        return Ok(());
                    }
                }
            }
        });
        if let Some(error) = broken {
            return Err(error.into());
        }
        if outbox.len() > UNSENT_BYTES_MAX {
            outbox.drain().await?;
        }
        while holds_too_much(shell, id, outbox) {
            if tokio::time::timeout(LOOK_AGAIN, stream.hung_up()).await.is_ok() {
                return Err(ReadError::Closed);
            }
        }
        inbox.fill(stream).await?;
    }
}

/// Credit limits what each session sends, but not how many sessions do so at once.
fn holds_too_much(shell: &Shell, id: SessionId, outbox: &Outbox) -> bool {
    shell.node.borrow().as_ref().is_some_and(|node| {
        shell
            .budget
            .holds_too_much(node.held_bytes_of(id) + outbox.len(), || node.held_bytes() + unsent_bytes(shell))
    })
}

/// The answers that wait in all sessions. Thousands of them may ask, so they share a recent count.
fn unsent_bytes(shell: &Shell) -> usize {
    let now = clock::now();
    let (mut bytes, counted_at) = shell.unsent_bytes.get();
    if now >= counted_at + LOOK_AGAIN {
        bytes = shell.sessions.borrow().values().map(|link| link.outbox.len()).sum();
        shell.unsent_bytes.set((bytes, now));
    }
    bytes
}

fn take_grant(shell: &Shell, node: &mut Node, id: SessionId, stream: &Stream, signed: bytes::Bytes) {
    match shell.routes.security.accept_grant(stream.origin(), node.identity().cluster.as_bytes(), &signed) {
        Ok(grant) => node.on_grant(id, &grant, signed),
        Err(error) => record_refusal("invalid_grant", stream, error),
    }
}

fn record_refusal(reason: &str, stream: &Stream, what: impl std::fmt::Display) {
    refusals::record(reason, format_args!("{} at {}", stream.origin(), stream.peer()), what);
}

fn check(shell: &Shell, hello: &Hello) -> Result<(), ReadError> {
    let node = shell.node.borrow();
    let Some(node) = node.as_ref() else { return Err(refuse("this storage node is stopping")) };
    node.check_hello(hello).map_err(refuse)
}

fn refuse(what: impl Into<String>) -> ReadError {
    let what = what.into();
    tracing::warn!(what, "a connection is refused");
    io::Error::new(io::ErrorKind::InvalidData, what).into()
}
