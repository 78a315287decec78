//! The messages that read snapshots (rule N7) and ask what has changed, and their meta.

use crate::fields::{Fields, PutFields};
use crate::frame::{FrameError, check_blocks, get_block_runs, put_block_runs};
use crate::message::{Point, Refusal};
use bytes::{BufMut, BytesMut};
use quoin_types::block::BlockRun;
use quoin_types::limits::READ_BYTES_MAX;
use quoin_types::{Epoch, ReplicaId, Seq, SnapshotId};

/// How much a session may have asked about snapshots without an answer, in bytes. A storage node refuses more. A read
/// counts with its length, and a question with [`Changes::COUNTS_AS_BYTES`].
pub const READER_BYTES_MAX: u64 = 4 << 20;

/// Reads whole blocks of a snapshot. It needs neither an epoch nor a lease (rule N7).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadSnapshot {
    /// Chosen by the sender; returned with the answer.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The snapshot, which the sender knows to be ready.
    pub snapshot: SnapshotId,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096, at most [`READ_BYTES_MAX`].
    pub length: u32,
}

/// Asks which extents have changed, and which of their blocks have data. Unlike with
/// [`BlockStatus`](crate::BlockStatus), the answer is never a guess: it stops before a damaged map entry, and is
/// [`Refusal::Disk`] if that is the first one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Changes {
    /// Chosen by the sender; returned with the answer.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The state to look at.
    pub of: Subject,
    /// The state to compare it with. The replica refuses a later one, and a point that is not in its history.
    pub since: Since,
    /// Where in the segment, in bytes; a multiple of 4,096.
    pub offset: u64,
    /// The length in bytes; a multiple of 4,096.
    pub length: u64,
}

impl Changes {
    /// What a question about a snapshot counts towards [`READER_BYTES_MAX`]. No answer is larger.
    pub const COUNTS_AS_BYTES: u64 = 64 << 10;
}

/// The state whose [`Changes`] are asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The present state, under the same rules as a [`Read`](crate::Read).
    Live {
        /// The gateway's epoch.
        epoch: Epoch,
        /// The replica must have everything up to here (rule R0).
        after: Seq,
    },
    /// A snapshot that the sender knows to be ready (rule N7).
    Snapshot(SnapshotId),
}

impl Subject {
    /// The snapshot, or `None` for the present state.
    pub fn snapshot(self) -> Option<SnapshotId> {
        match self {
            Subject::Live { .. } => None,
            Subject::Snapshot(snapshot) => Some(snapshot),
        }
    }
}

/// The earlier state that [`Changes`] compares with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Since {
    /// The empty segment.
    Beginning,
    /// A snapshot that the replica has.
    Snapshot(SnapshotId),
    /// A point in its history, such as that of a snapshot which has been deleted since.
    Point(Point),
}

/// Answer to [`Changes`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangesReply {
    /// The id from the request.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The snapshot that was asked about; `None`: the present state. A gateway's writers and its reader choose their
    /// ids independently, and this tells whose answer it is.
    pub snapshot: Option<SnapshotId>,
    /// The changes, or the reason for a refusal.
    pub result: Result<ChangedBlocks, Refusal>,
}

/// What has changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangedBlocks {
    /// The blocks from the offset on: `Unchanged` if their extent is, and otherwise `Data`, `Zero` or `Hole`. There are
    /// 1 to [`quoin_types::limits::BLOCK_RUNS_MAX`] runs. They may end before the requested range does, but only at the
    /// end of an extent.
    pub runs: Vec<BlockRun>,
    /// The snapshot's own point. `None` for the present state, and if the replica's history no longer reaches back that
    /// far.
    pub point: Option<Point>,
}

impl ReadSnapshot {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.id);
        out.put_u64_le(self.replica.0);
        out.put_u64_le(self.snapshot.0);
        out.put_u64_le(self.offset);
        out.put_u32_le(self.length);
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        let (id, replica, snapshot) = (f.u64()?, f.replica()?, SnapshotId(f.u64()?));
        let (offset, length) = (f.u64()?, f.u32()?);
        check_blocks(offset, u64::from(length))?;
        if length == 0 || u64::from(length) > READ_BYTES_MAX {
            return Err(FrameError::Value("length"));
        }
        Ok(Self { id, replica, snapshot, offset, length })
    }
}

impl Changes {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.id);
        out.put_u64_le(self.replica.0);
        out.view(self.of.snapshot());
        if let Subject::Live { epoch, after } = self.of {
            out.put_u64_le(epoch.0);
            out.put_u64_le(after.0);
        }
        match self.since {
            Since::Beginning => out.put_u8(0),
            Since::Snapshot(snapshot) => {
                out.put_u8(1);
                out.put_u64_le(snapshot.0);
            }
            Since::Point(point) => {
                out.put_u8(2);
                out.point(point);
            }
        }
        out.put_u64_le(self.offset);
        out.put_u64_le(self.length);
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        let (id, replica) = (f.u64()?, f.replica()?);
        let of = match f.view()? {
            Some(snapshot) => Subject::Snapshot(snapshot),
            None => Subject::Live { epoch: f.epoch()?, after: f.seq()? },
        };
        let since = match f.u8()? {
            0 => Since::Beginning,
            1 => Since::Snapshot(SnapshotId(f.u64()?)),
            2 => Since::Point(f.point()?),
            _ => return Err(FrameError::Value("state to compare with")),
        };
        let (offset, length) = (f.u64()?, f.u64()?);
        check_blocks(offset, length)?;
        if length == 0 {
            return Err(FrameError::Value("length"));
        }
        Ok(Self { id, replica, of, since, offset, length })
    }
}

impl ChangesReply {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.id);
        out.put_u64_le(self.replica.0);
        out.view(self.snapshot);
        out.result(&self.result, |out, changed| {
            put_block_runs(&changed.runs, out);
            out.flag(changed.point.is_some());
            changed.point.into_iter().for_each(|point| out.point(point));
        });
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        let (id, replica, snapshot) = (f.u64()?, f.replica()?, f.view()?);
        let result = f.result(|f| {
            let runs = get_block_runs(f)?;
            Ok(ChangedBlocks { runs, point: if f.flag()? { Some(f.point()?) } else { None } })
        })?;
        Ok(Self { id, replica, snapshot, result })
    }
}
