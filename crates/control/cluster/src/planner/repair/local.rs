//! Moves one copy of each segment to the machine where a volume is used, if its owner asked for that.

use super::{Places, Plan, Situation};
use crate::commands::SegmentChange;
use crate::planner::sizes::Size;
use crate::segment::{Reason, Replica, Segment};
use crate::state::State;
use crate::volume::Volume;
use quoin_types::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many volumes are considered at once.
const CONSIDERED: usize = 512;

/// Whether a copy is the one that is kept near the volume's clients. If there are none now, they will probably return
/// to the same machine.
pub(super) fn is_local(state: &State, situation: &Situation<'_>, volume: &Volume, replica: &Replica) -> bool {
    let is_on = |machine| state.nodes().get(&replica.node).is_some_and(|node| node.machine() == machine);
    volume.settings.placement.local
        && situation.gateways.client_machine(volume).map_or(replica.reason == Reason::Local, is_on)
}

/// Adds the next moves to a plan.
pub(super) fn plan(state: &State, situation: &Situation<'_>, places: &mut Places<'_>, plan: &mut Plan) {
    let machines = nodes_by_machine(state, situation);
    let ids = situation.in_turn(state.index.local.iter(), CONSIDERED);
    for volume in ids.filter_map(|id| state.volumes().get(id)) {
        let Some(targets) =
            situation.gateways.client_machine(volume).and_then(|machine| machines.get(machine))
        else {
            continue;
        };
        for (at, segment) in volume.segments_at() {
            if targets.iter().all(|node| places.ready(*node, 0).is_none()) {
                break;
            }
            let has_one = segment.voters().any(|voter| is_local(state, situation, volume, voter));
            if has_one || !plan.may_move(state, situation, volume, at) {
                continue;
            }
            let bytes = Size::of_new(&situation.sizes, volume, at.index, segment).bytes();
            if let Some((leaving, target)) = swap(places, volume, segment, targets, bytes) {
                let change =
                    SegmentChange { at, add: vec![target], remove: vec![leaving.id], reason: Reason::Local };
                plan.begin.entry(volume.id).or_default().push(change);
            }
        }
    }
}

/// The copy that followed the clients last time is the first choice, so that the others stay where they are.
fn swap<'a>(
    places: &mut Places<'_>,
    volume: &Volume,
    segment: &'a Segment,
    targets: &[NodeId],
    bytes: u64,
) -> Option<(&'a Replica, NodeId)> {
    let mut voters: Vec<&Replica> = segment.voters().collect();
    voters.sort_by_key(|voter| voter.reason != Reason::Local);
    voters
        .into_iter()
        .find_map(|leaving| Some((leaving, places.swap(volume, segment, leaving, targets, bytes)?)))
}

/// The nodes that may get copies, the emptiest of each machine first.
fn nodes_by_machine<'a>(state: &'a State, situation: &Situation<'_>) -> BTreeMap<&'a str, Vec<NodeId>> {
    let mut candidates = situation.candidates.to_vec();
    candidates.sort_by_key(|candidate| Reverse(candidate.free_bytes));
    let mut machines: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in candidates.iter().filter_map(|candidate| state.nodes().get(&candidate.node)) {
        machines.entry(node.machine()).or_default().push(node.id);
    }
    machines
}
