//! Tells the cluster managers what replicas contain, so that a salvage can choose the best one (rule D2), and
//! recovered managers can adopt them (rule C10).

use super::Node;
use crate::inventory;
use quoin_api::v1::{FoundReplica, ReplicaContents};
use quoin_types::ReplicaId;

impl Node {
    /// What these replicas contain, one answer for each.
    pub fn contents_of(&self, ids: &[u64]) -> Vec<ReplicaContents> {
        let contents = |id: ReplicaId| {
            let replica = self.replicas.get(&id)?;
            let point = replica.state();
            // Those beyond the point are deleted when an epoch starts from it (rule A3).
            let snapshots = self.snapshots_of(id).into_iter().filter(|snapshot| snapshot.seq <= point.seq);
            Some(ReplicaContents {
                replica: id.0,
                exists: true,
                epoch: point.epoch.0,
                seq: point.seq.0,
                mixed: replica.meta().mixed.is_some(),
                shaken: replica.meta().shaken,
                snapshots: snapshots.map(|snapshot| snapshot.id.0).collect(),
            })
        };
        let missing = |replica| ReplicaContents { replica, ..ReplicaContents::default() };
        ids.iter().map(|id| contents(ReplicaId(*id)).unwrap_or_else(|| missing(*id))).collect()
    }

    /// All replicas, as an inventory lists them.
    pub fn found_replicas(&self) -> Vec<FoundReplica> {
        let found = |(id, stored): (ReplicaId, quoin_store::ReplicaView<'_>)| {
            let replica = self.replicas.get(&id)?;
            let snapshots = self.snapshots_of(id).into_iter().map(|snapshot| snapshot.id);
            Some(inventory::describe(id, replica.meta(), replica.state(), stored.segment_bytes, snapshots))
        };
        self.engine.replicas().filter_map(found).collect()
    }
}
