//! What the caller does next for a command, and what it reports back.

use crate::block::{Task, WithData};
use crate::primary::mode::Select;
use crate::reservations::Header;
use crate::{Answer, ReserveOut, Sense, Status, Transfer};
use bytes::Bytes;

/// A command as the transport delivers it.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The eight bytes of the LUN, big-endian. Only LUN 0 exists.
    pub lun: u64,
    /// The CDB. Bytes beyond its own length are ignored.
    pub cdb: &'a [u8; 16],
    /// How many bytes the initiator offers to send.
    pub data_out_bytes: u32,
}

/// What a command needs next. To abort the command, drop this.
#[derive(Debug)]
#[must_use]
pub enum Step {
    /// Send the answer.
    Answer(Answer),
    /// Fetch data from the initiator, and pass it to [`LogicalUnit::received`](crate::LogicalUnit::received).
    Receive {
        /// How much: never 0, nor more than is offered or than [`TRANSFER_BYTES_MAX`](crate::TRANSFER_BYTES_MAX).
        bytes: u32,
        /// The rest of the command.
        then: Awaited,
    },
    /// Carry out an operation, and pass its outcome to [`Task::advance`].
    Run {
        /// The operation.
        operation: Operation,
        /// The rest of the command.
        then: Task,
    },
    /// Wait until no other change of reservations is in progress, then call
    /// [`LogicalUnit::plan`](crate::LogicalUnit::plan).
    Reserve(ReserveOut),
}

/// A command that waits for its data.
#[derive(Debug)]
pub struct Awaited {
    pub(crate) bytes: u32,
    pub(crate) transfer: Transfer,
    pub(crate) purpose: Purpose,
}

/// What the awaited data is for.
#[derive(Debug)]
pub(crate) enum Purpose {
    Block(WithData),
    ModeSelect(Select),
    ReserveOut(Header),
}

impl Step {
    pub(crate) fn end(status: impl Into<Status>, transfer: Transfer) -> Self {
        Self::Answer(Answer::new(status, transfer))
    }

    pub(crate) fn good() -> Self {
        Self::end(Status::Good, Transfer::None)
    }

    /// Answers with as much of `data` as the allocation length permits (SPC-4 4.2.5.6).
    pub(crate) fn reply(mut data: Vec<u8>, allocation_bytes: u32) -> Self {
        data.truncate(allocation_bytes as usize);
        if data.is_empty() {
            return Self::good();
        }
        let transfer = Transfer::In(data.len() as u32);
        Self::Answer(Answer { status: Status::Good, data: vec![data.into()], transfer })
    }

    /// Asks for data that is of no use unless it is complete. An empty parameter list is no error (SPC-4 4.2.5.5).
    pub(crate) fn receive_all(bytes: u32, offered_bytes: u32, purpose: Purpose) -> Self {
        let transfer = Transfer::Out(bytes);
        match bytes {
            0 => Self::good(),
            _ if offered_bytes < bytes => Self::end(Sense::INVALID_INFORMATION_UNIT, transfer),
            _ => Self::Receive { bytes, then: Awaited { bytes, transfer, purpose } },
        }
    }
}

/// An operation on the volume. Offsets and lengths are bytes: whole logical blocks within the volume, never none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Reads, and ends with [`Outcome::Read`].
    Read {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u32,
    },
    /// Writes.
    Write {
        /// The first byte.
        offset: u64,
        /// The new bytes.
        data: Bytes,
        /// Whether it must be durable before it ends.
        durable: bool,
    },
    /// Makes every byte read as zero, also in parts of physical blocks.
    Zero {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
        /// Whether it must be durable before it ends.
        durable: bool,
        /// Whether the blocks are mapped afterwards. If not, their space is freed where possible.
        allocate: bool,
    },
    /// Reads, and throws the data away.
    Cache {
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
    },
    /// Makes everything durable that has ended before.
    Flush,
    /// Asks which blocks are mapped, and ends with [`Outcome::Status`].
    Status {
        /// The first byte.
        offset: u64,
        /// The number of bytes. The outcome may cover fewer, but must cover some.
        length: u64,
    },
    /// Compares and writes within one physical block, atomically and durably. May end with [`Outcome::Differs`].
    CompareAndWrite {
        /// The first byte.
        offset: u64,
        /// The bytes that must be there.
        expected: Bytes,
        /// As many new bytes.
        data: Bytes,
    },
}

/// How an [`Operation`] ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It succeeded, and there is no data.
    Done,
    /// The bytes read, in order.
    Read(Vec<Bytes>),
    /// The state of the blocks, beginning with the first byte that was asked about.
    Status(Vec<Extent>),
    /// Nothing was written.
    Differs {
        /// The offset of the first different byte within what was expected.
        at: u32,
    },
}

/// Adjacent logical blocks in the same state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// The number of bytes.
    pub length: u64,
    /// If not, they read as zeros.
    pub mapped: bool,
}

/// Why an [`Operation`] failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// There is no space for the data.
    NoSpace,
    /// The data is lost.
    Damaged,
    /// The data cannot be read now, but may come back.
    Busy,
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NoSpace => Sense::NO_SPACE.into(),
            Failure::Damaged => Sense::UNRECOVERED_READ_ERROR.into(),
            Failure::Busy => Self::Busy,
        }
    }
}
