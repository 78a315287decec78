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
pub(super) const WINDOW_MAX: usize = 32;
/// The most without any haste. Each place also occupies a processor, for about 10 µs, while requests wait for it.
const WINDOW_CALM: usize = 16;
/// In this time, even a slow cloud disk (125 MB/s) transfers the average gap between two blocks of a slot.
const GAP_TIME: Duration = Duration::from_micros(200);
/// A fast device has written some group in this time. One behind a network never does, however much it takes at once.
const FAST_LATENCY: Duration = Duration::from_micros(400);
/// Whether a device is fast is judged by at least so many places, and by about so many of the last ones.
const JUDGED_MIN: u64 = 16;
const JUDGED_MAX: u64 = 2048;

/// How long the device has recently taken for one place.
pub(super) struct Speed {
    nanos_each: AtomicU64,
    /// How long the window should keep it busy now.
    window_nanos: AtomicU64,
    /// The shortest time from the beginning of a group of data to its end.
    latency_nanos: AtomicU64,
    /// The time for one place of data without waits for a processor, and of how many places that is the average.
    net_nanos_each: AtomicU64,
    judged: AtomicU64,
}

impl Speed {
    pub(super) fn unknown() -> Self {
        let nanos = |time: Duration| AtomicU64::new(time.as_nanos() as u64);
        Self {
            nanos_each: nanos(TIME_EACH),
            window_nanos: nanos(WINDOW_TIME),
            latency_nanos: AtomicU64::new(u64::MAX),
            net_nanos_each: AtomicU64::new(0),
            judged: AtomicU64::new(0),
        }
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

    /// The same for a group of data, without the time in which the thread waited for a processor.
    pub(super) fn note_net(&self, took: Duration, places: usize) {
        assert!((1..=WINDOW_MAX).contains(&places), "E5: a group of {places} places");
        let judged = (self.judged.load(Relaxed) + places as u64).min(JUDGED_MAX);
        let others = self.net_nanos_each.load(Relaxed) * (judged - places as u64);
        self.net_nanos_each.store((others + took.as_nanos() as u64) / judged, Relaxed);
        self.judged.store(judged, Relaxed);
    }

    /// A group of data took this long from its beginning.
    pub(super) fn note_latency(&self, took: Duration) {
        self.latency_nanos.fetch_min(took.as_nanos() as u64, Relaxed);
    }

    /// Whether processor time matters more than the number of requests.
    pub(super) fn is_fast(&self) -> bool {
        self.judged.load(Relaxed) >= JUDGED_MIN
            && Duration::from_nanos(self.latency_nanos.load(Relaxed)) <= FAST_LATENCY
            && Duration::from_nanos(self.net_nanos_each.load(Relaxed)) <= GAP_TIME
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
        self.places_in(GAP_TIME) == 0 && !self.is_fast()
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
    fn a_busy_processor_does_not_make_a_device_slow() {
        let fills_gaps = |latency_us: u64, net_us_each: &[u64]| {
            let speed = with_each(Duration::from_micros(500));
            speed.note_latency(Duration::from_micros(latency_us));
            for each in net_us_each {
                (0..200).for_each(|_| speed.note_net(Duration::from_micros(16 * each), 16));
            }
            speed.favours_long_requests()
        };
        assert!(!fills_gaps(100, &[20]));
        assert!(fills_gaps(100, &[]), "not known yet");
        assert!(fills_gaps(100, &[20, 330]), "throttled");
        assert!(fills_gaps(700, &[20]), "behind a network");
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
