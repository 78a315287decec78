//! What replicas contain, for a salvage. The state does not know that, and a gateway may be missing or unable to attach.
//! So the answers to heartbeats ask the storage nodes, and their next heartbeats tell.

use super::Live;
use quoin_api::v1::ReplicaContents;
use quoin_cluster::Replica;
use quoin_types::{Moment, NodeId, ReplicaId};
use std::collections::BTreeMap;

/// For how many heartbeats a node is asked about a replica.
const ASKED_FOR: u32 = 10;

/// The replicas that each node is asked about.
pub(super) type Inspections = BTreeMap<NodeId, BTreeMap<ReplicaId, Inspection>>;

#[derive(Debug)]
pub(super) struct Inspection {
    until: Moment,
    /// From the node's last heartbeat.
    contents: Option<ReplicaContents>,
}

impl Live {
    /// Has a replica's node asked about it, for a while from now.
    pub(crate) fn inspect(&mut self, replica: &Replica, now: Moment) {
        let of_node = self.inspections.entry(replica.node).or_default();
        let known = of_node.remove(&replica.id).filter(|known| now < known.until);
        let (until, contents) = (now + self.interval * ASKED_FOR, known.and_then(|known| known.contents));
        of_node.insert(replica.id, Inspection { until, contents });
    }

    /// Takes what a node's heartbeat tells, and returns the replicas that it is asked about next.
    pub(crate) fn inspected(&mut self, node: NodeId, told: &[ReplicaContents], now: Moment) -> Vec<u64> {
        let Some(asked) = self.inspections.get_mut(&node) else { return Vec::new() };
        asked.retain(|_, inspection| now < inspection.until);
        asked.values_mut().for_each(|inspection| inspection.contents = None);
        for contents in told {
            if let Some(inspection) = asked.get_mut(&ReplicaId(contents.replica)) {
                inspection.contents = Some(contents.clone());
            }
        }
        asked.keys().map(|id| id.0).collect()
    }

    /// What a replica contains, if its node has just told.
    pub(crate) fn contents(&self, replica: &Replica, now: Moment) -> Option<&ReplicaContents> {
        let inspection = self.inspections.get(&replica.node)?.get(&replica.id)?;
        inspection.contents.as_ref().filter(|_| now < inspection.until)
    }
}
