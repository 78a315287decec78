//! Summarizes the answers of one run.

use crate::Answered;
use crate::stolen::Stolen;
use std::time::Duration;

/// A client notices when nothing is answered for so long.
const WINDOW: Duration = Duration::from_millis(100);
/// The targets of every line: the worst latency, and the 99.9th percentile as a multiple of the median.
const WORST_MAX: Duration = Duration::from_millis(50);
const TAIL_MAX: u32 = 10;

pub(crate) struct Figures {
    pub(crate) per_second: f64,
    median: Duration,
    p999: Duration,
    p9999: Duration,
    worst: Duration,
    /// The share of windows without an answer.
    silent: f64,
    stolen: Stolen,
    /// Answers per second, in each half second.
    pub(crate) over_time: Vec<f64>,
}

impl Figures {
    pub(crate) fn of(answered: &[Answered], span: Duration, stolen: Stolen) -> Self {
        let mut took: Vec<u32> = answered.iter().map(|one| one.took_us).collect();
        took.sort_unstable();
        let at = |part: f64| {
            let index = (took.len().saturating_sub(1) as f64 * part) as usize;
            Duration::from_micros(took.get(index).copied().unwrap_or(u32::MAX).into())
        };
        let windows = count(answered, span, WINDOW);
        let silent = windows.iter().filter(|count| **count == 0).count();
        let half = Duration::from_millis(500);
        Self {
            per_second: answered.len() as f64 / span.as_secs_f64(),
            median: at(0.5),
            p999: at(0.999),
            p9999: at(0.9999),
            worst: at(1.0),
            silent: silent as f64 / windows.len() as f64,
            stolen,
            over_time: count(answered, span, half).iter().map(|count| f64::from(*count) * 2.0).collect(),
        }
    }

    pub(crate) fn cells(&self) -> Vec<String> {
        let times = [self.median, self.p999, self.p9999, self.worst];
        let times = times.map(|time| format!("{:.2}", time.as_secs_f64() * 1e3));
        let rate = format!("{:.0}/s", self.per_second);
        let silent = format!("{:.2} %", self.silent * 100.0);
        [rate].into_iter().chain(times).chain([silent, self.stolen.cell()]).collect()
    }

    /// The targets that it misses.
    pub(crate) fn missed(&self) -> Vec<&'static str> {
        let targets = [
            (self.silent > 0.0, "windows"),
            (self.worst > WORST_MAX, "worst"),
            (self.p999 > self.median * TAIL_MAX, "99.9 %"),
        ];
        targets.into_iter().filter_map(|(is_missed, name)| is_missed.then_some(name)).collect()
    }
}

/// How many answers came in each part of the span.
fn count(answered: &[Answered], span: Duration, part: Duration) -> Vec<u32> {
    let mut counts = vec![0; (span.as_micros() / part.as_micros()) as usize];
    for one in answered {
        if let Some(count) = counts.get_mut((u128::from(one.at_us) / part.as_micros()) as usize) {
            *count += 1;
        }
    }
    counts
}
