//! Moves copies from full nodes to empty ones, so that new nodes get used.
//!
//! Each node gives or takes one copy at a time, and the next plan sees what that has changed. Copies go only from nodes
//! above the mean to nodes below it, and never lift one above the mean. Every move lowers the sum of used² ÷ capacity
//! over all disks, so the moves come to an end.

use super::{Places, Plan, Situation, local};
use crate::commands::{Candidate, SegmentAt, SegmentChange};
use crate::planner::sizes::{CopySize, Size};
use crate::segment::Reason;
use crate::state::State;
use quoin_types::random::Random;
use quoin_types::{NodeId, SegmentId};
use std::collections::{BTreeMap, BTreeSet};

/// If the fullest and the emptiest node differ by more than this, in thousandths of their disks, copies are moved…
const APART: u64 = 100;
/// … until they differ by no more than this.
const LEVEL: u64 = 80;

/// How many nodes may turn out to have nothing for the others before a plan ends.
const IN_VAIN_MAX: usize = 8;

/// How full a node is.
#[derive(Clone, Copy)]
struct Load {
    node: NodeId,
    used: u64,
    capacity: u64,
}

impl Load {
    fn of(state: &State, candidate: &Candidate) -> Option<Self> {
        let capacity = state.nodes().get(&candidate.node)?.capacity_bytes;
        let used = capacity.saturating_sub(candidate.free_bytes);
        (capacity > 0).then_some(Self { node: candidate.node, used, capacity })
    }

    /// In thousandths, with this many more bytes.
    fn share(&self, more: u64) -> u64 {
        thousandths(self.used.into(), more.into(), self.capacity.into())
    }

    /// Whether the two disks are more even after this one has given so many bytes to the other: halfway through the move,
    /// this one is still the fuller.
    fn gains_by_giving(&self, other: &Self, bytes: u64) -> bool {
        let left = u128::from(self.used.saturating_sub(bytes / 2)) * u128::from(other.capacity);
        left > u128::from(other.used.saturating_add(bytes / 2)) * u128::from(self.capacity)
    }
}

fn thousandths(used: u128, more: u128, capacity: u128) -> u64 {
    u64::try_from((used + more) * 1000 / capacity.max(1)).unwrap_or(u64::MAX)
}

/// The nodes of each pool in each zone, and then those of each whole pool, each time the emptiest first. Copies that are
/// in as many zones as possible can only move within theirs, so zones are compared by themselves, too.
fn groups(state: &State, candidates: &[Candidate]) -> Vec<Vec<Load>> {
    let mut zones: BTreeMap<(&str, &str), Vec<Load>> = BTreeMap::new();
    let mut pools: BTreeMap<&str, Vec<Load>> = BTreeMap::new();
    for load in candidates.iter().filter_map(|candidate| Load::of(state, candidate)) {
        let node = &state.nodes()[&load.node];
        zones.entry((node.pool(), &node.zone)).or_default().push(load);
        pools.entry(node.pool()).or_default().push(load);
    }
    let mut groups: Vec<Vec<Load>> = zones.into_values().chain(pools.into_values()).collect();
    groups.iter_mut().for_each(|group| group.sort_by_key(|load| (load.share(0), load.node)));
    groups
}

/// Whether some nodes are so much fuller than others that copies should be moved. Once `is_balancing`, they move
/// until the nodes are level.
pub fn is_uneven(state: &State, candidates: &[Candidate], is_balancing: bool) -> bool {
    let apart = |group: &Vec<Load>| match (group.first(), group.last()) {
        (Some(emptiest), Some(fullest)) => fullest.share(0) - emptiest.share(0),
        _ => 0,
    };
    groups(state, candidates).iter().any(|group| apart(group) > if is_balancing { LEVEL } else { APART })
}

/// Adds the next moves to a plan: at most one from each node, and one to each.
pub(super) fn plan(state: &State, situation: &Situation<'_>, places: &mut Places<'_>, plan: &mut Plan) {
    let mut giving = giving(state);
    for group in groups(state, situation.candidates) {
        let (used, capacity) = group.iter().fold((0, 0), |(used, capacity), load| {
            (used + u128::from(load.used), capacity + u128::from(load.capacity))
        });
        let mean = thousandths(used, 0, capacity);
        let mut sources: Vec<&Load> = group.iter().rev().take_while(|load| load.share(0) > mean).collect();
        // Usually the fullest come first, but they must not hold the others up forever.
        if sources.len() > IN_VAIN_MAX && situation.second().is_multiple_of(4) {
            let first = Random::new(situation.second()).index(sources.len());
            sources.rotate_left(first);
        }
        let mut in_vain = 0;
        for source in sources {
            if in_vain == IN_VAIN_MAX || giving.contains(&source.node) {
                continue;
            }
            let is_lower = |load: &&Load| load.share(0) <= mean && source.share(0) > load.share(0) + LEVEL;
            let lower = group.iter().take_while(is_lower);
            let lower: Vec<&Load> = lower.filter(|load| places.ready(load.node, 0).is_some()).collect();
            let targets = |bytes| {
                let takes = |load: &&&Load| load.share(bytes) <= mean && source.gains_by_giving(load, bytes);
                lower.iter().filter(takes).map(|load| load.node).collect()
            };
            if !lower.is_empty() && move_one(state, situation, source.node, targets, places, plan) {
                giving.insert(source.node);
            } else {
                in_vain += 1;
            }
        }
    }
}

/// The nodes that a copy is leaving.
fn giving(state: &State) -> BTreeSet<NodeId> {
    let segments = state.changing_volumes().flat_map(|volume| &volume.segments);
    let changes = segments.filter_map(|segment| Some((segment, segment.change.as_ref()?)));
    let leaving = changes
        .flat_map(|(segment, change)| segment.voters().filter(|voter| change.remove.contains(&voter.id)));
    leaving.map(|replica| replica.node).collect()
}

/// Plans to move a copy to one of the nodes that can take its size, and returns whether one can go there.
fn move_one(
    state: &State,
    situation: &Situation<'_>,
    source: NodeId,
    targets: impl Fn(u64) -> Vec<NodeId>,
    places: &mut Places<'_>,
    plan: &mut Plan,
) -> bool {
    let mut tended = BTreeMap::new();
    for size in considered(situation, source) {
        let (id, Some(volume)) = (size.segment, state.volumes().get(&size.segment.volume)) else { continue };
        let Some(segment) = volume
            .usable_segments()
            .get(id.index as usize)
            .filter(|_| !volume.deleting && !volume.is_in_bin())
        else {
            continue;
        };
        let Some(leaving) = segment.voters().find(|voter| voter.id == size.replica) else { continue };
        let at = SegmentAt { index: id.index, generation: segment.generation };
        let bytes = Size::of_new(&situation.sizes, volume, id.index, segment).bytes();
        let may_move = plan.may_move(state, situation, volume, at)
            && !local::is_local(state, situation, volume, leaving)
            && *tended.entry(volume.id).or_insert_with(|| situation.gateways.can_copy(volume));
        if may_move && let Some(target) = places.swap(volume, segment, leaving, &targets(bytes), bytes) {
            let change =
                SegmentChange { at, add: vec![target], remove: vec![leaving.id], reason: Reason::Balance };
            plan.begin.entry(volume.id).or_default().push(change);
            return true;
        }
    }
    false
}

/// The copies of a node whose sizes it has just reported. Moving an empty one would change nothing.
fn considered(situation: &Situation<'_>, node: NodeId) -> Vec<CopySize> {
    let mut copies: Vec<CopySize> =
        situation.sizes.on(node).iter().filter(|size| size.bytes > 0).copied().collect();
    copies.sort_by_cached_key(|size| order(size.segment, situation.second()));
    copies
}

/// Mixes the segments, so that a new node does not get whole volumes.
fn order(id: SegmentId, salt: u64) -> u64 {
    Random::new(id.volume.0 ^ u64::from(id.index) << 32 ^ salt << 48).next()
}
