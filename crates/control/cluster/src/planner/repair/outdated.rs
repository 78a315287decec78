//! Decides whether a segment that lacks copies waits for its outdated ones, which only have to fetch what has changed.

use super::Situation;
use crate::segment::{Reason, Replica, Segment};
use crate::state::State;
use quoin_types::SegmentId;

/// Whether outdated copies will soon make up for all that a segment lacks.
pub(super) fn are_awaited(state: &State, situation: &Situation<'_>, id: SegmentId) -> bool {
    let volume = &state.volumes()[&id.volume];
    let segment = &volume.segments[id.index as usize];
    let is_awaited = |copy: &&Replica| {
        let node = &state.nodes()[&copy.node];
        let will_catch_up = match node.lost_in(situation.replace_after, situation.now) {
            Some(left) => copy.reason == Reason::Outdated && !left.is_zero(),
            None => !situation.has_failed(id, copy) && !situation.is_useless(id, copy),
        };
        let is_lost = situation.condition(node.id).lost_to_fault_in.is_some_and(|left| left.is_zero());
        will_catch_up
            && !is_lost
            && !node.is_drained()
            && !node.is_flapping(situation.replace_after, situation.now)
    };
    segment.voters().count() + segment.outdated().filter(is_awaited).count()
        >= volume.settings.replicas as usize
}

/// The outdated copies that will never catch up. A new copy is made beside each, since there may be no other node.
pub(super) fn failed<'a>(situation: &Situation<'_>, id: SegmentId, segment: &'a Segment) -> Vec<&'a Replica> {
    let is_alone = |copy: &&Replica| segment.voters().all(|voter| voter.node != copy.node);
    segment.outdated().filter(|copy| situation.has_failed(id, copy)).filter(is_alone).take(1).collect()
}
