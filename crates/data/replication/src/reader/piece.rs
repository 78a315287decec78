//! What the reader asks of one copy of a segment, and whether an answer fits that.

use bytes::Bytes;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, NodeId, ReplicaId, SnapshotId};
use quoin_wire::{
    ChangedBlocks, Changes, Message, ReadResult, ReadSnapshot, Refusal, Since, Subject, first_mismatch,
};

/// Whole blocks of a snapshot within one segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece {
    pub(super) snapshot: SnapshotId,
    /// The offset in the segment, in bytes.
    pub(super) offset: u64,
    pub(super) length: u64,
    /// If set, what has changed since then is wanted, and not the data.
    pub(super) since: Option<Since>,
    /// Whether no client waits for it.
    pub(super) is_background: bool,
}

/// What a copy has delivered.
pub(super) enum Content {
    /// All the blocks, verified.
    Data(Bytes),
    /// The state of the first blocks: unchanged, data, zeros, holes or inherited.
    Runs(ChangedBlocks),
    /// The copies in reach do not know the point to compare with.
    UnknownPoint,
}

/// Why a copy has not delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Setback {
    Refused,
    Damaged,
    /// Its disk fails as a whole, or the data has changed on its way. The blocks may well be intact.
    Failing,
    UnknownPoint,
}

impl Piece {
    pub(super) fn counts_as_bytes(&self) -> u64 {
        if self.since.is_some() { Changes::COUNTS_AS_BYTES } else { self.length }
    }

    /// Whether damage in one extent keeps a copy from delivering others.
    pub(super) fn is_divisible(&self) -> bool {
        self.since.is_none() && self.offset % EXTENT_BYTES + self.length > EXTENT_BYTES
    }

    pub(super) fn message(&self, id: u64, replica: ReplicaId) -> Message {
        let Self { snapshot, offset, length, since, .. } = *self;
        match since {
            None => {
                Message::ReadSnapshot(ReadSnapshot { id, replica, snapshot, offset, length: length as u32 })
            }
            Some(since) => Message::Changes(Changes {
                id,
                replica,
                of: Subject::Snapshot(snapshot),
                since,
                offset,
                length,
            }),
        }
    }

    /// Checks a copy's answer.
    pub(super) fn content(&self, node: NodeId, reply: Message) -> Result<Content, Setback> {
        match (reply, self.since) {
            (Message::ReadSnapshotReply(reply), None) => match reply.result {
                ReadResult::Data { checksums, data }
                    if data.len() as u64 == self.length && first_mismatch(&data, &checksums).is_none() =>
                {
                    Ok(Content::Data(data))
                }
                ReadResult::Mismatch { .. } => Err(Setback::Damaged),
                // A mover has no disk, and says this about a damaged backup.
                ReadResult::Refused(Refusal::Disk) if node.is_mover() => Err(Setback::Damaged),
                ReadResult::Data { .. } | ReadResult::Refused(Refusal::Disk) => Err(Setback::Failing),
                ReadResult::Refused(_) => Err(Setback::Refused),
            },
            (Message::ChangesReply(reply), Some(since)) => match reply.result {
                Ok(changed) if self.is_described_by(&changed.runs) => Ok(Content::Runs(changed)),
                // A copy can have other reasons for this refusal. Doing without the comparison is never wrong.
                Err(Refusal::WrongState) if matches!(since, Since::Point(_)) => Err(Setback::UnknownPoint),
                Err(Refusal::Disk) => Err(Setback::Damaged),
                Ok(_) | Err(_) => Err(Setback::Refused),
            },
            _ => Err(Setback::Refused),
        }
    }

    fn is_described_by(&self, runs: &[BlockRun]) -> bool {
        use BlockState::{Data, Hole, Inherited, Unchanged, Zero};
        (1..=self.length).contains(&bytes_of(runs))
            && runs
                .iter()
                .all(|run| run.blocks > 0 && matches!(run.state, Unchanged | Data | Zero | Hole | Inherited))
    }
}

/// How many bytes these runs cover.
pub(super) fn bytes_of(runs: &[BlockRun]) -> u64 {
    runs.iter().map(|run| u64::from(run.blocks) * BLOCK_BYTES).sum()
}
