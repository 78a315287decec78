//! Applies durable records: a job hands their blocks and map entries to write-back. It also
//! allocates and frees space. It may run on any thread, so the engine's owner never waits for the filesystem.

mod copies;
pub(crate) mod queue;
pub(crate) mod slot_data;
pub(crate) mod work;

use crate::format::record::Record;
use crate::maps::layer::LayerMap;
use crate::space::slots::Slot;
use crate::task::Work;
use crate::{Engine, Error};
use queue::{ApplyDone, ApplyJob};
use quoin_types::ReplicaId;
use std::sync::Arc;
use work::{Applied, Reclaim};

/// For how many dropped replicas one job looks for the slots.
const RECLAIMED_AT_ONCE: usize = 16;

impl Engine {
    /// Returns work on data file and maps, if there is any: durable records to apply, slots that will need blocks,
    /// space to give back. `None` while a job is in flight. Until it is finished, reads find its records
    /// in the overlay. If nobody runs it, a commit does the work when the journal or the overlay is full.
    pub fn start_apply(&mut self) -> Option<ApplyJob> {
        if self.unapplied.has_job() || self.is_poisoned() {
            return None;
        }
        self.space.reap();
        let (through, records) =
            self.unapplied.take_durable(self.durable(), self.write_back.room(), self.apply_limit());
        let mut work = self.work_on(records);
        work.space = self.space.start_job();
        work.free_chunks = self.pool.begin_punch();
        let dropped = self.replicas.begin_reclaim(self.checkpoints.lsn(), RECLAIMED_AT_ONCE);
        work.reclaim = dropped.map(Reclaim::of).collect();
        self.unapplied.begin_job(through, work)
    }

    /// Ends a job: removes its overlay entries, and makes its slots available.
    #[expect(clippy::needless_pass_by_value, reason = "a job is finished once")]
    pub fn finish_apply(&mut self, done: ApplyDone) -> Result<(), Error> {
        self.ensure_healthy()?;
        if self.unapplied.awaits(&done) { self.complete_apply() } else { Ok(()) }
    }

    /// Finishes the job in flight, after running it here if nobody has.
    fn complete_apply(&mut self) -> Result<(), Error> {
        let completed = self.unapplied.complete_job().map_err(|error| self.poison(error))?;
        // The job may have taken entries for damaged because the whole device fails.
        self.ensure_healthy()?;
        let Some((records, applied)) = completed else { return Ok(()) };
        records.iter().for_each(|record| self.replay_cost.applied(record));
        self.note_applied(&records, &applied);
        for (id, slots) in applied.zeroed {
            self.survey_sees_slots(id, &slots);
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.extents_allocated -= slots.len() as u64;
            }
            self.space.retire(self.applied(), slots);
        }
        self.pool.end_punch(&applied.free_chunks);
        self.space.finish_job(applied.space, &mut self.statistics);
        applied.reclaimed.into_iter().for_each(|(id, slots)| self.remove_reclaimed(id, slots));
        Ok(())
    }

    /// The maps have these records now.
    fn note_applied(&mut self, records: &[Record], applied: &Applied) {
        self.statistics.data_bytes += applied.data_bytes;
        self.statistics.entries_stored += applied.entries;
        let Some(through) = records.last().map(|record| record.lsn) else { return };
        for record in records {
            if let Some(replica) = self.replicas.get_mut(&record.replica) {
                self.pool.retire(record.lsn, replica.applied(record, through));
            }
        }
        self.pool.set_dirty();
    }

    /// A job has found the slots of a dropped replica, and removed its map file.
    fn remove_reclaimed(&mut self, id: ReplicaId, slots: Vec<Slot>) {
        self.survey_sees_slots(id, &slots);
        let Some(replica) = self.replicas.remove(id) else { return };
        self.space.retire_dropped(&replica, slots);
        let chunks = replica.layer_maps.into_values().flat_map(LayerMap::into_chunks);
        chunks.for_each(|chunk| self.pool.release(chunk));
        self.checkpoints.directory_changed();
    }

    /// Applies all durable records immediately, even if a job is in flight.
    pub(crate) fn apply_now(&mut self) -> Result<(), Error> {
        self.complete_apply()?;
        loop {
            // Whoever needs room in the journal now cannot wait for write-back, so its limits do not apply.
            let (through, records) = self.unapplied.take_durable(self.durable(), usize::MAX, u64::MAX);
            let work = self.work_on(records);
            if self.unapplied.begin_job(through, work).is_none() {
                return Ok(());
            }
            self.complete_apply()?;
            // Copies can be far larger than their records, so they must not all wait in memory.
            if !self.checkpoints.is_in_flight() {
                self.write_back.write_all().map_err(|error| self.poison(Error::io("writing data")(error)))?;
            }
        }
    }

    /// Recovery: applies records that were read from the journal.
    pub(crate) fn apply_replayed(&mut self, records: Vec<Record>) -> Result<(), Error> {
        let records = Arc::new(records);
        let applied = self.work_on(records.clone()).run()?;
        self.note_applied(&records, &applied);
        self.write_back.write_all().map_err(Error::io("writing data"))
    }
}
