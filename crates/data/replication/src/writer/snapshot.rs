//! Snapshots, which are records in the stream of writes (rules N1–N3, N8).

use super::{Links, Operation, Phase, Segment, Voter};
use quoin_types::{Moment, Seq, SnapshotId};
use std::time::Duration;

/// How long a snapshot may wait for a voter to join, in units of [`super::Timing::unanswered_max`].
const DELAY_MAX: u32 = 5;
/// Snapshots wait only for a voter that has missed this many. A single one costs it a round.
const MISSED_MIN: u32 = 2;

impl Segment {
    /// Whether a snapshot can be placed: the next seq is known only once the epoch's start is decided.
    pub fn can_place_snapshot(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running)
    }

    /// N3: whether a snapshot that has been due for this long should wait, because snapshots keep aborting the joins of
    /// a voter that has nearly caught up.
    pub fn delays_snapshot(&self, due_for: Duration) -> bool {
        let limit = self.config.timing.unanswered_max * DELAY_MAX;
        let is_about_to_join = |voter: &Voter| {
            voter.is_catching_up()
                && voter.disk_fault.is_none()
                && voter.progress.snapshots_missed >= MISSED_MIN
                && voter.progress.ends_within(limit)
        };
        due_for < limit && self.voters.iter().any(is_about_to_join)
    }

    /// Gives a snapshot the next seq and sends it at once. It needs no credit (rule W5), and clients' requests without
    /// a seq come after it. The caller places each snapshot once in an attachment (rule N1), and learns from
    /// [`Segment::is_durable`] when its seq is durable. Returns `None` before the epoch's start is decided.
    pub fn place_snapshot(&mut self, id: SnapshotId, now: Moment, links: &mut dyn Links) -> Option<Seq> {
        if !self.can_place_snapshot() {
            return None;
        }
        let seq = self.number(Operation::Snapshot(id));
        for index in 0..self.voters.len() {
            let voter = &mut self.voters[index];
            if voter.is_catching_up() {
                voter.progress.snapshots_missed = voter.progress.snapshots_missed.saturating_add(1);
            }
            self.pump(index, now, links);
        }
        Some(seq)
    }

    /// The seq that the next write or snapshot gets.
    pub fn next_seq(&self) -> Seq {
        self.log.next()
    }

    /// N8: gives no write a seq until [`Segment::resume_writes`]. Those that have one complete, and reads continue.
    pub fn pause_writes(&mut self) {
        self.are_writes_paused = true;
    }

    /// Starts the writes that have waited since [`Segment::pause_writes`].
    pub fn resume_writes(&mut self, now: Moment, links: &mut dyn Links) {
        self.are_writes_paused = false;
        self.start_waiting(now, links);
    }

    /// Whether everything up to this seq is durable on a majority.
    pub fn is_durable(&self, seq: Seq) -> bool {
        seq <= self.durable
    }
}
