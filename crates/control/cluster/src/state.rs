//! Everything that the cluster managers store permanently.

use crate::backups::Backups;
use crate::codec;
use crate::commands::{Outcome, RequestId};
use crate::events::Events;
use crate::format::{Feature, Format};
use crate::health::ClusterTime;
use crate::hosts::{Host, Process};
use crate::index::{Index, Part};
use crate::managers::Manager;
use crate::naming::Naming;
use crate::node::Node;
use crate::outline::Outline;
use crate::policy::Policy;
use crate::recovery::{Adoption, Recovery};
use crate::refusal::Refusal;
use crate::requests::AnsweredRequests;
use crate::security::Security;
use crate::segment::{Reason, Replica, ReplicaState, Segment};
use crate::volume::{Volume, VolumeStage};
use prost::Message as _;
use quoin_types::random::Random;
use quoin_types::{
    ClusterId, DiskId, GatewayId, Generation, HistoryId, InstanceId, NodeId, ReplicaId, SegmentId,
    SnapshotId, VolumeId,
};
use std::cmp::Reverse;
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

/// The replicated state of the cluster managers. Only [`crate::apply()`] and a [recovery](State::recover) change it.
///
/// Two states are equal if their snapshots are: the index that is derived from them does not count.
#[derive(Clone, Default, Debug)]
pub struct State {
    pub(crate) format: Format,
    pub(crate) revision: u64,
    pub(crate) history: Option<HistoryId>,
    pub(crate) cluster_id: Option<ClusterId>,
    /// Empty until somebody chooses one.
    pub(crate) name: String,
    pub(crate) naming: Naming,
    pub(crate) counters: Counters,
    pub(crate) time: ClusterTime,
    pub(crate) elapsed_ms: u64,
    pub(crate) managers: BTreeMap<u64, Manager>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) hosts: BTreeMap<Process, Host>,
    pub(crate) stranded: BTreeMap<GatewayId, Vec<VolumeId>>,
    /// By address, when the maintenance of managers ends whose machines have no storage nodes.
    pub(crate) manager_maintenance: BTreeMap<String, ClusterTime>,
    /// The owners of those that have one.
    pub(crate) manager_maintenance_owners: BTreeMap<String, String>,
    pub(crate) volumes: BTreeMap<VolumeId, Volume>,
    pub(crate) retired_disks: BTreeMap<DiskId, NodeId>,
    pub(crate) recoveries: Vec<Recovery>,
    pub(crate) adoption: Option<Adoption>,
    pub(crate) answered: AnsweredRequests,
    pub(crate) events: Events,
    pub(crate) quotas: BTreeMap<String, u64>,
    pub(crate) overcommit_percent: Option<u32>,
    pub(crate) has_snapshot_reserve: bool,
    pub(crate) policies: BTreeMap<String, Policy>,
    /// By policy, the last run that somebody has asked for.
    pub(crate) requested_runs: BTreeMap<String, quoin_api::v1::PolicyRun>,
    pub(crate) are_alerts_dismissed: bool,
    pub(crate) backups: Backups,
    pub(crate) security: Security,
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

    /// The policies, by name.
    pub fn policies(&self) -> &BTreeMap<String, Policy> {
        &self.policies
    }

    /// The last cluster time on record.
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// The last elapsed time on record; `None` until all managers know it.
    ///
    /// Like cluster time, it ignores wall clocks, and leaves out the time without a leader. But it also counts the pauses
    /// of a leader, and every command records it.
    pub fn elapsed_ms(&self) -> Option<u64> {
        self.supports(Feature::ElapsedTime).then_some(self.elapsed_ms)
    }

    /// The volume with this name. Tombstones are not found.
    pub fn volume_named(&self, name: &str) -> Option<&Volume> {
        self.index.names.get(name).and_then(|id| self.volumes.get(id))
    }

    /// Like [`State::volume_named`], for a volume that must exist.
    pub fn volume_called(&self, name: &str) -> Result<&Volume, Refusal> {
        self.volume_named(name).ok_or_else(|| Refusal::VolumeUnknown(name.to_owned()))
    }

    /// The volume with this id, unless it is deleted.
    pub fn living(&self, id: VolumeId) -> Result<&Volume, Refusal> {
        self.volumes.get(&id).filter(|volume| !volume.deleting).ok_or(Refusal::VolumeGone(id))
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
        self.replicas_in(node, self.parts_on(node))
    }

    /// The replicas of one volume that belong on a node.
    pub fn replicas_of(
        &self,
        volume: VolumeId,
        node: NodeId,
    ) -> impl Iterator<Item = (&Volume, SegmentId, Generation, &Replica)> {
        self.replicas_in(
            node,
            self.index.by_node.get(&node).and_then(|on_node| on_node.parts.get_key_value(&volume)),
        )
    }

    /// The volumes with replicas on a node, in order, each with the revision of the last change that concerned the node.
    pub fn volumes_on(&self, node: NodeId) -> impl Iterator<Item = (VolumeId, u64)> {
        self.parts_on(node).map(|(id, part)| (*id, part.revision))
    }

    pub(crate) fn parts_on(&self, node: NodeId) -> impl Iterator<Item = (&VolumeId, &Part)> {
        self.index.by_node.get(&node).into_iter().flat_map(|on_node| &on_node.parts)
    }

    pub(crate) fn replicas_in<'a>(
        &'a self,
        node: NodeId,
        parts: impl IntoIterator<Item = (&'a VolumeId, &'a Part)>,
    ) -> impl Iterator<Item = (&'a Volume, SegmentId, Generation, &'a Replica)> {
        parts.into_iter().flat_map(move |(id, part)| {
            let volume = &self.volumes[id];
            (part.first..=part.last).flat_map(move |index| {
                let (id, segment) = (SegmentId { volume: *id, index }, &volume.segments[index as usize]);
                let here = segment.replicas.iter().filter(move |replica| replica.node == node);
                here.map(move |replica| (volume, id, segment.generation, replica))
            })
        })
    }

    /// How many segments have replicas on a node.
    pub fn replica_count_on(&self, node: NodeId) -> usize {
        self.index.by_node.get(&node).map_or(0, |on_node| on_node.segments)
    }

    /// How many replicas are [needed](State::needed_on) on a node.
    pub fn needed_count_on(&self, node: NodeId) -> usize {
        self.index.by_node.get(&node).map_or(0, |on_node| on_node.needed)
    }

    /// The replicas on a node that are needed there: they vote, and clients may have written to them.
    pub fn needed_on(&self, node: NodeId) -> impl Iterator<Item = (SegmentId, &Segment, &Replica)> {
        self.needed_in(node, self.parts_on(node))
    }

    /// Like [`State::needed_on`], but each `turn` begins with another volume. For those who take only the first ones.
    pub(crate) fn needed_in_turn(
        &self,
        node: NodeId,
        turn: u64,
    ) -> impl Iterator<Item = (SegmentId, &Segment, &Replica)> {
        let mut parts: Vec<_> = self.parts_on(node).filter(|(_, part)| part.needed > 0).collect();
        let first = Random::new(turn ^ node.0 << 32).index(parts.len().max(1));
        parts.rotate_left(first);
        self.needed_in(node, parts)
    }

    fn needed_in<'a>(
        &'a self,
        node: NodeId,
        parts: impl IntoIterator<Item = (&'a VolumeId, &'a Part)>,
    ) -> impl Iterator<Item = (SegmentId, &'a Segment, &'a Replica)> {
        // They come volume by volume, and finding a volume's stage visits all its segments.
        let mut last = None;
        let here = self.replicas_in(node, parts).filter(move |(volume, ..)| match last {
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

    /// Whether a replica was on a disk that its node has replaced. It keeps its vote, which it never casts, until a new
    /// copy has taken its place.
    pub fn is_wiped(&self, replica: &Replica) -> bool {
        self.nodes.get(&replica.node).is_some_and(|node| node.disk != replica.disk)
    }

    /// Which of a disk's replicas can be dropped: their ids were given out, and the state does not have them on this
    /// disk. Ids that were not given out yet, or may come from managers whose state was lost, are left out: those
    /// replicas may be needed.
    pub fn unwanted_on(&self, node: NodeId, disk: DiskId, ids: &[ReplicaId]) -> Vec<ReplicaId> {
        let was_given = |id: &ReplicaId| id.0 <= self.counters.replica && !self.may_be_lost(*id);
        let mut unwanted: BTreeSet<ReplicaId> = ids.iter().copied().filter(was_given).collect();
        // Nodes report what they have just created, so the search usually ends with the parts that changed last.
        let mut parts: Vec<_> = self.parts_on(node).collect();
        parts.sort_unstable_by_key(|(_, part)| Reverse(part.revision));
        let mut wanted = self.replicas_in(node, parts).filter(|(.., replica)| replica.disk == disk);
        while !unwanted.is_empty()
            && let Some((.., replica)) = wanted.next()
        {
            unwanted.remove(&replica.id);
        }
        unwanted.into_iter().collect()
    }

    /// The volumes attached to a gateway.
    pub fn volumes_attached_to(&self, gateway: &GatewayId) -> impl Iterator<Item = &Volume> {
        let volumes = self.index.by_gateway.get(gateway).map(|at| &at.volumes);
        volumes.into_iter().flatten().filter_map(|id| self.volumes.get(id))
    }

    /// The volumes attached to a gateway, and the shared ones that are published to it, in order.
    pub fn volumes_watched_by(&self, gateway: &GatewayId) -> impl Iterator<Item = &Volume> {
        let volumes = self.index.by_gateway.get(gateway).map(|at| at.volumes.union(&at.shared));
        volumes.into_iter().flatten().filter_map(|id| self.volumes.get(id))
    }

    /// The processes that have attachments, each with its gateway.
    pub fn attached_processes(&self) -> impl Iterator<Item = (&GatewayId, InstanceId)> {
        let gateways = self.index.by_gateway.iter();
        gateways.flat_map(|(gateway, at)| at.processes.keys().map(move |process| (gateway, *process)))
    }

    /// The gateways that have attached or published volumes, or stranded clients.
    pub fn gateways(&self) -> BTreeSet<&GatewayId> {
        let attached = self.attached_processes().map(|(gateway, _)| gateway);
        attached.chain(self.index.published.keys()).chain(self.stranded.keys()).collect()
    }

    /// How many volumes are attached to a gateway.
    pub fn attached_count(&self, gateway: &GatewayId) -> usize {
        self.index.by_gateway.get(gateway).map_or(0, |at| at.volumes.len())
    }

    /// All volumes with their outlines, including tombstones.
    pub fn outlines(&self) -> impl Iterator<Item = (&Volume, &Outline)> {
        self.volumes.values().zip(self.index.outlines.values())
    }

    /// The outline of one of this state's volumes.
    pub fn outline(&self, volume: &Volume) -> &Outline {
        &self.index.outlines[&volume.id]
    }

    /// The volumes whose voters are being changed.
    pub fn changing_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.tended_volumes().filter(|volume| self.outline(volume).is_changing)
    }

    /// The volumes that may continue with one of two copies, and have one on an absent node.
    pub fn volumes_to_shrink(&self) -> impl Iterator<Item = &Volume> {
        let shrinkable = &self.index.shrinkable;
        let absent = self.nodes.values().filter(|node| !node.health.is_online() && !shrinkable.is_empty());
        let parts = absent.flat_map(|node| self.parts_on(node.id));
        parts.filter(|(id, part)| part.needed > 0 && shrinkable.contains(id)).map(|(id, _)| &self.volumes[id])
    }

    /// The volumes that a leader has to look after: they have a change, a snapshot or a steward, need one, or lack a
    /// copy.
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

    /// The revision at which a node or disk last came or went, or labels, modes, quotas or policies changed.
    pub fn roster_revision(&self) -> u64 {
        self.index.roster
    }

    /// The nodes whose addresses or entries in the roster have changed after a revision, including removed ones.
    pub fn nodes_changed_after(&self, revision: u64) -> impl Iterator<Item = NodeId> {
        self.index.entries.iter().filter(move |(_, at)| **at > revision).map(|(node, _)| *node)
    }

    /// The revision at which a node's address or entry in the roster last changed.
    pub fn entry_revision(&self, node: NodeId) -> u64 {
        self.index.entries.get(&node).copied().unwrap_or(self.index.built)
    }

    /// The revision of the snapshot that this state began with. It is not known what changed before that.
    pub fn first_revision(&self) -> u64 {
        self.index.built
    }

    /// The deleted volumes that still have replicas.
    pub fn deleted_volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.index.deleted.iter().copied()
    }

    /// The revision at which something last changed for a gateway: its volumes, or the addresses of their nodes.
    pub fn gateway_revision(&self, gateway: &GatewayId) -> u64 {
        let at_most = self.index.built.max(self.index.gateways_forgotten);
        self.index.by_gateway.get(gateway).map_or(at_most, |at| at.revision)
    }

    /// Encodes the state as a snapshot. The same state always gives the same bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.encode_head();
        self.recorded().for_each(|volume| bytes.extend(volume.encode()));
        bytes
    }

    /// The beginning of a snapshot. The [records](Volume::encode) of the volumes follow, so that each can be stored by
    /// itself.
    pub fn encode_head(&self) -> Vec<u8> {
        codec::state::to_message(self).encode_to_vec()
    }

    /// The volumes that have records. In format 4, all are in the head instead.
    pub fn recorded(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values().filter(|_| self.supports(Feature::VolumeRecords))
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
        let reason = if self.supports(Feature::Events) { reason } else { Reason::Unknown };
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
