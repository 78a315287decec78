//! A connection of the data plane: TCP with or without TLS, or a Unix socket within the machine.

use crate::sharing::{SharedMemory, Sharing, Side};
use crate::tls::{Session, Tls};
use crate::{Queue, Socket};
use bytes::BytesMut;
use quoin_identity::{Link, Origin};
use rustix::net::{Shutdown, shutdown, sockopt};
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, IoSliceMut, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

/// The unit of the kernel's keepalive times.
const SECOND: Duration = Duration::from_secs(1);
/// How often to check whether a peer is still there.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// After reading this much without a pause, a task lets the others run. tokio's budget does not count these reads.
const TURN_BYTES: usize = 1 << 20;

/// The congestion control for TCP within one machine: the first that the kernel allows. There is no network to probe
/// there, and the pacing of bbr, the default of some distributions, costs as much CPU time as everything else together.
const CONGESTION_CONTROL_LOCAL: [&str; 2] = ["cubic", "reno"];

/// A connected socket.
#[derive(Debug)]
pub struct Stream {
    kind: Kind,
    /// The memory shared with the peer.
    sharing: Option<Rc<Sharing>>,
    /// Only over TCP.
    tls: Option<Box<RefCell<Tls>>>,
    origin: Origin,
    /// How much was read since the socket was last empty, or its task last gave way.
    turn_bytes: Cell<usize>,
}

#[derive(Debug)]
enum Kind {
    /// Over a network, or the loopback device. Senders may share it.
    Tcp(Arc<TcpStream>),
    /// To a process on this machine.
    Unix(UnixStream),
}

/// A connected socket on its way to another thread. No runtime watches it.
#[derive(Debug)]
pub struct MovingStream {
    socket: OwnedFd,
    is_unix: bool,
}

impl MovingStream {
    /// Registers it with this thread's runtime.
    ///
    /// # Errors
    /// The kernel cannot watch another socket.
    pub fn arrive(self) -> io::Result<Stream> {
        match self.is_unix {
            true => UnixStream::from_std(self.socket.into()).map(Stream::from),
            false => TcpStream::from_std(self.socket.into()).map(Stream::from),
        }
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self::plain(Kind::Tcp(Arc::new(stream)), Origin::Anonymous)
    }
}

impl From<UnixStream> for Stream {
    fn from(stream: UnixStream) -> Self {
        Self::plain(Kind::Unix(stream), Origin::Local)
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.kind {
            Kind::Tcp(stream) => stream.as_fd(),
            Kind::Unix(stream) => stream.as_fd(),
        }
    }
}

impl Stream {
    /// A connection whose other end has proven this.
    pub fn new(link: Link, origin: Origin) -> Self {
        fn split(
            socket: TcpStream,
            session: impl Into<rustls::Connection>,
        ) -> (TcpStream, Option<Box<RefCell<Tls>>>) {
            (socket, Some(Box::new(RefCell::new(Tls::new(session.into())))))
        }
        let (socket, tls) = match link {
            Link::Plain(socket) => (socket, None),
            Link::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (socket, session) = stream.into_inner();
                    split(socket, session)
                }
                TlsStream::Server(stream) => {
                    let (socket, session) = stream.into_inner();
                    split(socket, session)
                }
            },
        };
        Self { tls, ..Self::plain(Kind::Tcp(Arc::new(socket)), origin) }
    }

    fn plain(kind: Kind, origin: Origin) -> Self {
        Self { kind, sharing: None, tls: None, origin, turn_bytes: Cell::new(0) }
    }

    /// Who is at the other end.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Prepares a data connection: small frames are sent without delay. TCP within the machine is not paced. Over a
    /// network it uses `congestion_control`, or the kernel's default.
    ///
    /// # Errors
    /// The socket is already closed.
    pub fn prepare(&self, congestion_control: Option<&str>) -> io::Result<()> {
        let Kind::Tcp(stream) = &self.kind else { return Ok(()) };
        stream.set_nodelay(true)?;
        let wanted =
            if self.is_local() { &CONGESTION_CONTROL_LOCAL[..] } else { congestion_control.as_slice() };
        // If none of them is available, the kernel's default will do.
        let _ = wanted.iter().find(|name| sockopt::set_tcp_congestion(stream, name).is_ok());
        Ok(())
    }

    /// Shares memory with the peer if it is on this machine; the peer must do the same. Call this before the first
    /// frame.
    ///
    /// # Errors
    /// The peer does not greet, or the socket failed.
    pub(crate) async fn share(&mut self, memory: &Rc<SharedMemory>, side: Side) -> io::Result<()> {
        if let Kind::Unix(stream) = &self.kind {
            self.sharing = Some(Rc::new(Sharing::begin(stream, memory, side).await?));
        }
        Ok(())
    }

    /// Takes it from this thread's runtime. It must not share memory, because that belongs to one thread.
    ///
    /// # Errors
    /// The socket failed.
    pub fn depart(self) -> io::Result<MovingStream> {
        assert!(
            self.sharing.is_none() && self.tls.is_none(),
            "a session of the data plane stays with its thread"
        );
        Ok(match self.kind {
            Kind::Tcp(stream) => {
                let stream = Arc::into_inner(stream).expect("only sessions of the data plane have senders");
                MovingStream { socket: stream.into_std()?.into(), is_unix: false }
            }
            Kind::Unix(stream) => MovingStream { socket: stream.into_std()?.into(), is_unix: true },
        })
    }

    /// What another thread needs to write. `None` for a Unix socket, where large data is usually lent and not sent.
    pub(crate) fn for_senders(&self) -> Option<(Arc<TcpStream>, Option<Session>)> {
        let Kind::Tcp(socket) = &self.kind else { return None };
        Some((socket.clone(), self.tls.as_ref().map(|tls| tls.borrow().session.clone())))
    }

    /// The memory shared with the peer, if any.
    pub(crate) fn sharing(&self) -> Option<&Rc<Sharing>> {
        self.sharing.as_ref()
    }

    /// Whether it is a Unix socket.
    pub fn is_unix(&self) -> bool {
        matches!(self.kind, Kind::Unix(_))
    }

    /// Whether both ends are on this machine: a Unix socket, or TCP with the same address at both ends.
    pub fn is_local(&self) -> bool {
        match &self.kind {
            Kind::Tcp(stream) => {
                matches!((stream.local_addr(), stream.peer_addr()), (Ok(own), Ok(peer)) if own.ip() == peer.ip())
            }
            Kind::Unix(_) => true,
        }
    }

    /// The peer, for logs.
    pub fn peer(&self) -> String {
        match &self.kind {
            Kind::Tcp(stream) => {
                stream.peer_addr().map_or_else(|error| error.to_string(), |peer| peer.to_string())
            }
            Kind::Unix(_) => "a process of this machine".to_owned(),
        }
    }

    /// Ends the connection when the peer's machine has not answered for this long. The kernel probes it while the
    /// connection is idle, and also ends it if the peer does not take sent data for this long. A peer that is alive
    /// but has nothing to say stays connected. Does nothing for Unix sockets, where the end of the peer shows by
    /// itself.
    ///
    /// # Errors
    /// The socket is already closed.
    pub fn end_when_silent(&self, timeout: Duration) -> io::Result<()> {
        let Kind::Tcp(stream) = &self.kind else { return Ok(()) };
        let probes = 3;
        sockopt::set_tcp_keepidle(stream, (timeout / 2).max(SECOND))?;
        sockopt::set_tcp_keepintvl(stream, (timeout / (2 * probes)).max(SECOND))?;
        sockopt::set_tcp_keepcnt(stream, probes)?;
        sockopt::set_socket_keepalive(stream, true)?;
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        Ok(sockopt::set_tcp_user_timeout(stream, timeout_ms)?)
    }

    /// Tells the peer that no more data follows. What it sends can still be read.
    ///
    /// # Errors
    /// The peer is already gone.
    pub fn end_writing(&self) -> io::Result<()> {
        Ok(match &self.kind {
            Kind::Tcp(stream) => shutdown(stream, Shutdown::Write),
            Kind::Unix(stream) => shutdown(stream, Shutdown::Write),
        }?)
    }

    /// Waits until the kernel knows that the peer no longer reads. A peer that has only closed its writing side is
    /// still there.
    pub async fn hung_up(&self) {
        let ready = async |interest| match &self.kind {
            Kind::Tcp(stream) => stream.ready(interest).await,
            Kind::Unix(stream) => stream.ready(interest).await,
        };
        while ready(Interest::WRITABLE).await.is_ok_and(|ready| !ready.is_write_closed()) {
            // A socket with room is always ready, so only a reset is an event that can be waited for.
            if tokio::time::timeout(LOOK_AGAIN, ready(Interest::ERROR)).await.is_ok() {
                return;
            }
        }
    }

    /// Waits until there may be something to read. If the peer never pauses, it lets other tasks run now and then.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn readable(&self) -> io::Result<()> {
        if self.turn_bytes.get() >= TURN_BYTES {
            self.turn_bytes.set(0);
            tokio::task::yield_now().await;
        }
        if self.tls.as_ref().is_some_and(|tls| tls.borrow().has_more) {
            return Ok(());
        }
        match &self.kind {
            Kind::Tcp(stream) => stream.readable().await,
            Kind::Unix(stream) => stream.readable().await,
        }
    }

    /// Reads what has arrived into the buffer's spare capacity, which must not be zero.
    ///
    /// # Errors
    /// Those of [`TcpStream::try_read_buf`]: [`io::ErrorKind::WouldBlock`] if nothing has arrived.
    pub fn try_read(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match &self.tls {
            Some(tls) => {
                let room = buffer.capacity() - buffer.len();
                tls.borrow_mut().read(room, |raw| self.receive(raw), |plain| buffer.extend_from_slice(plain))
            }
            None => self.receive(buffer),
        }
    }

    fn receive(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        let room = buffer.capacity() - buffer.len();
        self.try_read_with(room, || match &self.kind {
            Kind::Tcp(stream) => stream.try_read_buf(buffer),
            Kind::Unix(stream) => stream.try_read_buf(buffer),
        })
    }

    /// Reads what has arrived into one room after the other. They must not all be empty.
    ///
    /// # Errors
    /// Those of [`Stream::try_read`].
    pub fn try_read_vectored(&self, mut rooms: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        let room = rooms.iter().map(|room| room.len()).sum();
        if let Some(tls) = &self.tls {
            let put = |mut plain: &[u8]| {
                let copied = plain.read_vectored(rooms).expect("reading memory cannot fail");
                IoSliceMut::advance_slices(&mut rooms, copied);
            };
            return tls.borrow_mut().read(room, |raw| self.receive(raw), put);
        }
        self.try_read_with(room, || match &self.kind {
            Kind::Tcp(stream) => stream.try_read_vectored(rooms),
            Kind::Unix(stream) => stream.try_read_vectored(rooms),
        })
    }

    fn try_read_with(&self, room: usize, mut read: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        let mut result = Err(io::ErrorKind::WouldBlock.into());
        let read = || {
            result = read();
            match result {
                // The socket is empty now. Reporting that makes tokio wait for its next event, instead of trying a read
                // that finds nothing. This saves a system call for each message.
                Ok(read) if 0 < read && read < room => Err(io::ErrorKind::WouldBlock.into()),
                _ => Ok(()),
            }
        };
        let emptied: io::Result<()> = match &self.kind {
            Kind::Tcp(stream) => stream.try_io(Interest::READABLE, read),
            Kind::Unix(stream) => stream.try_io(Interest::READABLE, read),
        };
        let is_filled = matches!(result, Ok(bytes) if bytes == room);
        self.turn_bytes.update(|bytes| if is_filled { bytes + room } else { 0 });
        match emptied {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => result,
        }
    }
}

impl Socket for Stream {
    async fn writable(&self) -> io::Result<()> {
        match &self.kind {
            Kind::Tcp(stream) => TcpStream::writable(stream).await,
            Kind::Unix(stream) => Socket::writable(stream).await,
        }
    }

    fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (&self.kind, &self.tls) {
            (Kind::Tcp(stream), Some(tls)) => tls.borrow().session.write(stream, slices),
            (Kind::Tcp(stream), None) => TcpStream::try_write_vectored(stream, slices),
            (Kind::Unix(stream), _) => Socket::try_write_vectored(stream, slices),
        }
    }

    fn try_flush(&self) -> io::Result<bool> {
        match (&self.kind, &self.tls) {
            (Kind::Tcp(stream), Some(tls)) => tls.borrow().session.flush(stream),
            _ => Ok(true),
        }
    }

    fn before_write(&self, queue: &mut Queue) {
        if let Some(sharing) = &self.sharing {
            sharing.return_with(queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{encrypted_pair, pairs, write_all};

    async fn read(stream: &Stream, buffer: &mut BytesMut) -> io::Result<usize> {
        loop {
            stream.readable().await?;
            match stream.try_read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    #[tokio::test]
    async fn nothing_is_missed_after_a_short_read() {
        for (writer, reader) in pairs().await.into_iter().chain([encrypted_pair().await]) {
            let mut buffer = BytesMut::new();
            for round in 1..=3 {
                write_all(&writer, &[round; 100]).await;
                let mut got = 0;
                while got < 100 {
                    buffer.reserve(64);
                    got += read(&reader, &mut buffer).await.unwrap();
                }
                assert_eq!(reader.try_read(&mut buffer).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            }
            assert_eq!(buffer.len(), 300);
            write_all(&writer, b"last").await;
            drop(writer);
            buffer.reserve(64);
            assert_eq!(read(&reader, &mut buffer).await.unwrap(), 4);
            assert_eq!(read(&reader, &mut buffer).await.unwrap(), 0, "the end of the connection");
        }
    }

    #[tokio::test]
    async fn a_peer_that_never_pauses_does_not_keep_other_tasks_from_running() {
        let (writer, reader) = UnixStream::pair().unwrap();
        let reader = Stream::from(reader);
        let mut block = [0; 4096];
        rustix::io::write(&writer, &block).unwrap();
        reader.readable().await.unwrap();
        let other = tokio::spawn(async {});
        for _ in 0..=TURN_BYTES / block.len() {
            assert!(!other.is_finished());
            rustix::io::write(&writer, &block).unwrap();
            reader.readable().await.unwrap();
            assert_eq!(reader.try_read_vectored(&mut [IoSliceMut::new(&mut block)]).unwrap(), 4096);
        }
        assert!(other.is_finished());
    }

    #[tokio::test]
    async fn encrypted_data_gets_through_a_full_socket_and_into_rooms_of_any_size() {
        let (writer, reader) = encrypted_pair().await;
        sockopt::set_socket_send_buffer_size(&writer, 1 << 16).unwrap();
        let sent: Vec<u8> = (0..1_000_003_u32).flat_map(u32::to_le_bytes).collect();
        let receive = async {
            let (mut got, mut rooms) = (Vec::new(), [1, 31, 4096, 16_385, 1 << 20].into_iter().cycle());
            while got.len() < sent.len() {
                let mut buffer = BytesMut::with_capacity(rooms.next().unwrap());
                assert_ne!(read(&reader, &mut buffer).await.unwrap(), 0);
                got.extend(buffer);
            }
            got
        };
        assert!(tokio::join!(write_all(&writer, &sent), receive).1 == sent);
    }

    #[tokio::test]
    async fn unread_bytes_go_along_to_another_thread() {
        for (writer, reader) in pairs().await {
            write_all(&writer, b"early").await;
            reader.readable().await.unwrap();
            let moving = reader.depart().unwrap();
            let other = std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
                runtime.block_on(async { read(&moving.arrive()?, &mut BytesMut::with_capacity(64)).await })
            });
            assert_eq!(other.join().unwrap().unwrap(), 5);
        }
    }

    #[tokio::test]
    async fn a_peer_that_ended_its_writing_side_still_reads() {
        for (one, other) in pairs().await {
            one.end_writing().unwrap();
            let mut buffer = BytesMut::with_capacity(64);
            assert_eq!(read(&other, &mut buffer).await.unwrap(), 0);
            assert!(tokio::time::timeout(2 * LOOK_AGAIN, other.hung_up()).await.is_err());
            write_all(&other, b"last").await;
            assert_eq!(read(&one, &mut buffer).await.unwrap(), 4);
            drop(one);
            // Over TCP, the end shows only when something more is sent.
            let _ = other.try_write_vectored(&[IoSlice::new(b"x")]);
            tokio::time::timeout(Duration::from_secs(10), other.hung_up()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn tcp_within_the_machine_is_not_paced() {
        for (one, other) in pairs().await {
            for stream in [&one, &other] {
                stream.prepare(None).unwrap();
                stream.end_when_silent(Duration::from_secs(9)).unwrap();
                assert!(stream.is_local());
                if let Kind::Tcp(stream) = &stream.kind {
                    assert!(stream.nodelay().unwrap());
                    assert_ne!(sockopt::tcp_congestion(stream).unwrap(), "bbr");
                }
            }
        }
    }
}
