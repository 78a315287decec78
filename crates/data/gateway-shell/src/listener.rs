//! Accepts clients on TCP ports and Unix sockets.

use super::metrics::TurnedAway;
use super::socket::{ClientSocket, Peer};
use super::{Gateway, RunError, Shell, iscsi, nbd};
use crate::listen::ListenAddress;
use quoin_os::resources;
use quoin_service::admission::{Admission, Limits, Permit, Refused};
use quoin_transport::{SocketFile, Stream};
use std::future::poll_fn;
use std::io;
use std::net;
use std::os::fd::OwnedFd;
use std::os::unix;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, UnixListener};
use tokio::task::JoinSet;

/// How often to look for clients that hold memory and make no progress.
const CHECK_STALLED: Duration = Duration::from_secs(10);

/// How many connections may wait to be accepted.
const BACKLOG: u32 = 1024;

/// The descriptors that clients cannot take, unless that is more than half of all. Each storage node needs one for
/// each thread.
const FILES_RESERVED: usize = 4096;

/// A socket that accepts clients.
#[derive(Debug)]
pub(super) enum Listener {
    Tcp(TcpListener),
    Iscsi(TcpListener),
    Unix {
        /// Declared first, so that it is removed before the listener is closed. `None` for an inherited socket, whose
        /// file belongs to somebody else.
        _file: Option<SocketFile>,
        listener: UnixListener,
    },
}

/// Listens on all addresses. Uses the sockets that the process was started with, where they match an address.
pub(super) fn bind(
    addresses: &[ListenAddress],
    inherited: Vec<OwnedFd>,
    socket_mode: u32,
) -> Result<Vec<Listener>, RunError> {
    let mut inherited = inherited
        .into_iter()
        .map(adopt)
        .collect::<io::Result<Vec<_>>>()
        .map_err(RunError::io("a socket that the gateway was started with"))?;
    let mut listeners = Vec::new();
    for address in addresses {
        // A socket does not know its protocol.
        let (place, protocol) = match address {
            ListenAddress::Iscsi(port) => (&ListenAddress::Tcp(*port), "iSCSI"),
            ListenAddress::Tcp(_) | ListenAddress::Unix(_) => (address, "NBD"),
        };
        let listener = match inherited.iter().position(|(own, _)| own == place) {
            Some(index) => Ok(inherited.swap_remove(index).1),
            None => listen(address, socket_mode),
        };
        let listener = listener.map_err(RunError::io(format!("cannot serve {protocol} at {place}")))?;
        listeners.push(match (address, listener) {
            (ListenAddress::Iscsi(_), Listener::Tcp(listener)) => Listener::Iscsi(listener),
            (_, listener) => listener,
        });
    }
    match inherited.first() {
        Some((address, _)) => Err(RunError::UnexpectedSocket(address.clone())),
        None => Ok(listeners),
    }
}

/// Converts an inherited listening socket, and returns its address.
fn adopt(socket: OwnedFd) -> io::Result<(ListenAddress, Listener)> {
    let tcp = net::TcpListener::from(socket);
    if let Ok(address) = tcp.local_addr() {
        tcp.set_nonblocking(true)?;
        return Ok((ListenAddress::Tcp(address), Listener::Tcp(TcpListener::from_std(tcp)?)));
    }
    let unix = unix::net::UnixListener::from(OwnedFd::from(tcp));
    let address = unix.local_addr()?;
    let path = address.as_pathname().ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, "it is neither TCP nor a Unix socket with a path")
    })?;
    unix.set_nonblocking(true)?;
    let listener = Listener::Unix { _file: None, listener: UnixListener::from_std(unix)? };
    Ok((ListenAddress::Unix(path.to_owned()), listener))
}

fn listen(address: &ListenAddress, socket_mode: u32) -> io::Result<Listener> {
    match address {
        ListenAddress::Tcp(address) | ListenAddress::Iscsi(address) => {
            // Allows a port whose connections the previous process closed only a moment ago, as tokio's own `bind`
            // does.
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(*address)?;
            socket.listen(BACKLOG).map(Listener::Tcp)
        }
        ListenAddress::Unix(path) => {
            let (file, listener) = SocketFile::bind(path, socket_mode)?;
            Ok(Listener::Unix { _file: Some(file), listener })
        }
    }
}

impl Listener {
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(ClientSocket, Peer)>> {
        match self {
            Self::Tcp(listener) => listener
                .poll_accept(context)
                .map_ok(|(stream, address)| (Stream::from(stream).into(), Peer::Tcp(address))),
            Self::Iscsi(listener) => listener
                .poll_accept(context)
                .map_ok(|(stream, address)| (Stream::from(stream).into(), Peer::Initiator(address))),
            Self::Unix { listener, .. } => listener.poll_accept(context).map_ok(|(stream, _)| {
                let process = stream.peer_cred().ok().map(|cred| (cred.pid().unwrap_or(0), cred.uid()));
                (Stream::from(stream).into(), Peer::Unix(process))
            }),
        }
    }
}

/// Accepts the next client on any of the listeners. Begins with listener number `first`, so that each has its turn.
async fn accept_any(listeners: &[Listener], first: usize) -> io::Result<(ClientSocket, Peer)> {
    poll_fn(|context| {
        let turns = listeners.iter().cycle().skip(first % listeners.len()).take(listeners.len());
        for listener in turns {
            if let Poll::Ready(accepted) = listener.poll_accept(context) {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    })
    .await
}

/// Accepts clients until the gateway stops, then waits until each has its answers.
pub(super) async fn accept(gateway: Rc<Gateway>, listeners: Vec<Listener>) {
    let shell = &gateway.shell;
    let admission = Admission::new(Limits {
        per_address_max: shell.config.limits.connections_per_address_max,
        ..Limits::of(connections_max(shell.config.limits.connections_max, resources::open_files_max()))
    });
    let mut clients = JoinSet::new();
    let mut check_stalled = tokio::time::interval(CHECK_STALLED);
    for turn in 0.. {
        let accept = async {
            admission.until_ready().await;
            accept_any(&listeners, turn).await
        };
        let accepted = tokio::select! {
            accepted = accept => accepted,
            () = shell.shutdown.cancelled() => break,
            Some(_) = clients.join_next(), if !clients.is_empty() => continue,
            _ = check_stalled.tick() => {
                gateway.shards.tell_all(|shell| evict_stalled(shell));
                continue;
            }
        };
        match accepted {
            Ok((socket, peer)) => match admission.admit(peer.machine()) {
                Ok(permit) => {
                    let gateway = gateway.clone();
                    clients.spawn_local(async move { serve(&gateway, socket, peer, permit).await });
                    // Lets it begin its handshake before more come.
                    tokio::task::yield_now().await;
                }
                Err(reason) => {
                    shell.metrics.turned_away(match reason {
                        Refused::Full => TurnedAway::Full,
                        Refused::AddressFull => TurnedAway::AddressFull,
                    });
                    tracing::debug!(%peer, ?reason, "a client is refused");
                }
            },
            Err(error) => {
                // When file descriptors run out, for example, the waiting clients are accepted once some are free.
                tracing::warn!(%error, "cannot accept a client");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    drop(listeners);
    while clients.join_next().await.is_some() {}
}

fn evict_stalled(shell: &Shell) {
    shell.clients.excuse(|volume| shell.core.borrow().is_holding_back(volume));
    let count = shell.accounts.evict_stalled();
    if count > 0 {
        tracing::warn!(count, "memory for clients is short; disconnected those without progress");
    }
}

/// The limit on clients, lowered if they could leave no descriptors for reaching the storage nodes.
fn connections_max(configured: usize, open_files: usize) -> usize {
    let possible = open_files - FILES_RESERVED.min(open_files / 2);
    if possible < configured {
        tracing::warn!(
            open_files,
            clients = possible,
            "the limit on open files allows fewer clients than `connections_max`; raise it (`LimitNOFILE`, `ulimit -Hn`)"
        );
    }
    configured.min(possible)
}

async fn serve(gateway: &Gateway, socket: ClientSocket, peer: Peer, permit: Permit) {
    let served = match peer {
        Peer::Initiator(address) => iscsi::serve(gateway, socket, address, permit).await,
        Peer::Tcp(_) | Peer::Unix(_) => nbd::serve(gateway, socket, peer, permit).await,
    };
    match served {
        Ok(()) => tracing::debug!(%peer, "a client has left"),
        Err(error) => {
            if let Some(reason) = error.reason() {
                gateway.shell.metrics.turned_away(reason);
            }
            match error.reason() {
                // Anybody can cause any number of these, so they are not worth a line each.
                Some(TurnedAway::Displaced | TurnedAway::Handshake) => {
                    tracing::debug!(%peer, %error, "a connection has ended without a session");
                }
                _ => tracing::info!(%peer, %error, "a client's session has ended"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_the_storage_nodes() {
        assert_eq!([1024, 2048, 65_536].map(|files| connections_max(1024, files)), [512, 1024, 1024]);
        assert_eq!(connections_max(100_000, 65_536), 61_440);
    }

    #[tokio::test]
    async fn inherited_sockets_are_used_and_unknown_ones_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nbd.sock");
        let tcp = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let unix = unix::net::UnixListener::bind(&path).unwrap();
        let addresses = [ListenAddress::Unix(path.clone()), ListenAddress::Tcp(tcp.local_addr().unwrap())];
        let hand_over = || vec![tcp.try_clone().unwrap().into(), unix.try_clone().unwrap().into()];
        let listeners = bind(&addresses, hand_over(), 0o600).unwrap();
        assert!(
            matches!(listeners[0], Listener::Unix { _file: None, .. })
                && matches!(listeners[1], Listener::Tcp(_))
        );
        drop(listeners);
        assert!(path.exists(), "the file of an inherited socket stays");
        let with_iscsi = [addresses[0].clone(), ListenAddress::Iscsi(tcp.local_addr().unwrap())];
        assert!(matches!(bind(&with_iscsi, hand_over(), 0o600).unwrap()[1], Listener::Iscsi(_)));
        let refusal = bind(&addresses[..1], hand_over(), 0o600).unwrap_err();
        assert!(matches!(refusal, RunError::UnexpectedSocket(address) if address == addresses[1]));
    }
}
