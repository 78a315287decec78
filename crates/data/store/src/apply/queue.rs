//! The records that are appended, but not applied yet (E1), and the job that applies the first of them.

use super::slot_data::{SlotData, Source};
use super::work::{Applied, ApplyWork};
use crate::checkpoint::replay_cost::Cost;
use crate::format::record::{ExtentChange, Record};
use crate::space::slots::Slot;
use crate::task::Task;
use crate::{Error, Lsn};
use quoin_types::EXTENT_BYTES;
use std::collections::VecDeque;
use std::sync::Arc;

/// The most block data that one job takes. This limits how long its overlay entries stay.
const APPLY_BYTES_MAX: u64 = 16 << 20;

/// Work on data file and maps. Run it on any thread, then pass the result to [`crate::Engine::finish_apply`].
pub struct ApplyJob {
    number: u64,
    task: Task<ApplyWork>,
}

/// An [`ApplyJob`] that was run.
pub struct ApplyDone {
    number: u64,
}

impl ApplyJob {
    /// Does the work; may wait for the device.
    pub fn run(self) -> ApplyDone {
        self.task.run();
        ApplyDone { number: self.number }
    }
}

/// The end of a batch: its last record, and the position in the journal where the next batch begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchEnd {
    pub(crate) lsn: Lsn,
    pub(crate) position: u64,
}

/// The records of a job, which the job and the engine share.
type Records = Arc<Vec<Record>>;

/// The job in flight. It is kept here, too, because a full journal cannot wait until somebody runs it.
struct Applying {
    through: BatchEnd,
    records: Records,
    task: Task<ApplyWork>,
}

pub(crate) struct ApplyQueue {
    /// Every record up to here is in the maps, and its data with write-back or in the data file.
    applied: BatchEnd,
    /// Invariants: its records follow `applied`, and are durable (E1).
    applying: Option<Applying>,
    /// The number of the last job.
    job_number: u64,
    /// Invariants: these are all later records, in order and without gaps.
    pending: VecDeque<Record>,
    /// The ends of those of their batches that are written.
    batch_ends: VecDeque<BatchEnd>,
    /// The block data of the job and of `pending`, by slot. Invariants: without records, it is empty.
    slot_data: SlotData,
    /// The size of that data.
    bytes: u64,
    /// How many of the records zero whole extents.
    zeroing: usize,
    /// See [`crate::Engine::work_caused`].
    work_caused: f64,
}

impl ApplyQueue {
    /// An empty queue behind a batch that is applied.
    pub(crate) fn new(applied: BatchEnd) -> Self {
        Self {
            applied,
            applying: None,
            job_number: 0,
            pending: VecDeque::new(),
            batch_ends: VecDeque::new(),
            slot_data: SlotData::default(),
            bytes: 0,
            zeroing: 0,
            work_caused: 0.0,
        }
    }

    pub(crate) fn applied(&self) -> BatchEnd {
        self.applied
    }

    /// Bytes of block data that wait in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether some records zero whole extents.
    pub(crate) fn is_zeroing(&self) -> bool {
        self.zeroing > 0
    }

    /// Where a block of the slot is.
    pub(crate) fn source(&self, slot: Slot, block: u32) -> Source {
        self.slot_data.source(slot, block)
    }

    pub(crate) fn work_caused(&self) -> f64 {
        self.work_caused
    }

    pub(crate) fn push(&mut self, record: Record) {
        // Zeroing is no backlog.
        if record.chunks.is_empty() {
            let slots = record.body.runs().iter().filter(|run| !self.slot_data.has(run.slot)).count();
            self.work_caused += slots as f64 + Cost::of(&record).bytes as f64 / EXTENT_BYTES as f64;
        }
        for copy in record.body.changes().iter().filter_map(ExtentChange::copy) {
            self.slot_data.put_copy(record.lsn, copy);
        }
        for run in record.body.runs() {
            self.slot_data.put_run(record.lsn, run);
        }
        self.bytes += record.body.data_bytes() as u64;
        self.zeroing += usize::from(!record.chunks.is_empty());
        self.pending.push_back(record);
    }

    pub(crate) fn end_batch(&mut self, end: BatchEnd) {
        self.batch_ends.push_back(end);
    }

    pub(super) fn has_job(&self) -> bool {
        self.applying.is_some()
    }

    /// Whether this is the job in flight, and not one that the engine could not wait for and has finished itself.
    pub(super) fn awaits(&self, done: &ApplyDone) -> bool {
        self.has_job() && done.number == self.job_number
    }

    /// E1: takes only durable records, in order and in whole batches, up to a limit. Pass them to
    /// [`ApplyQueue::begin_job`].
    pub(super) fn take_durable(
        &mut self,
        durable: Lsn,
        places_max: usize,
        position_max: u64,
    ) -> (BatchEnd, Records) {
        let (mut through, mut records, mut bytes, mut places) = (self.applied, Vec::new(), 0, 0);
        while bytes < APPLY_BYTES_MAX
            && places < places_max
            && through.position < position_max
            && let Some(end) = self.batch_ends.pop_front_if(|end| end.lsn <= durable)
        {
            let count = self.pending.partition_point(|record| record.lsn <= end.lsn);
            records.extend(self.pending.drain(..count).inspect(|record| {
                bytes += Cost::of(record).bytes;
                places += record.body.runs().len();
            }));
            through = end;
        }
        (through, Arc::new(records))
    }

    /// `None` if there is nothing to do.
    pub(super) fn begin_job(&mut self, through: BatchEnd, work: ApplyWork) -> Option<ApplyJob> {
        if work.records.is_empty()
            && work.space.is_empty()
            && work.free_chunks.is_empty()
            && work.reclaim.is_empty()
        {
            return None;
        }
        self.job_number += 1;
        let records = work.records.clone();
        let task = Task::new(work);
        self.applying = Some(Applying { through, records, task: task.clone() });
        Some(ApplyJob { number: self.job_number, task })
    }

    /// Finishes the job in flight, if any, after running it here if nobody has. Returns its records and its result.
    pub(super) fn complete_job(&mut self) -> Result<Option<(Records, Applied)>, Error> {
        let Some(Applying { through, records, task }) = self.applying.take() else { return Ok(None) };
        let applied = task.take_outcome().transpose()?;
        for record in records.iter() {
            self.bytes -= record.body.data_bytes() as u64;
            self.zeroing -= usize::from(!record.chunks.is_empty());
            let copies = record.body.changes().iter().filter_map(ExtentChange::copy).map(|copy| copy.to);
            for slot in record.body.runs().iter().map(|run| run.slot).chain(copies) {
                self.slot_data.applied(through.lsn, slot);
            }
        }
        self.applied = through;
        Ok(applied.map(|applied| (records, applied)))
    }

    pub(crate) fn check_invariants(&self, durable: Lsn, written: BatchEnd, appended: Lsn) {
        let taken = self.applying.as_ref().map_or(self.applied, |job| job.through);
        assert!(taken.lsn <= durable, "E1: record {} is applied, but only {durable} is durable", taken.lsn);
        assert_eq!(self.batch_ends.back().unwrap_or(&taken), &written, "a batch would never be applied");
        let (mut last, mut bytes, mut zeroing) = (self.applied.lsn, 0, 0);
        for record in self.applying.iter().flat_map(|job| job.records.iter()).chain(&self.pending) {
            assert_eq!(record.lsn.0, last.0 + 1, "E1: records are applied in order");
            last = record.lsn;
            bytes += record.body.data_bytes() as u64;
            zeroing += usize::from(!record.chunks.is_empty());
        }
        assert_eq!(last, appended, "a record would never be applied");
        assert_eq!((self.bytes, self.zeroing), (bytes, zeroing), "the totals of unapplied records");
        assert!(last > self.applied.lsn || self.slot_data.is_empty(), "E1: applied data hides the data file");
    }
}
