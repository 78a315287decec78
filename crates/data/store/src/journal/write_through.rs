//! If somebody waits for a batch to be durable, and everything before it already is, the batch is written around the
//! page cache and is durable with that one write. This takes less CPU time, and less of the device's time, than a write
//! to the page cache and a sync.
//!
//! The job that does it takes the place of a sync. Until it has ended, neither the batch nor anything written after it
//! is accepted, because a crash may leave a gap in its place.

use crate::engine::Engine;
use crate::journal::SealedBatch;
use crate::journal::sync::SyncJob;
use crate::task::{Task, Work};
use crate::{Error, Lsn};
use std::io;

/// The write of one batch.
pub(crate) struct WriteThrough(SealedBatch);

impl Work for WriteThrough {
    type Outcome = io::Result<()>;

    fn run(self) -> io::Result<()> {
        self.0.write_durably()
    }
}

/// A write that is not finished. The engine keeps it, because a full journal cannot wait until somebody runs it.
pub(crate) struct UnderWay {
    /// The last record that may be accepted meanwhile.
    pub(crate) before: Lsn,
    task: Task<WriteThrough>,
}

impl Engine {
    /// As [`Engine::submit`], for a batch that somebody needs to be durable. Also returns the job that writes it, which
    /// takes the place of a sync ([`Engine::finish_sync`]). Does nothing and returns `None` if one write is not enough,
    /// because other data needs a sync, or if there is no room.
    pub fn submit_through(&mut self) -> Result<Option<(Lsn, SyncJob)>, Error> {
        self.ensure_healthy()?;
        let is_alone =
            !self.sync_under_way && self.journal.written() <= self.durable && !self.placements.is_unsynced();
        if !is_alone || self.journal.is_batch_empty() || self.lacks_room() {
            return Ok(None);
        }
        let before = self.journal.written();
        let batch = self.journal.seal_batch(self.durable, self.checkpoint_number);
        let lsn = self.journal.written();
        self.statistics.batches += 1;
        self.statistics.journal_bytes += batch.bytes();
        self.batch_ends.push_back((lsn, self.journal.head()));
        self.write_back.set_backlog(self.backlog());
        let task = Task::new(WriteThrough(batch));
        self.write_through = Some(UnderWay { before, task: task.clone() });
        self.sync_under_way = true;
        Ok(Some((lsn, SyncJob::write_through(task, lsn))))
    }

    /// Whether a batch is being written through. Until that has ended, nothing written now is accepted.
    pub fn is_writing_through(&self) -> bool {
        self.write_through.is_some()
    }

    /// Finishes the write under way, after running it here if nobody has.
    pub(crate) fn harvest_write_through(&mut self) -> Result<(), Error> {
        let Some(under_way) = self.write_through.take() else { return Ok(()) };
        if let Some(Err(error)) = under_way.task.harvest() {
            return Err(self.poison(Error::io("writing the journal")(error)));
        }
        self.update_accepted();
        Ok(())
    }
}
