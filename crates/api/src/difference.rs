//! Puts the messages of a watch stream together, so that the watcher always has the whole list.

use crate::v1::{GatewayView, ReplicaAssignments};
use std::collections::BTreeSet;

impl ReplicaAssignments {
    /// Brings the list up to date with the next message of its stream.
    pub fn update(&mut self, mut next: Self) {
        if let Some(difference) = next.difference.take() {
            let changed = difference.volumes.into_iter().collect();
            keep_others(&mut self.replicas, &mut next.replicas, &changed, |replica| replica.volume);
            keep_others(&mut self.volumes, &mut next.volumes, &changed, |volume| volume.id);
            next.roster = next.roster.or(self.roster.take());
        }
        *self = next;
    }
}

impl GatewayView {
    /// Brings the view up to date with the next message of its stream.
    pub fn update(&mut self, mut next: Self) {
        if let Some(difference) = next.difference.take() {
            let changed = difference.volumes.into_iter().collect();
            keep_others(&mut self.volumes, &mut next.volumes, &changed, |volume| volume.id);
        }
        *self = next;
    }
}

/// Moves the items of the volumes that have not changed to the next list.
fn keep_others<T>(
    known: &mut Vec<T>,
    next: &mut Vec<T>,
    changed: &BTreeSet<u64>,
    volume: impl Fn(&T) -> u64,
) {
    next.extend(known.drain(..).filter(|item| !changed.contains(&volume(item))));
    next.sort_by_key(volume);
}
