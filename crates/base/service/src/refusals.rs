//! Logs and counts what is refused because of who sent it.

use crate::log_limit::LogLimit;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use quoin_os::clock;
use std::fmt::Display;
use std::sync::{LazyLock, Mutex, PoisonError};

type Reason = [(&'static str, String); 1];

pub(crate) static COUNTS: LazyLock<Family<Reason, Counter>> = LazyLock::new(Family::default);
static LINES: LazyLock<Mutex<LogLimit<1000>>> = LazyLock::new(Mutex::default);

/// Records a refusal. `reason` is one of a few words for programs, and `what` is for people.
pub fn record(reason: &str, caller: impl Display, what: impl Display) {
    COUNTS.get_or_create(&[("reason", reason.to_owned())]).inc();
    let admitted = LINES.lock().unwrap_or_else(PoisonError::into_inner).count(clock::now());
    if let Some(left_out) = admitted {
        let left_out = (left_out > 0).then_some(left_out);
        tracing::warn!(caller = caller.to_string(), reason, what = what.to_string(), left_out, "refused");
    }
}
