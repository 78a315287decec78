//! The log of failed logins. Initiators show little more than a status, so this is where an operator finds the reason.
//! Anybody can cause any number of them, so the lines are limited.

use quoin_iscsi::Caller;
use quoin_os::clock;
use quoin_types::Moment;
use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(10);
const LINES_PER_PERIOD: u64 = 30;

#[derive(Default)]
pub(super) struct Log {
    period_ends: Cell<Moment>,
    /// In this period, with or without a line.
    failures: Cell<u64>,
}

impl Log {
    pub(super) fn write(&self, peer: SocketAddr, caller: Option<&Caller>, user: Option<&str>, reason: &str) {
        let Some(left_out) = self.count(clock::now()) else { return };
        if left_out > 0 {
            tracing::warn!(count = left_out, "more iSCSI logins have failed than were logged");
        }
        let initiator = caller.map(|caller| caller.initiator.as_str());
        let target_name = caller.map(|caller| caller.target.as_deref().unwrap_or("(discovery)"));
        tracing::warn!(%peer, initiator, user, target_name, reason, "an iSCSI login has failed");
    }

    /// Counts a failure. If it gets a line, returns how many before it got none.
    fn count(&self, now: Moment) -> Option<u64> {
        if now >= self.period_ends.get() {
            self.period_ends.set(now + PERIOD);
            return Some(self.failures.replace(1).saturating_sub(LINES_PER_PERIOD));
        }
        self.failures.update(|failures| failures + 1);
        (self.failures.get() <= LINES_PER_PERIOD).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_a_few_lines_and_then_a_sum() {
        let log = Log::default();
        assert_eq!((0..100).filter_map(|_| log.count(Moment::ZERO)).count(), 30);
        assert_eq!([(); 2].map(|()| log.count(Moment::ZERO + PERIOD)), [Some(70), Some(0)]);
    }
}
