//! Counts the work that a restart would have to do again. A short record may cause much of it: a copy, or a long range
//! of zeros. So this limits the time of a restart, whatever the size of the journal.

use crate::format::entry::ENTRY_BYTES;
use crate::format::record::{Body, ExtentChange, Record};
use crate::maps::map_file;
use quoin_types::EXTENT_BYTES;
use std::ops::AddAssign;

/// With this much work to do again, a checkpoint is worth it. With twice as much, nothing is written before there is
/// one.
const CHECKPOINT_COST_BYTES: u64 = 256 << 20;
/// This many copies of folds are worth a checkpoint. With twice as many, folds wait for it.
const CHECKPOINT_FOLD_COPIES: u64 = 512;
/// How many entries that are zeroed together take as long as one that is stored by itself.
const ZEROED_AT_ONCE: u64 = 4;

/// How much is written to apply some records, at most.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    pub(crate) bytes: u64,
    /// The part for copies of extents that are shared with snapshots.
    copied_bytes: u64,
    /// How many of these copies are for folds.
    fold_copies: u64,
}

impl Cost {
    pub(crate) fn of(record: &Record) -> Self {
        let copies = record.body.changes().iter().filter_map(ExtentChange::copy).count() as u64;
        let kept = match &record.body {
            Body::Zero { count, keep_in: Some(_), .. } => u64::from(*count),
            _ => 0,
        };
        let zeroed = record.chunks.len() as u64 * u64::from(map_file::CHUNK_ENTRIES) / ZEROED_AT_ONCE;
        let entries = record.body.changes().len() as u64 + kept + zeroed;
        let copied_bytes = copies * EXTENT_BYTES;
        let bytes = record.body.data_bytes() as u64 + copied_bytes + entries * ENTRY_BYTES as u64;
        let fold_copies = if matches!(record.body, Body::Fold { .. }) { copies } else { 0 };
        Self { bytes, copied_bytes, fold_copies }
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.copied_bytes += other.copied_bytes;
        self.fold_copies += other.fold_copies;
    }
}

/// The cost of the records since this start.
#[derive(Default)]
pub(crate) struct ReplayCost {
    appended: Cost,
    applied: Cost,
    /// Of those that the last checkpoint covers, durable or not.
    covering: Cost,
    /// Of those that a durable checkpoint covers.
    covered: Cost,
}

impl ReplayCost {
    pub(crate) fn appended(&mut self, record: &Record) {
        self.appended += Cost::of(record);
    }

    pub(crate) fn applied(&mut self, record: &Record) {
        self.applied += Cost::of(record);
    }

    pub(crate) fn checkpoint_begins(&mut self) {
        self.covering = self.applied;
    }

    pub(crate) fn checkpoint_ends(&mut self) {
        self.covered = self.covering;
    }

    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.appended.bytes - self.covered.bytes >= CHECKPOINT_COST_BYTES
    }

    pub(crate) fn blocks_writes(&self) -> bool {
        self.appended.bytes - self.covered.bytes >= 2 * CHECKPOINT_COST_BYTES
    }

    /// Whether a checkpoint would take over enough copies of folds. Unlike the one above, it is not urgent.
    pub(crate) fn folds_need_checkpoint(&self) -> bool {
        self.applied.fold_copies - self.covered.fold_copies >= CHECKPOINT_FOLD_COPIES
    }

    pub(crate) fn blocks_folds(&self) -> bool {
        self.appended.fold_copies - self.covered.fold_copies >= 2 * CHECKPOINT_FOLD_COPIES
    }

    /// How far write-back is behind with copies, when the checkpoint in flight has made this progress. Zeroing does not
    /// count: one record can bring all of it, and slowing down other clients would not help.
    pub(crate) fn backlog(&self, progress: f64) -> f64 {
        let since_covered = |cost: Cost| (cost.copied_bytes - self.covered.copied_bytes) as f64;
        (since_covered(self.appended) - since_covered(self.covering) * progress)
            / CHECKPOINT_COST_BYTES as f64
    }
}
