//! Indexes derived from the state, so that common queries cost only as much as their answer is long. Never stored: they
//! are rebuilt from a snapshot and kept up to date by [`State::change_volume`], which makes every change to a volume.

use crate::access::Access;
use crate::node::Node;
use crate::outline::Outline;
use crate::segment::{Replica, ReplicaState};
use crate::state::State;
use crate::volume::{Volume, VolumeStage};
use quoin_types::{GatewayId, InstanceId, NodeId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// For how many revisions a gateway stays in the index at least, after it has lost its last volume.
const IDLE_GATEWAY_REVISIONS: u64 = 1024;

/// What a node has of one volume.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Part {
    /// The first and the last segment with a replica here.
    pub(crate) first: u32,
    pub(crate) last: u32,
    /// How many segments have one.
    segments: u32,
    /// How many replicas are [needed](State::needed_on) here.
    pub(crate) needed: u32,
    /// Whether the node has to create or drop one.
    pub(crate) is_pending: bool,
    /// The state's revision when something last changed that the node has to know.
    pub(crate) revision: u64,
}

/// What one node has.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct OnNode {
    pub(crate) parts: BTreeMap<VolumeId, Part>,
    /// The sums over all parts.
    pub(crate) segments: usize,
    pub(crate) needed: usize,
    /// The state's revision when a part last changed.
    pub(crate) revision: u64,
}

impl OnNode {
    fn set(&mut self, volume: VolumeId, part: Option<Part>, revision: u64) {
        let former = match part {
            Some(part) => self.parts.insert(volume, Part { revision, ..part }),
            None => self.parts.remove(&volume),
        };
        let (former, part) = (former.unwrap_or_default(), part.unwrap_or_default());
        self.segments = self.segments + part.segments as usize - former.segments as usize;
        self.needed = self.needed + part.needed as usize - former.needed as usize;
        self.revision = revision;
    }
}

/// The volumes attached to one gateway.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct AtGateway {
    pub(crate) volumes: BTreeSet<VolumeId>,
    /// How many of them each of its processes has.
    pub(crate) processes: BTreeMap<InstanceId, usize>,
    /// The shared volumes that are published to it, attached or not.
    pub(crate) shared: BTreeSet<VolumeId>,
    /// The state's revision when any of these, or the addresses of their nodes, last changed.
    pub(crate) revision: u64,
}

/// All indexes.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Index {
    pub(crate) names: BTreeMap<String, VolumeId>,
    pub(crate) outlines: BTreeMap<VolumeId, Outline>,
    pub(crate) by_node: BTreeMap<NodeId, OnNode>,
    pub(crate) by_gateway: BTreeMap<GatewayId, AtGateway>,
    /// No gateway without an entry has had a change after this revision, or after `built`.
    pub(crate) gateways_forgotten: u64,
    /// How many volumes are published to each gateway.
    pub(crate) published: BTreeMap<GatewayId, u32>,
    /// Volumes that a leader has to look after.
    pub(crate) tended: BTreeSet<VolumeId>,
    /// Volumes that may continue with one of two copies.
    pub(crate) shrinkable: BTreeSet<VolumeId>,
    /// Volumes with copies that should be further apart.
    pub(crate) crowded: BTreeSet<VolumeId>,
    /// Volumes whose copies move because their placement was changed.
    pub(crate) relocating: BTreeSet<VolumeId>,
    /// See [`State::has_pools`].
    pub(crate) has_pools: bool,
    /// Volumes in a group of snapshots that is not ready yet.
    pub(crate) grouped: BTreeSet<VolumeId>,
    /// Tombstones.
    pub(crate) deleted: BTreeSet<VolumeId>,
    /// Volumes in the bin.
    pub(crate) bin: BTreeSet<VolumeId>,
    /// See [`State::roster_revision`].
    pub(crate) roster: u64,
    /// When each node's address or entry in the roster last changed, or the node was removed.
    pub(crate) entries: BTreeMap<NodeId, u64>,
    /// Volumes that keep a copy near their clients.
    pub(crate) local: BTreeSet<VolumeId>,
    /// Each snapshot that a volume needs, with that volume.
    pub(crate) needs: BTreeSet<(SnapshotId, VolumeId)>,
    /// The snapshots that may have lost a need in the present command, each after its volume. Empty between commands.
    pub(crate) released: BTreeSet<(VolumeId, SnapshotId)>,
    /// Volumes with a snapshot that a request is about to clone.
    pub(crate) being_cloned: BTreeSet<VolumeId>,
    /// Volumes with a restore.
    pub(crate) restored: BTreeSet<VolumeId>,
    /// Standbys.
    pub(crate) standbys: BTreeSet<VolumeId>,
    /// The same, each after the id that its volume has at the other site.
    pub(crate) followers: BTreeSet<(VolumeId, VolumeId)>,
    /// The state's revision when the index was built. It stands for nodes and gateways without an entry: they may have
    /// had one just before, and whoever watches them through a member that caught up by a snapshot must learn that
    /// nothing is left.
    pub(crate) built: u64,
}

impl Index {
    /// Builds the index of a state that came as a snapshot. Everything counts as changed at the state's revision.
    pub(crate) fn build(state: &State) -> Self {
        let mut index = Self { built: state.revision, roster: state.revision, ..Self::default() };
        index.note_pools(&state.nodes);
        for volume in state.volumes.values() {
            index.add(volume, &state.nodes, state.revision);
            index.place(volume, None, state.revision);
        }
        index
    }

    /// A node has changed its pool, or nodes were added with theirs or removed.
    pub(crate) fn note_pools(&mut self, nodes: &BTreeMap<NodeId, Node>) {
        self.has_pools = nodes.values().any(|node| !node.pool.is_empty());
    }

    fn add(&mut self, volume: &Volume, nodes: &BTreeMap<NodeId, Node>, revision: u64) {
        let outline = Outline::of(volume, nodes);
        let is_tended = volume.is_tended() || outline.is_wiped;
        self.set_outline(volume.id, outline);
        for gateway in volume.sharers() {
            self.changing_gateway(gateway, revision).shared.insert(volume.id);
        }
        for publication in volume.access.publications() {
            *self.published.entry(publication.gateway.clone()).or_default() += 1;
        }
        if volume.deleting {
            self.deleted.insert(volume.id);
        } else {
            self.names.insert(volume.name.clone(), volume.id);
            self.tended.extend(is_tended.then_some(volume.id));
            self.grouped.extend(volume.is_in_unfinished_group().then_some(volume.id));
            self.shrinkable.extend(volume.may_shrink().then_some(volume.id));
            self.needs.extend(volume.needs().map(|(_, snapshot)| (snapshot, volume.id)));
            let is_being_cloned = volume.snapshots.iter().any(|snapshot| snapshot.for_clone.is_some());
            self.being_cloned.extend(is_being_cloned.then_some(volume.id));
            self.restored.extend((!volume.restores.is_empty()).then_some(volume.id));
        }
        if volume.is_in_bin() {
            self.bin.insert(volume.id);
        } else if !volume.deleting {
            self.relocating.extend(volume.relocating.then_some(volume.id));
            self.local.extend(volume.settings.placement.local.then_some(volume.id));
            self.standbys.extend(volume.standby.is_some().then_some(volume.id));
            self.followers.extend(volume.standby.as_ref().map(|one| (one.series.volume_id, volume.id)));
        }
        if let Some(attachment) = &volume.attachment {
            let at = self.changing_gateway(&attachment.gateway, revision);
            at.volumes.insert(volume.id);
            *at.processes.entry(attachment.instance).or_default() += 1;
        }
    }

    /// The entry of a gateway that this revision concerns. A newcomer makes room, because names may never be used again.
    fn changing_gateway(&mut self, gateway: &GatewayId, revision: u64) -> &mut AtGateway {
        let old = revision.saturating_sub(IDLE_GATEWAY_REVISIONS);
        // All gateways without an entry then get a message, so that has to be rare.
        if old.saturating_sub(self.gateways_forgotten.max(self.built)) >= IDLE_GATEWAY_REVISIONS
            && !self.by_gateway.contains_key(gateway)
        {
            self.by_gateway
                .retain(|_, at| at.revision > old || !at.volumes.is_empty() || !at.shared.is_empty());
            self.gateways_forgotten = old;
        }
        let at = self.by_gateway.entry(gateway.clone()).or_default();
        at.revision = revision;
        at
    }

    fn set_outline(&mut self, id: VolumeId, outline: Outline) {
        self.crowded.remove(&id);
        self.crowded.extend(outline.crowded_into.iter().any(Option::is_some).then_some(id));
        self.outlines.insert(id, outline);
    }

    fn remove(&mut self, volume: &Volume, revision: u64) {
        self.outlines.remove(&volume.id);
        self.crowded.remove(&volume.id);
        self.relocating.remove(&volume.id);
        self.grouped.remove(&volume.id);
        for gateway in volume.sharers() {
            self.changing_gateway(gateway, revision).shared.remove(&volume.id);
        }
        for publication in volume.access.publications() {
            if let Some(count @ 2..) = self.published.remove(&publication.gateway) {
                self.published.insert(publication.gateway.clone(), count - 1);
            }
        }
        if !volume.deleting {
            self.names.remove(&volume.name);
        }
        for set in [&mut self.tended, &mut self.shrinkable, &mut self.local, &mut self.deleted, &mut self.bin]
        {
            set.remove(&volume.id);
        }
        self.being_cloned.remove(&volume.id);
        self.restored.remove(&volume.id);
        self.standbys.remove(&volume.id);
        if let Some(standby) = &volume.standby {
            self.followers.remove(&(standby.series.volume_id, volume.id));
        }
        for (owner, snapshot) in volume.needs() {
            self.needs.remove(&(snapshot, volume.id));
            self.released.insert((owner, snapshot));
        }
        if let Some(attachment) = &volume.attachment {
            let at = self.changing_gateway(&attachment.gateway, revision);
            at.volumes.remove(&volume.id);
            at.processes.entry(attachment.instance).and_modify(|volumes| *volumes -= 1);
            at.processes.retain(|_, volumes| *volumes > 0);
        }
    }

    /// Updates the parts of the nodes that a change concerns.
    fn place(&mut self, volume: &Volume, before: Option<&Volume>, revision: u64) {
        let parts = parts(volume);
        for node in before.map_or_else(|| parts.keys().copied().collect(), |before| concerned(before, volume))
        {
            self.by_node.entry(node).or_default().set(volume.id, parts.get(&node).copied(), revision);
        }
    }
}

fn parts(volume: &Volume) -> BTreeMap<NodeId, Part> {
    let written = if volume.stage() == VolumeStage::Ready { volume.served_segments().len() } else { 0 };
    let mut parts = BTreeMap::new();
    for (index, segment) in (0..).zip(&volume.segments) {
        for replica in &segment.replicas {
            let part = parts.entry(replica.node).or_insert(Part { first: index, ..Part::default() });
            let votes = segment.role(replica).is_some_and(|role| role.votes());
            part.segments += u32::from(part.segments == 0 || part.last != index);
            part.last = index;
            part.needed += u32::from(votes && (index as usize) < written);
            part.is_pending |= replica.state != ReplicaState::Ready;
        }
    }
    parts
}

/// The nodes that a change of a volume concerns. A new attachment, for example, concerns none.
fn concerned(before: &Volume, after: &Volume) -> BTreeSet<NodeId> {
    // Nodes keep a description of the volume for `manager rebuild`. The pattern names every field, so that whoever adds
    // one has to decide whether it belongs there.
    #[rustfmt::skip]
    let Volume {
        name, size_bytes, settings, content, snapshots, salvaged, access, relocating,
        source, rollback, restores, rekeying, retained, standby, demotion, dismissed_notices, ancestors, import,
        id: _, segment_bytes: _, created_unix_ms: _, deleting: _, growing_to_bytes: _, segments: _, revision: _,
        unused_since: _, rolled_back: _, reached: _, comparison: _,
        epoch: _, attachment: _, run: _, dirty: _, reservations: _, successor: _,
    } = before;
    let concerns_all = (name, size_bytes, settings) != (&after.name, &after.size_bytes, &after.settings)
        || (content, snapshots, salvaged) != (&after.content, &after.snapshots, &after.salvaged)
        || (source, rollback, retained) != (&after.source, &after.rollback, &after.retained)
        || (restores, rekeying, ancestors) != (&after.restores, &after.rekeying, &after.ancestors)
        || (standby, demotion, dismissed_notices)
            != (&after.standby, &after.demotion, &after.dismissed_notices)
        || (relocating, import) != (&after.relocating, &after.import)
        || (*access == Access::Open) != (after.access == Access::Open)
        || (before.stage(), before.fewest_voters()) != (after.stage(), after.fewest_voters());
    let pairs = (0..before.segments.len().max(after.segments.len()))
        .map(|index| [before.segments.get(index), after.segments.get(index)]);
    let segments = pairs.filter(|[before, after]| concerns_all || before != after).flatten().flatten();
    segments.flat_map(|segment| &segment.replicas).map(|replica| replica.node).collect()
}

impl State {
    /// Adds a new volume.
    pub(crate) fn insert_volume(&mut self, volume: Volume) {
        self.put_volume(volume, None);
    }

    /// Adds volumes, or replaces those with their ids. All go before any comes, because they may have swapped names.
    pub(crate) fn replace_volumes(&mut self, volumes: &[Volume]) {
        let former: Vec<_> = volumes.iter().map(|volume| self.volumes.remove(&volume.id)).collect();
        former.iter().flatten().for_each(|volume| self.index.remove(volume, self.revision));
        for (volume, before) in volumes.iter().zip(&former) {
            self.put_volume(volume.clone(), before.as_ref());
        }
    }

    /// Changes a volume and its index entries. A tombstone without replicas is removed.
    pub(crate) fn change_volume(&mut self, id: VolumeId, change: impl FnOnce(&mut Volume)) {
        let Some(mut volume) = self.volumes.remove(&id) else { return };
        let before = volume.clone();
        change(&mut volume);
        for restore in volume.take_ended_restores() {
            self.unpin(&restore.backup, restore.pin);
        }
        // A disk that is gone cannot confirm that it has dropped anything.
        let is_gone = |replica: &Replica| {
            replica.state == ReplicaState::Dropping && self.retired_disks.contains_key(&replica.disk)
        };
        volume.segments.iter_mut().for_each(|segment| segment.replicas.retain(|replica| !is_gone(replica)));
        self.index.remove(&before, self.revision);
        self.put_volume(volume, Some(&before));
    }

    fn put_volume(&mut self, mut volume: Volume, before: Option<&Volume>) {
        self.update_relocation(&mut volume);
        volume.revision = self.revision;
        self.index.place(&volume, before, self.revision);
        if !volume.deleting || volume.replicas().next().is_some() {
            self.index.add(&volume, &self.nodes, self.revision);
            self.volumes.insert(volume.id, volume);
        }
    }

    /// A node has another machine or zone, and those that stop with it may, too. Their copies may have new neighbours.
    pub(crate) fn regroup(&mut self, node: NodeId) {
        let nodes = self.nodes.keys().filter(|other| self.stop_together(node, **other));
        let volumes: BTreeSet<VolumeId> =
            nodes.flat_map(|node| self.volumes_on(*node)).map(|(id, _)| id).collect();
        for id in volumes {
            self.index.set_outline(id, Outline::of(&self.volumes[&id], &self.nodes));
        }
    }

    /// What storage nodes keep about the cluster has changed: a quota, a policy, or the entry of this node.
    pub(crate) fn roster_changed(&mut self, node: Option<NodeId>) {
        self.index.roster = self.revision;
        self.index.entries.extend(node.map(|node| (node, self.revision)));
    }

    /// A node's addresses have changed, which its gateways must learn.
    pub(crate) fn node_moved(&mut self, node: NodeId) {
        self.index.entries.insert(node, self.revision);
        let volumes: BTreeSet<VolumeId> = self.volumes_on(node).map(|(id, _)| id).collect();
        for id in volumes {
            let attachment = self.volumes.get(&id).and_then(|volume| volume.attachment.as_ref());
            if let Some(at) = attachment.and_then(|at| self.index.by_gateway.get_mut(&at.gateway)) {
                at.revision = self.revision;
            }
        }
    }
}
