//! The clock of one machine. It starts at a random time and is as fast or slow as rule R2 allows.

use crate::queue::Nanos;
use quoin_types::Moment;
use quoin_types::random::Random;
use std::time::Duration;

/// How much a clock's rate may differ from virtual time, in parts per million: R2 allows 1 %.
const DRIFT_PPM_MAX: u64 = 9_900;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    offset: Nanos,
    /// The rate compared with virtual time, in parts per million.
    rate_ppm: u64,
}

impl Clock {
    pub(crate) fn random(random: &mut Random) -> Self {
        let drift = random.pick(&[0, 100, DRIFT_PPM_MAX, DRIFT_PPM_MAX]);
        let rate_ppm = 1_000_000 - drift + random.below(2 * drift + 1);
        Self { offset: random.below(1 << 50), rate_ppm }
    }

    pub(crate) fn at(&self, now: Nanos) -> Moment {
        let passed = u128::from(now) * u128::from(self.rate_ppm) / 1_000_000;
        Moment::from_nanos(self.offset + passed as Nanos)
    }

    /// The virtual time, not before `now`, at which this clock has surely reached `moment`.
    pub(crate) fn reaches(&self, moment: Moment, now: Nanos) -> Nanos {
        let left = moment.since(self.at(now));
        now + self.virtual_time(left) + Nanos::from(!left.is_zero())
    }

    /// How much virtual time passes while this clock counts `time`.
    pub(crate) fn virtual_time(&self, time: Duration) -> Nanos {
        (time.as_nanos() * 1_000_000 / u128::from(self.rate_ppm)) as Nanos
    }
}
