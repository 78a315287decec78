//! Decides which voters are late (rule O3). A voter is late only compared to the others: a majority of them has had for a
//! while what it lacks, and it does not gain on them. If all are slow because their disks or links are, none is late, and
//! disconnecting one would only cost the majority. A node that is completely silent is disconnected in any case.

use super::{Links, Segment, Voter};
use quoin_types::{Moment, Seq, joint, mark};

/// How far a voter was behind the others when that was noticed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    since: Moment,
    /// The first write that it lacked, and the last one that a majority of the others had.
    first: Seq,
    last: Seq,
}

impl Gap {
    fn writes(self) -> u64 {
        self.last.0.saturating_sub(self.first.0)
    }
}

impl Segment {
    /// Whether a voter's session must end because it is late by [`super::Timing::unanswered_max`] and writes can do
    /// without it. It is compared to the others during the last three quarters of that time.
    pub(super) fn is_late(&mut self, index: usize, now: Moment, links: &dyn Links) -> bool {
        let limit = self.config.timing.unanswered_max;
        let present = self.gap(index, now, links);
        let Some(stream) = self.voters[index].stream_mut() else { return false };
        let watched = stream.gap.filter(|watched| present.is_some_and(|gap| gap.first <= watched.last));
        let Some((watched, present)) = watched.zip(present) else {
            // It has received what it lacked. Watch it for what it lacks now.
            stream.gap = present;
            return false;
        };
        if now.since(watched.since) <= limit * 3 / 4 {
            return false;
        }
        if present.first == watched.first || present.writes() >= watched.writes() {
            return self.can_do_without(index);
        }
        mark!("stream.late_voter_gains");
        stream.gap = Some(present);
        let bytes = self.log.bytes_after(present.first.previous());
        self.voters[index].lag_until(present.last, bytes as u64);
        false
    }

    /// What a voter lacks through its own fault, once that is more than a moment's delay.
    fn gap(&self, index: usize, now: Moment, links: &dyn Links) -> Option<Gap> {
        let voter = &self.voters[index];
        let stream = voter.stream()?;
        // A slow link holds little, so what it lacks waits here instead.
        let waits_for_link = stream.sent() < self.committed && stream.starved_since.is_none();
        if !waits_for_link && stream.oldest_unanswered(now) <= self.config.timing.unanswered_max / 4 {
            return None;
        }
        let first = stream.first_unanswered().unwrap_or(stream.sent().next());
        let gap = Gap { since: now, first, last: self.accepted_without(index) };
        (gap.first <= gap.last && !self.shares_bottleneck(voter, now, links)).then_some(gap)
    }

    /// What a majority has accepted, without counting this voter.
    fn accepted_without(&self, index: usize) -> Seq {
        let replica = self.voters[index].config.replica;
        let accepted =
            |voter: &Voter| if voter.config.replica == replica { Seq::ZERO } else { voter.accepted() };
        joint::position(&self.voters, Voter::role, accepted)
    }
}
