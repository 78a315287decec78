//! Moves apart the copies that share a machine or a zone, once there is a better place (rule C9).

use super::{Places, Plan, Situation, local};
use crate::commands::SegmentChange;
use crate::crowding::Domain;
use crate::planner::placement::Beside;
use crate::planner::sizes::Size;
use crate::{Reason, State, Volume, VolumeStage};
use std::collections::BTreeSet;

/// How many volumes are considered at once.
const CONSIDERED: usize = 64;

/// Some of the volumes whose copies are in fewer machines or zones than they could be now.
pub(super) fn volumes<'a>(state: &'a State, situation: &Situation<'_>) -> Vec<(&'a Volume, Domain)> {
    let mut found = Vec::new();
    if state.index.crowded.is_empty() {
        return found;
    }
    for (index, domain) in Domain::ALL.into_iter().enumerate() {
        let nodes = situation.candidates.iter().filter_map(|candidate| state.nodes().get(&candidate.node));
        let available = nodes.map(|node| domain.of(node)).collect::<BTreeSet<_>>().len();
        let could_use_more = |id: &&_| {
            let outline = &state.index.outlines[*id];
            outline.stage == VolumeStage::Ready
                && !state.index.bin.contains(*id)
                && outline.crowded_into[index].is_some_and(|used| used < available)
        };
        if available > 1 {
            found.extend(
                state.index.crowded.iter().filter(could_use_more).map(|id| (&state.volumes()[id], domain)),
            );
        }
    }
    situation.in_turn(found.into_iter(), CONSIDERED).collect()
}

/// Adds the next moves to a plan.
pub(super) fn plan(
    state: &State,
    situation: &Situation<'_>,
    volumes: &[(&Volume, Domain)],
    places: &mut Places<'_>,
    plan: &mut Plan,
) {
    for &(volume, domain) in volumes.iter().filter(|(volume, _)| situation.gateways.can_copy(volume)) {
        for (at, segment) in volume.segments_at() {
            let Some((crowded, _)) = domain.crowded(segment, state.nodes()) else { continue };
            if !plan.may_move(state, situation, volume, at) {
                continue;
            }
            // If that one is near the clients, a neighbour goes instead.
            let place = |node| domain.of(&state.nodes()[&node]);
            let together = segment.voters().filter(|other| place(other.node) == place(crowded.node));
            let leaving = together
                .min_by_key(|copy| (local::is_local(state, situation, volume, copy), copy.id != crowded.id))
                .unwrap_or(crowded);
            let size = Size::of_new(&situation.sizes, volume, at.index, segment);
            if domain == Domain::Machine
                && places.exist(volume, &Beside::staying(state, segment), size.least())
            {
                plan.completing.insert(volume.id);
            }
            if let Some(target) = places.apart(volume, segment, leaving.id, domain, size) {
                let change =
                    SegmentChange { at, add: vec![target], remove: vec![leaving.id], reason: Reason::Spread };
                plan.begin.entry(volume.id).or_default().push(change);
            }
        }
    }
}
