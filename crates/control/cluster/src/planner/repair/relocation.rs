//! Moves the copies of volumes whose placement was changed. Each segment moves one copy at a time, so its copies are
//! always on different machines.

use super::{Obstacle, Places, Plan, Situation, has_steward};
use crate::commands::{SegmentAt, SegmentChange};
use crate::planner::sizes::Size;
use crate::{Reason, State, Volume, VolumeStage};

/// How many volumes are considered at once.
const CONSIDERED: usize = 256;

/// Adds the next moves to a plan.
pub(super) fn plan(state: &State, situation: &Situation<'_>, places: &mut Places<'_>, plan: &mut Plan) {
    let volumes = situation.in_turn(state.relocating_volumes(), CONSIDERED);
    for volume in volumes.filter(|volume| volume.stage() == VolumeStage::Ready) {
        if !situation.gateways.can_copy(volume) {
            plan.blocked_relocations
                .extend((!has_steward(volume)).then_some((volume.id, Obstacle::NoGateway)));
            continue;
        }
        let misplaced = volume
            .segments_at()
            .filter(|(_, segment)| segment.voters().any(|voter| state.is_misplaced(volume, voter)));
        let outcomes = misplaced.map(|(at, _)| move_one(state, situation, volume, at, places, plan));
        if let Some(Err(obstacle)) = outcomes.reduce(Result::or) {
            plan.blocked_relocations.insert(volume.id, obstacle);
        }
    }
}

/// Moves one of a segment's misplaced copies. It is no obstacle if that has to wait for its turn.
fn move_one(
    state: &State,
    situation: &Situation<'_>,
    volume: &Volume,
    at: SegmentAt,
    places: &mut Places<'_>,
    plan: &mut Plan,
) -> Result<(), Obstacle> {
    let segment = &volume.segments[at.index as usize];
    if segment.change.is_none() && situation.working(state, volume, at.index).lost() > 0 {
        return Err(Obstacle::OthersMissing);
    }
    if !plan.may_move(state, situation, volume, at) {
        return Ok(());
    }
    let size = Size::of_new(&situation.sizes, volume, at.index, segment);
    let mut outcome = Err(Obstacle::NoRoom);
    for leaving in segment.voters().filter(|voter| state.is_misplaced(volume, voter)) {
        let remove = vec![leaving.id];
        match places.choose(volume, segment, &remove, 1, size) {
            Ok(add) if add.is_empty() => outcome = Ok(()),
            Ok(add) => {
                let change = SegmentChange { at, add, remove, reason: Reason::Relocation };
                plan.begin.entry(volume.id).or_default().push(change);
                return Ok(());
            }
            Err(obstacle) => outcome = outcome.or(Err(obstacle)),
        }
    }
    outcome
}
