//! Volumes that their limits hold back.

use super::{Problem, Rank};
use crate::view::{View, excluded::first_few};
use quoin_types::units::duration::human;
use std::cmp::Reverse;
use std::time::Duration;

/// One line for all volumes that are held back.
pub(super) fn find(view: &View<'_>) -> Option<Problem> {
    let mut held = Vec::new();
    for volume in view.state.volumes().values().filter(|volume| volume.settings.limits.any()) {
        if let Some(report) = view.live.current_report(volume).filter(|report| report.at_limit) {
            held.push((Reverse(Duration::from_millis(report.held_back_ms)), &volume.name));
        }
    }
    held.sort_unstable();
    let held: Vec<String> = held
        .into_iter()
        .map(|(Reverse(time), name)| format!("{name} (for {} so far)", human(time)))
        .collect();
    let text = || format!("limits hold back the clients of {}", first_few(&held));
    (!held.is_empty()).then(|| (Rank::Notable, text().into()))
}
