//! Lends large data between processes of one machine through shared memory, instead of sending it.
//!
//! Before the first frame, each side of a connection hands the other its memory ([`Landing::share`]) and one end of a
//! pipe. A frame can then name the place of its data in that memory. The receiver uses the data there, and gives it
//! back when the last slice of it is dropped.
//!
//! A receiver that hangs or was cut off may still read what it has borrowed. So the sender keeps lent data until it is
//! given back, or until the pipe ends because nothing of the connection is left in the receiver. What is on loan when
//! this process ends stays as it is. So nobody ever reads memory that has been reused.

use crate::LARGE_BYTES_MIN;
use crate::outbox::Queue;
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoin_os::landing::Landing;
use quoin_os::shared::PeerMemory;
use quoin_types::collections::HashMap;
use quoin_wire::FrameError;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::pipe::{PipeFlags, pipe_with};
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::Interest;
use tokio::net::UnixStream;

/// The first bytes from each side. The descriptors come with them.
const GREETING: [u8; 4] = *b"QUM\x01";
/// The most memory to share. It is allocated as needed.
const SHARED_BYTES: usize = 256 << 20;
/// The most data on loan over one connection. A receiver that hangs keeps that data, and the blocks that it is in, from
/// being reused.
const LENT_BYTES_MAX: usize = 64 << 20;

/// Which side opened a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    /// This process did.
    Connected,
    /// The peer did.
    Accepted,
}

/// This process's memory that others can map, and what is still on loan from ended connections. For one thread.
#[derive(Debug)]
pub struct SharedMemory {
    landing: Arc<Landing>,
    unreturned: RefCell<Vec<Unreturned>>,
    loans: Loans,
}

/// Metrics of lent data.
#[derive(Clone, Default, Debug)]
pub struct Loans {
    lent: Counter,
    on_loan: Gauge,
}

impl Loans {
    /// Registers the metrics with a role's registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "lent_data_bytes",
            "Bytes of data that processes of this machine read in shared memory instead of receiving them",
            self.lent.clone(),
        );
        registry.register(
            "data_on_loan_bytes",
            "Bytes of shared memory that processes of this machine have not returned yet",
            self.on_loan.clone(),
        );
    }
}

/// Data that was still on loan when its connection ended.
#[derive(Debug)]
struct Unreturned {
    lent: Vec<Bytes>,
    lifeline: OwnedFd,
}

/// What one connection lends and borrows.
#[derive(Debug)]
pub(crate) struct Sharing {
    memory: Rc<SharedMemory>,
    lent: RefCell<HashMap<u64, Vec<Bytes>>>,
    lent_bytes: Cell<usize>,
    /// A pipe that ends when the peer has dropped the connection and everything that was lent on it. `None` only while
    /// this is being dropped.
    lifeline: Option<OwnedFd>,
    borrowing: Option<Arc<Borrowing>>,
}

/// The peer's memory, and the pieces of it to give back.
#[derive(Debug)]
pub(crate) struct Borrowing {
    memory: PeerMemory,
    to_return: Mutex<Vec<u64>>,
    has_to_return: AtomicBool,
    /// The peer's pipe. It ends when this and everything borrowed are dropped.
    _lifeline: OwnedFd,
}

/// A piece of the peer's memory. It is given back when dropped.
struct Borrowed {
    from: Arc<Borrowing>,
    offset: u64,
    length: usize,
}

impl SharedMemory {
    /// `is_offered`: whether to lend from this memory to other processes on this machine. If the system does not allow
    /// that, this process only borrows.
    pub fn new(landing: Arc<Landing>, is_offered: bool, loans: Loans) -> Rc<Self> {
        if is_offered && let Err(error) = landing.share(SHARED_BYTES) {
            tracing::warn!(%error, "cannot share memory with local processes; copying large data instead");
        }
        Rc::new(Self { landing, unreturned: RefCell::default(), loans })
    }

    /// The memory in which to receive data that will be sent on.
    pub fn landing(&self) -> &Arc<Landing> {
        &self.landing
    }

    /// Frees data on loan to receivers that are gone. Call this from time to time, because nothing signals their end.
    pub fn reclaim(&self) {
        self.unreturned.borrow_mut().retain(|unreturned| {
            let is_kept = !has_ended(&unreturned.lifeline);
            if !is_kept {
                self.count_returned(unreturned.lent.iter().map(Bytes::len).sum());
            }
            is_kept
        });
    }

    fn count_lent(&self, bytes: usize) {
        self.loans.lent.inc_by(bytes as u64);
        self.loans.on_loan.inc_by(bytes as i64);
    }

    fn count_returned(&self, bytes: usize) {
        self.loans.on_loan.dec_by(bytes as i64);
    }
}

impl Drop for SharedMemory {
    /// Data still on loan is leaked on purpose. Freeing it would return its pages to the system, and borrowers would
    /// read zeros. The system frees the memory when the last process that maps it has ended.
    fn drop(&mut self) {
        self.reclaim();
        std::mem::forget(self.unreturned.take());
    }
}

/// Whether the other end of a pipe is closed.
fn has_ended(pipe: &OwnedFd) -> bool {
    matches!(rustix::io::read(pipe, &mut [0_u8; 1]), Ok(0))
}

impl Sharing {
    /// Shares memory with the peer of a new connection.
    ///
    /// # Errors
    /// The peer does not greet, or the socket failed.
    pub(crate) async fn begin(
        stream: &UnixStream,
        memory: &Rc<SharedMemory>,
        side: Side,
    ) -> io::Result<Self> {
        memory.reclaim();
        let (lifeline, peers_end) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        let file = memory.landing.shared();
        // The side that connected sends last. If it sent descriptors to a process that hangs and never accepts, they
        // would stay open.
        let greeting = match side {
            Side::Accepted => {
                send(stream, file, &peers_end).await?;
                receive(stream).await?
            }
            Side::Connected => {
                let greeting = receive(stream).await?;
                send(stream, file, &peers_end).await?;
                greeting
            }
        };
        drop(peers_end);
        let borrowing = match greeting {
            None => None,
            Some((file, lifeline)) => Some(Arc::new(Borrowing {
                memory: PeerMemory::map(&file)?,
                to_return: Mutex::default(),
                has_to_return: AtomicBool::new(false),
                _lifeline: lifeline,
            })),
        };
        Ok(Self {
            memory: memory.clone(),
            lent: RefCell::default(),
            lent_bytes: Cell::new(0),
            lifeline: Some(lifeline),
            borrowing,
        })
    }

    /// Lends data if possible. Returns the place where the peer finds it.
    pub(crate) fn lend(&self, data: &Bytes) -> Option<u64> {
        let lent_bytes = self.lent_bytes.get() + data.len();
        if data.len() < LARGE_BYTES_MIN || lent_bytes > LENT_BYTES_MAX {
            return None;
        }
        let offset = self.memory.landing.offset_of(data)?;
        self.lent.borrow_mut().entry(offset).or_default().push(data.clone());
        self.lent_bytes.set(lent_bytes);
        self.memory.count_lent(data.len());
        Some(offset)
    }

    /// The peer has given back the pieces at these offsets.
    pub(crate) fn returned(&self, offsets: &[u64]) -> Result<(), FrameError> {
        let mut lent = self.lent.borrow_mut();
        for offset in offsets {
            let pieces = lent.get_mut(offset).ok_or(FrameError::Value("piece of memory"))?;
            // Pieces at the same offset belong to the same chunk, so it does not matter which one is dropped first.
            let piece = pieces.pop().expect("empty lists are removed");
            self.lent_bytes.set(self.lent_bytes.get() - piece.len());
            self.memory.count_returned(piece.len());
            if pieces.is_empty() {
                lent.remove(offset);
            }
        }
        Ok(())
    }

    /// Data that the peer lends.
    pub(crate) fn borrow(&self, offset: u64, length: usize) -> Result<Bytes, FrameError> {
        let from = self.borrowing.as_ref().ok_or(FrameError::Lent)?;
        from.memory.get(offset, length).ok_or(FrameError::Value("piece of memory"))?;
        Ok(Bytes::from_owner(Borrowed { from: from.clone(), offset, length }))
    }

    /// Queues a frame that gives back everything borrowed and dropped since the last one.
    pub(crate) fn return_with(&self, queue: &mut Queue) {
        let Some(borrowing) = &self.borrowing else { return };
        if borrowing.has_to_return.swap(false, Ordering::Acquire) {
            let offsets = std::mem::take(&mut *lock(&borrowing.to_return));
            // Empty if the piece that set the flag already went with the last frame.
            if !offsets.is_empty() {
                queue.append(|out| quoin_wire::encode_returned(&offsets, out));
            }
        }
    }
}

impl Drop for Sharing {
    fn drop(&mut self) {
        let lent: Vec<Bytes> = self.lent.take().into_values().flatten().collect();
        let lifeline = self.lifeline.take().expect("taken only here");
        if !lent.is_empty() {
            self.memory.unreturned.borrow_mut().push(Unreturned { lent, lifeline });
        }
        // The peer of this connection may be gone, too.
        self.memory.reclaim();
    }
}

impl AsRef<[u8]> for Borrowed {
    fn as_ref(&self) -> &[u8] {
        self.from.memory.get(self.offset, self.length).expect("checked in `borrow`")
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        lock(&self.from.to_return).push(self.offset);
        self.from.has_to_return.store(true, Ordering::Release);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends the greeting. If this process has memory to share, its descriptor and the pipe's go with it.
async fn send(stream: &UnixStream, file: Option<BorrowedFd<'_>>, lifeline: &OwnedFd) -> io::Result<()> {
    let descriptors: Vec<BorrowedFd<'_>> =
        file.into_iter().flat_map(|file| [file, lifeline.as_fd()]).collect();
    let sent = stream
        .async_io(Interest::WRITABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty() {
                assert!(control.push(SendAncillaryMessage::ScmRights(&descriptors)), "there is room for two");
            }
            Ok(sendmsg(stream, &[IoSlice::new(&GREETING)], &mut control, SendFlags::NOSIGNAL)?)
        })
        .await?;
    if sent == GREETING.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Receives the peer's greeting. Returns the descriptors of its memory and its pipe, if it shares any.
async fn receive(stream: &UnixStream) -> io::Result<Option<(OwnedFd, OwnedFd)>> {
    let wrong = || {
        io::Error::new(io::ErrorKind::InvalidData, "the peer did not send the greeting for local connections")
    };
    let mut greeting = [0; GREETING.len()];
    let (received, descriptors) = stream
        .async_io(Interest::READABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let into = &mut [IoSliceMut::new(&mut greeting)];
            let received = recvmsg(stream, into, &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let mut descriptors = Vec::new();
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(rights) = message {
                    descriptors.extend(rights);
                }
            }
            if received.flags.contains(ReturnFlags::CTRUNC) {
                return Err(io::Error::other("too many open files to receive the peer's memory"));
            }
            Ok((received.bytes, descriptors))
        })
        .await?;
    if received == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if received != GREETING.len() || greeting != GREETING {
        return Err(wrong());
    }
    let mut descriptors = descriptors.into_iter();
    match (descriptors.next(), descriptors.next()) {
        (Some(file), Some(lifeline)) => Ok(Some((file, lifeline))),
        (None, None) => Ok(None),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write_all;
    use crate::{Inbox, Outbox, Stream};
    use quoin_types::{Epoch, ReplicaId, Seq};
    use quoin_wire::{Message, Write, encode_lending};

    const MIB: usize = 1 << 20;

    /// One end of a connection, as a role uses it.
    struct End {
        memory: Rc<SharedMemory>,
        stream: Rc<Stream>,
        outbox: Outbox,
        inbox: Inbox,
    }

    impl End {
        fn new(memory: &Rc<SharedMemory>, stream: Stream) -> Self {
            let stream = Rc::new(stream);
            let (outbox, inbox) = (Outbox::new(stream.clone()), Inbox::new(&stream));
            Self { memory: memory.clone(), stream, outbox, inbox }
        }

        /// Data in memory that can be lent, filled with one value.
        fn data(&self, length: usize, with: u8) -> Bytes {
            let mut chunk = self.memory.landing.take_shared(length).expect("there is a block");
            chunk.unfilled().fill(with);
            chunk.advance(length);
            chunk.freeze()
        }

        /// Receives one message and returns its data.
        async fn receive(&mut self) -> Bytes {
            let message = self.inbox.receive(&self.stream).await.unwrap();
            // Takes the frame behind it, which gives borrowed data back.
            assert_eq!(self.inbox.next_message(), Ok(None));
            match message {
                Message::Write(write) => write.data,
                message => panic!("{message:?}"),
            }
        }

        fn lent_bytes(&self) -> usize {
            self.stream.sharing().unwrap().lent_bytes.get()
        }
    }

    fn write(data: Bytes) -> Message {
        let checksums = quoin_wire::block_checksums(&data);
        let (replica, epoch, seq) = (ReplicaId(1), Epoch(1), Seq(1));
        Message::Write(Write {
            replica,
            epoch,
            seq,
            offset: 0,
            checksums,
            data,
            prefers_journal: false,
            marks: quoin_wire::Marks::NONE,
        })
    }

    fn memory(is_offered: bool) -> Rc<SharedMemory> {
        SharedMemory::new(Arc::default(), is_offered, Loans::default())
    }

    async fn connect(one: &Rc<SharedMemory>, other: &Rc<SharedMemory>) -> (End, End) {
        let (left, right) = UnixStream::pair().unwrap();
        let (mut left, mut right) = (Stream::from(left), Stream::from(right));
        let (shared, too) =
            tokio::join!(left.share(one, Side::Connected), right.share(other, Side::Accepted));
        shared.and(too).unwrap();
        (End::new(one, left), End::new(other, right))
    }

    async fn pair() -> (End, End) {
        connect(&memory(true), &memory(true)).await
    }

    #[tokio::test]
    async fn large_data_is_lent_and_given_back() {
        let (mut one, mut other) = pair().await;
        for round in 0..100 {
            one.outbox.push(&write(one.data(MIB, round)));
            assert!(one.outbox.len() < 8192, "the data itself is not sent");
            one.outbox.flush();
            assert_eq!(other.receive().await, vec![round; MIB]);
            assert_eq!(one.lent_bytes(), MIB);
            // The next frame gives it back.
            other.outbox.push(&write(other.data(64 * 1024, 3)));
            other.outbox.flush();
            assert_eq!(one.receive().await, vec![3; 64 * 1024]);
            assert_eq!((one.lent_bytes(), other.lent_bytes()), (0, 64 * 1024));
            assert_eq!(one.memory.loans.lent.get(), (u64::from(round) + 1) * MIB as u64);
            assert_eq!(one.memory.loans.on_loan.get(), 0);
        }
        assert!(one.memory.landing.offset_of(&one.data(4096, 0)).unwrap() < 2 << 20, "one block was enough");
    }

    #[tokio::test]
    async fn lent_memory_is_not_reused() {
        let (one, mut other) = pair().await;
        one.outbox.push(&write(one.data(MIB, 1)));
        one.outbox.flush();
        let borrowed = other.receive().await;
        let slice = borrowed.slice(4096..8192);
        drop(borrowed);
        // Fill all the memory there is.
        let others: Vec<Bytes> =
            std::iter::from_fn(|| one.memory.landing.take_shared(MIB)).map(filled).collect();
        assert!(others.len() > 200);
        assert_eq!(slice, vec![1; 4096]);
    }

    fn filled(mut chunk: quoin_os::landing::Chunk) -> Bytes {
        let length = chunk.unfilled().len();
        chunk.unfilled().fill(9);
        chunk.advance(length);
        chunk.freeze()
    }

    #[tokio::test]
    async fn data_on_loan_is_kept_after_its_connection_until_the_peer_drops_it() {
        let (one, mut other) = pair().await;
        let (ones, others) = (one.memory.clone(), other.memory.clone());
        one.outbox.push(&write(one.data(MIB, 1)));
        one.outbox.flush();
        let borrowed = other.receive().await;
        drop(one);
        assert_eq!(ones.unreturned.borrow().len(), 1, "the peer may still read it");
        assert_eq!(ones.loans.on_loan.get(), MIB as i64);
        let (again, _too) = connect(&ones, &others).await;
        assert_eq!(filled(ones.landing.take_shared(MIB).unwrap()), vec![9; MIB]);
        assert_eq!(borrowed, vec![1; MIB]);
        // The connection is gone, but the peer still has the borrowed data.
        drop(other);
        assert_eq!(ones.unreturned.borrow().len(), 1);
        // Now it has neither.
        drop(borrowed);
        drop(again);
        assert!(ones.unreturned.borrow().is_empty());
        assert_eq!(ones.loans.on_loan.get(), 0);
    }

    #[tokio::test]
    async fn returned_data_is_not_kept_when_a_connection_ends() {
        let (one, mut other) = pair().await;
        let memory = one.memory.clone();
        one.outbox.push(&write(one.data(MIB, 1)));
        one.outbox.flush();
        drop(other.receive().await);
        drop(other);
        drop(one);
        assert!(memory.unreturned.borrow().is_empty());
        assert_eq!(memory.loans.on_loan.get(), 0);
    }

    #[tokio::test]
    async fn small_data_and_data_outside_shared_memory_is_sent() {
        let (one, mut other) = pair().await;
        for data in [one.data(LARGE_BYTES_MIN - 4096, 5), Bytes::from(vec![6; MIB])] {
            one.outbox.push(&write(data.clone()));
            assert!(one.outbox.len() > data.len());
            let (sent, received) = tokio::join!(one.outbox.drain(), other.receive());
            sent.unwrap();
            assert_eq!((received, one.lent_bytes()), (data, 0));
        }
    }

    #[tokio::test]
    async fn a_peer_that_returns_nothing_is_lent_a_bounded_amount() {
        let (one, mut other) = pair().await;
        let mut held = Vec::new();
        for _ in 0..LENT_BYTES_MAX / MIB + 3 {
            one.outbox.push(&write(one.data(MIB, 7)));
            let (sent, received) = tokio::join!(one.outbox.drain(), other.receive());
            sent.unwrap();
            held.push(received);
        }
        assert_eq!(one.lent_bytes(), LENT_BYTES_MAX);
        assert!(held.iter().all(|data| *data == vec![7; MIB]));
    }

    #[tokio::test]
    async fn a_process_that_shares_no_memory_can_still_borrow() {
        let (mut one, mut other) = connect(&memory(false), &memory(true)).await;
        other.outbox.push(&write(other.data(MIB, 1)));
        other.outbox.flush();
        assert_eq!(one.receive().await, vec![1; MIB]);
        assert_eq!(other.lent_bytes(), MIB);
        one.outbox.push(&write(Bytes::from(vec![2; 4096])));
        one.outbox.flush();
        assert_eq!(other.receive().await, vec![2; 4096]);
        assert_eq!(other.lent_bytes(), 0);
    }

    #[tokio::test]
    async fn naming_memory_that_was_not_lent_ends_the_connection() {
        let lent = |offset| {
            let mut bytes = bytes::BytesMut::new();
            encode_lending(&write(Bytes::from(vec![1; MIB])), &mut bytes, |_| Some(offset));
            bytes
        };
        let mut returned = bytes::BytesMut::new();
        quoin_wire::encode_returned(&[0], &mut returned);
        let wrong_piece = FrameError::Value("piece of memory");
        for (frame, expected) in [(lent(u64::MAX), wrong_piece), (returned.clone(), wrong_piece)] {
            let (one, mut other) = pair().await;
            write_all(&one.stream, &frame).await;
            let error = other.inbox.receive(&other.stream).await.unwrap_err();
            assert!(matches!(error, crate::ReadError::Frame(error) if error == expected), "{error}");
        }
        for frame in [lent(0), returned] {
            let [(writer, reader), _] = crate::testing::pairs().await;
            write_all(&writer, &frame).await;
            let error = Inbox::new(&reader).receive(&reader).await.unwrap_err();
            assert!(matches!(error, crate::ReadError::Frame(FrameError::Lent)), "{error}");
        }
    }

    #[tokio::test]
    async fn data_on_loan_outlives_its_connection_and_memory() {
        let (one, mut other) = pair().await;
        one.outbox.push(&write(one.data(MIB, 1)));
        one.outbox.flush();
        let borrowed = other.receive().await;
        drop(one);
        assert_eq!(borrowed, vec![1; MIB]);
    }

    #[tokio::test]
    async fn a_peer_without_a_valid_greeting_is_refused() {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        for (side, greeting, expected) in [
            (Side::Connected, &b"QUO\x02"[..], InvalidData),
            (Side::Accepted, b"QUO\x02", InvalidData),
            (Side::Accepted, b"QU", InvalidData),
            (Side::Connected, b"", UnexpectedEof),
        ] {
            let (left, right) = UnixStream::pair().unwrap();
            let mut right = Stream::from(right);
            if greeting.is_empty() {
                rustix::net::shutdown(&left, rustix::net::Shutdown::Write).unwrap();
            } else {
                left.try_write(greeting).unwrap();
            }
            let refusal = right.share(&memory(true), side).await.unwrap_err();
            assert_eq!(refusal.kind(), expected, "{refusal}");
        }
    }
}
