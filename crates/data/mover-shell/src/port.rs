//! The mover's port, which serves both gRPC and the data plane. A connection's first byte tells them apart.

use futures_util::{Stream, StreamExt, stream};
use quoin_rpc::connections::{self, Connection};
use quoin_service::admission::{Admission, Permit};
use quoin_service::listener::Listener;
use std::io;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedSender;

/// The descriptors that this port may count on. The others are for repositories and storage nodes.
const FILES_MAX: usize = 512;
/// How long a new connection may be silent.
pub(crate) const GREETING_MAX: Duration = Duration::from_secs(10);
/// HTTP/2 begins with `PRI`, and a frame of the data plane with `QUO`.
const HTTP_2_BEGINS: u8 = b'P';

/// A connection of the data plane.
pub(crate) type Session = (TcpStream, Permit);

/// The connections for gRPC. The others go to `sessions`.
pub(crate) fn incoming(
    socket: TcpListener,
    sessions: UnboundedSender<Session>,
) -> impl Stream<Item = io::Result<Connection>> {
    let listener = Listener::new(socket, Admission::new(connections::limits(FILES_MAX)));
    let accepted = stream::unfold(listener, async |listener| Some((listener.accept().await, listener)));
    let sorted = accepted.map(move |(stream, permit)| sort(stream, permit, sessions.clone()));
    sorted.buffer_unordered(FILES_MAX).filter_map(std::future::ready)
}

async fn sort(
    stream: TcpStream,
    permit: Permit,
    sessions: UnboundedSender<Session>,
) -> Option<io::Result<Connection>> {
    let mut first = [0];
    tokio::select! {
        peeked = tokio::time::timeout(GREETING_MAX, stream.peek(&mut first)) => peeked.ok()?.ok()?,
        () = permit.displaced() => return None,
    };
    if first == [HTTP_2_BEGINS] {
        return Some(Connection::new(stream, permit));
    }
    // The mover may be stopping.
    let _ = sessions.send((stream, permit));
    None
}
