//! Whether storage nodes have memory for more snapshots. Counting a node's snapshots visits all its volumes, so that is
//! done once in a round.

use crate::view::View;
use quoin_cluster::planner::capacity::snapshots_on;
use quoin_cluster::{State, Volume};
use quoin_types::NodeId;
use std::collections::BTreeMap;

/// How many snapshots all replicas on some nodes have together. Those that were deleted during the round still count.
#[derive(Debug, Default)]
pub(super) struct NodeMemory(BTreeMap<NodeId, u64>);

impl NodeMemory {
    /// A node that has no memory for another snapshot of this volume.
    pub(super) fn lacking(&mut self, View { state, live, .. }: View<'_>, volume: &Volume) -> Option<NodeId> {
        state.outline(volume).nodes.iter().copied().find(|id| {
            let report = state.nodes().get(id).and_then(|node| live.node_report(node));
            report.and_then(|report| report.replica_limit.as_ref()).is_some_and(|limit| {
                let has = *self.0.entry(*id).or_insert_with(|| snapshots_on(state, *id));
                has + state.replicas_of(volume.id, *id).count() as u64 > limit.snapshots_max
            })
        })
    }

    /// Counts another snapshot of this volume.
    pub(super) fn take(&mut self, state: &State, volume: &Volume) {
        for id in &state.outline(volume).nodes {
            self.0.entry(*id).and_modify(|has| *has += state.replicas_of(volume.id, *id).count() as u64);
        }
    }
}
