//! Measures steps, and shows where the time of a run went.

use crate::clock;
use std::cmp::Reverse;
use std::fs;
use std::time::{Duration, Instant};

const SLOWEST_TESTS: usize = 20;
/// The unit of `/proc/stat`, according to proc_stat(5).
const TICK: Duration = Duration::from_millis(10);

/// What a step took.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Spent {
    pub(super) wall: Duration,
    /// Of the whole machine. The times of our own children would lack every process whose parent a test has killed.
    processor: Duration,
}

pub(super) struct Stopwatch {
    started: Instant,
    busy: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self { started: clock::now(), busy: busy() }
    }

    pub(super) fn read(&self) -> Spent {
        Spent { wall: self.started.elapsed(), processor: busy().saturating_sub(self.busy) }
    }
}

fn busy() -> Duration {
    busy_in(&fs::read_to_string("/proc/stat").unwrap_or_default())
}

/// Adds up the columns user, nice, system, irq and softirq.
fn busy_in(stat: &str) -> Duration {
    let column = |index| stat.split_whitespace().nth(index)?.parse::<f64>().ok();
    TICK.mul_f64([1, 2, 3, 6, 7].into_iter().filter_map(column).sum())
}

/// The times of steps and tests, by their names.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Times {
    pub(super) steps: Vec<(String, Spent)>,
    pub(super) tests: Vec<(String, Duration)>,
}

impl Times {
    /// The slowest tests that took a second or more, and then all steps.
    pub(super) fn table(mut self, total: Spent) -> String {
        self.tests.retain(|(_, time)| time.as_secs() > 0);
        self.tests.sort_by_key(|(_, time)| Reverse(*time));
        let mut lines = Vec::new();
        if !self.tests.is_empty() {
            lines.push(format!("\n{:>12}  slowest tests", "time"));
            let slowest = self.tests.iter().take(SLOWEST_TESTS);
            lines.extend(slowest.map(|(name, time)| format!("{:>12}  {name}", minutes(*time))));
        }
        lines.push(format!("\n{:>12}  {:>12}  step", "time", "processor"));
        for (name, spent) in self.steps.into_iter().chain([("total".to_owned(), total)]) {
            lines.push(format!("{:>12}  {:>12}  {name}", minutes(spent.wall), minutes(spent.processor)));
        }
        lines.join("\n")
    }
}

pub(super) fn minutes(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => format!("{seconds}.{} s", time.subsec_millis() / 100),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_has_fewer_than_60_seconds() {
        let shown = [1_240, 59_960, 61_000, 119_600].map(|ms| minutes(Duration::from_millis(ms)));
        assert_eq!(shown, ["1.2 s", "59.9 s", "1 min 1 s", "1 min 59 s"]);
    }

    #[test]
    fn idle_and_stolen_time_is_not_processor_time() {
        assert_eq!(
            busy_in("cpu  100 200 300 9999 9999 400 500 9999 0 0\ncpu0 1 2 3"),
            Duration::from_secs(15)
        );
    }

    #[test]
    fn the_table_has_the_slowest_tests_first_and_ends_with_the_total() {
        let spent = Spent { wall: Duration::from_secs(61), processor: Duration::from_secs(2) };
        let tests = (1..=30).map(|n| (format!("test-{n}"), Duration::from_secs(n))).collect();
        let table = Times { steps: vec![("build".to_owned(), spent)], tests }.table(spent);
        assert!(
            table.contains("slowest tests\n      30.0 s  test-30\n") && table.contains("test-11\n\n"),
            "{table}"
        );
        assert!(table.ends_with("  build\n   1 min 1 s         2.0 s  total"), "{table}");
    }
}
