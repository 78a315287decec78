//! Notices sequential reads of a replica, and has the device read what follows them.
//!
//! This fills the page cache, or [`super::windows`]. Every read still looks at the map, so a wrong guess costs nothing
//! but the device's time.

use super::reads::PendingPlan;
use super::uncached::Then;
use super::{Node, Output, ReadJob};
use quoin_store::View;
use quoin_types::limits::{READ_BYTES_MAX, STRIPE_BYTES};
use quoin_types::{BLOCK_BYTES, ReplicaId, mark};
use quoin_wire::Read;

/// How many scans of a replica are followed. Any read may be the beginning of one.
const SCANS: usize = 8;
/// A scan is read ahead by this fraction of what it has read, so no more than that is wasted when it ends.
const AHEAD_DIVISOR: u64 = 4;
const AHEAD_BYTES_MAX: u64 = 2 << 20;
/// A scan that has not missed the cache for this long probably reads what was cached anyway.
const WITHOUT_MISS_BYTES_MAX: u64 = 32 << 20;

/// The part of a replica to read ahead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Window {
    start: u64,
    end: u64,
}

/// Reads that follow one another.
#[derive(Clone, Copy)]
struct Scan {
    start: u64,
    end: u64,
    /// Everything before this has been requested from the device. It is not below `end`.
    requested: u64,
    /// Where the last read ended that missed the cache.
    missed: Option<u64>,
}

impl Scan {
    /// Reads that are in flight together may arrive out of order. That is tolerated as far as the scan is read ahead.
    fn is_continued_at(&self, offset: u64) -> bool {
        offset.abs_diff(self.end) <= self.requested - self.end
    }

    fn advance(&mut self, offset: u64, length: u64, missed: bool) -> Option<Window> {
        self.end = self.end.max(offset + length);
        self.requested = self.requested.max(self.end);
        if missed {
            self.missed = Some(self.end);
        }
        let ahead = ((self.end - self.start) / AHEAD_DIVISOR).min(AHEAD_BYTES_MAX);
        let is_cold = self.missed.is_some_and(|missed| self.end - missed < WITHOUT_MISS_BYTES_MAX);
        // Waiting until half is used up makes for fewer and larger requests.
        if !is_cold || ahead < length || self.requested - self.end > ahead / 2 {
            return None;
        }
        let mut end = (self.end + ahead - ahead % BLOCK_BYTES).min(self.requested + READ_BYTES_MAX);
        if offset / STRIPE_BYTES == self.start / STRIPE_BYTES {
            // Until a scan has come here for a second stripe, the gateway may be reading that from another voter.
            end = end.min((offset + 1).next_multiple_of(STRIPE_BYTES));
        }
        if ahead == AHEAD_BYTES_MAX {
            // Every long scan then has the same windows, and can tell whether an earlier one has read them.
            end = end.min((self.requested + 1).next_multiple_of(READ_BYTES_MAX));
        }
        (self.requested < end).then(|| Window { start: std::mem::replace(&mut self.requested, end), end })
    }
}

/// The scans of one replica. The one that was continued last comes first.
#[derive(Default)]
pub(super) struct Scans(Vec<Scan>);

impl Scans {
    /// `None` unless a read at this offset continues a scan; otherwise whether that scan is being read ahead.
    pub(super) fn is_ahead_at(&self, offset: u64) -> Option<bool> {
        self.0.iter().find(|scan| scan.is_continued_at(offset)).map(|scan| scan.requested > scan.end)
    }

    /// Takes note of a read, and returns what to read ahead.
    fn note(&mut self, offset: u64, length: u64, missed: bool) -> Option<Window> {
        if let Some(index) = self.0.iter().position(|scan| scan.is_continued_at(offset)) {
            self.0[..=index].rotate_right(1);
            return self.0[0].advance(offset, length, missed);
        }
        // A new one begins in the middle, so that random reads only push out each other.
        let end = offset + length;
        let scan = Scan { start: offset, end, requested: end, missed: missed.then_some(end) };
        self.0.truncate(SCANS - 1);
        self.0.insert(self.0.len().min(SCANS / 2), scan);
        None
    }
}

impl Node {
    /// Reads ahead if this read, which the engine has accepted, continues a scan of cold data.
    pub(super) fn read_ahead(&mut self, read: &Read, missed_cache: bool) {
        let (id, scans) = (read.replica, self.scans.entry(read.replica).or_default());
        let Some(window) = scans.note(read.offset, u64::from(read.length), missed_cache) else { return };
        match self.engine.uncached(id, View::Live, window.start, window.end - window.start) {
            Some(entries) => self.read_entries(ReadJob::NO_SESSION, entries, Then::ReadAhead(id, window)),
            None => self.plan_read_ahead(id, window),
        }
    }

    pub(super) fn plan_read_ahead(&mut self, id: ReplicaId, window: Window) {
        if self.begin_window(id, window.start..window.end) {
            return;
        }
        if let Some(ahead) = self.engine.read_ahead(id, window.start..window.end) {
            mark!("read.ahead");
            self.outputs.push(Output::Read(ReadJob::new(ReadJob::NO_SESSION, PendingPlan::Ahead(ahead))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::random::Random;
    use std::collections::BTreeSet;

    const PAGE: u64 = 16 << 10;
    const MIB: u64 = 1 << 20;

    /// A replica with a page cache that begins empty.
    #[derive(Default)]
    struct Model {
        scans: Scans,
        cached: BTreeSet<u64>,
        misses: u64,
        windows: u64,
    }

    impl Model {
        fn read(&mut self, offset: u64, length: u64) {
            let missed = self.fill(offset, offset + length);
            self.misses += u64::from(missed);
            if let Some(Window { start, end }) = self.scans.note(offset, length, missed) {
                assert!(end - start <= READ_BYTES_MAX && (start | end).is_multiple_of(BLOCK_BYTES));
                self.windows += 1;
                self.fill(start, end);
            }
        }

        fn scan(&mut self, start: u64, bytes: u64) {
            (start..start + bytes).step_by(PAGE as usize).for_each(|offset| self.read(offset, PAGE));
        }

        fn fill(&mut self, start: u64, end: u64) -> bool {
            let before = self.cached.len();
            self.cached.extend(start / BLOCK_BYTES..end / BLOCK_BYTES);
            self.cached.len() > before
        }

        fn cached_bytes(&self) -> u64 {
            self.cached.len() as u64 * BLOCK_BYTES
        }
    }

    #[test]
    fn a_scan_rarely_misses_and_wastes_at_most_a_quarter() {
        for bytes in [2 * PAGE, 8 * PAGE, MIB + PAGE, 5 * MIB, 100 * MIB] {
            let mut model = Model::default();
            model.scan(3 * PAGE, bytes);
            assert!(model.misses <= 8, "{} misses in {bytes} bytes", model.misses);
            assert!(model.cached_bytes() <= bytes + (bytes / 4).min(AHEAD_BYTES_MAX));
        }
    }

    #[test]
    fn random_reads_are_not_read_ahead_and_do_not_disturb_scans() {
        let (mut model, mut random) = (Model::default(), Random::new(1));
        let mut look_up = |model: &mut Model| {
            (0..20).for_each(|_| model.read((1 << 30) + random.below(1 << 20) * PAGE, PAGE));
        };
        (0..100).for_each(|_| look_up(&mut model));
        assert_eq!(model.windows, 0);
        let starts = [0, 64 * MIB];
        starts.into_iter().for_each(|start| model.scan(start, 2 * MIB));
        for offset in (2 * MIB..8 * MIB).step_by(PAGE as usize) {
            look_up(&mut model);
            let misses = model.misses;
            starts.into_iter().for_each(|start| model.read(start + offset, PAGE));
            assert_eq!(model.misses, misses);
        }
    }

    #[test]
    fn a_scan_survives_reads_that_overtake_each_other() {
        let mut model = Model::default();
        model.scan(0, 2 * MIB);
        let misses = model.misses;
        for offset in (2 * MIB..8 * MIB).step_by(3 * PAGE as usize) {
            [2, 0, 1].into_iter().for_each(|page| model.read(offset + page * PAGE, PAGE));
        }
        assert_eq!(model.misses, misses);
    }

    #[test]
    fn the_stripes_of_other_voters_are_not_read() {
        let mut model = Model::default();
        (0..10).for_each(|stripe| model.scan(stripe * 3 * STRIPE_BYTES, STRIPE_BYTES));
        assert!(model.windows > 0);
        assert_eq!(model.cached_bytes(), 10 * STRIPE_BYTES);
    }

    #[test]
    fn cached_data_is_not_read_ahead_for_long() {
        let mut model = Model::default();
        model.fill(PAGE, 100 * MIB);
        model.scan(0, 40 * MIB);
        assert!(std::mem::take(&mut model.windows) > 0);
        model.scan(40 * MIB, 40 * MIB);
        assert_eq!(model.windows, 0);
    }
}
