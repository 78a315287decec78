//! How far the records that were written are accepted, and how far they are durable.

use super::writer::SealedBatch;
use crate::Lsn;
use crate::task::{Task, Work};
use std::io;

impl Work for SealedBatch {
    type Outcome = io::Result<()>;

    fn run(self) -> io::Result<()> {
        self.write_durably()
    }
}

pub(crate) struct Durability {
    /// Every record up to here survives a crash of the process: it is in the journal files, and its data in the slots.
    ///
    /// Invariants: it is the last record written, except during a write-through. Then it is `durable`, because a crash
    /// may leave a gap in the place of that batch (E4).
    accepted: Lsn,
    /// Every record up to here survives loss of power. Invariants: it is not above `accepted`.
    durable: Lsn,
    is_syncing: bool,
    /// The batch that this sync writes itself, if any. It is kept here, too, because a full journal cannot wait until
    /// somebody runs the job.
    write_through: Option<Task<SealedBatch>>,
}

impl Durability {
    /// Everything up to `end` is durable, and nothing more was written.
    pub(crate) fn new(end: Lsn) -> Self {
        Self { accepted: end, durable: end, is_syncing: false, write_through: None }
    }

    pub(crate) fn accepted(&self) -> Lsn {
        self.accepted
    }

    pub(crate) fn durable(&self) -> Lsn {
        self.durable
    }

    /// The records up to `written` are in the journal's files, or in the batch that is being written through.
    pub(super) fn wrote(&mut self, written: Lsn) {
        if self.write_through.is_none() {
            self.accepted = written;
        }
    }

    /// Begins a sync of the records up to `written`; `false` if they need none, or another sync is in flight.
    pub(super) fn begin_sync(&mut self, written: Lsn) -> bool {
        let begins = !self.is_syncing && written > self.durable;
        self.is_syncing |= begins;
        begins
    }

    /// The sync in flight has ended, whether it succeeded or not.
    pub(super) fn end_sync(&mut self) {
        self.is_syncing = false;
    }

    /// A sync of the records up to `lsn` has succeeded.
    pub(super) fn synced(&mut self, lsn: Lsn) {
        self.durable = self.durable.max(lsn);
    }

    /// Whether the batch that follows `written` may be written through.
    pub(super) fn can_write_through(&self, written: Lsn) -> bool {
        !self.is_syncing && written <= self.durable
    }

    /// Begins a sync that consists of writing this batch.
    pub(super) fn begin_write_through(&mut self, batch: SealedBatch) -> Task<SealedBatch> {
        self.is_syncing = true;
        self.write_through.insert(Task::new(batch)).clone()
    }

    pub(super) fn is_writing_through(&self) -> bool {
        self.write_through.is_some()
    }

    /// Finishes the write-through, if any, after running it here if nobody has. Then everything written is accepted.
    pub(super) fn complete_write_through(&mut self, written: Lsn) -> io::Result<()> {
        if let Some(task) = self.write_through.take() {
            task.take_outcome().transpose()?;
            self.accepted = written;
        }
        Ok(())
    }

    pub(crate) fn check_invariants(&self, written: Lsn) {
        let Self { accepted, durable, .. } = *self;
        assert!(durable <= accepted, "E4: record {durable} is durable, but only {accepted} is accepted");
        if self.is_writing_through() {
            assert!(self.is_syncing, "a write-through takes the place of a sync");
            assert_eq!(accepted, durable, "E4: records are accepted behind a write-through");
        } else {
            assert_eq!(accepted, written, "all records that are written are accepted");
        }
    }
}
