//! How far away storage nodes are. Only the choice of a copy for a read depends on it.

use quoin_api::v1;
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// Where a storage node is, the nearest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Distance {
    /// On this machine.
    SameMachine,
    /// On another one that is not known to be in another zone.
    OtherMachine,
    /// In another zone. Clouds charge for that traffic.
    OtherZone,
}

/// What the cluster managers say about the storage nodes near this process.
#[derive(Clone, Default, Debug)]
pub struct Nearby {
    on_machine: BTreeSet<NodeId>,
    /// `None` if the zone is unknown.
    in_zone: Option<BTreeSet<NodeId>>,
}

impl Nearby {
    /// `is_local`: the connection itself shows that the node is on this machine, whatever the two are called.
    pub fn distance(&self, node: NodeId, is_local: bool) -> Distance {
        if is_local || self.on_machine.contains(&node) {
            Distance::SameMachine
        } else if self.in_zone.as_ref().is_none_or(|zone| zone.contains(&node)) || node.is_mover() {
            Distance::OtherMachine
        } else {
            Distance::OtherZone
        }
    }
}

impl From<&v1::Nearby> for Nearby {
    fn from(message: &v1::Nearby) -> Self {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Self {
            on_machine: nodes(&message.on_machine),
            in_zone: message.has_zone.then(|| nodes(&message.in_zone)),
        }
    }
}
