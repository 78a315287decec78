//! Finds the volumes with two copies whose lost one can be replaced. Only then is it worth taking its vote (rule C3).

use super::{Needs, Obstacle, Places, Plan, Situation, Why};
use crate::State;
use crate::planner::placement::Beside;
use crate::planner::sizes::Size;

/// Notes those volumes in the plan, and takes the segments of the others out of `needs`.
pub(super) fn sort_out(
    state: &State,
    situation: &Situation<'_>,
    needs: &mut Needs<'_>,
    places: &mut Places<'_>,
    plan: &mut Plan,
) {
    needs.retain(|id, (why, leaving)| {
        let volume = &state.volumes()[&id.volume];
        let segment = &volume.segments[id.index as usize];
        let is_pair = *why == Why::Lost && volume.may_shrink() && segment.voters().count() == 2;
        let (true, &[lost]) = (is_pair, leaving.as_slice()) else { return true };
        let bytes = Size::of_new(&situation.sizes, volume, id.index, segment).least();
        // A drained node is about to be removed or to get a new disk, and can do neither while it votes.
        let is_replaceable = segment.change.is_some()
            || state.nodes()[&lost.node].is_drained()
            || places.exist(volume, &Beside::of(state, segment, &[lost.id]), bytes);
        if is_replaceable {
            plan.replaceable_pairs.insert(volume.id);
        } else {
            plan.block(state, *why, volume, leaving, Obstacle::NoRoom);
        }
        is_replaceable
    });
}
