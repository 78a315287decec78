//! Measures for how long a thread is kept from running. Meanwhile, messages wait in its sockets, which looks like a slow
//! network from outside. It takes one sample a second, and nothing for each request.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use quoin_os::clock;
use quoin_os::control_groups::ControlGroups;
use quoin_os::run_queue::RunQueue;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// Like the figures of volumes and disks: two minutes by the second, and three hours by the minute.
const SECONDS_KEPT: usize = 120;
const MINUTES_KEPT: usize = 180;
const MINUTE_US: u64 = 60_000_000;
/// A timer may be this late on a thread that is well, because of rounding and of the work before it.
const TIMER_SLACK: Duration = Duration::from_millis(5);
/// The control groups are only read after a sample with so much waiting.
const NOTABLE_WAIT_US: u64 = 10_000;

/// What has kept a thread from running in some time.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Waits {
    /// That time.
    pub length_us: u64,
    /// How often it got a processor.
    pub turns: u64,
    /// How long it waited for one.
    pub waited_us: u64,
    /// How much of that a CPU limit accounts for.
    pub throttled_us: u64,
    /// How much later than that explains the samples were taken: the process was stopped or swapped out, the thread was
    /// blocked, or the host did not run the virtual machine.
    pub paused_us: u64,
}

impl Waits {
    fn add(&mut self, more: Self) {
        self.length_us += more.length_us;
        self.turns += more.turns;
        self.waited_us += more.waited_us;
        self.throttled_us += more.throttled_us;
        self.paused_us += more.paused_us;
    }
}

/// The newest come first, and the minutes begin where the seconds end.
#[derive(Default, Debug)]
struct Samples {
    seconds: VecDeque<Waits>,
    minutes: VecDeque<Waits>,
}

impl Samples {
    fn push(&mut self, sample: Waits) {
        self.seconds.push_front(sample);
        let Some(oldest) = self.seconds.remove(SECONDS_KEPT) else { return };
        match self.minutes.front_mut() {
            Some(minute) if minute.length_us < MINUTE_US => minute.add(oldest),
            _ => self.minutes.push_front(oldest),
        }
        self.minutes.truncate(MINUTES_KEPT);
    }

    fn recent(&self, last: Duration) -> Option<Waits> {
        let mut samples = self.seconds.iter().chain(&self.minutes);
        let mut sum = *samples.next()?;
        while Duration::from_micros(sum.length_us) < last
            && let Some(sample) = samples.next()
        {
            sum.add(*sample);
        }
        Some(sum)
    }
}

/// The waits of the thread on which [`Meter::run`] runs.
#[derive(Default, Debug)]
pub struct Meter {
    samples: RefCell<Samples>,
    waited: Counter<f64, AtomicU64>,
    throttled: Counter<f64, AtomicU64>,
}

impl Meter {
    /// One that counts in the same metrics.
    pub(crate) fn for_another_thread(&self) -> Self {
        Self { samples: RefCell::default(), waited: self.waited.clone(), throttled: self.throttled.clone() }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Time that the threads that serve requests waited for a processor";
        registry.register("processor_wait_seconds", help, self.waited.clone());
        let help = "Time that they waited because of a CPU limit";
        registry.register("processor_throttled_seconds", help, self.throttled.clone());
    }

    /// The waits in the last stretch of about this length. `None` in the first second, or if the kernel does not say.
    pub fn recent(&self, last: Duration) -> Option<Waits> {
        self.samples.borrow().recent(last)
    }

    /// Takes the samples. Never returns.
    pub async fn run(&self) {
        let mut before = RunQueue::read();
        let mut before_at = clock::now();
        let mut throttled_before_us = ControlGroups::own().throttled_us();
        loop {
            tokio::time::sleep(SAMPLE_EVERY).await;
            let now = clock::now();
            let after = RunQueue::read();
            if let Some((before, after)) = before.zip(after) {
                let mut sample = between(before, after, now.since(before_at));
                if sample.waited_us >= NOTABLE_WAIT_US {
                    let throttled_us = ControlGroups::own().throttled_us();
                    // The groups' time includes that of other threads.
                    sample.throttled_us =
                        throttled_us.saturating_sub(throttled_before_us).min(sample.waited_us);
                    throttled_before_us = throttled_us;
                }
                self.record(sample);
            }
            before = after;
            before_at = now;
        }
    }

    fn record(&self, sample: Waits) {
        self.waited.inc_by(sample.waited_us as f64 / 1e6);
        self.throttled.inc_by(sample.throttled_us as f64 / 1e6);
        self.samples.borrow_mut().push(sample);
    }
}

fn between(before: RunQueue, after: RunQueue, length: Duration) -> Waits {
    let waited_us = after.waited_us.saturating_sub(before.waited_us);
    let late_us = length.saturating_sub(SAMPLE_EVERY + TIMER_SLACK).as_micros() as u64;
    Waits {
        length_us: length.as_micros() as u64,
        turns: after.turns.saturating_sub(before.turns),
        waited_us,
        throttled_us: 0,
        paused_us: late_us.saturating_sub(waited_us),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stretch_has_only_its_own_waits_and_old_ones_are_forgotten() {
        let mut samples = Samples::default();
        assert_eq!(samples.recent(SAMPLE_EVERY), None);
        for second in 0..36_000 {
            let waited_us = u64::from(second < 35_990);
            samples.push(Waits { length_us: 1_000_000, waited_us, ..Waits::default() });
        }
        let waited_us = |seconds| samples.recent(Duration::from_secs(seconds)).unwrap().waited_us;
        assert_eq!([10, 60, 590, u64::MAX].map(waited_us), [0, 50, 590, 10_910]);
    }

    #[test]
    fn a_late_sample_is_a_pause_unless_the_thread_waited_for_a_processor() {
        let paused_us = |waited_us, length_ms| {
            let before = RunQueue { waited_us: 0, turns: 1 };
            between(before, RunQueue { waited_us, turns: 2 }, Duration::from_millis(length_ms)).paused_us
        };
        assert_eq!([paused_us(0, 1002), paused_us(95_000, 1090), paused_us(0, 1090)], [0, 0, 85_000]);
    }
}
