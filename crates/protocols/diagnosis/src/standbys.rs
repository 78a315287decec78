//! The state of a standby, in words.

use crate::states::Mood;
use quoin_api::v1::{StandbyPoint, StandbyStatus};
use quoin_types::units::duration::human;
use std::time::Duration;

/// The name of the backup at this point.
pub fn name_of(point: &StandbyPoint) -> &str {
    point.backup.as_ref().map_or("", |backup| &backup.name)
}

/// The age of a backup, in words.
pub fn age(ms: u64) -> String {
    human(Duration::from_secs(ms / 1000))
}

/// The backup that it is copying.
pub fn round(status: &StandbyStatus) -> Option<&StandbyPoint> {
    status.standby.as_ref()?.round.as_ref()
}

/// Whether it is further behind than its volume's policy explains.
pub fn is_late(status: &StandbyStatus) -> bool {
    status.behind_max_ms > 0 && status.behind_ms > status.behind_max_ms
}

/// What it is doing, or why it does not advance.
pub fn state(status: &StandbyStatus) -> (Mood, String) {
    let percent = (u128::from(status.done_bytes) * 100).checked_div(u128::from(status.total_bytes));
    let copying = if is_late(status) { Mood::Watch } else { Mood::Plain };
    match (round(status), percent) {
        _ if !status.trouble.is_empty() => (Mood::Bad, status.trouble.clone()),
        (Some(round), Some(percent)) => (copying, format!("copying {}, {percent} %", name_of(round))),
        (Some(round), None) => (copying, format!("copying {}", name_of(round))),
        (None, _) if status.fallback.as_ref().is_some_and(|point| point.is_final) => {
            (Mood::Good, "has a final backup".to_owned())
        }
        (None, _) if is_late(status) => (Mood::Watch, "late: no newer backup has arrived".to_owned()),
        (None, _) => (Mood::Good, "following".to_owned()),
    }
}
