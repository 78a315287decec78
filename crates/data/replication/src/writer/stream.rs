//! The stream of writes to one voter: what it was sent and has not answered, and whether it has room (rule W5).

use super::lateness::Gap;
use quoin_types::{Moment, Seq};
use std::collections::VecDeque;
use std::time::Duration;

/// The most bytes in flight to one voter.
const WINDOW_BYTES: usize = 16 << 20;

/// The stream to a voter that takes every write, or joins.
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    /// The last write sent.
    sent: Seq,
    /// Invariants: these are the last writes sent, without gaps (W1).
    unanswered: VecDeque<Unanswered>,
    unanswered_bytes: usize,
    /// Set while the voter lacks what a majority of the others has.
    pub(super) gap: Option<Gap>,
    /// O2: if it is waited for, this much must be sent before the next write gets its seq.
    pub(super) owed_bytes: usize,
    /// W5: since when the voter has had no room for its next write.
    pub(crate) starved_since: Option<Moment>,
    /// Whether it has had no room for so long that it lags.
    pub(crate) is_starved: bool,
    /// W5: it is sent everything up to here, even if it has not granted credit.
    pub(crate) overdraws_to: Seq,
    /// W5: the write that it has no room for. Meanwhile it still serves reads.
    stalled: Option<Stalled>,
}

/// A write that the voter has not answered yet.
#[derive(Clone, Copy, Debug)]
struct Unanswered {
    seq: Seq,
    sent_at: Moment,
    bytes: usize,
}

/// A write with a seq found no room on a voter that writes cannot do without.
#[derive(Clone, Copy, Debug)]
struct Stalled {
    refused: Seq,
    /// The last write that had been sent by then. Those after `refused` are refused because of the gap.
    through: Seq,
    /// When to send the write again.
    again_at: Moment,
}

impl Stream {
    /// A stream that begins after `position`.
    pub(crate) fn after(position: Seq) -> Self {
        Self {
            sent: position,
            unanswered: VecDeque::new(),
            unanswered_bytes: 0,
            gap: None,
            owed_bytes: 0,
            starved_since: None,
            is_starved: false,
            overdraws_to: Seq::ZERO,
            stalled: None,
        }
    }

    /// The last write sent.
    pub(crate) fn sent(&self) -> Seq {
        self.sent
    }

    pub(crate) fn sent_write(&mut self, now: Moment, seq: Seq, bytes: usize) {
        debug_assert_eq!(seq, self.sent.next());
        self.sent = seq;
        self.unanswered.push_back(Unanswered { seq, sent_at: now, bytes });
        self.unanswered_bytes += bytes;
        self.owed_bytes = self.owed_bytes.saturating_sub(bytes);
    }

    pub(super) fn unanswered_bytes(&self) -> usize {
        self.unanswered_bytes
    }

    /// Returns the size of the writes that this answers, in bytes.
    pub(crate) fn answered(&mut self, accepted: Seq) -> usize {
        let before = self.unanswered_bytes;
        // All refusals of earlier writes have arrived before this.
        self.stalled = self.stalled.filter(|stalled| accepted < stalled.refused);
        while self.unanswered.front().is_some_and(|write| write.seq <= accepted) {
            let write = self.unanswered.pop_front().expect("it is not empty");
            self.unanswered_bytes -= write.bytes;
        }
        before - self.unanswered_bytes
    }

    /// The age of the oldest write without an answer, by which the voter's speed is judged.
    pub(crate) fn oldest_unanswered(&self, now: Moment) -> Duration {
        self.unanswered.front().map_or(Duration::ZERO, |write| now.since(write.sent_at))
    }

    /// The age of the oldest write that this position answers, if it answers any.
    pub(crate) fn round_trip(&self, accepted: Seq, now: Moment) -> Option<Duration> {
        self.unanswered.front().filter(|write| write.seq <= accepted).map(|write| now.since(write.sent_at))
    }

    /// The first write without an answer.
    pub(crate) fn first_unanswered(&self) -> Option<Seq> {
        self.unanswered.front().map(|write| write.seq)
    }

    /// Whether more may be sent. After the voter had no room, it is sent only one write, to see whether it has room
    /// again.
    pub(crate) fn has_window(&self) -> bool {
        let window = if self.stalled.is_some() { 1 } else { WINDOW_BYTES };
        self.unanswered_bytes < window
    }

    /// The voter has no room for a write that was sent to it, but has everything before it.
    pub(crate) fn stall(&mut self, refused: Seq, now: Moment, again_at: Moment) {
        let through = self.stalled.map_or(self.sent, |stalled| stalled.through.max(self.sent));
        self.stalled = Some(Stalled { refused, through, again_at });
        self.sent = refused.previous();
        self.starved_since.get_or_insert(now);
        self.unanswered.clear();
        self.unanswered_bytes = 0;
    }

    /// Whether a refusal only follows from the lack of room for an earlier write.
    pub(crate) fn is_behind_a_stall(&self, refused: Seq) -> bool {
        self.stalled.is_some_and(|stalled| refused <= stalled.through)
    }

    /// Whether to wait before sending more, because the voter has just had no room.
    pub(crate) fn pauses_for_room(&self, now: Moment) -> bool {
        self.stalled.is_some_and(|stalled| now < stalled.again_at)
    }

    /// Whether the voter lags because it has no room.
    pub(crate) fn lacks_room(&self) -> bool {
        self.is_starved || self.stalled.is_some()
    }

    /// Frees the room of writes that were answered.
    pub(super) fn compact(&mut self) {
        self.unanswered.shrink_to_fit();
    }

    pub(super) fn check_invariants(&self) {
        let first = self.first_unanswered().unwrap_or(self.sent.next());
        assert_eq!(first.0 + self.unanswered.len() as u64, self.sent.0 + 1, "W1: a gap in {self:?}");
        assert_eq!(self.unanswered.is_empty(), self.unanswered_bytes == 0, "the window of {self:?}");
    }
}
