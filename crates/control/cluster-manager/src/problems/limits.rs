//! Volumes that their limits hold back, and limits that are not enforced.

use super::{Problem, Rank};
use crate::view::{View, excluded::first_few};
use quoin_types::GatewayId;
use quoin_types::units::duration::human;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// One line for all volumes that are held back, and one for each gateway that is too old.
pub(super) fn find(view: &View<'_>) -> Vec<Problem> {
    let (mut held, mut ignored) = (Vec::new(), BTreeMap::<&GatewayId, Vec<String>>::new());
    for volume in view.state.volumes().values().filter(|volume| volume.settings.limits.any()) {
        if let Some(gateway) = view.ignoring_limits(volume) {
            ignored.entry(gateway).or_default().push(volume.name.clone());
        } else if let Some(report) = view.live.current_report(volume).filter(|report| report.at_limit) {
            held.push((Reverse(Duration::from_millis(report.held_back_ms)), &volume.name));
        }
    }
    held.sort_unstable();
    let held: Vec<String> = held
        .into_iter()
        .map(|(Reverse(time), name)| format!("{name} (for {} so far)", human(time)))
        .collect();
    let too_old = |(gateway, names): (&GatewayId, Vec<String>)| {
        format!("gateway {gateway} is too old to enforce the limits of {}: upgrade it", first_few(&names))
    };
    let held = (!held.is_empty()).then(|| format!("limits hold back the clients of {}", first_few(&held)));
    ignored.into_iter().map(too_old).chain(held).map(|text| (Rank::Notable, text.into())).collect()
}
