//! A deleted volume that is retained for its snapshots. Its steward trims it once, so that only they take space.

use super::{ClientOperation, LinkTable, Ticket, Volume};
use quoin_types::Moment;

/// How far the trim is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Trim {
    #[default]
    NotBegun,
    InFlight,
    /// It is durable on a majority.
    Done,
}

impl Volume {
    /// Begins the trim if the cluster managers want it, or notices its end.
    pub(super) fn continue_trim(&mut self, now: Moment, links: &mut LinkTable) {
        match self.trim {
            // As a steward has no clients, the only answer can be that to the trim.
            Trim::InFlight => match self.requests.replies.pop() {
                Some((_, Ok(_))) => self.trim = Trim::Done,
                Some((_, Err(_))) => self.trim = Trim::NotBegun,
                None => {}
            },
            Trim::NotBegun if self.spec.trim && self.attachment.purpose.is_steward() && !self.is_fenced() => {
                self.trim = Trim::InFlight;
                let all = ClientOperation::Trim { offset: 0, length: self.spec.size_bytes, durable: true };
                self.submit(Ticket(0), all, now, now, links);
            }
            Trim::NotBegun | Trim::Done => {}
        }
    }
}
