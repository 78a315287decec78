//! Checkpoints (E3). They limit the journal and the time of a restart, and make freed slots usable again (E2).

mod deferring;
pub(crate) mod replay_cost;
pub(crate) mod state;

use crate::format::checkpoint::Checkpoint;
use crate::write_back::Round;
use crate::{Engine, Error};
use state::{CheckpointDone, CheckpointJob};
use std::time::Duration;

/// This many freed slots are worth a checkpoint: 256 MiB. Whole extents that are written again and again then go to
/// slots that were written before. For those, the filesystem need not allocate blocks, nor record with each sync that
/// they were written.
const CHECKPOINT_FREED_SLOTS: usize = 4096;

/// This backlog is worth a checkpoint, whatever it consists of. Clients must not be slowed down while none runs.
const CHECKPOINT_BACKLOG: f64 = 0.4;

impl Engine {
    /// Starts a checkpoint of everything applied, if it is worth it: enough of the journal is used, a restart would
    /// take long, the summary is stale, or many slots would be freed, or any while space is short. With `force`, it is
    /// always worth it. `None` while one is in flight, or if there is nothing new.
    pub fn start_checkpoint(&mut self, force: bool) -> Option<CheckpointJob> {
        let (covered, applied) = (self.checkpoints.lsn(), self.applied());
        let is_summary_stale = self.summary_lacks_free_slots() || self.pool.needs_checkpoint();
        if self.checkpoints.is_in_flight() || self.is_poisoned() || (applied <= covered && !is_summary_stale)
        {
            return None;
        }
        let is_behind = self.journal.used() >= self.checkpoint_after()
            || self.backlog() >= CHECKPOINT_BACKLOG
            || self.replay_cost.folds_need_checkpoint();
        let many_wait = self.space.checkpoint_frees(applied, CHECKPOINT_FREED_SLOTS);
        let slots_wait = || {
            let mut drops = self.replicas.values().filter_map(|replica| replica.dropped);
            self.space.checkpoint_frees(applied, 1) || drops.any(|by| covered < by && by <= applied)
        };
        let is_urgent =
            force || self.replay_cost.needs_checkpoint() || (self.space.is_short() && slots_wait());
        if !(is_urgent || is_behind || self.write_back.needs_checkpoint() || many_wait || is_summary_stale) {
            return None;
        }
        match self.begin_checkpoint(is_urgent) {
            Ok(job) => Some(job),
            Err(error) => {
                tracing::warn!(%error, "cannot start a checkpoint now; it will be tried again");
                None
            }
        }
    }

    /// How much of the last checkpoint's data is written, from 0 to 1. Its syncs come after that.
    pub fn checkpoint_progress(&self) -> f64 {
        self.write_back.progress()
    }

    /// Lets checkpoints give the device only about this much work at once, because clients have to wait behind it. `None`
    /// if no client needs the device.
    pub fn limit_write_back(&mut self, time: Option<Duration>) {
        self.write_back.set_budget(time);
    }

    /// How many bytes in the journal are worth a checkpoint: an eighth to a quarter of its span. So there is little to
    /// sync at once, and the journal has room for new records meanwhile. The number differs between disks and between
    /// checkpoints, so that copies with the same writes do not all sync at the same moment.
    fn checkpoint_after(&self) -> u64 {
        let eighth = self.journal_span() / 8;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.identity.disk.0);
        hasher.update(&self.checkpoints.number().to_le_bytes());
        eighth + eighth * u64::from(hasher.finalize() >> 16) / (1 << 16)
    }

    fn begin_checkpoint(&mut self, is_urgent: bool) -> Result<CheckpointJob, Error> {
        let applied = self.unapplied.applied();
        let checkpoint = Checkpoint {
            number: self.checkpoints.number() + 1,
            lsn: applied.lsn,
            position: applied.position,
            incarnation: self.journal.incarnation(),
            geometry: self.journal.ring().geometry(),
            replicas: self.replicas.applied_states(),
        };
        self.make_checkpoint_fit(&checkpoint)?;
        self.pool.report_new_chunks(&self.write_back);
        let maps =
            self.write_back.entries.begin_checkpoint().into_iter().chain(self.pool.take_dirty()).collect();
        let round = Round::begin(self.write_back.clone(), maps, is_urgent);
        self.replay_cost.checkpoint_begins();
        let summary = self.begin_summary(&checkpoint);
        Ok(self.checkpoints.begin(checkpoint, self.salt, round, summary))
    }

    /// Ends a checkpoint: recycles journal files, and frees slots.
    #[expect(clippy::needless_pass_by_value, reason = "a job is finished once")]
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) -> Result<(), Error> {
        self.ensure_healthy()?;
        if self.checkpoints.awaits(&done) { self.complete_checkpoint() } else { Ok(()) }
    }

    /// Finishes the checkpoint in flight, after running it here if nobody has.
    fn complete_checkpoint(&mut self) -> Result<(), Error> {
        if self.checkpoints.is_in_flight() {
            // If it is still running, the engine waits for it now.
            self.write_back.set_backlog(1.0);
        }
        let written = self.checkpoints.complete().map_err(Error::io("writing a checkpoint"));
        let Some(covered) = written.map_err(|error| self.poison(error))? else { return Ok(()) };
        self.statistics.checkpoints += 1;
        self.replay_cost.checkpoint_ends();
        self.summaries.checkpointed(covered.summary_end);
        self.replicas.checkpointed(&covered.replicas);
        self.journal.recycle(covered.end.position);
        self.pool.checkpointed(covered.end.lsn);
        self.space.checkpointed(covered.end.lsn);
        self.allow_deferring(true);
        self.write_back.set_backlog(self.backlog());
        Ok(())
    }

    /// Makes a checkpoint of everything written, immediately.
    pub(crate) fn checkpoint_now(&mut self) -> Result<(), Error> {
        self.complete_checkpoint()?;
        self.sync_now()?;
        self.apply_now()?;
        self.begin_checkpoint(true)?;
        self.complete_checkpoint()
    }
}
