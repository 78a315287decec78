//! What volumes and their snapshots take of the storage nodes' disks. The figures change with every write, so they are
//! only in the leader's memory. A node sends those of a volume when they have changed, or when this leader may lack them.
//!
//! Also what is left of the filesystems below the disks.

use super::Live;
use quoin_api::v1::{NodeHeartbeatRequest, SnapshotSpace, VolumeSpace};
use quoin_cluster::planner::filesystems::{Filesystems, shortfalls};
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
        let previous = number.saturating_sub(1);
        let new = |volumes| DiskSpace { disk, start_count, first: number, last: previous, volumes };
        let known = self.space.entry(node.id).or_insert_with(|| new(BTreeMap::new()));
        if known.disk != disk {
            *known = new(BTreeMap::new());
        } else if known.start_count != start_count || previous > known.last {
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
        let part = self.space_on(state, node, volume)?;
        Some(part.snapshots.iter().find(|known| known.id == snapshot.0)?.changed_bytes)
    }

    /// Divides the free space of a node's filesystem among the nodes on it. One that is away keeps its share.
    pub(super) fn share_filesystem(&mut self, node: NodeId) {
        let own = self.nodes.get(&node).and_then(|contact| contact.report.as_ref()?.filesystem.clone());
        let Some(own) = own else { return };
        let reports = self.nodes.values_mut().filter_map(|contact| contact.report.as_mut());
        let sharing: Vec<_> =
            reports.filter(|report| report.filesystem.as_ref().is_some_and(|it| it.id == own.id)).collect();
        let rooms: Vec<_> = sharing
            .iter()
            .filter_map(|report| Some((report.filesystem.as_ref()?, report.room_bytes())))
            .collect();
        for (bytes, report) in shortfalls(&rooms).into_iter().zip(sharing) {
            report.unbacked_bytes = bytes;
        }
    }

    /// What is left of the nodes' filesystems, for a plan to draw on.
    pub(crate) fn filesystem_room(&self) -> Filesystems {
        let reports = self.nodes.iter().filter_map(|(id, contact)| Some((*id, contact.report.as_ref()?)));
        let mut all = Filesystems::new(
            reports.filter_map(|(id, it)| Some((id, it.filesystem.as_ref()?, it.used_bytes))),
        );
        self.bin_bytes.iter().for_each(|(node, bytes)| all.release(*node, *bytes));
        all
    }

    /// What a volume takes of a node's disk, if the node has said.
    pub(crate) fn space_on(&self, state: &State, node: NodeId, volume: VolumeId) -> Option<&VolumeSpace> {
        let disk = state.nodes().get(&node)?.disk;
        self.space.get(&node).filter(|known| known.disk == disk)?.volumes.get(&volume)
    }

    pub(super) fn measure_bin(&mut self, state: &State) {
        let mut all = BTreeMap::<NodeId, u64>::new();
        for (volume, _) in state.bin().filter(|(volume, _)| state.is_expendable(volume)) {
            for node in &state.outline(volume).nodes {
                let sum = all.entry(*node).or_default();
                *sum =
                    sum.saturating_add(self.space_on(state, *node, volume.id).map_or(0, |it| it.used_bytes));
            }
        }
        self.bin_bytes = all;
    }

    /// What the bin takes of a node. Plans count it as free, because it goes before the disk is full (rule D4).
    pub(crate) fn bin_bytes(&self, node: NodeId) -> u64 {
        self.bin_bytes.get(&node).copied().unwrap_or(0)
    }

    pub(crate) fn set_growth(&mut self, bytes_per_day: BTreeMap<String, i64>) {
        self.growth = bytes_per_day;
    }

    /// By how many bytes a pool grows in a day.
    pub(crate) fn growth_of(&self, pool: &str) -> Option<i64> {
        self.growth.get(pool).copied()
    }

    /// Tells how many of some bytes fit on a node, if it has reported. Ask once for each node: what it takes is then
    /// missing for the others on its filesystem.
    pub(crate) fn fitting(&self, state: &State) -> impl FnMut(NodeId, u64) -> Option<u64> {
        let mut filesystems = self.filesystem_room();
        move |node, bytes| {
            let report = self.node_report(state.nodes().get(&node)?)?;
            let room = if report.filesystem_full { 0 } else { report.room_bytes() };
            Some(filesystems.take(node, bytes.min(room.saturating_add(self.bin_bytes(node)))))
        }
    }

    /// The mean size of a volume's copies on a node, or of all copies there if the node has not said that.
    pub(crate) fn mean_copy_bytes(&self, state: &State, volume: VolumeId, node: NodeId) -> Option<u64> {
        let node = state.nodes().get(&node)?;
        match self.space_on(state, node.id, volume) {
            Some(part) => part.used_bytes.checked_div(state.replicas_of(volume, node.id).count() as u64),
            None => self.node_report(node)?.used_bytes.checked_div(state.replica_count_on(node.id) as u64),
        }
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
            let part = self.space_on(state, *node, volume.id)?;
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
