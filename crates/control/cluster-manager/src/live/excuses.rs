//! Maintenance that this leader has proposed, and that the state does not have yet. Without it, two requests at once
//! would both find that no other machine is in maintenance. The next leader applies all proposals before it decides.

use super::Live;
use quoin_types::{Moment, NodeId};
use std::collections::BTreeSet;

impl Live {
    /// Must be called before maintenance is proposed. If the outcome is never heard, it counts until its end.
    pub(crate) fn excusing(&mut self, nodes: &BTreeSet<NodeId>, until: Moment) {
        self.excusing.extend(nodes.iter().map(|node| (*node, until)));
    }

    /// The proposal for these nodes was carried out or refused.
    pub(crate) fn excused(&mut self, nodes: &BTreeSet<NodeId>) {
        self.excusing.retain(|node, _| !nodes.contains(node));
    }

    pub(crate) fn being_excused(&self, now: Moment) -> impl Iterator<Item = NodeId> {
        self.excusing.iter().filter(move |(_, until)| now < **until).map(|(node, _)| *node)
    }
}
