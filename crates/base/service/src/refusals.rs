//! Logs and counts what is refused because of who sent it.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use quoin_os::clock;
use quoin_types::Moment;
use std::fmt::Display;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

/// The most lines in a second. Anybody can cause refusals, and must not be able to fill the disk with them.
const LINES_MAX: u32 = 100;

type Reason = [(&'static str, String); 1];

pub(crate) static COUNTS: LazyLock<Family<Reason, Counter>> = LazyLock::new(Family::default);
static LINES: LazyLock<Mutex<Lines>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Lines {
    since: Moment,
    written: u32,
    left_out: u64,
}

impl Lines {
    /// Whether a line may be written now, and if so, how many were left out before it.
    fn admit(&mut self, now: Moment) -> Option<u64> {
        if now.since(self.since) >= Duration::from_secs(1) {
            (self.since, self.written) = (now, 0);
        }
        if self.written == LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

/// Records a refusal. `reason` is one of a few words for programs, and `what` is for people.
pub fn record(reason: &str, caller: impl Display, what: impl Display) {
    COUNTS.get_or_create(&[("reason", reason.to_owned())]).inc();
    let admitted = LINES.lock().unwrap_or_else(PoisonError::into_inner).admit(clock::now());
    if let Some(left_out) = admitted {
        let left_out = (left_out > 0).then_some(left_out);
        tracing::warn!(caller = caller.to_string(), reason, what = what.to_string(), left_out, "refused");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_cut_short_and_the_next_line_says_by_how_much() {
        let mut lines = Lines::default();
        assert_eq!((0..LINES_MAX + 7).filter_map(|_| lines.admit(Moment::ZERO)).count(), LINES_MAX as usize);
        assert_eq!(lines.admit(Moment::ZERO + Duration::from_secs(1)), Some(7));
    }
}
