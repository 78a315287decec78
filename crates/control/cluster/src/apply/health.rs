//! What leaders conclude about storage nodes.

use crate::command::Outcome;
use crate::health::{Cause, ClusterTime, HealthChange};
use crate::node::Node;
use crate::state::State;

/// Records a leader's conclusions. One is ignored if the node has started again since the leader looked, or if its
/// health has changed in the state. So an entry that was delayed cannot mark a new start as unreachable, and one that
/// was proposed twice cannot restart an absence.
pub(super) fn change(state: &mut State, at: ClusterTime, changes: &[HealthChange]) -> Outcome {
    // Each leader counts from the last time on record, so its time is never lower. An older leader's entry may have a
    // lower one.
    state.time = state.time.max(at);
    for change in changes {
        let node = state.nodes.get_mut(&change.node);
        let as_seen = |node: &&mut Node| {
            let start = (node.disk, node.start_count);
            start == (change.disk, change.start_count) && node.health.cause() == change.known
        };
        if let Some(node) = node.filter(as_seen) {
            let name = node.name.clone();
            let (kind, what) = match change.absent {
                None => ("node_back", "is back"),
                Some(Cause::Silent) => ("node_silent", "no longer reports"),
                Some(Cause::Left) => ("node_stopped", "was stopped"),
            };
            match change.absent {
                None => node.come_back(state.time),
                Some(cause) => node.go(cause, state.time),
            }
            state.record(kind, &name, format!("storage node {name} {what}"));
        }
    }
    Outcome::Done
}
