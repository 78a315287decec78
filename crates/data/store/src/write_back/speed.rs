//! Measures how fast the device writes, and derives how much to give it at once.
//!
//! The unit is a *place*: what has changed in one slot, or in as large a part of a map.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// How long one place is assumed to take, until it is known.
const TIME_EACH: Duration = Duration::from_millis(1);
/// The time is an average over about so many places.
const MEASURED: u64 = 256;
/// How long one checkpoint may keep the device busy. Whoever needs the space that it frees has to wait that long.
const ROUND_TIME: Duration = Duration::from_secs(2);
/// How long one group of places should keep the device busy. Others who need it have to wait that long.
const GROUP_TIME: Duration = Duration::from_millis(4);
/// The fewest places in a group.
const GROUP_MIN: usize = 4;
/// The most places in a group. If a fast device suddenly slows down, others wait for the whole group.
const GROUP_MAX: usize = 32;
/// The most without any haste. A group also occupies a processor, for about 10 µs a place, while requests wait for it.
const GROUP_CALM: usize = 16;
/// In this time, even a slow cloud disk (125 MB/s) transfers the average gap between two blocks of a slot.
const GAP_TIME: Duration = Duration::from_micros(200);

/// How long the device has recently taken for one place.
pub(super) struct Speed {
    nanos_each: AtomicU64,
}

impl Speed {
    pub(super) fn unknown() -> Self {
        Self { nanos_each: AtomicU64::new(TIME_EACH.as_nanos() as u64) }
    }

    /// Takes into account how long a group of places took.
    pub(super) fn note(&self, took: Duration, places: usize) {
        let before = self.nanos_each.load(Relaxed);
        let average = (before * (MEASURED - places as u64) + took.as_nanos() as u64) / MEASURED;
        self.nanos_each.store(average, Relaxed);
    }

    /// The most places for one checkpoint.
    pub(super) fn round_size(&self) -> usize {
        self.places_in(ROUND_TIME).max(GROUP_MIN)
    }

    /// How many places to write at once, for a haste from 0 to 1.
    pub(super) fn group_size(&self, haste: f64) -> usize {
        let most = GROUP_CALM + ((GROUP_MAX - GROUP_CALM) as f64 * haste) as usize;
        self.places_in(GROUP_TIME).clamp(GROUP_MIN, most)
    }

    /// Whether one request for two blocks and the gap between them is faster than two requests.
    pub(super) fn favours_long_requests(&self) -> bool {
        self.places_in(GAP_TIME) == 0
    }

    fn places_in(&self, time: Duration) -> usize {
        (time.as_nanos() as u64 / self.nanos_each.load(Relaxed).max(1)) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_each(time: Duration) -> Speed {
        let speed = Speed::unknown();
        (0..80).for_each(|_| speed.note(time * 64, 64));
        speed
    }

    #[test]
    fn a_slow_device_gets_few_and_long_requests() {
        let speed = with_each(Duration::from_millis(10));
        assert_eq!((speed.round_size(), speed.group_size(1.0)), (200, GROUP_MIN));
        assert!(speed.favours_long_requests());
        assert_eq!(with_each(Duration::from_secs(5)).round_size(), GROUP_MIN, "it never gets nothing");
    }

    #[test]
    fn a_fast_device_gets_larger_groups() {
        let speed = with_each(Duration::from_micros(160));
        assert_eq!((speed.group_size(1.0), speed.favours_long_requests()), (25, false));
        let sizes = [0.0, 0.5, 1.0].map(|haste| with_each(Duration::ZERO).group_size(haste));
        assert_eq!(sizes, [16, 24, 32]);
    }
}
