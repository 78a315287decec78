//! How long the host of a virtual machine has kept its processors from running.

use benches::usage::stolen_seconds;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

const SAMPLE_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Default)]
pub(crate) struct Stolen {
    /// The share of all processors' time.
    share: f64,
    /// The most that one processor has lost between two samples.
    worst_seconds: f64,
}

impl Stolen {
    /// Does the work, and finds out what was stolen meanwhile.
    pub(crate) fn during<T>(work: impl FnOnce() -> T) -> (T, Self) {
        let (working, ended) = channel::<()>();
        let watcher = thread::spawn(move || {
            let (begun, first) = (quoin_e2e::clock::now(), stolen_seconds());
            let (mut last, mut worst) = (first.clone(), 0.0);
            while ended.recv_timeout(SAMPLE_EVERY) == Err(RecvTimeoutError::Timeout) {
                let now = stolen_seconds();
                worst = now.iter().zip(&last).map(|(now, last)| now - last).fold(worst, f64::max);
                last = now;
            }
            let all = last.iter().sum::<f64>() - first.iter().sum::<f64>();
            Self { share: all / begun.elapsed().as_secs_f64() / first.len() as f64, worst_seconds: worst }
        });
        let outcome = work();
        drop(working);
        (outcome, watcher.join().expect("the watcher"))
    }

    pub(crate) fn cell(self) -> String {
        format!("{:.0} %, {:.0} ms", self.share * 100.0, self.worst_seconds * 1e3)
    }
}
