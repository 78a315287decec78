//! Finds changes that do not get anywhere.

use super::{Needs, Plan, Seen};
use crate::segment::{ChangeStage, Reason, Replica, Segment};
use crate::state::State;
use quoin_types::{SegmentId, quorum};
use std::time::Duration;

/// If a new copy does not get anywhere, another node is chosen after `replace_after` divided by this: nothing is lost by
/// that but what was copied.
const CHOOSE_AGAIN_PARTS: u32 = 10;

/// How long a learner may be away or stand still before its change is given up.
pub fn patience_with(learner: &Replica, replace_after: Duration) -> Duration {
    // An operator can be trusted to look after a change, and a copy that was found has nearly all the data.
    let is_worth_waiting = !learner.reason.is_automatic() || learner.reason == Reason::Found;
    if is_worth_waiting { replace_after } else { replace_after / CHOOSE_AGAIN_PARTS }
}

/// Gives up changes whose new copies have failed, stand still, or are on nodes that are gone or do not work.
pub(super) fn give_up(state: &State, seen: &Seen<'_>, needs: &Needs<'_>, plan: &mut Plan) {
    let is_calm = plan.outage.is_none() && seen.grace.is_zero();
    for volume in state.changing_volumes() {
        for (at, segment) in volume.segments_at() {
            let filling = segment.change.as_ref().filter(|change| change.stage == ChangeStage::Filling);
            let Some(change) = filling else { continue };
            let id = SegmentId { volume: volume.id, index: at.index };
            let is_in_the_way = needs.contains_key(&id) && change.add.len() == change.remove.len();
            let is_hopeless = |new: &Replica| {
                let patience = match is_in_the_way && new.reason != Reason::Found {
                    true => seen.replace_after / CHOOSE_AGAIN_PARTS,
                    false => patience_with(new, seen.replace_after),
                };
                let is_ours = is_in_the_way || new.reason.is_automatic();
                is_gone(state, seen, new, patience)
                    || seen.is_useless(id, new)
                    || (is_ours && seen.has_failed(id, new))
                    || (is_ours && new.reason != Reason::Found && has_bad_place(state, seen, new))
            };
            let holds_up_repair = needs.contains_key(&id) && is_left_without_majority(state, segment);
            if holds_up_repair || ((is_in_the_way || is_calm) && segment.learners().any(is_hopeless)) {
                plan.give_up.entry(volume.id).or_default().push(at);
            }
        }
    }
}

fn is_gone(state: &State, seen: &Seen<'_>, learner: &Replica, patience: Duration) -> bool {
    let left = state.nodes().get(&learner.node).and_then(|node| node.lost_in(patience, seen.now));
    left.is_some_and(|left| left.is_zero())
}

/// Whether a new copy's node does not work, or has filled up. Going on would take the last space from other volumes.
fn has_bad_place(state: &State, seen: &Seen<'_>, learner: &Replica) -> bool {
    state.is_there(learner) && (seen.faulty.contains_key(&learner.node) || seen.full.contains(&learner.node))
}

/// Whether a change that only removes copies would keep too few that are there. It would wait for ever.
fn is_left_without_majority(state: &State, segment: &Segment) -> bool {
    let there = segment.next_voters().filter(|voter| state.is_there(voter)).count();
    segment.learners().next().is_none()
        && state.has_majority(segment)
        && there < quorum::majority(segment.next_voters().count())
}

/// Whether a segment has a change, and the gateway and the majority that it needs.
pub(super) fn makes_progress(state: &State, seen: &Seen<'_>, id: SegmentId) -> bool {
    let Some(volume) = state.volumes().get(&id.volume) else { return false };
    let segment = &volume.segments[id.index as usize];
    segment.change.is_some() && seen.spare(state, volume, id.index).is_some() && (seen.is_tended)(volume)
}
