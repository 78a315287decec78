//! Steady backpressure. Clients may write faster than the disk can write everything in place, and the journal fills up.
//! When it is rather full, each batch waits a little: the fuller it is, the longer. This slows clients down to what the
//! disk can keep up with, by some milliseconds for each write. Otherwise a full journal would stop all answers for as
//! long as a checkpoint takes. While a batch waits, it gathers in memory, and reads and heartbeats continue.

use quoin_types::Moment;
use std::time::Duration;

/// Up to this backlog ([`quoin_store::Engine::backlog`]), no batch waits.
const FREE: f64 = 0.7;
/// How long a batch waits for a journal that is nearly full. A hard disk needs that long for 64 random writes, and it is
/// half the time after which a gateway stops waiting for a copy that is slower than the others.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Decides when the next batch may be written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    wrote: Moment,
    holds: bool,
    /// When to look at the waiting batch again.
    due: Option<Moment>,
    /// How many batches had to wait.
    pub(super) held: u64,
}

impl Pace {
    /// Whether the batch may be written now. If there is no room at all, it waits until other jobs have made some.
    pub(super) fn allows(&mut self, is_full: bool, backlog: f64, now: Moment) -> bool {
        let next = self.wrote + pause(backlog);
        let held_before = std::mem::replace(&mut self.holds, is_full || now < next);
        self.due = (self.holds && !is_full).then_some(next);
        self.held += u64::from(self.holds && !held_before);
        !self.holds
    }

    /// The batch was written.
    pub(super) fn wrote(&mut self, now: Moment) {
        self.wrote = now;
    }

    /// When to look again.
    pub(super) fn due(self) -> Option<Moment> {
        self.due
    }
}

/// The pause after a batch. It rises slowly at first, because the disk is usually only a little behind.
fn pause(backlog: f64) -> Duration {
    let over = ((backlog - FREE) / (1.0 - FREE)).clamp(0.0, 1.0);
    PAUSE_MAX.mul_f64(over.powi(6))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fuller_the_journal_the_longer_the_pause() {
        let pauses = [0.0, 0.7, 0.8, 0.85, 0.9, 0.95, 1.0, 3.0].map(|backlog| pause(backlog).as_millis());
        assert_eq!(pauses, [0, 0, 0, 7, 43, 167, 500, 500]);
    }

    /// Otherwise the backlog grows until there is no room, and writes wait for a whole checkpoint.
    #[test]
    fn the_pause_slows_many_outstanding_writes_down_to_a_hard_disk() {
        let writes_per_second = 32.0 / pause(0.99).as_secs_f64();
        assert!(writes_per_second < 100.0, "{writes_per_second}");
    }

    #[test]
    fn a_batch_waits_only_as_long_as_the_journal_is_full() {
        let after = |millis| Moment::ZERO + Duration::from_millis(millis);
        let mut pace = Pace::default();
        pace.wrote(after(1000));
        assert!(pace.allows(false, 0.5, after(1000)));
        assert!(!pace.allows(false, 0.9, after(1010)) && !pace.allows(false, 0.9, after(1011)));
        assert_eq!(
            (pace.due().map(|due| due.since(Moment::ZERO).as_nanos()), pace.held),
            (Some(1_043_895_748), 1)
        );
        assert!(pace.allows(false, 0.9, after(1050)) && pace.due().is_none());
        pace.wrote(after(1050));
        assert!(!pace.allows(false, 1.0, after(1050)) && pace.allows(false, 0.1, after(1051)));
        assert!(!pace.allows(true, 0.1, after(1052)) && pace.due().is_none());
        assert_eq!(pace.held, 3);
    }
}
