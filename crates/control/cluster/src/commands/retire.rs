//! Disks that are gone for good, and what happens to their replicas (rule C2).

use super::outdated;
use super::replicas::finish_growing;
use super::volumes::note_missing_copies;
use crate::codec::amendment_codec;
use crate::{Feature, Node, Reason, Refusal, Segment, State, Volume};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{DiskId, NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// Records that a node's disk is gone: it never comes back under its id, and its replicas are removed. Voters that clients
/// may have written to stay until others have replaced them, because a majority is counted with them. A change that
/// was filling a learner on it is aborted, because that replica's id dies with its data. `new_place` says where copies
/// that nobody has written to are created again.
pub(super) fn retire_disk(
    state: &mut State,
    node: &Node,
    new_place: impl Fn(SegmentId) -> Option<(NodeId, DiskId)>,
) {
    state.retired_disks.insert(node.disk, node.id);
    let here = state.replicas_on(node.id).filter(|(.., replica)| replica.disk == node.disk);
    let volumes: BTreeSet<VolumeId> = here.map(|(volume, ..)| volume.id).collect();
    for volume in volumes {
        recreate_unwritten(state, volume, node.disk, &new_place);
        // A deleted volume is gone by now if this disk had its last replicas.
        let Some(known) = state.volumes.get(&volume) else { continue };
        let kept = outdated::learners_to_keep(state, known);
        state.change_volume(volume, |volume| {
            let is_deleted = volume.deleting;
            for segment in &mut volume.segments {
                segment.drop_non_voters_on(node.disk, &kept);
                let staying: Vec<ReplicaId> =
                    segment.voters().filter(|_| !is_deleted).map(|voter| voter.id).collect();
                segment.replicas.retain(|replica| replica.disk != node.disk || staying.contains(&replica.id));
            }
        });
    }
}

/// The copies on this disk that nobody has written to yet, because their volume is being created or grows.
pub(crate) fn unwritten_on(state: &State, volume: VolumeId, disk: DiskId) -> Vec<(SegmentId, ReplicaId)> {
    let Some(known) = state.volumes.get(&volume).filter(|volume| !volume.deleting) else { return Vec::new() };
    let first = known.usable_segments().len();
    let lost = |segment: &Segment| segment.voters().find(|replica| replica.disk == disk).map(|r| r.id);
    let unwritten = (0..).zip(&known.segments).skip(first);
    unwritten.filter_map(|(index, segment)| Some((SegmentId { volume, index }, lost(segment)?))).collect()
}

/// Creates the copies of one disk on other nodes, if nobody has written to them because their volume is being created
/// or grows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceAgain {
    /// The volume.
    pub volume: VolumeId,
    /// The disk.
    pub disk: DiskId,
    /// The new node for each segment, by index. Segments that are in use by now stay as they are.
    pub nodes: BTreeMap<u32, NodeId>,
    /// The segments that begin without the copy instead, if they [can](can_begin_without). Since format 8.
    pub left_out: Vec<u32>,
}

amendment_codec!(PlaceAgain <=> stored::PlaceAgain { disk, nodes, left_out });

impl PlaceAgain {
    /// The disk may still come back. Its node then learns that the old copies are unwanted.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let id = self.volume;
        let (volume, mut places) = (state.living(id)?, BTreeMap::new());
        for (index, node) in &self.nodes {
            let segment = SegmentId { volume: id, index: *index };
            let replicas =
                &volume.segments.get(*index as usize).ok_or(Refusal::SegmentUnknown(segment))?.replicas;
            let node = state.nodes.get(node).ok_or(Refusal::NodeUnknown(*node))?;
            if replicas.iter().any(|replica| replica.node == node.id) {
                return Err(Refusal::NodeHasReplica { segment, node: node.name.clone() });
            }
            places.insert(segment, (node.id, node.disk));
        }
        recreate_unwritten(state, id, self.disk, |segment| places.get(&segment).copied());
        self.leave_out(state);
        Ok(())
    }

    fn leave_out(&self, state: &mut State) {
        let volume = &state.volumes[&self.volume];
        let meant: BTreeSet<u32> = self.left_out.iter().copied().collect();
        let mut leaving = unwritten_on(state, volume.id, self.disk);
        leaving.retain(|(id, copy)| {
            meant.contains(&id.index) && can_begin_without(state, volume, id.index, *copy)
        });
        if leaving.is_empty() {
            return;
        }
        let name = volume.name.clone();
        let wanted = volume.settings.replicas;
        let mut changed = Vec::new();
        state.change_volume(self.volume, |volume| {
            for (id, copy) in leaving {
                let segment = &mut volume.segments[id.index as usize];
                segment.leave_out(&[copy]);
                changed.push(segment.clone());
            }
            finish_growing(volume);
        });
        note_missing_copies(state, &name, wanted, &changed);
    }
}

/// C9: whether a segment that nobody has written to has enough voters online without this one.
pub(crate) fn can_begin_without(state: &State, volume: &Volume, segment: u32, copy: ReplicaId) -> bool {
    let segment = &volume.segments[segment as usize];
    let others = segment.voters().filter(|voter| voter.id != copy && state.is_there(voter));
    state.supports(Feature::Outages)
        && segment.change.is_none()
        && others.count() >= volume.fewest_replicas() as usize
}

/// Creates copies that nobody has written to again on other disks, under new ids. Nothing is lost with the old ones,
/// and without new ones the segments would never be ready.
fn recreate_unwritten(
    state: &mut State,
    volume: VolumeId,
    disk: DiskId,
    place: impl Fn(SegmentId) -> Option<(NodeId, DiskId)>,
) {
    let reason = if state.supports(Feature::Outages) { Reason::Degraded } else { Reason::Created };
    let mut created = Vec::new();
    for (segment, lost) in unwritten_on(state, volume, disk) {
        if let Some((node, disk)) = place(segment) {
            created.push((segment, lost, state.new_replica(node, disk, reason)));
        }
    }
    state.change_volume(volume, |volume| {
        for (id, lost, made) in created {
            let segment = &mut volume.segments[id.index as usize];
            let mut change = segment.change.take();
            let leaving = change.iter_mut().flat_map(|change| &mut change.remove);
            leaving.filter(|leaving| **leaving == lost).for_each(|leaving| *leaving = made.id);
            let its = segment.replicas.iter_mut().filter(|replica| replica.id == lost);
            its.for_each(|replica| *replica = made.clone());
            segment.step(change);
        }
    });
}
