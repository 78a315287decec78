//! What replicas contain, for a salvage. The state does not know that, and a gateway may be missing or unable to attach.
//! So the answers to heartbeats ask the storage nodes, and their next heartbeats answer.

use super::Live;
use quoin_api::v1::ReplicaContents;
use quoin_cluster::{ClusterTime, Replica};
use quoin_types::{NodeId, ReplicaId};
use std::collections::BTreeMap;

/// For how many heartbeats a node is asked about a replica.
const ASKED_FOR: u32 = 10;

/// The replicas that each node is asked about.
pub(super) type Inspections = BTreeMap<NodeId, BTreeMap<ReplicaId, Inspection>>;

#[derive(Debug)]
pub(super) struct Inspection {
    until: ClusterTime,
    /// From the node's last heartbeat.
    contents: Option<ReplicaContents>,
}

impl Live {
    /// Has a replica's node asked about it, for a while from now.
    pub(crate) fn inspect(&mut self, replica: &Replica) {
        let now = self.now();
        let of_node = self.inspections.entry(replica.node).or_default();
        let known = of_node.remove(&replica.id).filter(|known| now < known.until);
        let (until, contents) =
            (now.after(self.interval * ASKED_FOR), known.and_then(|known| known.contents));
        of_node.insert(replica.id, Inspection { until, contents });
    }

    /// Takes the contents in a node's heartbeat, and returns the replicas that it is asked about next.
    pub(crate) fn inspected(&mut self, node: NodeId, reported: &[ReplicaContents]) -> Vec<u64> {
        let now = self.now();
        let Some(wanted) = self.inspections.get_mut(&node) else { return Vec::new() };
        wanted.retain(|_, inspection| now < inspection.until);
        wanted.values_mut().for_each(|inspection| inspection.contents = None);
        for contents in reported {
            if let Some(inspection) = wanted.get_mut(&ReplicaId(contents.replica)) {
                inspection.contents = Some(contents.clone());
            }
        }
        wanted.keys().map(|id| id.0).collect()
    }

    /// What a replica contains, if its node has just reported that.
    pub(crate) fn contents(&self, replica: &Replica) -> Option<&ReplicaContents> {
        let inspection = self.inspections.get(&replica.node)?.get(&replica.id)?;
        inspection.contents.as_ref().filter(|_| self.now() < inspection.until)
    }
}
