//! The receiving half of a connection.

use crate::sharing::Sharing;
use crate::{LARGE_BYTES_MIN, Stream};
use bytes::BytesMut;
use quoin_os::landing::{CHUNK_BYTES_MAX, Chunk, Landing};
use quoin_wire::{DATA_BYTES_MAX, Decoder, Frame, FrameError, Head, Message};
use std::io::{self, IoSliceMut};
use std::rc::Rc;
use std::sync::Arc;

/// How much to read at once when it is unknown how much will arrive.
const READ_BYTES: usize = 64 * 1024;
/// How much is read together with the end of large data. A commit's `Sync` must reach the node in one batch with its write,
/// which would otherwise go to the page cache first. And if the head of further large data follows, all of that can land.
const BEHIND_BYTES: usize = 2048;
/// The longest first frame of a connection. A hello has less than 100 bytes, but later versions may add to it.
const FIRST_BYTES_MAX: usize = 1024;
const _: () = assert!(DATA_BYTES_MAX <= CHUNK_BYTES_MAX);

/// Why a connection cannot be read any more.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The peer closed it.
    #[error("the peer closed the connection")]
    Closed,
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// The peer sent an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// The bytes received and not yet decoded.
#[derive(Debug, Default)]
pub struct Inbox {
    buffer: BytesMut,
    decoder: Decoder,
    /// Where large data is received. Without it, large data stays in the buffer.
    landing: Option<Arc<Landing>>,
    /// Resolves lent data, which is not sent.
    sharing: Option<Rc<Sharing>>,
    arriving: Option<Arriving>,
}

/// A frame whose head has been decoded, and whose data is being received in memory of its own. None of the data is in
/// the buffer.
#[derive(Debug)]
struct Arriving {
    head: Head,
    data: Chunk,
}

impl Inbox {
    /// The receiving half of a connection.
    pub fn new(stream: &Stream) -> Self {
        Self { sharing: stream.sharing().cloned(), ..Self::default() }
    }

    /// From the next frame on, large data is read from the socket straight into this memory.
    pub fn land_in(&mut self, landing: Arc<Landing>) {
        self.landing = Some(landing);
    }

    /// Waits for bytes and reads them. Then call [`Inbox::next_message`] until it returns `None`.
    ///
    /// # Errors
    /// [`ReadError`]: the connection has ended.
    pub async fn fill(&mut self, stream: &Stream) -> Result<(), ReadError> {
        self.fill_by(stream, READ_BYTES).await
    }

    async fn fill_by(&mut self, stream: &Stream, read_bytes: usize) -> Result<(), ReadError> {
        loop {
            stream.readable().await?;
            match self.try_fill(stream, read_bytes) {
                Ok(0) => return Err(ReadError::Closed),
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn try_fill(&mut self, stream: &Stream, read_bytes: usize) -> io::Result<usize> {
        if let Some(Arriving { data, .. }) = &mut self.arriving {
            let (mut behind, missing) = ([0; BEHIND_BYTES], data.unfilled().len());
            let rooms = &mut [IoSliceMut::new(data.unfilled()), IoSliceMut::new(&mut behind)];
            let read = stream.try_read_vectored(rooms)?;
            data.advance(read.min(missing));
            self.buffer.extend_from_slice(&behind[..read.saturating_sub(missing)]);
            return Ok(read);
        }
        self.make_room(read_bytes);
        stream.try_read(&mut self.buffer)
    }

    /// Makes do with the room that is left, if it can. More room takes an allocation while earlier messages are in use,
    /// and a copy of what has arrived of this one.
    fn make_room(&mut self, read_bytes: usize) {
        let arrived = self.buffer.len();
        // Memory that was just used is still in the processor's cache.
        if arrived == 0 && self.buffer.try_reclaim(read_bytes) {
            return;
        }
        let missing = self.decoder.needed().saturating_sub(arrived).max(1);
        let room_min = if arrived >= read_bytes { missing } else { missing.max(read_bytes / 2) };
        if self.buffer.capacity() - arrived < room_min {
            // A little more brings the next frame's header along, so its size is known before much of it has arrived.
            self.buffer.reserve((missing + read_bytes / 64).max(read_bytes));
        }
    }

    /// The next complete message.
    ///
    /// # Errors
    /// The peer sent an invalid frame.
    pub fn next_message(&mut self) -> Result<Option<Message>, FrameError> {
        // Data from this size on is received in memory of its own.
        let large_bytes = if self.landing.is_some() { LARGE_BYTES_MIN } else { usize::MAX };
        while self.arriving.is_none() {
            match self.decoder.next_or_head(&mut self.buffer, large_bytes)? {
                Some(Frame::Whole(message)) => return Ok(Some(message)),
                Some(Frame::Returned(offsets)) => self.sharing()?.returned(&offsets)?,
                Some(Frame::Head(head)) => match (head.lent(), &self.landing) {
                    (Some(offset), _) => {
                        let data = self.sharing()?.borrow(offset, head.data_bytes())?;
                        return head.with_data(data).map(Some);
                    }
                    (None, Some(landing)) => {
                        self.arriving = Some(Arriving::begin(head, landing, &mut self.buffer));
                    }
                    (None, None) => unreachable!("no data is that large"),
                },
                None => return Ok(None),
            }
        }
        let Some(whole) = self.arriving.take_if(|arriving| arriving.data.is_full()) else { return Ok(None) };
        whole.head.with_data(whole.data.freeze()).map(Some)
    }

    /// The shared memory, for frames that are only allowed with it.
    fn sharing(&self) -> Result<&Sharing, FrameError> {
        self.sharing.as_deref().ok_or(FrameError::Lent)
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// [`ReadError`]: the connection has ended.
    pub async fn receive(&mut self, stream: &Stream) -> Result<Message, ReadError> {
        loop {
            if let Some(message) = self.next_message()? {
                return Ok(message);
            }
            self.fill(stream).await?;
        }
    }

    /// Waits for the first message of an accepted connection. Anybody may have sent it, so it gets hardly any memory.
    ///
    /// # Errors
    /// [`ReadError`]: the connection has ended, or has announced a frame that is too long for a hello.
    pub async fn receive_first(&mut self, stream: &Stream) -> Result<Message, ReadError> {
        loop {
            if let Some(message) = self.next_message()? {
                return Ok(message);
            }
            if self.decoder.needed() > FIRST_BYTES_MAX {
                return Err(FrameError::TooLarge.into());
            }
            self.fill_by(stream, FIRST_BYTES_MAX).await?;
        }
    }
}

impl Arriving {
    /// Starts with the part of the data that is already in the buffer.
    fn begin(head: Head, landing: &Landing, buffer: &mut BytesMut) -> Self {
        let mut data = landing.take(head.data_bytes());
        data.fill_from(buffer);
        Self { head, data }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{encrypted_pair, pairs, write_all};
    use bytes::Bytes;
    use quoin_types::{Epoch, ReplicaId, Seq};
    use quoin_wire::{HEADER_BYTES, encode};

    fn landing_in(landing: Arc<Landing>) -> Inbox {
        let mut inbox = Inbox::default();
        inbox.land_in(landing);
        inbox
    }

    /// A write with blocks that all differ, as a frame.
    fn frame(seq: u64, data_bytes: usize) -> Vec<u8> {
        let data: Vec<u8> = (0..data_bytes).map(|at| (at / 100 + at + seq as usize) as u8).collect();
        let message = Message::Write(quoin_wire::Write {
            replica: ReplicaId(1),
            epoch: Epoch(2),
            seq: Seq(seq),
            offset: 0,
            checksums: quoin_wire::block_checksums(&data),
            data: Bytes::from(data),
            prefers_journal: false,
            marks: quoin_wire::Marks::NONE,
        });
        let mut bytes = BytesMut::new();
        let data = encode(&message, &mut bytes);
        bytes.extend_from_slice(&data);
        bytes.to_vec()
    }

    /// Sends a stream in pieces. Returns the messages that the inbox made of it, and how the connection ended.
    async fn received(mut inbox: Inbox, stream: Vec<u8>, piece_bytes: usize) -> (Vec<Message>, ReadError) {
        let [(writer, reader), _] = pairs().await;
        let send = async move {
            for piece in stream.chunks(piece_bytes) {
                write_all(&writer, piece).await;
                tokio::task::yield_now().await;
            }
        };
        let receive = async {
            let mut messages = Vec::new();
            loop {
                match inbox.receive(&reader).await {
                    Ok(message) => messages.push(message),
                    Err(error) => return (messages, error),
                }
            }
        };
        tokio::join!(send, receive).1
    }

    #[tokio::test]
    async fn large_data_lands_at_pages_and_nothing_is_mixed_up() {
        let lengths = [4096, 65_536, 8192, 1 << 20, 1 << 20, 61_440, 69_632, 4096, 4096, 65_536];
        let stream: Vec<u8> = (1..).zip(lengths).flat_map(|(seq, length)| frame(seq, length)).collect();
        for piece_bytes in [1000, 65_000, 70_000, 900_000, stream.len()] {
            let landing = Arc::new(Landing::default());
            let (landed, end) = received(landing_in(landing), stream.clone(), piece_bytes).await;
            assert!(matches!(end, ReadError::Closed));
            let (usual, _) = received(Inbox::default(), stream.clone(), piece_bytes).await;
            assert_eq!(landed.len(), lengths.len());
            assert!(landed == usual);
            for (message, length) in landed.iter().zip(lengths) {
                let Message::Write(write) = message else { panic!("another message") };
                assert_eq!(write.data.len(), length);
                assert_eq!(quoin_wire::first_mismatch(&write.data, &write.checksums), None);
                if length >= LARGE_BYTES_MIN {
                    assert!(write.data.as_ptr().addr().is_multiple_of(4096));
                }
            }
        }
    }

    #[tokio::test]
    async fn a_sync_arrives_together_with_the_large_write_before_it() {
        let sync = Message::Sync(vec![ReplicaId(1)]);
        let mut commit = BytesMut::from(&frame(1, 128 << 10)[..]);
        encode(&sync, &mut commit);
        for (writer, reader) in pairs().await.into_iter().chain([encrypted_pair().await]) {
            let mut inbox = landing_in(Arc::default());
            let ((), write) = tokio::join!(write_all(&writer, &commit), inbox.receive(&reader));
            assert!(matches!(write, Ok(Message::Write(_))));
            assert_eq!(inbox.next_message().unwrap().as_ref(), Some(&sync));
        }
    }

    /// Puts bytes into the buffer as a read does. Returns the address at which its room ends.
    fn arrive(inbox: &mut Inbox, bytes: &[u8]) -> usize {
        inbox.make_room(READ_BYTES);
        assert!(inbox.buffer.capacity() - inbox.buffer.len() >= bytes.len());
        inbox.buffer.extend_from_slice(bytes);
        inbox.buffer.as_ptr().addr() + inbox.buffer.capacity()
    }

    #[test]
    fn a_large_frame_stays_in_place_once_its_size_is_known() {
        let mut inbox = Inbox::default();
        let mut ends = Vec::new();
        for piece in frame(1, 1 << 20).chunks(16_384) {
            assert!(inbox.next_message().unwrap().is_none());
            ends.push(arrive(&mut inbox, piece));
        }
        assert!(inbox.next_message().unwrap().is_some());
        assert!(ends[1..].iter().all(|end| *end == ends[1]));
    }

    #[test]
    fn a_buffer_takes_more_while_earlier_data_is_in_use() {
        let mut inbox = Inbox::default();
        let end = arrive(&mut inbox, &frame(1, 4096));
        let _in_use = inbox.buffer.split();
        assert_eq!(arrive(&mut inbox, &frame(2, 4096)), end);
    }

    #[tokio::test]
    async fn a_long_first_frame_is_refused_by_its_header() {
        let [(writer, reader), _] = pairs().await;
        write_all(&writer, &frame(1, 1 << 20)[..HEADER_BYTES]).await;
        drop(writer);
        let mut inbox = Inbox::default();
        assert!(matches!(inbox.receive_first(&reader).await, Err(ReadError::Frame(FrameError::TooLarge))));
        assert!(inbox.buffer.capacity() <= 2 * FIRST_BYTES_MAX);
    }

    #[tokio::test]
    async fn a_connection_may_end_within_large_data() {
        let mut stream = [frame(1, 65_536), frame(2, 1 << 20)].concat();
        stream.truncate(stream.len() - 1);
        let (messages, end) = received(landing_in(Arc::default()), stream, 50_000).await;
        assert_eq!(messages.len(), 1);
        assert!(matches!(end, ReadError::Closed));
    }

    #[tokio::test]
    async fn a_head_is_checked_before_its_data_lands() {
        let changed = |at: usize, value: u8| {
            let mut stream = frame(1, 65_536);
            stream[at] ^= value;
            // Without its data, so that only the head can reveal the error.
            stream.truncate(HEADER_BYTES + 200);
            stream
        };
        for (stream, expected) in [
            (changed(14, 0x70), FrameError::TooLarge),
            (changed(16, 1), FrameError::Checksum),
            (changed(40, 1), FrameError::Checksum),
        ] {
            let (messages, end) = received(landing_in(Arc::default()), stream, 4096).await;
            assert!(messages.is_empty());
            assert!(matches!(end, ReadError::Frame(error) if error == expected), "{end}");
        }
    }
}
