//! The encrypted volumes whose keys no gateway has.

use super::{Finding, Rank, Subject};
use crate::view::View;
use quoin_cluster::Volume;
use std::collections::BTreeMap;

/// Whether no gateway could open a volume. One that has it open continues.
pub(crate) fn lacks_key(view: &View<'_>, volume: &Volume) -> bool {
    volume.wrapped_keys().any(|key| view.live.key_refusal(key).is_some())
}

/// One finding for each key, because thousands of volumes may share it.
pub(super) fn find(view: &View<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    if !view.live.misses_keys() {
        return found;
    }
    let mut missing = BTreeMap::new();
    for volume in view.state.volumes().values().filter(|volume| view.state.is_wanted(volume)) {
        for key in volume.wrapped_keys() {
            if let Some(refusal) = view.live.key_refusal(key) {
                missing.entry(key.name()).or_insert((volume, refusal, 0_usize)).2 += 1;
            }
        }
    }
    for (key, (first, (gateway, error), count)) in missing {
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        // The console shows what is in backticks as a command.
        let error = error.replace('`', "'");
        let text = format!(
            "no gateway can use key {key}, so volume {}{others} cannot be opened: give the gateways your copy of it. \
             Gateway {gateway} says: {error}",
            first.name
        );
        found.push(Subject::Volume(first.id).has((Rank::Endangered, text.into())));
    }
    found
}
