//! Finds other places for copies that a lost node was to create. Until they exist, their volume cannot be opened or
//! grow. Nobody has written to them, so there is nothing to copy.

use super::{Places, Plan, Situation};
use crate::commands::PlaceAgain;
use crate::commands::unwritten_on;
use crate::format::Feature;
use crate::node::Node;
use crate::planner::placement::Beside;
use crate::state::State;
use quoin_types::{NodeId, SegmentId};
use std::collections::BTreeMap;

/// The most volumes of one node that a plan considers.
const VOLUMES_MAX: usize = 64;

pub(super) fn plan(state: &State, situation: &Situation<'_>, places: &mut Places<'_>, plan: &mut Plan) {
    if !state.supports(Feature::Refill) || plan.outage.is_some() {
        return;
    }
    let is_lost =
        |node: &&Node| situation.lost_in(node).is_some_and(|left| left.is_zero() || node.is_drained());
    for node in state.nodes().values().filter(is_lost) {
        let pending = state.parts_on(node.id).filter(|(_, part)| part.is_pending);
        let volumes =
            pending.map(|(id, _)| &state.volumes()[id]).filter(|volume| state.outline(volume).is_creating);
        for volume in volumes.take(VOLUMES_MAX) {
            let place = |(id, lost): (SegmentId, _)| {
                let beside = Beside::of(state, &volume.segments[id.index as usize], &[lost]);
                Some((id.index, places.for_empty(volume, &beside)?))
            };
            // Two nodes' copies of one segment must not be given the same place.
            if plan.place_again.contains_key(&volume.id) {
                continue;
            }
            let nodes: BTreeMap<u32, NodeId> =
                unwritten_on(state, volume.id, node.disk).into_iter().filter_map(place).collect();
            if !nodes.is_empty() {
                plan.place_again.insert(volume.id, PlaceAgain { volume: volume.id, disk: node.disk, nodes });
            }
        }
    }
}
