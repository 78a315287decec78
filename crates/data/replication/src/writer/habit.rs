//! Recognizes clients that flush after every write, as a database does with its log.
//!
//! The voters are asked to sync such a write together with it. They then write it through to the device, which is cheaper
//! than a write and a sync, and the flush finds it durable. A wrong guess makes one write of each client wait for the disks.
//!
//! Clients cannot be told apart, but they can be counted: each has either written or flushed last. A write that comes
//! while none has flushed last is some client's second in a row.

/// So many writes in a row must each have followed a flush of their own.
const LEARNED_AFTER: u8 = 4;
/// The most clients that are counted.
const CLIENTS_MAX: u8 = 64;
/// After this many writes that were alone in flight, there is only one client. If that writes twice and flushes twice,
/// early syncs would make it wait for the disks twice instead of once.
const ALONE_AFTER: u8 = 16;

/// How writes and flushes have alternated lately.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FlushHabit {
    /// The clients that have written last, and those that have flushed last. Invariant: at most [`CLIENTS_MAX`] together.
    written: u8,
    flushed: u8,
    /// For how many more writes there may be several clients.
    several_for: u8,
    in_a_row: u8,
    flushes_seen: u64,
}

impl FlushHabit {
    /// A write that need not be durable, and whether it is alone in flight. Returns whether a flush is expected for it.
    pub(super) fn writes(&mut self, is_alone: bool) -> bool {
        // A volume that has never been flushed has no committers to count.
        let has_company = !is_alone && self.flushes_seen > 0;
        self.several_for = if has_company { ALONE_AFTER } else { self.several_for.saturating_sub(1) };
        let clients = if self.several_for > 0 { CLIENTS_MAX } else { 1 };
        self.in_a_row = if self.flushed > 0 { self.in_a_row.saturating_add(1) } else { 0 };
        self.written = (self.written + 1).min(clients);
        self.flushed = self.flushed.saturating_sub(1).min(clients - self.written);
        self.in_a_row >= LEARNED_AFTER
    }

    /// The volume has had this many flushes. One without a write says nothing, because it may be for another segment.
    pub(super) fn flushes(&mut self, count: u64) {
        let new = count.saturating_sub(std::mem::replace(&mut self.flushes_seen, count));
        let clients = new.min(u64::from(self.written)) as u8;
        self.written -= clients;
        self.flushed += clients;
    }
}
