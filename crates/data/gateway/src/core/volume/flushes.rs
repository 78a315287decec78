//! Which segments a client's flush has to wait for. A volume may have thousands, and few have anything to flush.

use super::{LinkTable, Part, Volume};
use quoin_replication::writer::{Request, Segment};
use quoin_types::Moment;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// The segments in which a client's change may not be durable.
    unflushed: BTreeSet<usize>,
    /// Whether a flush of all segments has succeeded. Until then, any may have changes from earlier attachments.
    pub(super) has_covered_all: bool,
    /// How many flushes clients have sent.
    count: u64,
}

impl Flushes {
    /// A segment is about to get a client's change.
    pub(super) fn before_change(&mut self, index: usize, segment: &mut Segment) {
        self.unflushed.insert(index);
        segment.note_flushes(self.count);
    }

    pub(super) fn after_event(&mut self, index: usize, segment: &Segment) {
        if segment.is_flushed() {
            self.unflushed.remove(&index);
        }
    }
}

impl Volume {
    pub(in crate::core) fn unflushed_segments(&self) -> usize {
        if self.flushes.has_covered_all { self.flushes.unflushed.len() } else { self.segments.len() }
    }

    pub(super) fn flush(&mut self, request: u64, now: Moment, links: &mut LinkTable) {
        self.flushes.count += 1;
        if let Some(open) = self.requests.open.get_mut(&request) {
            open.flushes_all = !self.flushes.has_covered_all;
        }
        let mut from = 0;
        while let Some(segment) = self.next_unflushed(from) {
            self.start(request, Part::Change { request }, segment, Request::Flush, now, links);
            from = segment + 1;
        }
    }

    fn next_unflushed(&self, from: usize) -> Option<usize> {
        match self.flushes.has_covered_all {
            true => self.flushes.unflushed.range(from..).next().copied(),
            false => (from < self.segments.len()).then_some(from),
        }
    }
}
