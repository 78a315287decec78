//! What a process keeps about itself for a support bundle: its last log lines, its harmless settings, and its metrics.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How many log lines are kept, and how much of each.
const LINES_MAX: usize = 2000;
const LINE_BYTES_MAX: usize = 1000;
/// Metrics for each volume can be longer.
const METRICS_BYTES_MAX: usize = 1 << 20;

type Metrics = Arc<dyn Fn() -> String + Send + Sync>;

struct Kept {
    lines: VecDeque<Box<[u8]>>,
    settings: String,
    metrics: Option<Metrics>,
}

static KEPT: Mutex<Kept> =
    Mutex::new(Kept { lines: VecDeque::new(), settings: String::new(), metrics: None });

fn kept() -> MutexGuard<'static, Kept> {
    KEPT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sets the settings. They must contain no secret.
pub fn set_settings(settings: String) {
    kept().settings = settings;
}

/// The settings.
pub fn settings() -> String {
    kept().settings.clone()
}

pub(crate) fn set_metrics(metrics: Metrics) {
    kept().metrics = Some(metrics);
}

/// The metrics as text, or their first whole lines if they are very long.
pub fn metrics() -> String {
    let metrics = kept().metrics.clone();
    let mut text = metrics.map(|metrics| metrics()).unwrap_or_default();
    let fits = &text.as_bytes()[..text.len().min(METRICS_BYTES_MAX)];
    text.truncate(fits.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
    text
}

pub(crate) fn keep_line(line: &[u8]) {
    let (line, mut kept) = (line.trim_ascii_end(), kept());
    if kept.lines.len() == LINES_MAX {
        kept.lines.pop_front();
    }
    kept.lines.push_back(line[..line.len().min(LINE_BYTES_MAX)].into());
}

/// The last log lines, without colours.
pub fn log() -> String {
    let (lines, mut text) = (kept().lines.clone(), String::new());
    for line in lines {
        let line = String::from_utf8_lossy(&line);
        let mut parts = line.split("\x1b[");
        text.extend(parts.next());
        text.extend(parts.map(|part| part.split_once('m').map_or("", |(_, rest)| rest)));
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_kept_short_and_without_colours() {
        (0..3000).for_each(|number| keep_line(format!("\x1b[32mINFO\x1b[0m line {number}\n").as_bytes()));
        keep_line(&[b'x'; 5000]);
        let log = log();
        let lines: Vec<&str> = log.lines().collect();
        assert_eq!((lines.len(), lines[0], lines[1999].len()), (2000, "INFO line 1001", 1000));
    }
}
