//! Finds places for all the copies that some nodes would take with them. A plan does the same for a few at a time.

use super::{Outage, Places, Situation};
use crate::planner::placement::Beside;
use crate::planner::sizes::Size;
use crate::{Replica, Segment, State, Volume};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// The search for the best place tries every node. After so many tries, any place will do to show that there is room.
const BEST_UNTIL: usize = 100_000;
/// After so many, no more places are looked for.
const TRIED_MAX: usize = 400_000;

/// What would become of a lost copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It has a place.
    Rebuilt,
    /// All machines that may have it have a copy of its segment already.
    NoMachine,
    /// The others are too full.
    NoRoom,
    /// There were too many before it, so no place was looked for.
    Unplanned,
}

/// The repairs after a loss that has not happened.
pub struct Rehearsal<'a> {
    state: &'a State,
    situation: &'a Situation<'a>,
    gone: &'a BTreeSet<NodeId>,
    places: Places<'a>,
    tried: usize,
}

impl<'a> Rehearsal<'a> {
    /// The nodes that are `gone` must not be among the situation's candidates.
    pub fn new(state: &'a State, situation: &'a Situation<'a>, gone: &'a BTreeSet<NodeId>) -> Self {
        Self { state, situation, gone, places: Places::new(state, situation), tried: 0 }
    }

    /// Leaves the last free space to repairs, as the drain of a working node does.
    pub fn only_move(&mut self) {
        self.places.begin_moves();
    }

    /// Whether the loss would be taken for an [`Outage`].
    pub fn is_outage(&self) -> bool {
        Outage::without(self.state, self.situation.now, self.gone).is_some()
    }

    /// The fate and the size of each copy that a volume would need. Heartbeats only have some sizes, so `mean_bytes`
    /// tells that of its copies on a node.
    pub fn rebuild(
        &mut self,
        volume: &Volume,
        mut mean_bytes: impl FnMut(NodeId) -> Option<u64>,
    ) -> Vec<(Fate, u64)> {
        let gone = self.gone;
        let is_gone = |copy: &&Replica| gone.contains(&copy.node);
        let hit = volume.segments_at().filter(|(_, segment)| intended(segment).any(|copy| is_gone(&copy)));
        let sized: Vec<(&Segment, Size)> = hit
            .map(|(at, segment)| (segment, Size::of_new(&self.situation.sizes, volume, at.index, segment)))
            .collect();
        // Means only add up to the right sum if they are used for all segments.
        let knows_all = sized.iter().all(|(_, size)| matches!(size, Size::Known(_)));
        let mut fates = Vec::new();
        for (segment, size) in sized {
            let mut copies = segment.voters().filter(is_gone).chain(segment.voters());
            let mean = if knows_all { None } else { copies.find_map(|copy| mean_bytes(copy.node)) };
            self.complete(volume, segment, mean.unwrap_or(size.bytes()), &mut fates);
        }
        fates
    }

    fn complete(&mut self, volume: &Volume, segment: &Segment, bytes: u64, fates: &mut Vec<(Fate, u64)>) {
        let staying = || intended(segment).filter(|copy| !self.gone.contains(&copy.node));
        let lacking = (volume.settings.replicas as usize).saturating_sub(staying().count());
        if self.tried >= TRIED_MAX {
            return fates.extend(std::iter::repeat_n((Fate::Unplanned, bytes), lacking));
        }
        let mut beside = Beside::default();
        staying().for_each(|copy| beside.add(self.state, copy.node));
        for _ in 0..lacking {
            let place = if self.tried < BEST_UNTIL {
                self.tried += self.situation.candidates.len();
                self.places.eventually(volume, &beside, bytes)
            } else {
                self.places.anywhere(volume, &beside, bytes, &mut self.tried)
            };
            // Telling why there is no place takes another search.
            self.tried += if place.is_none() { self.situation.candidates.len() } else { 0 };
            let fate = match place {
                Some(node) => {
                    beside.add(self.state, node);
                    Fate::Rebuilt
                }
                None if self.has_machine(volume, &beside) => Fate::NoRoom,
                None => Fate::NoMachine,
            };
            fates.push((fate, bytes));
        }
    }

    fn has_machine(&self, volume: &Volume, beside: &Beside<'_>) -> bool {
        let mut nodes = self.situation.candidates.iter().filter_map(|one| self.state.nodes().get(&one.node));
        nodes.any(|node| {
            !beside.nodes.contains(&node.id)
                && !beside.is_on(node.machine())
                && volume.settings.placement.allows(node)
        })
    }
}

/// The copies that a segment has once its change is done, and its outdated ones have caught up.
fn intended(segment: &Segment) -> impl Iterator<Item = &Replica> {
    segment.next_voters().chain(segment.outdated())
}
