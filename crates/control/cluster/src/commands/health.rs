//! What leaders conclude about storage nodes.

use super::Outcome;
use crate::codec::codec;
use crate::health::{Cause, ClusterTime, HealthChange};
use crate::{Node, Refusal, State};
use quoin_api::v1;

/// Records which storage nodes are unreachable or online again. One command covers all nodes that a leader finds at
/// once, such as those behind a failed switch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeHealth {
    /// The leader's cluster time.
    pub at: ClusterTime,
    /// What the leader has concluded. Empty if only the time is to be recorded.
    pub changes: Vec<HealthChange>,
}

codec!(ChangeHealth <=> v1::ChangeHealthCommand { changes; at: cluster_time_ms });
codec!(HealthChange <=> v1::NodeHealthChange { node, disk, start_count, known; absent: health });

impl ChangeHealth {
    /// A conclusion is ignored if the node has started again since the leader looked, or if its
    /// health has changed in the state. So an entry that was delayed cannot mark a new start as unreachable, and one
    /// that was proposed twice cannot restart an absence.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { at, ref changes } = *self;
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
        Ok(Outcome::Done)
    }
}
