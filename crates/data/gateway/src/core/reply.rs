//! Requests of clients to a volume, and the answers.

use super::volume::is_long;
use bytes::Bytes;
use quoin_types::SnapshotId;
use quoin_types::block::BlockState;
use quoin_types::limits::{BLOCK_RUNS_MAX, READ_BYTES_MAX, WRITE_BYTES_MAX};

/// Roughly the memory for an answer without data.
pub const ANSWER_BYTES_MIN: usize = 64;
/// The most memory for the answer to one question about blocks.
const STATUS_BYTES: usize = BLOCK_RUNS_MAX * size_of::<StatusExtent>();

/// The number that the shell gave to a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ticket(pub u64);

/// An operation on a volume. Offsets and lengths are bytes of the volume, with any alignment. The caller has checked
/// that they are within it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientOperation {
    /// Reads.
    Read {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u32,
    },
    /// Writes. Blocks of 4 KiB are written atomically.
    Write {
        /// The first byte.
        offset: u64,
        /// The new bytes.
        data: Bytes,
        /// Whether it must be durable before it is answered (FUA).
        durable: bool,
    },
    /// Writes durably, if the bytes are as expected. No other change comes between the comparison and the write. The
    /// bytes must lie within one block of 4 KiB.
    CompareAndWrite {
        /// The first byte.
        offset: u64,
        /// The bytes that must be there.
        expected: Bytes,
        /// As many new bytes.
        data: Bytes,
    },
    /// Writes zeros. Unless `allocate`, whole extents give their space back.
    Zero {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
        /// Whether it must be durable before it is answered (FUA).
        durable: bool,
        /// Whether the range must take space, as if the zeros were written.
        allocate: bool,
    },
    /// Discards bytes: whole blocks read as zeros afterwards, and the rest is unchanged.
    Trim {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
        /// Whether it must be durable before it is answered (FUA).
        durable: bool,
    },
    /// Prepares for reads: the bytes are read on the storage nodes, and thrown away.
    Cache {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
    },
    /// Answered when everything that was answered before is durable.
    Flush,
    /// Asks for the state of blocks, without their data.
    Status {
        /// The first byte.
        offset: u64,
        /// The number of bytes. The answer may cover fewer, but always covers some.
        length: u64,
        /// The questions: `None` asks what is allocated, a snapshot asks what has changed since then.
        about: Vec<Option<SnapshotId>>,
    },
}

impl ClientOperation {
    /// If it changes the volume, lets its answer wait until that is durable.
    pub(crate) fn make_durable(&mut self) {
        match self {
            Self::Write { durable, .. } | Self::Zero { durable, .. } | Self::Trim { durable, .. } => {
                *durable = true;
            }
            Self::CompareAndWrite { .. }
            | Self::Read { .. }
            | Self::Cache { .. }
            | Self::Flush
            | Self::Status { .. } => {}
        }
    }

    /// How much memory it holds, or will hold.
    pub fn memory_bytes(&self) -> usize {
        match self {
            ClientOperation::Read { length, .. } => *length as usize,
            ClientOperation::Write { data, .. } => data.len(),
            ClientOperation::CompareAndWrite { expected, data, .. } => expected.len() + data.len(),
            ClientOperation::Status { about, .. } => about.len() * STATUS_BYTES,
            // Zeros take no memory here, but replicas that lag are sent them again like any data (rule W2).
            ClientOperation::Zero { length, allocate: true, .. } if !is_long(*length, WRITE_BYTES_MAX) => {
                *length as usize
            }
            ClientOperation::Cache { length, .. } if !is_long(*length, READ_BYTES_MAX) => *length as usize,
            _ => 512,
        }
    }

    /// How much memory the answer may need until the client has fetched it.
    pub fn answer_bytes(&self) -> usize {
        ANSWER_BYTES_MIN
            + match self {
                ClientOperation::Read { length, .. } => *length as usize,
                ClientOperation::Status { about, .. } => about.len() * STATUS_BYTES,
                _ => 0,
            }
    }
}

/// The answer to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// It succeeded, and there is no data.
    Done,
    /// The bytes read, in order.
    Read(Vec<Bytes>),
    /// The state of the blocks: one list for each question, beginning with the first byte.
    Status(Vec<Vec<StatusExtent>>),
    /// Compare-and-write found other bytes than expected, and wrote nothing.
    Differs {
        /// The index of the first different byte.
        at: u32,
    },
    /// The request was withdrawn. Any part of it may have taken effect.
    Withdrawn,
}

/// Adjacent bytes whose blocks are in the same state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StatusExtent {
    /// The number of bytes; never 0.
    pub length: u64,
    /// The state.
    pub state: BlockState,
}
