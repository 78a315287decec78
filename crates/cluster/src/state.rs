//! Everything that the cluster managers store permanently.

use crate::codec;
use crate::command::{Outcome, RequestId};
use crate::events::Events;
use crate::health::ClusterTime;
use crate::index::Index;
use crate::managers::{Format, Manager};
use crate::node::Node;
use crate::recovery::Recovery;
use crate::requests::AnsweredRequests;
use crate::segment::{Reason, Replica, ReplicaState, Segment};
use crate::volume::{Volume, VolumeStage};
use prost::Message as _;
use quoin_types::{
    ClusterId, DiskId, GatewayId, Generation, HistoryId, NodeId, ReplicaId, SegmentId, SnapshotId, VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The last id given out of each kind. The next one is higher by one, and none is reused.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    /// The last volume id.
    pub volume: u64,
    /// The last replica id.
    pub replica: u64,
    /// The last node id.
    pub node: u64,
    /// The last snapshot id.
    pub snapshot: u64,
    /// The last member id of a cluster manager.
    pub manager: u64,
}

/// The replicated state of the cluster managers. Only [`crate::apply`] and [`State::recover`] change it.
///
/// Two states are equal if their snapshots are: the index that is derived from them does not count.
#[derive(Clone, Default, Debug)]
pub struct State {
    pub(crate) format: Format,
    pub(crate) revision: u64,
    pub(crate) history: Option<HistoryId>,
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) counters: Counters,
    pub(crate) time: ClusterTime,
    pub(crate) managers: BTreeMap<u64, Manager>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) volumes: BTreeMap<VolumeId, Volume>,
    pub(crate) retired_disks: BTreeMap<DiskId, NodeId>,
    pub(crate) recoveries: Vec<Recovery>,
    pub(crate) answered: AnsweredRequests,
    pub(crate) events: Events,
    pub(crate) quotas: BTreeMap<String, u64>,
    pub(crate) overcommit_percent: Option<u32>,
    pub(crate) index: Index,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.encode() == other.encode()
    }
}

impl State {
    /// Rises with every command that is carried out.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The cluster's id, once its first leader has chosen it.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// The cluster managers, by member id.
    pub fn managers(&self) -> &BTreeMap<u64, Manager> {
        &self.managers
    }

    /// The format of this state's snapshots. What a later format adds must stay out of the log until every member knows
    /// that format: older members would diverge or stop.
    pub fn format(&self) -> u32 {
        self.format as u32
    }

    /// The history that this state belongs to; `None` before format 5.
    pub fn history(&self) -> Option<HistoryId> {
        self.history
    }

    /// The storage nodes.
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    /// The volumes, including tombstones.
    pub fn volumes(&self) -> &BTreeMap<VolumeId, Volume> {
        &self.volumes
    }

    /// The last ids given out.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The most bytes that volumes may have together, by the beginning of their names.
    pub fn quotas(&self) -> &BTreeMap<String, u64> {
        &self.quotas
    }

    /// The most that all copies may take together, in percent of the size of all disks.
    pub fn overcommit_percent(&self) -> Option<u32> {
        self.overcommit_percent
    }

    /// The last cluster time on record.
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// The volume with this name. Tombstones are not found.
    pub fn volume_named(&self, name: &str) -> Option<&Volume> {
        self.index.names.get(name).and_then(|id| self.volumes.get(id))
    }

    /// The storage node with this name.
    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.nodes.values().find(|node| node.name == name)
    }

    /// The storage node that has this disk.
    pub fn node_of_disk(&self, disk: DiskId) -> Option<&Node> {
        self.nodes.values().find(|node| node.disk == disk)
    }

    /// The replicas that belong on a node, in the order of their volumes and segments.
    pub fn replicas_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&Volume, SegmentId, Generation, &Replica)> {
        let segments = self.index.by_node.get(&node).map(|on_node| &on_node.segments);
        segments.into_iter().flatten().flat_map(move |id| {
            let volume = self.volumes.get(&id.volume);
            let segment = volume.and_then(|volume| volume.segments.get(id.index as usize));
            volume.zip(segment).into_iter().flat_map(move |(volume, segment)| {
                let here = segment.replicas.iter().filter(move |replica| replica.node == node);
                here.map(move |replica| (volume, *id, segment.generation, replica))
            })
        })
    }

    /// How many segments have replicas on a node.
    pub fn replica_count_on(&self, node: NodeId) -> usize {
        self.index.by_node.get(&node).map_or(0, |on_node| on_node.segments.len())
    }

    /// The replicas on a node that are needed there: they vote, and clients may have written to them.
    pub fn needed_on(&self, node: NodeId) -> impl Iterator<Item = (SegmentId, &Segment, &Replica)> {
        // They come volume by volume, and a look at the stage is a look at all segments.
        let mut last = None;
        let here = self.replicas_on(node).filter(move |(volume, ..)| match last {
            Some((id, is_ready)) if id == volume.id => is_ready,
            _ => {
                let is_ready = volume.stage() == VolumeStage::Ready;
                last = Some((volume.id, is_ready));
                is_ready
            }
        });
        here.filter_map(|(volume, id, _, replica)| {
            let segment = volume.served_segments().get(id.index as usize)?;
            let votes = segment.role(replica).is_some_and(|role| role.votes());
            votes.then_some((id, segment, replica))
        })
    }

    /// Whether a replica's node is online, with the disk that the replica is on.
    pub fn is_there(&self, replica: &Replica) -> bool {
        let node = self.nodes.get(&replica.node);
        node.is_some_and(|node| node.health.is_online() && node.disk == replica.disk)
    }

    /// Which of a disk's replicas can be dropped: their ids were given out, and the state does not have them on this
    /// disk. Ids that were not given out yet, or may come from managers whose state was lost, are left out: those
    /// replicas may be needed.
    pub fn unwanted_on(&self, node: NodeId, disk: DiskId, ids: &[ReplicaId]) -> Vec<ReplicaId> {
        let on_disk = self.replicas_on(node).filter(|(.., replica)| replica.disk == disk);
        let wanted: BTreeSet<ReplicaId> = on_disk.map(|(.., replica)| replica.id).collect();
        let was_given = |id: &ReplicaId| id.0 <= self.counters.replica && !self.may_be_lost(*id);
        ids.iter().copied().filter(|id| was_given(id) && !wanted.contains(id)).collect()
    }

    /// The volumes attached to a gateway.
    pub fn volumes_attached_to(&self, gateway: &GatewayId) -> impl Iterator<Item = &Volume> {
        let volumes = self.index.by_gateway.get(gateway).map(|at| &at.volumes);
        volumes.into_iter().flatten().filter_map(|id| self.volumes.get(id))
    }

    /// The volumes that a leader has to look after: they have a change, a snapshot or a steward, need one, or may
    /// shrink.
    pub fn tended_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.index.tended.iter().filter_map(|id| self.volumes.get(id))
    }

    /// The outcome of a request that was carried out recently. A repeated request gets this answer, whatever has
    /// changed since.
    pub fn answer_to(&self, request: RequestId) -> Option<Outcome> {
        self.answered.get(request)
    }

    /// The revision at which a node's replicas last changed. A watcher that has seen it need not look again.
    pub fn node_revision(&self, node: NodeId) -> u64 {
        self.index.by_node.get(&node).map_or(self.index.built, |on_node| on_node.revision)
    }

    /// The revision at which something last changed for a gateway: its volumes, or the addresses of their nodes.
    pub fn gateway_revision(&self, gateway: &GatewayId) -> u64 {
        self.index.by_gateway.get(gateway).map_or(self.index.built, |at| at.revision)
    }

    /// Encodes the state as a snapshot. The same state always gives the same bytes.
    pub fn encode(&self) -> Vec<u8> {
        codec::state::to_message(self).encode_to_vec()
    }

    /// Decodes a snapshot.
    pub fn decode(bytes: &[u8]) -> Result<Self, codec::CodecError> {
        codec::state::from_bytes(bytes)
    }

    pub(crate) fn next_volume(&mut self) -> VolumeId {
        self.counters.volume += 1;
        VolumeId(self.counters.volume)
    }

    /// A replica that its node has yet to create.
    pub(crate) fn new_replica(&mut self, node: NodeId, disk: DiskId, reason: Reason) -> Replica {
        self.counters.replica += 1;
        let reason = if self.format < Format::V5 { Reason::Unknown } else { reason };
        Replica { id: ReplicaId(self.counters.replica), node, disk, state: ReplicaState::Creating, reason }
    }

    pub(crate) fn next_snapshot(&mut self) -> SnapshotId {
        self.counters.snapshot += 1;
        SnapshotId(self.counters.snapshot)
    }

    pub(crate) fn next_node(&mut self) -> NodeId {
        self.counters.node += 1;
        NodeId(self.counters.node)
    }
}
