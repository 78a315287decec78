//! Which segments an event concerns. A volume may have thousands, and few are in use at a time.

use quoin_replication::writer::Segment;
use quoin_types::Moment;
use std::collections::BTreeSet;

#[derive(Debug)]
pub(super) struct Agenda {
    /// Segments whose completions have to be collected. The other sets may be outdated for these.
    pub(super) dirty: BTreeSet<usize>,
    /// Segments that are not idle.
    pub(super) active: BTreeSet<usize>,
    /// Segments that may have a use for more credit, which comes with nearly every answer.
    pub(super) backlogged: BTreeSet<usize>,
    /// When all segments are due for a tick, idle ones too.
    pub(super) tick_all_at: Moment,
}

impl Agenda {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            dirty: BTreeSet::new(),
            active: BTreeSet::new(),
            backlogged: BTreeSet::new(),
            tick_all_at: now,
        }
    }

    pub(super) fn check_invariants(&self, segments: &[Segment]) {
        for (index, _) in segments.iter().enumerate().filter(|(_, segment)| segment.has_backlog()) {
            let is_known = self.backlogged.contains(&index) || self.dirty.contains(&index);
            assert!(is_known, "W5: segment {index} would not hear of new credit");
        }
    }

    pub(super) fn after_event(&mut self, index: usize, segment: &Segment) {
        if segment.has_backlog() {
            self.backlogged.insert(index);
        }
        if segment.is_idle() {
            self.active.remove(&index);
        } else {
            self.active.insert(index);
        }
    }
}
