//! How long the host of a virtual machine has kept its processors from running. No server can answer meanwhile.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{fs, thread};

/// The unit of `/proc/stat`.
const TICK: Duration = Duration::from_millis(10);
/// The position of `steal` in a processor's line, after its name.
const STEAL_FIELD: usize = 8;
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Default)]
pub(crate) struct Stolen {
    /// The share of all processors' time.
    share: f64,
    /// The most that one processor has lost between two samples.
    worst: Duration,
}

impl Stolen {
    /// Does the work, and finds out what was stolen meanwhile.
    pub(crate) fn during<T>(work: impl FnOnce() -> T) -> (T, Self) {
        let (working, ended) = channel::<()>();
        let watcher = thread::spawn(move || {
            let (begun, first) = (quoin_e2e::clock::now(), ticks());
            let (mut last, mut worst) = (first.clone(), 0);
            while ended.recv_timeout(SAMPLE_EVERY) == Err(RecvTimeoutError::Timeout) {
                let now = ticks();
                worst = now.iter().zip(&last).map(|(now, last)| now - last).fold(worst, u64::max);
                last = now;
            }
            let all = TICK.mul_f64((last.iter().sum::<u64>() - first.iter().sum::<u64>()) as f64);
            let share = all.div_duration_f64(begun.elapsed()) / first.len() as f64;
            Self { share, worst: TICK.mul_f64(worst as f64) }
        });
        let outcome = work();
        drop(working);
        (outcome, watcher.join().expect("the watcher"))
    }

    pub(crate) fn cell(self) -> String {
        format!("{:.0} %, {} ms", self.share * 100.0, self.worst.as_millis())
    }
}

/// What each processor has lost since the boot.
fn ticks() -> Vec<u64> {
    let stat = fs::read_to_string("/proc/stat").expect("/proc/stat");
    let processors = stat.lines().skip(1).take_while(|line| line.starts_with("cpu"));
    processors.filter_map(|line| line.split_whitespace().nth(STEAL_FIELD)?.parse().ok()).collect()
}
