//! The writes that a gateway keeps in memory, in order (rule W2).

use bytes::Bytes;
use quoin_types::block::is_zeros;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Epoch, ReplicaId, Seq, SnapshotId};
use quoin_wire::{Marks, Message, Snapshot, Write, Zero};
use std::collections::VecDeque;

/// How much is copied in one go. New memory is slow to touch, and all requests of the thread wait meanwhile.
const COPY_STEP_BYTES: usize = 2 << 20;

/// An operation that is replicated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Writes whole blocks.
    Write {
        /// The offset in the segment, in bytes.
        offset: u64,
        /// The checksum of each block.
        checksums: Vec<u32>,
        /// The data of the blocks.
        data: Bytes,
        /// What it records besides the data.
        marks: Marks,
    },
    /// Makes whole blocks read as zeros.
    Zero {
        /// The offset in the segment, in bytes.
        offset: u64,
        /// The length in bytes.
        length: u64,
    },
    /// Makes whole extents read as zeros, and gives each a new version, even one without data (rule S3).
    Erase {
        /// The offset in the segment, in bytes.
        offset: u64,
        /// The length in bytes, at most [`quoin_types::limits::ERASE_BYTES_MAX`].
        length: u64,
    },
    /// Keeps the segment as it is at this place in the stream (rule N1). It covers no byte.
    Snapshot(SnapshotId),
}

impl Operation {
    /// The bytes of the segment that it changes: offset and length.
    pub fn range(&self) -> (u64, u64) {
        match self {
            Operation::Write { offset, data, marks, .. } => marks.changed(*offset, data.len() as u64),
            Operation::Zero { offset, length } | Operation::Erase { offset, length } => (*offset, *length),
            Operation::Snapshot(_) => (0, 0),
        }
    }

    /// Whether it covers any byte of a range.
    pub fn overlaps(&self, offset: u64, length: u64) -> bool {
        let (own, own_length) = self.range();
        own < offset + length && offset < own + own_length
    }

    /// The number of extents that it writes to, which it uses up of a storage node's credit (rule W5).
    pub fn extents_touched(&self) -> u64 {
        match self {
            Operation::Write { offset, data, .. } => {
                (offset + data.len() as u64).div_ceil(EXTENT_BYTES) - offset / EXTENT_BYTES
            }
            Operation::Zero { .. } | Operation::Erase { .. } | Operation::Snapshot(_) => 0,
        }
    }

    /// The memory that it needs, in bytes.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Operation::Write { data, .. } => data.len() + BLOCK_BYTES as usize / 16,
            Operation::Zero { .. } | Operation::Erase { .. } | Operation::Snapshot(_) => {
                BLOCK_BYTES as usize / 16
            }
        }
    }

    /// The size of a write that may have whole extents; zero for anything else.
    pub(crate) fn large_bytes(&self) -> u64 {
        match self {
            Operation::Write { data, .. } if data.len() as u64 >= EXTENT_BYTES => data.len() as u64,
            _ => 0,
        }
    }

    /// The message that carries it to a replica.
    pub(crate) fn message(&self, replica: ReplicaId, epoch: Epoch, seq: Seq, is_of_commit: bool) -> Message {
        match self {
            Operation::Write { offset, checksums, data, marks } => Message::Write(Write {
                replica,
                epoch,
                seq,
                offset: *offset,
                checksums: checksums.clone(),
                data: data.clone(),
                prefers_journal: is_of_commit && self.large_bytes() > 0 && *marks == Marks::NONE,
                marks: *marks,
            }),
            Operation::Zero { offset, length } => {
                Message::Zero(Zero { replica, epoch, seq, offset: *offset, length: *length })
            }
            Operation::Erase { offset, length } => {
                Message::Erase(Zero { replica, epoch, seq, offset: *offset, length: *length })
            }
            Operation::Snapshot(id) => Message::Snapshot(Snapshot { replica, epoch, seq, snapshot: *id }),
        }
    }
}

/// The retained writes, which have consecutive seqs.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// The seq of the front entry, or of the next one when empty.
    floor: Seq,
    entries: VecDeque<Entry>,
    /// The memory of all entries there ever were.
    bytes: u64,
    /// The entries up to here have memory of their own.
    copied: Seq,
    /// Those up to here are to get it.
    copy_to: Seq,
    /// How much may be copied now. Each tick renews it, and each write adds its size, so that copying keeps up.
    copy_allowance_bytes: usize,
    /// The last seq at the last call of [`Log::compact`].
    seen: Seq,
    /// W5: the credit for all entries there ever were.
    credit: u64,
}

/// A retained write.
#[derive(Clone, Debug)]
struct Entry {
    operation: Operation,
    /// The number of extents for which it may need space.
    space: u64,
    /// The credit for it and all entries before it.
    credit: u64,
    /// The memory of all entries before it.
    bytes_before: u64,
}

impl Log {
    /// An empty log. The first write will get the seq `next`.
    pub(crate) fn new(next: Seq) -> Self {
        Self {
            floor: next,
            entries: VecDeque::new(),
            bytes: 0,
            copied: Seq::ZERO,
            copy_to: Seq::ZERO,
            copy_allowance_bytes: COPY_STEP_BYTES,
            seen: Seq::ZERO,
            credit: 0,
        }
    }

    /// The lowest seq that can be re-sent.
    pub(crate) fn floor(&self) -> Seq {
        self.floor
    }

    /// The seq that the next write will have.
    pub(crate) fn next(&self) -> Seq {
        Seq(self.floor.0 + self.entries.len() as u64)
    }

    /// The last seq that was given to a write.
    pub(crate) fn last(&self) -> Seq {
        self.next().previous()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes_after(Seq::ZERO)
    }

    /// The memory of the retained writes after `seq`.
    pub(crate) fn bytes_after(&self, seq: Seq) -> usize {
        self.entry(seq.next().max(self.floor)).map_or(0, |entry| (self.bytes - entry.bytes_before) as usize)
    }

    /// Gives the writes up to `last` memory of their own. They arrive as slices, each of which keeps a larger buffer alive.
    /// What exceeds the allowance is left for [`Log::continue_copying`].
    pub(crate) fn copy_through(&mut self, last: Seq) {
        self.copy_to = self.copy_to.max(last);
        while self.is_copying() && self.copy_allowance_bytes > 0 {
            self.copied = self.copied.next().max(self.floor);
            let index = (self.copied.0 - self.floor.0) as usize;
            if let Operation::Write { data, .. } = &mut self.entries[index].operation {
                self.copy_allowance_bytes = self.copy_allowance_bytes.saturating_sub(data.len());
                *data = match is_zeros(data) {
                    true => quoin_wire::zeros(data.len() as u64),
                    false => Bytes::copy_from_slice(data),
                };
            }
        }
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.copied.next().max(self.floor) <= self.copy_to
    }

    pub(crate) fn continue_copying(&mut self) {
        self.copy_allowance_bytes = COPY_STEP_BYTES;
        self.copy_through(self.copy_to);
    }

    /// Copies the writes that were here at the last call already, and frees the room of former entries.
    pub(crate) fn compact(&mut self) {
        self.copy_through(self.seen);
        self.seen = self.last();
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Adds an operation that may need space for this many extents. Returns its seq.
    pub(crate) fn push(&mut self, operation: Operation, space: u64) -> Seq {
        let seq = self.next();
        let bytes_before = self.bytes;
        self.bytes += operation.memory_bytes() as u64;
        self.copy_allowance_bytes =
            (self.copy_allowance_bytes + operation.memory_bytes()).min(COPY_STEP_BYTES);
        self.credit += space;
        self.entries.push_back(Entry { operation, space, credit: self.credit, bytes_before });
        seq
    }

    /// W5: the number of extents for which a retained write may need space.
    pub(crate) fn space(&self, seq: Seq) -> u64 {
        self.entry(seq).map_or(0, |entry| entry.space)
    }

    pub(crate) fn get(&self, seq: Seq) -> Option<&Operation> {
        self.entry(seq).map(|entry| &entry.operation)
    }

    fn entry(&self, seq: Seq) -> Option<&Entry> {
        let index = seq.0.checked_sub(self.floor.0)?;
        self.entries.get(index as usize)
    }

    /// W5: the credit, in extents, for the retained writes after `seq`.
    pub(crate) fn credit_after(&self, seq: Seq) -> u64 {
        let from = seq.next().max(self.floor);
        self.entry(from).map_or(0, |entry| self.credit + entry.space - entry.credit)
    }

    /// Drops the front entry.
    pub(crate) fn drop_front(&mut self) {
        if self.entries.pop_front().is_some() {
            self.floor = self.floor.next();
        }
    }

    /// The highest seq above `committed`, and up to `last`, that covers any byte of the range (rule R1).
    pub(crate) fn last_overlapping(
        &self,
        (committed, last): (Seq, Seq),
        offset: u64,
        length: u64,
    ) -> Option<Seq> {
        let index = |seq: Seq| (seq.next().0.saturating_sub(self.floor.0) as usize).min(self.entries.len());
        let (skip, end) = (index(committed), index(last));
        let overlaps = |entry: &Entry| entry.operation.overlaps(offset, length);
        let position = self.entries.range(skip.min(end)..end).rposition(overlaps)?;
        Some(Seq(self.floor.0 + (skip + position) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zero(offset: u64, length: u64) -> Operation {
        Operation::Zero { offset, length }
    }

    #[test]
    fn numbers_without_gaps_and_finds_overlaps() {
        let mut log = Log::new(Seq(10));
        assert_eq!(log.push(zero(0, 4096), 0), Seq(10));
        assert_eq!(log.push(zero(4096, 8192), 0), Seq(11));
        assert_eq!(log.push(zero(0, 4096), 0), Seq(12));
        assert_eq!(log.last_overlapping((Seq(9), Seq(12)), 0, 4096), Some(Seq(12)));
        assert_eq!(log.last_overlapping((Seq(9), Seq(12)), 8192, 4096), Some(Seq(11)));
        assert_eq!(log.last_overlapping((Seq(9), Seq(11)), 0, 4096), Some(Seq(10)));
        assert_eq!(log.last_overlapping((Seq(10), Seq(9)), 0, 4096), None);
        assert_eq!(log.last_overlapping((Seq(11), Seq(12)), 8192, 4096), None);
        assert_eq!(log.last_overlapping((Seq(9), Seq(12)), 1 << 20, 4096), None);
        log.drop_front();
        assert_eq!((log.floor(), log.next()), (Seq(11), Seq(13)));
        assert_eq!(log.get(Seq(10)), None);
        assert_eq!(log.last_overlapping((Seq(9), Seq(12)), 4096, 4096), Some(Seq(11)));
        log.drop_front();
        log.drop_front();
        assert_eq!((log.floor(), log.last(), log.bytes()), (Seq(13), Seq(12), 0));
    }

    #[test]
    fn a_snapshot_overlaps_nothing_and_needs_no_space() {
        let snapshot = Operation::Snapshot(SnapshotId(7));
        assert!(!snapshot.overlaps(0, 1 << 40) && !snapshot.overlaps(0, 4096));
        assert_eq!(snapshot.extents_touched(), 0);
        let mut log = Log::new(Seq(10));
        log.push(zero(0, 4096), 0);
        log.push(snapshot, 0);
        assert_eq!(log.last_overlapping((Seq(9), Seq(12)), 0, 4096), Some(Seq(10)));
    }

    #[test]
    fn credit_is_counted_from_any_place() {
        let mut log = Log::new(Seq(10));
        for (blocks, space) in [(1, 1), (32, 2)] {
            let (checksums, data) = (vec![0; blocks], Bytes::from(vec![0; blocks * 4096]));
            log.push(Operation::Write { offset: 0, checksums, data, marks: Marks::NONE }, space);
            log.push(zero(0, 4096), 0);
        }
        let after = [9, 10, 11, 12, 13, 14].map(|seq| log.credit_after(Seq(seq)));
        assert_eq!(after, [3, 2, 2, 0, 0, 0]);
        log.drop_front();
        assert_eq!(
            (log.credit_after(Seq(2)), log.credit_after(Seq(10)), log.credit_after(Seq(12))),
            (2, 2, 0)
        );
    }

    #[test]
    fn a_backlog_is_copied_in_steps() {
        let buffer = Bytes::from(vec![1; COPY_STEP_BYTES / 2]);
        let mut log = Log::new(Seq(1));
        for _ in 0..5 {
            log.push(
                Operation::Write {
                    offset: 0,
                    checksums: Vec::new(),
                    data: buffer.clone(),
                    marks: Marks::NONE,
                },
                0,
            );
        }
        log.copy_through(Seq(4));
        log.copy_through(Seq(5));
        assert_eq!((log.copied, log.is_copying()), (Seq(2), true));
        log.continue_copying();
        assert_eq!((log.copied, buffer.is_unique()), (Seq(4), false));
        log.continue_copying();
        assert!(buffer.is_unique() && !log.is_copying());
    }

    #[test]
    fn touched_extents_include_both_ends() {
        let write = |offset: u64, blocks: usize| Operation::Write {
            offset,
            checksums: vec![0; blocks],
            data: Bytes::from(vec![0; blocks * 4096]),
            marks: Marks::NONE,
        };
        assert_eq!(write(0, 1).extents_touched(), 1);
        assert_eq!(write(61_440, 2).extents_touched(), 2);
        assert_eq!(write(0, 16).extents_touched(), 1);
        assert_eq!(write(4096, 16).extents_touched(), 2);
    }
}
