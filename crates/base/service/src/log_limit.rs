//! Limits the lines in the log about refusals. Anybody can cause those, and must not be able to fill the disk.

use quoin_types::Moment;
use std::cell::Cell;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(10);

/// Allows `LINES` lines in ten seconds.
#[derive(Default, Debug)]
pub struct LogLimit<const LINES: u64> {
    period_ends: Cell<Moment>,
    /// In this period, with or without a line.
    failures: Cell<u64>,
}

impl<const LINES: u64> LogLimit<LINES> {
    /// Counts a failure. If it gets a line, returns how many before it got none.
    pub fn count(&self, now: Moment) -> Option<u64> {
        if now >= self.period_ends.get() {
            self.period_ends.set(now + PERIOD);
            return Some(self.failures.replace(1).saturating_sub(LINES));
        }
        self.failures.update(|failures| failures + 1);
        (self.failures.get() <= LINES).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_a_few_lines_and_then_a_sum() {
        let log = LogLimit::<30>::default();
        assert_eq!((0..100).filter_map(|_| log.count(Moment::ZERO)).count(), 30);
        assert_eq!([(); 2].map(|()| log.count(Moment::ZERO + PERIOD)), [Some(70), Some(0)]);
    }
}
