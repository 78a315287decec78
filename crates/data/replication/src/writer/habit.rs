//! Recognizes a client that flushes after every write, as a database does with its log.
//!
//! The voters are asked to sync such a write together with it. They then write it through to the device, which is cheaper
//! than a write and a sync, and the flush finds it durable. A wrong guess makes one write wait for the disks.

/// So many single writes in a row must have been flushed.
const LEARNED_AFTER: u8 = 4;

/// How writes and flushes have alternated lately.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FlushHabit {
    has_unflushed: bool,
    in_a_row: u8,
    flushes_seen: u64,
}

impl FlushHabit {
    /// A write that need not be durable. Returns whether a flush is expected next.
    pub(super) fn writes(&mut self) -> bool {
        if std::mem::replace(&mut self.has_unflushed, true) {
            self.in_a_row = 0;
        }
        self.in_a_row >= LEARNED_AFTER
    }

    /// The volume has had this many flushes. One without a write says nothing, because it may be for another segment.
    pub(super) fn flushes(&mut self, count: u64) {
        if std::mem::replace(&mut self.flushes_seen, count) < count {
            self.in_a_row = self.in_a_row.saturating_add(std::mem::take(&mut self.has_unflushed).into());
        }
    }
}
