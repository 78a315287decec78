//! Forgets storage nodes that are gone for good.

use super::{Candidate, Outcome, outdated, retire};
use crate::codec::codec;
use crate::planner::placement::{self, Beside, NodeLoad};
use crate::{Node, Refusal, State};
use quoin_api::v1;
use quoin_types::identity::{Principal, Role};
use quoin_types::{DiskId, NodeId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// Forgets a storage node that is gone for good, and the replicas it was to drop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoveNode {
    /// The node.
    pub node: NodeId,
    /// The disk that the node had when the proposer looked.
    pub disk: DiskId,
    /// The start that it was at. Refused if the node has started again since.
    pub start_count: u64,
}

codec!(RemoveNode <=> v1::RemoveNodeCommand { node, disk, start_count });

impl RemoveNode {
    /// Refused while replicas on the node are needed. Replicas that were to be dropped are forgotten with it; those
    /// that nobody has written to are created on other nodes.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { node: id, disk, start_count } = *self;
        let node = state.nodes.get(&id).ok_or(Refusal::NodeUnknown(id))?.clone();
        if node.health.is_online() || (node.disk, node.start_count) != (disk, start_count) {
            return Err(Refusal::NodeStillThere(node.name));
        }
        let replicas = state.needed_on(id).count();
        if replicas > 0 {
            return Err(Refusal::NodeHoldsReplicas { node: node.name, replicas });
        }
        outdated::check_not_last_resort(state, &node)?;
        let places = places_elsewhere(state, &node)?;
        retire::retire_disk(state, &node, |segment| places.get(&segment).copied());
        state.nodes.remove(&id);
        state.index.note_pools(&state.nodes);
        state.roster_changed(Some(id));
        state.record("node_removed", &node.name, format!("storage node {} was removed", node.name));
        if state.security.has_authority() {
            state.revoke(&Principal::new(Role::StorageNode, &node.name));
        }
        Ok(Outcome::Done)
    }
}

/// New places for the node's replicas that nobody has written to.
fn places_elsewhere(state: &State, node: &Node) -> Result<BTreeMap<SegmentId, (NodeId, DiskId)>, Refusal> {
    let volumes: BTreeSet<VolumeId> = state.replicas_on(node.id).map(|(volume, ..)| volume.id).collect();
    let unwritten = volumes.iter().flat_map(|volume| retire::unwritten_on(state, *volume, node.disk));
    // The state does not know how much space is free, so the size of each disk stands in.
    let candidate =
        |node: &Node| Candidate { node: node.id, free_bytes: node.capacity_bytes, replicas_max: None };
    let candidates: Vec<Candidate> = state.nodes.values().map(candidate).collect();
    let mut loads = placement::loads_in_all_pools(state, &candidates);
    let mut places = BTreeMap::new();
    for (id, lost) in unwritten {
        let volume = &state.volumes[&id.volume];
        let beside = Beside::of(state, &volume.segments[id.index as usize], &[lost]);
        let allows = |load: &NodeLoad| volume.settings.placement.allows(&state.nodes[&load.node]);
        let placed = placement::place_beside(&mut loads, &beside, 1, volume.segment_bytes, allows);
        let too_few = Refusal::TooFewOtherNodes { replicas: 1, candidates: 0 };
        let other = placed.and_then(|nodes| nodes.first().copied()).ok_or(too_few)?;
        places.insert(id, (other, state.nodes[&other].disk));
    }
    Ok(places)
}
