//! Finds other places for copies that an absent or faulty node was to create, or leaves them out (rule C9). Until then,
//! their volume cannot be opened or grow. Nobody has written to them, so there is nothing to copy or to wait for.

use super::{Places, Plan, Situation};
use crate::commands::{PlaceAgain, can_begin_without, unwritten_on};
use crate::planner::placement::Beside;
use crate::{Node, State, Volume};
use std::collections::BTreeMap;

/// The most volumes of one node that a plan considers.
const VOLUMES_MAX: usize = 64;

pub(super) fn plan(state: &State, situation: &Situation<'_>, places: &mut Places<'_>, plan: &mut Plan) {
    for node in state.nodes().values() {
        let Some(left) = situation.lost_in(node) else { continue };
        let is_lost = plan.outage.is_none() && (left.is_zero() || node.is_drained());
        let pending = state.parts_on(node.id).filter(|(_, part)| part.is_pending);
        let volumes =
            pending.map(|(id, _)| &state.volumes()[id]).filter(|volume| state.outline(volume).is_creating);
        for volume in volumes.take(VOLUMES_MAX) {
            // Two nodes' copies of one segment must not be given the same place.
            if !plan.place_again.contains_key(&volume.id) {
                plan.place_again
                    .extend(without(state, places, volume, node, is_lost).map(|it| (volume.id, it)));
            }
        }
    }
}

/// The command that lets a volume do without a node, as far as it can.
fn without(
    state: &State,
    places: &mut Places<'_>,
    volume: &Volume,
    node: &Node,
    is_lost: bool,
) -> Option<PlaceAgain> {
    // Managers whose state was lost may have let clients write to these.
    let doubtful_to = state.recoveries.last().map_or(0, |recovery| recovery.replicas_to);
    let mut nodes = BTreeMap::new();
    let mut left_out = Vec::new();
    for (id, copy) in unwritten_on(state, volume.id, node.disk) {
        let is_surely_empty = copy.0 > doubtful_to;
        if !is_surely_empty && !is_lost {
            continue;
        }
        let beside = Beside::of(state, &volume.segments[id.index as usize], &[copy]);
        if let Some(other) = places.for_empty(volume, &beside) {
            nodes.insert(id.index, other);
        } else if is_surely_empty && can_begin_without(state, volume, id.index, copy) {
            left_out.push(id.index);
        }
    }
    let helps = !nodes.is_empty() || !left_out.is_empty();
    helps.then_some(PlaceAgain { volume: volume.id, disk: node.disk, nodes, left_out })
}
