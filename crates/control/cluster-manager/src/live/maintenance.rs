//! Maintenance that this leader has proposed, and that the state does not have yet. Without this, two simultaneous
//! requests would both find that no other machine is in maintenance. The next leader applies all proposals before it
//! decides anything.

use super::Live;
use quoin_cluster::ClusterTime;
use quoin_types::NodeId;
use std::collections::BTreeSet;

impl Live {
    /// Must be called before maintenance is proposed. If the outcome never arrives, the maintenance counts until its end.
    pub(crate) fn proposing_maintenance(&mut self, nodes: &BTreeSet<NodeId>, until: ClusterTime) {
        self.proposed_maintenance.extend(nodes.iter().map(|node| (*node, until)));
    }

    /// The proposal for these nodes was carried out or refused.
    pub(crate) fn maintenance_decided(&mut self, nodes: &BTreeSet<NodeId>) {
        self.proposed_maintenance.retain(|node, _| !nodes.contains(node));
    }

    pub(crate) fn proposed_for_maintenance(&self) -> impl Iterator<Item = NodeId> {
        self.proposed_maintenance.iter().filter(|(_, until)| self.now() < **until).map(|(node, _)| *node)
    }
}
