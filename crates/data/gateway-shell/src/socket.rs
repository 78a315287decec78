//! A client's socket: TCP or Unix, plain or encrypted.

use bytes::{Buf, BytesMut};
use quoin_service::loopback::LoopbackUsers;
use quoin_tls::{Session, TlsError};
use quoin_transport::{MovingStream, Socket, Stream};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How much to read at once from an encrypted connection.
const CIPHER_READ_BYTES: usize = 64 * 1024;

/// A client's socket. It begins in plain text, and may switch to TLS.
pub(super) struct ClientSocket {
    plain: Stream,
    tls: OnceCell<RefCell<Tls>>,
    /// How many bytes the kernel has taken in plain text.
    sent_bytes: Cell<u64>,
}

/// A client's socket on its way to another thread.
pub(super) struct MovingSocket {
    plain: MovingStream,
    tls: OnceCell<RefCell<Tls>>,
    sent_bytes: Cell<u64>,
}

/// The TLS session, and the received bytes that it has not decrypted yet.
struct Tls {
    session: Session,
    incoming: BytesMut,
    has_ended: bool,
}

/// TLS could not begin.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsStartError {
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The client, and how it has connected.
#[derive(Clone, Copy, Debug)]
pub(super) enum Peer {
    Tcp(SocketAddr),
    /// It has come to a port for iSCSI.
    Initiator(SocketAddr),
    /// A process on this machine, with its pid and user id if the system tells them.
    Unix(Option<(i32, u32)>),
}

impl Peer {
    /// The address of the client's machine; `None` for Unix sockets.
    pub(super) fn machine(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp(address) | Self::Initiator(address) => Some(address.ip().to_canonical()),
            Self::Unix(_) => None,
        }
    }

    /// The name that `quoin volume show` gives it. All connections of one host or process have the same one.
    pub(super) fn client_name(&self) -> String {
        match (self.machine(), self) {
            (Some(address), _) => address.to_string(),
            // A process in another pid namespace has the pid 0.
            (None, Self::Unix(Some((pid @ 1.., _)))) => format!("pid {pid}"),
            (None, _) => "local".to_owned(),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::Initiator(address) => write!(f, "{address}"),
            Self::Unix(Some((pid, user))) => write!(f, "process {pid} of user {user}"),
            Self::Unix(None) => f.write_str("a process of this machine"),
        }
    }
}

impl From<Stream> for ClientSocket {
    fn from(plain: Stream) -> Self {
        Self { plain, tls: OnceCell::new(), sent_bytes: Cell::new(0) }
    }
}

impl MovingSocket {
    pub(super) fn arrive(self) -> io::Result<ClientSocket> {
        Ok(ClientSocket { plain: self.plain.arrive()?, tls: self.tls, sent_bytes: self.sent_bytes })
    }
}

impl ClientSocket {
    /// Takes it from this thread, with its TLS session.
    pub(super) fn depart(self) -> io::Result<MovingSocket> {
        Ok(MovingSocket { plain: self.plain.depart()?, tls: self.tls, sent_bytes: self.sent_bytes })
    }

    /// Prepares the connection: small answers are sent without delay, and it ends if the client's machine is silent for
    /// too long.
    pub(super) fn prepare(&self, peer_timeout: Duration, congestion_control: Option<&str>) -> io::Result<()> {
        self.plain.prepare(congestion_control)?;
        self.plain.end_when_silent(peer_timeout)
    }

    /// Asks the client's machine for a sign of life whenever it has been silent for this long. It may still be silent
    /// for the whole `peer_timeout`.
    pub(super) fn ask_when_silent(&self, time: Duration) -> io::Result<()> {
        rustix::net::sockopt::set_tcp_keepidle(&self.plain, time)?;
        Ok(rustix::net::sockopt::set_tcp_keepintvl(&self.plain, time / 2)?)
    }

    /// The time since the client's machine last sent anything.
    pub(super) fn silence(&self) -> Duration {
        quoin_os::silence::of_peer(&self.plain).unwrap_or_default()
    }

    /// Whether this is a Unix socket, which is protected by its permissions.
    pub(super) fn is_local(&self) -> bool {
        self.plain.is_unix()
    }

    /// Waits for bytes and reads at most about `room` of them; 0 at the end.
    pub(super) async fn fill(&self, input: &mut BytesMut, room: usize) -> io::Result<usize> {
        loop {
            self.plain.readable().await?;
            let read = match self.tls.get() {
                None => {
                    input.reserve(room);
                    self.plain.try_read(input)
                }
                Some(tls) => tls.borrow_mut().read(&self.plain, input),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    /// Waits for bytes and reads them straight into `room`; 0 at the end. Only in plain text.
    pub(super) async fn fill_into(&self, room: &mut [u8]) -> io::Result<usize> {
        assert!(!self.is_encrypted(), "encrypted data must be decrypted first");
        loop {
            self.plain.readable().await?;
            match self.plain.try_read_vectored(&mut [IoSliceMut::new(room)]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    /// Waits until the client no longer reads what is sent.
    pub(super) async fn hung_up(&self) {
        self.plain.hung_up().await;
    }

    /// Whether the client has closed or reset the connection, even if bytes from before that are unread.
    pub(super) fn has_hung_up(&self) -> bool {
        poll(&mut [PollFd::new(&self.plain, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
    }

    /// How many bytes were sent in plain text.
    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.get()
    }

    /// How many of them the client's TCP is known to have acknowledged.
    pub(super) fn acknowledged_bytes(&self) -> u64 {
        quoin_os::unread::pending_bytes(&self.plain)
            .map_or(0, |pending| self.sent_bytes().saturating_sub(pending))
    }

    /// Checks the user of a TCP client at this address, if it is on loopback. An error is the reason for refusing it.
    pub(super) async fn check_user(&self, client: SocketAddr, users: &LoopbackUsers) -> Result<(), String> {
        let server = self.local_address().ok_or("the connection has no address")?;
        let admitted = users.admit(client, server).await;
        admitted.map_err(|stranger| format!("{stranger}; see the gateway's setting `loopback_users`"))
    }

    /// The address that a TCP client has connected to.
    pub(super) fn local_address(&self) -> Option<SocketAddr> {
        let address = SocketAddr::try_from(rustix::net::getsockname(&self.plain).ok()?).ok()?;
        Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// The socket itself, for reading a protocol that has no TLS.
    pub(super) fn plain(&self) -> &Stream {
        assert!(!self.is_encrypted(), "encrypted data must be decrypted first");
        &self.plain
    }

    /// Tells an encrypted client that no more data follows, and waits until it has left. In plain text the end of the
    /// connection says that. TLS needs a message (RFC 8446, 6.1).
    pub(super) async fn end(&self) -> io::Result<()> {
        let Some(tls) = self.tls.get() else { return Ok(()) };
        tls.borrow_mut().session.end();
        while !tls.borrow_mut().flush(&self.plain)? {
            self.plain.writable().await?;
        }
        self.linger().await
    }

    /// Sends no more, and waits until the client has left. Closing a connection with unread bytes resets it, and the
    /// reset would overtake what was sent last.
    pub(super) async fn linger(&self) -> io::Result<()> {
        self.plain.end_writing()?;
        let mut rest = BytesMut::new();
        loop {
            self.plain.readable().await?;
            tokio::task::coop::consume_budget().await;
            rest.clear();
            rest.reserve(CIPHER_READ_BYTES);
            match self.plain.try_read(&mut rest) {
                Ok(0) => return Ok(()),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }

    /// Whether TLS has begun.
    pub(super) fn is_encrypted(&self) -> bool {
        self.tls.get().is_some()
    }

    /// Asks the TLS session, if there is one.
    pub(super) fn ask_tls<T>(&self, question: impl FnOnce(&Session) -> T) -> Option<T> {
        self.tls.get().map(|tls| question(&tls.borrow().session))
    }

    /// Runs the TLS handshake, and encrypts everything from then on. Data that the client sends right behind it goes to
    /// `input`.
    pub(super) async fn start_tls(
        &self,
        session: Session,
        input: &mut BytesMut,
    ) -> Result<(), TlsStartError> {
        let mut tls = Tls { session, incoming: BytesMut::new(), has_ended: false };
        while tls.session.is_handshaking() {
            self.plain.readable().await?;
            tls.incoming.reserve(CIPHER_READ_BYTES);
            match self.plain.try_read(&mut tls.incoming) {
                Ok(0) => return Err(TlsError::Left.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error.into()),
            }
            let received = tls.session.receive(&mut tls.incoming, input);
            // Also after an error, because the output tells the client what was wrong.
            while !tls.flush(&self.plain)? {
                self.plain.writable().await?;
            }
            tls.has_ended = received?;
        }
        assert!(self.tls.set(RefCell::new(tls)).is_ok(), "a connection is encrypted once");
        Ok(())
    }
}

impl Tls {
    fn read(&mut self, plain: &Stream, input: &mut BytesMut) -> io::Result<usize> {
        if self.has_ended {
            return Ok(0);
        }
        self.incoming.reserve(CIPHER_READ_BYTES);
        if plain.try_read(&mut self.incoming)? == 0 {
            return Ok(0);
        }
        let before = input.len();
        let received = self.session.receive(&mut self.incoming, input);
        // If the socket is full, the next write sends the rest.
        self.flush(plain)?;
        self.has_ended = received.map_err(io::Error::other)?;
        match input.len() - before {
            0 if !self.has_ended => Err(io::ErrorKind::WouldBlock.into()),
            bytes => Ok(bytes),
        }
    }

    fn write(&mut self, plain: &Stream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(plain)?;
        let taken = self.session.send(slices).map_err(io::Error::other)?;
        self.flush(plain)?;
        if taken == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(taken) }
    }

    /// Sends as much of the encrypted output as the socket takes. `true`: all of it.
    fn flush(&mut self, plain: &Stream) -> io::Result<bool> {
        let output = self.session.output();
        while !output.is_empty() {
            match plain.try_write_vectored(&[IoSlice::new(output)]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => output.advance(sent),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

impl Socket for ClientSocket {
    async fn writable(&self) -> io::Result<()> {
        self.plain.writable().await
    }

    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.tls.get() {
            None => self
                .plain
                .try_write_vectored(slices)
                .inspect(|sent| self.sent_bytes.update(|sum| sum + *sent as u64)),
            Some(tls) => tls.borrow_mut().write(&self.plain, slices),
        }
    }

    fn try_flush(&self) -> io::Result<bool> {
        match self.tls.get() {
            None => Ok(true),
            Some(tls) => tls.borrow_mut().flush(&self.plain),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_tls::{ClientCertificates, Server};
    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::CertificateDer;
    use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_sleeping_client_acknowledges_and_a_hang_up_shows_behind_unread_bytes() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let socket = ClientSocket::from(Stream::from(listener.accept().await.unwrap().0));
        assert_eq!(socket.local_address(), listener.local_addr().ok());
        let until = async |condition: &dyn Fn() -> bool| {
            let looking = async {
                while !condition() {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(Duration::from_secs(30), looking).await.unwrap();
        };
        client.write_all(b"an old write").unwrap();
        socket.writable().await.unwrap();
        socket.try_write_vectored(&[IoSlice::new(b"ping")]).unwrap();
        until(&|| socket.acknowledged_bytes() == 4).await;
        assert!(!socket.has_hung_up());
        client.read_exact(&mut [0; 4]).unwrap();
        drop(client);
        until(&|| socket.has_hung_up()).await;
        socket.try_write_vectored(&[IoSlice::new(b"ping")]).unwrap();
        assert_eq!((socket.sent_bytes(), socket.acknowledged_bytes()), (8, 4));
    }

    /// Without `close_notify`, clients must assume that the data was cut off, even if they end the session at the same
    /// time.
    #[tokio::test]
    async fn an_encrypted_connection_ends_with_close_notify() {
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new(vec!["gateway.test".into()]).unwrap().self_signed(&key).unwrap();
        let (chain, private) = (certificate.pem(), key.serialize_pem());
        let server =
            Server::with_certificate(chain.as_bytes(), private.as_bytes(), ClientCertificates::Off, None);
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(certificate)).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth());

        let (near, far) = UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let client = std::thread::spawn(move || {
            let connection = ClientConnection::new(config, "gateway.test".try_into().unwrap()).unwrap();
            let mut stream = StreamOwned::new(connection, near);
            stream.write_all(b"good-bye").unwrap();
            stream.conn.send_close_notify();
            stream.flush().unwrap();
            let mut heard = Vec::new();
            stream.read_to_end(&mut heard).map(|_| heard)
        });
        let socket = ClientSocket::from(Stream::from(tokio::net::UnixStream::from_std(far).unwrap()));
        let mut input = BytesMut::new();
        socket.start_tls(server.unwrap().session().unwrap(), &mut input).await.unwrap();
        while input.len() < 8 {
            assert!(socket.fill(&mut input, 8).await.unwrap() > 0);
        }
        assert_eq!(socket.try_write_vectored(&[IoSlice::new(b"done")]).unwrap(), 4);
        socket.end().await.unwrap();
        drop(socket);
        assert_eq!(client.join().unwrap().unwrap(), b"done");
    }

    #[test]
    fn a_client_is_named_by_its_host_or_process() {
        let tcp = |address: &str| Peer::Tcp(address.parse().unwrap()).client_name();
        assert_eq!(
            ["192.0.2.1:7", "[::ffff:192.0.2.1]:8", "[::1]:9"].map(tcp),
            ["192.0.2.1", "192.0.2.1", "::1"]
        );
        let unix = |process| Peer::Unix(process).client_name();
        assert_eq!([Some((42, 0)), Some((0, 1000)), None].map(unix), ["pid 42", "local", "local"]);
    }
}
