//! Finds changes that do not get anywhere.

use super::{Needs, Plan, Seen};
use crate::segment::{Reason, Replica};
use crate::state::State;
use quoin_types::{SegmentId, quorum};

/// If the node of a new copy is gone as well, another one is chosen after `replace_after` divided by this: nothing is
/// lost by that but what was copied.
const CHOOSE_AGAIN_PARTS: u32 = 10;

/// Gives up changes whose new copies have failed or are on nodes that are gone. An operator's change is left alone,
/// unless it only moves copies and stands in the way of a repair.
pub(super) fn give_up(state: &State, seen: &Seen<'_>, needs: &Needs<'_>, plan: &mut Plan) {
    let is_calm = plan.outage.is_none() && seen.grace.is_zero();
    for volume in state.changing_volumes() {
        for (at, segment) in volume.segments_at() {
            let Some(change) = &segment.change else { continue };
            let id = SegmentId { volume: volume.id, index: at.index };
            let is_in_the_way = needs.contains_key(&id) && change.add.len() == change.remove.len();
            let is_ours = is_calm && segment.automatic_change().is_some();
            if (is_in_the_way || is_ours)
                && segment.learners().any(|new| is_gone(state, seen, new) || seen.has_failed(id, new))
            {
                plan.give_up.entry(volume.id).or_default().push(at);
            }
        }
    }
}

fn is_gone(state: &State, seen: &Seen<'_>, learner: &Replica) -> bool {
    // A copy that was found on a disk has nearly all the data, and is worth waiting for.
    let parts = if learner.reason == Reason::Found { 1 } else { CHOOSE_AGAIN_PARTS };
    let left =
        state.nodes().get(&learner.node).and_then(|node| node.lost_in(seen.replace_after / parts, seen.now));
    left.is_some_and(|left| left.is_zero())
}

/// Whether a segment has a change, and the gateway and the majority that it needs.
pub(super) fn makes_progress(state: &State, seen: &Seen<'_>, id: SegmentId) -> bool {
    let Some(volume) = state.volumes().get(&id.volume) else { return false };
    let segment = &volume.segments[id.index as usize];
    segment.change.is_some()
        && segment.voters().filter(|voter| state.is_there(voter)).count()
            >= quorum::majority(segment.voters().count())
        && (seen.is_tended)(volume)
}
