//! Translates between the NBD session and the core: a client's request into an operation on the volume, and its outcome
//! into the bytes of a reply.
//!
//! It uses no socket or clock, so that the simulator gives the same answers as the shell.

mod export;

pub use export::{SHARED_SUFFIX, export_info, exported_volume, snapshot_info};

use crate::core::{ClientOperation, Reply, StatusExtent};
use bytes::{Bytes, BytesMut};
use quoin_nbd::{Context, ContextKind, Cookie, Errno, Operation, ReplyEncoder, Request, status_flag};
use quoin_replication::writer::Failure;
use quoin_types::SnapshotId;
use quoin_types::block::BlockState;

/// The smallest piece of zeros that is sent as a hole instead of data.
const HOLE_BYTES_MIN: usize = 4096;

/// Takes the bytes of a reply.
pub trait Sink {
    /// Appends what `put` writes.
    fn header(&mut self, put: impl FnOnce(&mut BytesMut));
    /// Appends data without copying it.
    fn data(&mut self, data: Bytes);
}

/// What it takes to encode the answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplyTo {
    /// The request's cookie.
    pub cookie: Cookie,
    format: Format,
}

/// How to encode the outcome of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Format {
    /// Only whether it succeeded.
    Done,
    /// The data that was read, perhaps in one chunk.
    Read {
        /// The number of bytes.
        length: u32,
        /// `NBD_CMD_FLAG_DF`.
        dont_fragment: bool,
    },
    /// A block status, with the ids of the metadata contexts in the order of the core's answers.
    Status {
        /// The ids.
        contexts: Vec<u32>,
        /// `NBD_CMD_FLAG_REQ_ONE`.
        one: bool,
    },
}

/// The operation on the volume that a client requests, and what it takes to answer.
pub fn begin(request: Request) -> (ClientOperation, ReplyTo) {
    let (operation, format) = operation(request.operation);
    (operation, ReplyTo { cookie: request.cookie, format })
}

fn operation(operation: Operation) -> (ClientOperation, Format) {
    let done = |operation| (operation, Format::Done);
    match operation {
        Operation::Read { offset, len, dont_fragment } => {
            (ClientOperation::Read { offset, length: len }, Format::Read { length: len, dont_fragment })
        }
        Operation::Cache { offset, len } => done(ClientOperation::Cache { offset, length: u64::from(len) }),
        Operation::Write { offset, data, fua } => done(ClientOperation::Write { offset, data, durable: fua }),
        Operation::Flush => done(ClientOperation::Flush),
        Operation::Trim { offset, len, fua } => {
            done(ClientOperation::Trim { offset, length: len, durable: fua })
        }
        Operation::WriteZeroes { offset, len, fua, may_trim } => {
            done(ClientOperation::Zero { offset, length: len, durable: fua, allocate: !may_trim })
        }
        Operation::BlockStatus { offset, len, one, contexts } => {
            let about = contexts.iter().map(|context| match context.kind {
                ContextKind::Allocation => None,
                ContextKind::ChangedSince(snapshot) => Some(SnapshotId(snapshot)),
            });
            let operation = ClientOperation::Status { offset, length: len, about: about.collect() };
            let contexts = contexts.iter().map(|Context { id, .. }| *id).collect();
            (operation, Format::Status { contexts, one })
        }
    }
}

impl ReplyTo {
    /// Encodes the answer.
    pub fn answer(self, encoder: ReplyEncoder, reply: Result<Reply, Failure>, sink: &mut impl Sink) {
        let Self { cookie, format } = self;
        match (reply, format) {
            (Ok(Reply::Read(pieces)), Format::Read { length, dont_fragment }) => {
                if encoder.in_chunks() && !dont_fragment && pieces.iter().any(is_hole) {
                    return read_in_chunks(encoder, cookie, pieces, sink);
                }
                sink.header(|out| encoder.read_header(cookie, cookie.offset, length, out));
                pieces.into_iter().for_each(|piece| sink.data(piece));
            }
            (Ok(Reply::Status(answers)), Format::Status { contexts, one }) => {
                let most = if one { 1 } else { usize::MAX };
                let statuses = contexts
                    .into_iter()
                    .zip(answers)
                    .map(|(id, extents)| (id, extents.into_iter().take(most).map(nbd_extent).collect()));
                let statuses: Vec<(u32, Vec<quoin_nbd::StatusExtent>)> = statuses.collect();
                sink.header(|out| encoder.block_status(cookie, &statuses, out));
            }
            (Ok(_), _) => sink.header(|out| encoder.ok(cookie, out)),
            (Err(failure), _) => {
                let (errno, message) = nbd_error(failure);
                sink.header(|out| encoder.error(cookie, errno, message, out));
            }
        }
    }
}

/// Whether a piece is all zeros. For other data, the first bytes nearly always decide it.
fn is_hole(piece: &Bytes) -> bool {
    piece.len() >= HOLE_BYTES_MIN && piece[..16] == [0; 16] && piece.iter().all(|byte| *byte == 0)
}

/// Sends pieces of zeros as `NBD_REPLY_TYPE_OFFSET_HOLE`, without data.
fn read_in_chunks(encoder: ReplyEncoder, cookie: Cookie, pieces: Vec<Bytes>, sink: &mut impl Sink) {
    let (mut at, count) = (cookie.offset, pieces.len());
    for (index, piece) in pieces.into_iter().enumerate() {
        let (length, last) = (piece.len() as u32, index + 1 == count);
        if is_hole(&piece) {
            sink.header(|out| encoder.hole_chunk(cookie, at, length, last, out));
        } else {
            sink.header(|out| encoder.data_chunk(cookie, at, length, last, out));
            sink.data(piece);
        }
        at += u64::from(length);
    }
}

fn nbd_extent(extent: StatusExtent) -> quoin_nbd::StatusExtent {
    let flags = match extent.state {
        BlockState::Data | BlockState::Unchanged | BlockState::InPlace | BlockState::Inherited => 0,
        BlockState::Zero => status_flag::ZERO,
        BlockState::Hole => status_flag::HOLE | status_flag::ZERO,
        BlockState::Changed => status_flag::CHANGED,
    };
    quoin_nbd::StatusExtent { len: extent.length, flags }
}

fn nbd_error(failure: Failure) -> (Errno, &'static str) {
    match failure {
        Failure::NoSpace => (Errno::NoSpace, "no majority of the storage nodes has space left"),
        Failure::Fenced => (Errno::Shutdown, "the volume is attached to another gateway now"),
        Failure::Damaged => (Errno::Io, "every copy of this data is damaged"),
        Failure::DamagedInReach => {
            (Errno::Io, "every reachable copy of this data is damaged, but a missing copy may be intact")
        }
        Failure::NoSnapshot => (Errno::Invalid, "the metadata context's snapshot no longer exists"),
        Failure::SnapshotDeleted => (Errno::Io, "the snapshot has been deleted"),
    }
}

impl Sink for BytesMut {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        put(self);
    }

    fn data(&mut self, data: Bytes) {
        self.extend_from_slice(&data);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_nbd::{BlockSizes, ExportInfo, Limits, Negotiated, ReplyStyle, Transmission};

    fn encoder(replies: ReplyStyle) -> ReplyEncoder {
        let export = ExportInfo {
            name: String::new(),
            description: String::new(),
            size_bytes: 1 << 30,
            read_only: false,
            multi_conn: true,
            block_sizes: BlockSizes::default(),
            attachment: None,
        };
        Transmission::new(&export, Negotiated { replies, ..Negotiated::default() }, Limits::default())
            .replies()
    }

    /// The types of the chunks of a structured reply, with their lengths.
    fn chunks(mut bytes: &[u8]) -> Vec<(u16, usize)> {
        let mut chunks = Vec::new();
        while !bytes.is_empty() {
            let length = u32::from_be_bytes(bytes[16..20].try_into().unwrap()) as usize;
            chunks.push((u16::from_be_bytes(bytes[6..8].try_into().unwrap()), length));
            assert_eq!(bytes[5] == 1, bytes.len() == 20 + length, "only the last chunk has the flag");
            bytes = &bytes[20 + length..];
        }
        chunks
    }

    fn read(replies: ReplyStyle, dont_fragment: bool) -> BytesMut {
        let pieces = vec![Bytes::from(vec![0; 8192]), Bytes::from(vec![7; 4096]), Bytes::from(vec![0; 100])];
        let request = Request {
            cookie: Cookie { number: 1, offset: 4096 },
            operation: Operation::Read { offset: 4096, len: 12388, dont_fragment },
        };
        let mut out = BytesMut::new();
        begin(request).1.answer(encoder(replies), Ok(Reply::Read(pieces)), &mut out);
        out
    }

    #[test]
    fn zeros_are_sent_as_holes_if_the_client_supports_that() {
        assert_eq!(chunks(&read(ReplyStyle::Structured, false)), [(2, 12), (1, 8 + 4096), (1, 8 + 100)]);
        assert_eq!(chunks(&read(ReplyStyle::Structured, true)), [(1, 8 + 12388)]);
        assert_eq!(read(ReplyStyle::Simple, false).len(), 16 + 12388);
        assert_eq!(read(ReplyStyle::Extended, false).len(), (32 + 12) + (40 + 4096) + (40 + 100));
    }
}
