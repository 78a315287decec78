//! A socket of the relay, which wakes its thread only when there is something to do.
//!
//! tokio always watches its sockets for room to write. A Unix socket reports room whenever the other end reads, so
//! everything that the relay sends would wake it once more. tokio's pipes are watched in one direction only, and just
//! call `read`. So the socket is registered as one of those, and watched for room only while it is full.

use crate::room;
use bytes::BytesMut;
use quoin_transport::Socket;
use rustix::net::{AddressFamily, SendAncillaryBuffer, SendFlags, sendmsg, sockopt};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::unix::pipe::{Receiver, Sender};

/// What a Unix socket takes at once, so that a large message needs one call. Only unread bytes use memory, and TCP grows
/// its buffer by itself.
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// How often to try a full socket that cannot be watched, for lack of memory or file descriptors.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// A connected stream socket.
#[derive(Debug)]
pub(crate) struct Duplex(Receiver);

/// What a read has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Received {
    Bytes,
    /// Bytes from an end that has been closed since.
    LastBytes,
}

impl Duplex {
    /// The socket must be non-blocking.
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        if sockopt::socket_domain(&socket) == Ok(AddressFamily::UNIX) {
            // Without the permission to force it, `net.core.wmem_max` is the limit.
            let _ = sockopt::set_socket_send_buffer_size_force(&socket, SEND_BUFFER_BYTES)
                .or_else(|_| sockopt::set_socket_send_buffer_size(&socket, SEND_BUFFER_BYTES));
        }
        Receiver::from_owned_fd_unchecked(socket).map(Self)
    }

    /// Waits for bytes, and appends them. `missing` more are known to come. The end of the stream is an error. If the
    /// future is dropped, nothing was read.
    pub(crate) async fn fill(&self, input: &mut BytesMut, missing: usize) -> io::Result<Received> {
        loop {
            let is_closed = self.0.ready(Interest::READABLE).await?.is_read_closed();
            room::make(input, missing);
            match self.0.try_read_buf(input) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error),
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
            }
            if input.len() < input.capacity() {
                // The socket is empty. Telling tokio saves the read that would find that out. No event is lost, because
                // only this thread collects them.
                let _ = self.0.try_io(|| Err::<(), _>(io::Error::from(io::ErrorKind::WouldBlock)));
            }
            return Ok(if is_closed { Received::LastBytes } else { Received::Bytes });
        }
    }
}

impl AsFd for Duplex {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Socket for Duplex {
    async fn writable(&self) -> io::Result<()> {
        // epoll takes a socket a second time only under another descriptor.
        let Ok(watched) = self.as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked) else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            return Ok(());
        };
        watched.writable().await
    }

    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(sendmsg(self, slices, &mut SendAncillaryBuffer::default(), SendFlags::NOSIGNAL)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_transport::Queue;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    fn pair() -> (Duplex, UnixStream) {
        let (ours, theirs) = UnixStream::pair().unwrap();
        (Duplex::new(ours.into_std().unwrap().into()).unwrap(), theirs)
    }

    #[tokio::test]
    async fn an_emptied_socket_is_not_read_again_but_its_end_is_noticed() {
        let (ours, mut theirs) = pair();
        let mut input = BytesMut::new();
        theirs.write_all(b"one").await.unwrap();
        assert_eq!(ours.fill(&mut input, 0).await.unwrap(), Received::Bytes);
        assert!(ours.0.try_io(|| Ok(())).is_err(), "it still counts as readable");
        theirs.write_all(b"two").await.unwrap();
        theirs.shutdown().await.unwrap();
        assert_eq!(ours.fill(&mut input, 0).await.unwrap(), Received::LastBytes);
        assert_eq!(ours.fill(&mut input, 0).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(&input[..], b"onetwo");
    }

    #[tokio::test]
    async fn a_full_socket_goes_on_when_it_is_read_and_fails_when_it_is_closed() {
        let (ours, mut theirs) = pair();
        let mut queue = Queue::default();
        queue.push_payload(vec![7_u8; 16 << 20].into());
        let read_half = async move {
            let mut half = vec![0; 8 << 20];
            theirs.read_exact(&mut half).await.unwrap();
        };
        let (sent, ()) = tokio::join!(queue.send_all(&ours), read_half);
        assert!(sent.is_err());
    }
}
