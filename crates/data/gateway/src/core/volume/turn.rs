//! What an attachment does only as a [turn](crate::core::turns) on a shared volume.

use super::{ClientOperation, LinkTable, Meter, Reply, Segment, Throttle, Ticket, Volume};
use quoin_types::Moment;

/// Shells count their tickets from 1.
const LAST_FLUSH: Ticket = Ticket(0);

impl Volume {
    /// T1: whether a request would begin at once.
    pub(in crate::core) fn is_ready(&self) -> bool {
        self.exclusive && self.segments.iter().all(Segment::is_available)
    }

    /// A request stays open until all its writes are committed, even if its client has gone.
    pub(in crate::core) fn has_open_requests(&self) -> bool {
        !self.requests.open.is_empty()
    }

    pub(in crate::core) fn has_replies(&self) -> bool {
        !self.requests.replies.is_empty()
    }

    /// Exchanges what goes on counting from one turn to the next.
    pub(in crate::core) fn swap_counters(&mut self, throttle: &mut Throttle, meter: &mut Meter, now: Moment) {
        std::mem::swap(&mut self.throttle, throttle);
        std::mem::swap(&mut *self.meter, meter);
        self.throttle.set(self.spec.limits, now);
    }

    /// T2: flushes all segments. No request may begin from now on.
    pub(in crate::core) fn begin_last_flush(&mut self, now: Moment, links: &mut LinkTable) {
        let request = self.requests.begin(LAST_FLUSH, &ClientOperation::Flush, now, now);
        if let Some(open) = self.requests.open.get_mut(&request) {
            // This keeps it out of the clients' figures.
            open.verdict = Some(Reply::Withdrawn);
        }
        self.flush(request, now, links);
        self.piece_done(request, Ok(()));
        self.advance(now, links);
    }

    /// Drops the answer to that flush, and returns whether it has succeeded. Only a fence can make it fail.
    pub(in crate::core) fn poll_last_flush(&mut self) -> bool {
        self.requests.replies.retain(|(ticket, _)| *ticket != LAST_FLUSH);
        !self.has_open_requests() && !self.is_fenced()
    }
}
