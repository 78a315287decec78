//! The pauses of one attached volume for groups of snapshots (rule N8).
//!
//! From the moment at which a member's snapshot is placed until the managers release its group, the volume numbers no
//! write. Giving up is always safe, as long as the managers are told.

use super::links::LinkTable;
use quoin_replication::writer::Segment;
use quoin_types::{Moment, SnapshotId, mark};
use std::collections::BTreeMap;
use std::time::Duration;

/// What the managers want for a snapshot that belongs to a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupOrder {
    /// Pause once it is placed.
    Pause,
    /// Continue, because all members are placed.
    Release,
}

/// What a gateway has done since it placed a snapshot that belongs to a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// It has numbered no write since then.
    Waiting(Moment),
    /// It numbered none until it saw the release.
    Waited,
    /// It continued without the release.
    GaveUp,
}

#[derive(Debug, Default)]
pub(super) struct Pauses {
    orders: BTreeMap<SnapshotId, GroupOrder>,
    /// Invariant: only `Waiting` ever changes.
    placed: BTreeMap<SnapshotId, Pause>,
    /// So many of the volume's first segments are paused.
    paused_segments: usize,
}

impl Pauses {
    /// Takes the orders in the managers' view.
    pub(super) fn order(&mut self, orders: &BTreeMap<SnapshotId, GroupOrder>) {
        self.orders.clone_from(orders);
        // As with snapshots, only a newer one proves that the managers are finished with an older one.
        let newest = orders.keys().next_back().copied().unwrap_or_default();
        self.placed.retain(|id, _| *id >= newest || orders.contains_key(id));
        for (id, pause) in self.placed.iter_mut().filter(|(_, pause)| matches!(pause, Pause::Waiting(_))) {
            match orders.get(id) {
                Some(GroupOrder::Pause) => {}
                Some(GroupOrder::Release) => *pause = Pause::Waited,
                None => *pause = Pause::GaveUp,
            }
        }
    }

    /// Whether writes are to pause after this snapshot.
    pub(super) fn is_ordered(&self, id: SnapshotId) -> bool {
        self.orders.get(&id) == Some(&GroupOrder::Pause)
    }

    /// A snapshot was placed. [`Pauses::apply`] must follow before any write can be numbered.
    pub(super) fn begin(&mut self, id: SnapshotId, now: Moment) {
        if self.is_ordered(id) {
            self.placed.insert(id, Pause::Waiting(now));
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.placed.values().any(|pause| matches!(pause, Pause::Waiting(_)))
    }

    /// Gives up pauses that have reached their limit, and pauses or resumes the segments. That includes segments which
    /// were added since: they lack the snapshot, so a write to them is a later one, too. Returns whether any resumed.
    pub(super) fn apply(
        &mut self,
        segments: &mut [Segment],
        limit: Duration,
        now: Moment,
        links: &mut LinkTable,
    ) -> bool {
        for pause in self.placed.values_mut() {
            if matches!(pause, Pause::Waiting(since) if now.since(*since) >= limit) {
                mark!("group.pause_given_up");
                *pause = Pause::GaveUp;
            }
        }
        if self.is_waiting() {
            segments[self.paused_segments..].iter_mut().for_each(Segment::pause_writes);
            self.paused_segments = segments.len();
            return false;
        }
        let paused = std::mem::take(&mut self.paused_segments);
        segments[..paused].iter_mut().for_each(|segment| segment.resume_writes(now, links));
        paused > 0
    }

    pub(super) fn report(&self) -> BTreeMap<SnapshotId, Pause> {
        self.placed.clone()
    }
}
