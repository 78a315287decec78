//! For what share of the last seconds a thread has worked.

use quoin_types::Moment;

/// The share covers one to two periods of this length.
const PERIOD_NS: u64 = 5_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct BusyTime {
    /// When the period before the current one began, and when that did.
    earlier: Moment,
    current: Moment,
    earlier_ns: u64,
    current_ns: u64,
}

impl BusyTime {
    pub(crate) fn new(now: Moment) -> Self {
        Self { earlier: now, current: now, earlier_ns: 0, current_ns: 0 }
    }

    #[inline]
    pub(crate) fn worked(&mut self, from: Moment, to: Moment) {
        self.current_ns += to.as_nanos().saturating_sub(from.as_nanos());
        if to.as_nanos() > self.current.as_nanos() + PERIOD_NS {
            *self = Self { earlier: self.current, current: to, earlier_ns: self.current_ns, current_ns: 0 };
        }
    }

    pub(crate) fn percent(&self, now: Moment) -> u32 {
        let all_ns = now.since(self.earlier).as_nanos().max(1);
        (u128::from(self.earlier_ns + self.current_ns) * 100 / all_ns).min(100) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_follows_the_last_seconds() {
        let (at, mut busy) = (|ms: u64| Moment::from_nanos(ms * 1_000_000), BusyTime::new(Moment::ZERO));
        (0..1200).for_each(|step| busy.worked(at(step * 10 + 1), at(step * 10 + 10)));
        assert_eq!(busy.percent(at(12_000)), 90);
        (1200..2400).for_each(|step| busy.worked(at(step * 10 + 9), at(step * 10 + 10)));
        assert_eq!([24_000, 900_000].map(|ms| busy.percent(at(ms))), [10, 0]);
    }
}
