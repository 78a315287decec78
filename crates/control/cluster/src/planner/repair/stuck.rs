//! Finds changes that make no progress.

use super::{Needs, Plan, Situation};
use crate::majority::Tally;
use crate::segment::{ChangeStage, Reason, Replica, Segment};
use crate::state::State;
use quoin_types::SegmentId;
use std::time::Duration;

/// If a new copy makes no progress, another node is chosen after `replace_after` divided by this: nothing is lost by
/// that but what was copied.
const CHOOSE_AGAIN_PARTS: u32 = 10;

/// How long a learner may be absent or stalled before its change is aborted.
pub fn patience_with(learner: &Replica, replace_after: Duration) -> Duration {
    // An operator can be trusted to look after a change, and a copy that was found has nearly all the data.
    let is_worth_waiting = !learner.reason.is_automatic() || learner.reason == Reason::Found;
    if is_worth_waiting { replace_after } else { replace_after / CHOOSE_AGAIN_PARTS }
}

/// Aborts changes whose new copies have failed, are stalled, or are on absent or faulty nodes.
pub(super) fn abort(state: &State, situation: &Situation<'_>, needs: &Needs<'_>, plan: &mut Plan) {
    let is_calm = plan.outage.is_none() && situation.grace.is_zero();
    for volume in state.changing_volumes() {
        for (at, segment) in volume.segments_at() {
            let filling = segment.change.as_ref().filter(|change| change.stage == ChangeStage::Filling);
            let Some(change) = filling else { continue };
            let id = SegmentId { volume: volume.id, index: at.index };
            let is_in_the_way = needs.contains_key(&id) && change.add.len() == change.remove.len();
            let is_hopeless = |new: &Replica| {
                let patience = match is_in_the_way && new.reason != Reason::Found {
                    true => situation.replace_after / CHOOSE_AGAIN_PARTS,
                    false => patience_with(new, situation.replace_after),
                };
                let is_ours = is_in_the_way || new.reason.is_automatic();
                is_gone(state, situation, new, patience)
                    || situation.is_useless(id, new)
                    || (is_ours && situation.has_failed(id, new))
                    || (is_ours && new.reason != Reason::Found && has_bad_place(state, situation, new))
            };
            let holds_up_repair = needs.contains_key(&id) && is_left_without_majority(state, segment);
            if holds_up_repair || ((is_in_the_way || is_calm) && segment.learners().any(is_hopeless)) {
                plan.abort.entry(volume.id).or_default().push(at);
            }
        }
    }
}

fn is_gone(state: &State, situation: &Situation<'_>, learner: &Replica, patience: Duration) -> bool {
    let left = state.nodes().get(&learner.node).and_then(|node| node.lost_in(patience, situation.now));
    left.is_some_and(|left| left.is_zero())
}

/// Whether a new copy's node does not work, or has filled up. Continuing would take the last space from other volumes.
fn has_bad_place(state: &State, situation: &Situation<'_>, learner: &Replica) -> bool {
    state.is_there(learner) && situation.condition(learner.node).is_unfit()
}

/// Whether a change that only removes copies would keep too few that are online. It would wait forever.
fn is_left_without_majority(state: &State, segment: &Segment) -> bool {
    segment.learners().next().is_none()
        && state.has_majority(segment)
        && !Tally::of(segment.next_voters(), |voter| state.is_there(voter)).has_majority()
}

/// Whether a segment has a change, and the gateway and the majority that it needs.
pub(super) fn makes_progress(state: &State, situation: &Situation<'_>, id: SegmentId) -> bool {
    let Some(volume) = state.volumes().get(&id.volume) else { return false };
    let segment = &volume.segments[id.index as usize];
    segment.change.is_some()
        && situation.working(state, volume, id.index).has_majority()
        && situation.gateways.can_copy(volume)
}
