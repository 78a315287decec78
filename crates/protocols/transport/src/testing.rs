//! Connections for this crate's tests.

use crate::{Socket, Stream};
use quoin_identity::{Authority, Credentials, Key, Origin, Protocol, Security, Trust};
use quoin_types::identity::{Principal, Role};
use std::io::{self, IoSlice};
use tokio::net::{TcpListener, TcpStream, UnixStream};

/// Two connected streams of each kind.
pub(crate) async fn pairs() -> [(Stream, Stream); 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (connected, accepted) =
        tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
    let (one, other) = UnixStream::pair().unwrap();
    [(connected.unwrap().into(), accepted.unwrap().0.into()), (one.into(), other.into())]
}

/// Two streams with TLS, as a storage node and its peer have them.
pub(crate) async fn encrypted_pair() -> (Stream, Stream) {
    let ca = Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap();
    let own =
        Credentials::self_signed(Key::generate().unwrap(), Principal::new(Role::StorageNode, "a"), [&ca]);
    let security = Security::default();
    security.set((Some(own.unwrap()), Trust::of([ca.to_message().certificate]).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accept = async { security.accept(listener.accept().await?.0).await };
    let ((link, peer), accepted) =
        tokio::try_join!(security.connect(stream, Role::StorageNode, Protocol::Frames), accept).unwrap();
    (Stream::new(link, Origin::Known(peer)), Stream::new(accepted.link, accepted.origin))
}

/// Sends all bytes.
pub(crate) async fn write_all(stream: &Stream, bytes: &[u8]) {
    let mut left = bytes;
    while !left.is_empty() {
        stream.writable().await.unwrap();
        match stream.try_write_vectored(&[IoSlice::new(left)]) {
            Ok(written) => left = &left[written..],
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
    }
    while !stream.try_flush().unwrap() {
        stream.writable().await.unwrap();
    }
}
