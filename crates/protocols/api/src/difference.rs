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
            if let (Some(known), Some(next)) = (&mut self.roster, &mut next.roster) {
                keep_others(
                    &mut known.nodes,
                    &mut next.nodes,
                    &difference.nodes.into_iter().collect(),
                    |node| node.id,
                );
            }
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
            keep_others(&mut self.published, &mut next.published, &changed, |volume| volume.id);
            keep_others(&mut self.nodes, &mut next.nodes, &difference.nodes.into_iter().collect(), |node| {
                node.node
            });
        }
        *self = next;
    }
}

/// Moves the items of the volumes or nodes that have not changed to the next list.
fn keep_others<T>(known: &mut Vec<T>, next: &mut Vec<T>, changed: &BTreeSet<u64>, id: impl Fn(&T) -> u64) {
    next.extend(known.drain(..).filter(|item| !changed.contains(&id(item))));
    next.sort_by_key(id);
}
