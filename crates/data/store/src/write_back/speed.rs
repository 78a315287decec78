//! Measures how fast the device writes, and derives how much to give it at once.
//!
//! The unit is a *place*: what has changed in one slot, or in 96 KiB of a map.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// How long one place is assumed to take, until it is known.
const TIME_EACH: Duration = Duration::from_millis(1);
/// The time is an average over about so many places.
const MEASURED: u64 = 256;
/// How long one checkpoint may keep the device busy. Whoever needs the space that it frees has to wait that long.
const ROUND_TIME: Duration = Duration::from_secs(2);
/// How long the *window*, the places that the device has at once, should keep it busy while no client waits for it.
const WINDOW_TIME: Duration = Duration::from_millis(4);
/// The fewest places in the window.
const WINDOW_MIN: usize = 4;
/// The most places in the window. If a fast device suddenly slows down, others wait for all of them.
const WINDOW_MAX: usize = 32;
/// The most without any haste. Each place also occupies a processor, for about 10 µs, while requests wait for it.
const WINDOW_CALM: usize = 16;
/// In this time, even a slow cloud disk (125 MB/s) transfers the average gap between two blocks of a slot.
const GAP_TIME: Duration = Duration::from_micros(200);

/// How long the device has recently taken for one place.
pub(super) struct Speed {
    nanos_each: AtomicU64,
    /// How long the window should keep it busy now.
    window_nanos: AtomicU64,
}

impl Speed {
    pub(super) fn unknown() -> Self {
        let nanos = |time: Duration| AtomicU64::new(time.as_nanos() as u64);
        Self { nanos_each: nanos(TIME_EACH), window_nanos: nanos(WINDOW_TIME) }
    }

    /// Sets how long a client should have to wait for write-back; `None` if no client needs the device.
    pub(super) fn set_budget(&self, time: Option<Duration>) {
        self.window_nanos.store(time.unwrap_or(WINDOW_TIME).as_nanos() as u64, Relaxed);
    }

    /// Takes into account how long a group of places took.
    pub(super) fn note(&self, took: Duration, places: usize) {
        let before = self.nanos_each.load(Relaxed);
        let average = (before * (MEASURED - places as u64) + took.as_nanos() as u64) / MEASURED;
        self.nanos_each.store(average, Relaxed);
    }

    /// The most places for one checkpoint.
    pub(super) fn round_size(&self) -> usize {
        self.places_in(ROUND_TIME).max(WINDOW_MIN)
    }

    /// How many places to write at once, for a haste from 0 to 1.
    pub(super) fn window(&self, haste: f64) -> usize {
        let most = WINDOW_CALM + ((WINDOW_MAX - WINDOW_CALM) as f64 * haste) as usize;
        self.places_in(Duration::from_nanos(self.window_nanos.load(Relaxed))).clamp(WINDOW_MIN, most)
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
        assert_eq!((speed.round_size(), speed.window(1.0)), (200, WINDOW_MIN));
        assert!(speed.favours_long_requests());
        assert_eq!(with_each(Duration::from_secs(5)).round_size(), WINDOW_MIN, "it never gets nothing");
    }

    #[test]
    fn the_window_is_smaller_while_clients_wait() {
        let speed = with_each(Duration::from_micros(300));
        let sizes = [Some(Duration::from_micros(1600)), None].map(|budget| {
            speed.set_budget(budget);
            speed.window(1.0)
        });
        assert_eq!(sizes, [5, 13]);
    }

    #[test]
    fn a_fast_device_gets_a_larger_window() {
        let speed = with_each(Duration::from_micros(160));
        assert_eq!((speed.window(1.0), speed.favours_long_requests()), (25, false));
        let sizes = [0.0, 0.5, 1.0].map(|haste| with_each(Duration::ZERO).window(haste));
        assert_eq!(sizes, [16, 24, 32]);
    }
}
