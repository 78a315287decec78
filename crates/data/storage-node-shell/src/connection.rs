//! The data port: sessions of gateways and peers.

use super::{Link, Shell};
use quoin_service::admission::{Admission, Limits, Permit};
use quoin_service::busy_poll::Load;
use quoin_service::listener::{Listener, admitted};
use quoin_transport::{Inbox, Outbox, ReadError, SocketFile, Stream};
use quoin_types::SessionId;
use quoin_wire::{Hello, Message};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

/// How long a new connection may take to identify itself.
const HELLO_MAX: Duration = Duration::from_secs(5);
/// Nothing more is read from a session that has this many bytes of answers to fetch.
const UNSENT_BYTES_MAX: usize = 64 << 20;

/// The sockets that accept sessions.
pub(super) struct Listeners {
    pub(super) tcp: TcpListener,
    /// For processes of this machine. The file is removed before the socket closes.
    pub(super) local: Option<(SocketFile, UnixListener)>,
}

/// Accepts connections until the node stops.
pub(super) async fn accept(shell: Rc<Shell>, listeners: Listeners) {
    let admission = Admission::new(Limits::of(shell.budget.connections_max));
    let tcp = Listener::new(listeners.tcp, admission.clone());
    loop {
        let (stream, permit) = tokio::select! {
            (stream, permit) = tcp.accept() => (Stream::from(stream), permit),
            accepted = accept_locally(listeners.local.as_ref(), &admission) => accepted,
            () = shell.stopping.cancelled() => return,
        };
        let shell = shell.clone();
        tokio::task::spawn_local(async move {
            let peer = stream.peer();
            if let Err(error) = serve(&shell, stream, &permit).await {
                tracing::debug!(%peer, %error, "a connection has ended");
            }
        });
    }
}

async fn accept_locally(
    local: Option<&(SocketFile, UnixListener)>,
    admission: &Arc<Admission>,
) -> (Stream, Permit) {
    let Some((_, listener)) = local else { return std::future::pending().await };
    let (stream, permit) = admitted(admission, || async { Ok(listener.accept().await?.0) }).await;
    (stream.into(), permit)
}

async fn serve(shell: &Shell, mut stream: Stream, permit: &Permit) -> Result<(), ReadError> {
    let greet = async {
        shell.routes.welcome(&mut stream).await?;
        let mut inbox = Inbox::new(&stream);
        let hello = inbox.receive_first(&stream).await?;
        Ok::<_, ReadError>((hello, inbox))
    };
    let (hello, mut inbox) = tokio::select! {
        biased;
        () = permit.displaced() => return Err(io::Error::other("a newer connection needed room").into()),
        greeted = tokio::time::timeout(HELLO_MAX, greet) => greeted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??,
    };
    let stream = Rc::new(stream);
    let Message::Hello(hello) = hello else { return Err(refuse("the first message is not a hello")) };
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
    let result = tokio::select! {
        result = receive(shell, id, &stream, &mut inbox, &outbox) => result,
        result = outbox.run() => result.map_err(ReadError::from),
        () = closed.cancelled() => Ok(()),
        () = shell.stopping.cancelled() => Ok(()),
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
        shell.event(|node, now| {
            loop {
                match inbox.next_message() {
                    Ok(Some(message)) => {
                        if load.requests == 0 {
                            shell.brief_syncs.note_messages(Some(id));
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
        inbox.fill(stream).await?;
    }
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
