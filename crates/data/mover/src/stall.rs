//! Tells an attempt that hangs from one that is slow. The managers cannot, because its mover keeps reporting.

use quoin_backup::Tuning;
use quoin_types::Moment;
use std::time::Duration;

/// A stall is shown after this part of the timeout.
const SHOWN_AFTER_PART: u32 = 6;

/// For how long an attempt may make no progress.
#[derive(Clone, Copy, Debug)]
pub struct StallLimits {
    pub(crate) shown_after: Duration,
    pub(crate) fails_after: Duration,
}

impl StallLimits {
    /// Waiting for a limit on uploads, in bytes per second, does not count.
    pub fn new(timeout: Duration, jobs_max: u32, upload_rate: Option<u64>) -> Self {
        let held_back = upload_rate.map_or(Duration::ZERO, |rate| upload_wait_max(jobs_max, rate));
        Self { shown_after: held_back + timeout / SHOWN_AFTER_PART, fails_after: held_back + timeout }
    }
}

/// How long all the packs that a mover's jobs upload at once take at this rate.
pub fn upload_wait_max(jobs_max: u32, bytes_per_second: u64) -> Duration {
    let Tuning { pack_bytes, uploads, .. } = Tuning::default();
    let bytes = u64::from(jobs_max) * uploads as u64 * u64::from(pack_bytes);
    Duration::from_secs(bytes.div_ceil(bytes_per_second.max(1)))
}

/// When an attempt last made progress.
#[derive(Debug)]
pub(crate) struct Watch {
    pulse: u64,
    changed_at: Moment,
    /// For how long it has stalled, once that is worth showing.
    pub(crate) shown: Duration,
}

impl Watch {
    pub(crate) const fn new(now: Moment) -> Self {
        Self { pulse: 0, changed_at: now, shown: Duration::ZERO }
    }

    /// Takes the attempt's pulse. Returns for how long it has stalled if that is too long.
    pub(crate) fn look(&mut self, pulse: u64, limits: StallLimits, now: Moment) -> Option<Duration> {
        if pulse != self.pulse {
            (self.pulse, self.changed_at) = (pulse, now);
        }
        let stalled = now.since(self.changed_at);
        self.shown = if stalled >= limits.shown_after { stalled } else { Duration::ZERO };
        (stalled >= limits.fails_after).then_some(stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_the_limit_on_uploads_is_no_stall() {
        // Eight packs of 16 MiB take 1,024 s.
        let limits = StallLimits::new(Duration::from_secs(600), 2, Some(128 << 10));
        let mut watch = Watch::new(Moment::ZERO);
        let looks = [1123, 1124, 1624].map(|seconds| {
            let has_failed = watch.look(0, limits, Moment::ZERO + Duration::from_secs(seconds)).is_some();
            (watch.shown.as_secs(), has_failed)
        });
        assert_eq!(looks, [(0, false), (1124, false), (1624, true)]);
    }
}
