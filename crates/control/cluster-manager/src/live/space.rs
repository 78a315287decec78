//! What volumes and their snapshots take of the storage nodes' disks. The figures change with every write, so they are
//! only in the leader's memory. A node sends those of a volume when they have changed, or when this leader may lack them.

use super::Live;
use quoin_api::v1::{NodeHeartbeatRequest, SnapshotSpace, VolumeSpace};
use quoin_cluster::{Node, State, Volume};
use quoin_types::{DiskId, NodeId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The figures of one disk. They stay while its node is away, because its copies cannot change meanwhile.
#[derive(Debug)]
pub(super) struct DiskSpace {
    disk: DiskId,
    /// The start that reports, and the first and last of its heartbeats that have arrived without a gap.
    start_count: u64,
    first: u64,
    last: u64,
    volumes: BTreeMap<VolumeId, VolumeSpace>,
}

impl Live {
    /// Takes the figures in a heartbeat of a node's current start. Returns the reply's `space_since`.
    pub(crate) fn record_space(
        &mut self,
        state: &State,
        node: &Node,
        heartbeat: &NodeHeartbeatRequest,
    ) -> u64 {
        let (disk, start_count, number) = (node.disk, node.start_count, heartbeat.number);
        if number == 0 {
            // An older node, or an older manager on the way, knows nothing of this.
            self.space.remove(&node.id);
            return 0;
        }
        let new = |volumes| DiskSpace { disk, start_count, first: number, last: number - 1, volumes };
        let known = self.space.entry(node.id).or_insert_with(|| new(BTreeMap::new()));
        if known.disk != disk {
            *known = new(BTreeMap::new());
        } else if known.start_count != start_count || number - 1 > known.last {
            *known = new(std::mem::take(&mut known.volumes));
        }
        if number > known.last {
            known.last = number;
            known.volumes.extend(heartbeat.space.iter().map(|(id, space)| (VolumeId(*id), space.clone())));
        }
        // Nodes say nothing of volumes that they no longer have. Those are removed when they have become many.
        if known.volumes.len() > 2 * state.replica_count_on(node.id) {
            known.volumes.retain(|volume, _| state.replicas_of(*volume, node.id).next().is_some());
        }
        known.first
    }

    /// How much of a snapshot's data on a node has been overwritten or trimmed since, at most; `None` unless the node
    /// has said.
    pub(crate) fn changed_since(
        &self,
        state: &State,
        node: NodeId,
        volume: VolumeId,
        snapshot: SnapshotId,
    ) -> Option<u64> {
        let disk = state.nodes().get(&node)?.disk;
        let part = self.space.get(&node).filter(|known| known.disk == disk)?.volumes.get(&volume)?;
        Some(part.snapshots.iter().find(|known| known.id == snapshot.0)?.changed_bytes)
    }

    /// What all copies of a volume take together; `None` unless each of their nodes has said.
    pub(crate) fn space_of(&self, state: &State, volume: &Volume) -> Option<VolumeSpace> {
        let outline = state.outline(volume);
        let learners = outline.learners.iter().map(|(_, node)| node);
        let nodes: BTreeSet<NodeId> = outline.nodes.iter().chain(learners).copied().collect();
        let mut snapshots: BTreeMap<u64, Option<SnapshotSpace>> =
            volume.snapshots.iter().map(|snapshot| (snapshot.id.0, None)).collect();
        let mut all = VolumeSpace::default();
        for node in &nodes {
            let disk = state.nodes().get(node)?.disk;
            let part = self.space.get(node).filter(|known| known.disk == disk)?.volumes.get(&volume.id)?;
            all.used_bytes = all.used_bytes.saturating_add(part.used_bytes);
            all.snapshot_bytes = all.snapshot_bytes.saturating_add(part.snapshot_bytes);
            for snapshot in &part.snapshots {
                let Some(sum) = snapshots.get_mut(&snapshot.id) else { continue };
                let sum = sum.get_or_insert(SnapshotSpace { id: snapshot.id, ..SnapshotSpace::default() });
                sum.freed_bytes = sum.freed_bytes.saturating_add(snapshot.freed_bytes);
                sum.changed_bytes = sum.changed_bytes.saturating_add(snapshot.changed_bytes);
            }
        }
        (!nodes.is_empty())
            .then(|| VolumeSpace { snapshots: snapshots.into_values().flatten().collect(), ..all })
    }
}
