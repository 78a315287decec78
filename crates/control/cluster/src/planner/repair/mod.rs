//! Plans new copies. They replace copies that have failed, are of no use or were on a disk that is gone; complete
//! segments that lack copies; move copies apart or to another pool; and relieve nodes that are drained or much fuller
//! than others.
//!
//! A node is *lost* when it has been absent or faulty for `replace_after`, or when its operator drains it in that time.
//! The most endangered segments come first, repairs before moves, and the bin last.
//! Changes in progress are read from the state, so
//! the next leader continues within the same limits.

mod balance;
mod local;
mod outage;
mod outdated;
mod pairs;
mod places;
mod rehearsal;
mod relocation;
mod situation;
mod spread;
mod stuck;
mod unwritten;

pub use balance::is_uneven;
pub use outage::Outage;
pub use rehearsal::{Fate, Rehearsal};
pub use situation::{Condition, Gateways, Replicas, Situation, Trust};
pub use stuck::patience_with;

use super::placement::Beside;
use super::sizes::Size;
use crate::commands::PlaceAgain;
use crate::commands::{SegmentAt, SegmentChange};
use crate::node::Node;
use crate::segment::{Reason, Replica, Segment};
use crate::state::State;
use crate::volume::Volume;
use places::Places;
use quoin_types::{NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many copies of lost nodes one plan considers, and how many of drained ones. That is far more than can be made at
/// once, and bounds the time for which the leader does nothing else. The next plan considers others.
const CONSIDERED: usize = 20_000;

/// What happens to a node's unusable copies, from good to bad.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outlook {
    /// The node is lost, and no volume needs it any more.
    Empty,
    /// They will be rebuilt elsewhere after this time.
    Waits(Duration),
    /// They are being rebuilt.
    Rebuilding,
    /// New copies did not work on the only suitable nodes, and are tried again later.
    Paused,
    /// Some cannot be rebuilt, because no gateway is online to copy them.
    NoGateway,
    /// Some cannot be rebuilt, because too few of their other copies work.
    NoMajority,
    /// Some cannot be rebuilt, because no other machine has room for them.
    NoRoom,
}

/// Why a copy cannot leave its node, at the moment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Obstacle {
    /// No other machine has room for it.
    NoRoom,
    /// A new copy did not work on the only suitable nodes.
    Paused,
    /// No gateway can copy it.
    NoGateway,
    /// Other copies of its segment are missing, and come first.
    OthersMissing,
    /// It is the only copy, and cannot be read.
    OnlyCopy,
}

/// The copies that cannot leave a node: how many, and one of their volumes.
pub type Blocked = BTreeMap<Obstacle, (usize, VolumeId)>;

/// What to do.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Plan {
    /// Changes to begin.
    pub begin: BTreeMap<VolumeId, Vec<SegmentChange>>,
    /// Changes to abort, so that the next plan can choose other nodes for the new copies.
    pub abort: BTreeMap<VolumeId, Vec<SegmentAt>>,
    /// The volumes that are on too few machines, and for which there is another one, even if it is not their turn yet.
    pub completing: BTreeSet<VolumeId>,
    /// The volumes that have lost one of two copies, and can get another one.
    pub replaceable_pairs: BTreeSet<VolumeId>,
    /// Copies that absent nodes were to create, and where they go instead.
    pub place_again: BTreeMap<VolumeId, PlaceAgain>,
    /// What happens to unusable copies, by node.
    pub outlook: BTreeMap<NodeId, Outlook>,
    /// What cannot leave the nodes that are drained.
    pub blocked: BTreeMap<NodeId, Blocked>,
    /// The volumes with a new placement, of which no copy can move there now.
    pub blocked_relocations: BTreeMap<VolumeId, Obstacle>,
    /// How many copies are on lost nodes, and are still needed there.
    pub lost: usize,
    /// Why nothing is rebuilt.
    pub outage: Option<Outage>,
}

/// Why a segment needs new copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Why {
    /// It has too few copies.
    Shrunk,
    /// Copies have failed on nodes that are there.
    Failed,
    /// Copies were on disks that their nodes have replaced.
    Wiped,
    /// Copies are on lost nodes, or have been of no use for too long.
    Lost,
    /// Copies are on nodes that are drained.
    Drained,
}

/// The segments that need new copies, and the copies that these replace. A segment has one change at a time, so it is
/// listed with the first reason only.
type Needs<'a> = BTreeMap<SegmentId, (Why, Vec<&'a Replica>)>;

/// A segment that can get new copies.
struct Task<'a> {
    why: Why,
    /// How many more copies it can lose before clients have to wait.
    spare: usize,
    is_expendable: bool,
    volume: &'a Volume,
    at: SegmentAt,
    segment: &'a Segment,
    leaving: Vec<&'a Replica>,
}

/// Plans what to do now.
pub fn plan(state: &State, situation: &Situation<'_>) -> Plan {
    let mut plan = Plan::default();
    let is_quiet = |node: &Node| node.health.is_online() && !node.is_drained();
    let lacks_copies = weak_volumes(state, situation).next().is_some();
    let crowded = spread::volumes(state, situation);
    let may_move = situation.balances
        || !crowded.is_empty()
        || !state.index.local.is_empty()
        || !state.index.relocating.is_empty();
    let all_work = situation.failed.is_empty()
        && situation.useless.is_empty()
        && !situation.conditions.values().any(Condition::is_faulty);
    let is_changing = state.changing_volumes().next().is_some();
    if !lacks_copies && !may_move && all_work && !is_changing && state.nodes().values().all(is_quiet) {
        return plan;
    }
    let mut places = Places::new(state, situation);
    plan.outage = Outage::find(state, situation.now);
    let mut needs = needs(state, situation, &mut places, &mut plan);
    pairs::sort_out(state, situation, &mut needs, &mut places, &mut plan);
    unwritten::plan(state, situation, &mut places, &mut plan);
    stuck::abort(state, situation, &needs, &mut plan);
    let is_busy =
        plan.outage.is_some() || needs.keys().any(|id| stuck::makes_progress(state, situation, *id));
    let is_urgent = |task: &Task<'_>| task.why != Why::Drained && !task.is_expendable;
    let (repairs, moves): (Vec<Task<'_>>, _) =
        tasks(state, situation, needs, &mut plan).into_iter().partition(is_urgent);
    plan.begin_all(state, situation, repairs, &mut places);
    places.begin_moves();
    plan.begin_all(state, situation, moves, &mut places);
    if plan.outage.is_none() {
        relocation::plan(state, situation, &mut places, &mut plan);
        spread::plan(state, situation, &crowded, &mut places, &mut plan);
    }
    // What cannot be repaired or moved now does not keep others from being moved.
    if !is_busy && plan.begin.is_empty() {
        places.keep_only_trusted();
        local::plan(state, situation, &mut places, &mut plan);
        if situation.balances {
            balance::plan(state, situation, &mut places, &mut plan);
        }
    }
    plan
}

/// Whether an operator has said that an absent node will not be used again.
fn is_written_off(node: &Node) -> bool {
    node.is_drained() && !node.health.is_online()
}

/// A steward that has not reported yet is about to begin.
fn has_steward(volume: &Volume) -> bool {
    volume.attachment.as_ref().is_some_and(|attachment| attachment.purpose.is_steward())
}

fn need<'a>(needs: &mut Needs<'a>, id: SegmentId, why: Why, replica: Option<&'a Replica>) {
    let (known, leaving) = needs.entry(id).or_insert_with(|| (why, Vec::new()));
    if *known == why && !replica.is_some_and(|replica| leaving.contains(&replica)) {
        leaving.extend(replica);
    }
}

/// Each plan begins with another volume, so that those without a place do not hide the rest.
fn weak_volumes<'a>(
    state: &'a State,
    situation: &Situation<'_>,
) -> impl Iterator<Item = &'a Volume> + use<'a> {
    let mut weak: Vec<&Volume> =
        state.tended_volumes().filter(|volume| state.outline(volume).is_weak).collect();
    let first = situation.second() as usize % weak.len().max(1);
    weak.rotate_left(first);
    weak.into_iter()
}

/// The voters among some replicas.
fn voters_among<'a>(state: &'a State, replicas: &Replicas) -> Vec<(SegmentId, &'a Replica)> {
    let of_segment = |(id, ids): (&SegmentId, &BTreeSet<ReplicaId>)| {
        let segment = state.volumes().get(&id.volume)?.segments.get(id.index as usize)?;
        Some(
            segment
                .voters()
                .filter(|voter| ids.contains(&voter.id))
                .map(|voter| (*id, voter))
                .collect::<Vec<_>>(),
        )
    };
    replicas.iter().filter_map(of_segment).flatten().collect()
}

/// Lists the copies that were on replaced disks. Nothing can bring those back, so there is nothing to wait for.
fn need_wiped<'a>(state: &'a State, situation: &Situation<'_>, needs: &mut Needs<'a>) {
    let voters = weak_volumes(state, situation).flat_map(|volume| {
        volume.segments_at().flat_map(|(at, segment)| {
            let id = SegmentId { volume: volume.id, index: at.index };
            segment.voters().map(move |voter| (id, voter))
        })
    });
    let wiped = voters.filter(|(_, voter)| state.is_wiped(voter));
    wiped.take(CONSIDERED).for_each(|(id, voter)| need(needs, id, Why::Wiped, Some(voter)));
}

/// Lists the segments that need new copies. Also notes what happens to absent nodes whose turn has not come.
fn needs<'a>(
    state: &'a State,
    situation: &Situation<'_>,
    places: &mut Places<'_>,
    plan: &mut Plan,
) -> Needs<'a> {
    let mut needs = Needs::new();
    let mut lost = lost_nodes(state, situation, places, plan);
    need_wiped(state, situation, &mut needs);
    if plan.outage.is_some() {
        // Copies on nodes that operators have written off are still replaced.
        lost.retain(|node| is_written_off(node));
        plan.outlook.clear();
        need_all(state, situation, &mut needs, &lost, Why::Lost);
        return needs;
    }
    for (id, replica) in voters_among(state, &situation.failed) {
        let leaves = state.nodes().get(&replica.node).is_some_and(Node::is_drained);
        need(&mut needs, id, if leaves { Why::Lost } else { Why::Failed }, Some(replica));
    }
    let shrunk = weak_volumes(state, situation).flat_map(|volume| {
        volume.shrunk_segments().map(|(at, _)| SegmentId { volume: volume.id, index: at.index })
    });
    shrunk
        .filter(|id| !outdated::are_awaited(state, situation, *id))
        .take(CONSIDERED)
        .filter(|id| can_be_completed(state, situation, places, *id))
        .for_each(|id| need(&mut needs, id, Why::Shrunk, None));
    need_all(state, situation, &mut needs, &lost, Why::Lost);
    if situation.grace.is_zero() {
        for (id, replica) in voters_among(state, &situation.useless) {
            need(&mut needs, id, Why::Lost, Some(replica));
        }
    }
    let is_drained =
        |node: &&Node| node.is_drained() && node.health.is_online() && state.needed_count_on(node.id) > 0;
    let drained: Vec<&Node> = state.nodes().values().filter(is_drained).collect();
    need_all(state, situation, &mut needs, &drained, Why::Drained);
    needs
}

/// Whether there is a place for a copy that a segment lacks. While there is none, its other copies may be replaced.
fn can_be_completed(
    state: &State,
    situation: &Situation<'_>,
    places: &mut Places<'_>,
    id: SegmentId,
) -> bool {
    let volume = &state.volumes()[&id.volume];
    let segment = &volume.segments[id.index as usize];
    let bytes = Size::of_new(&situation.sizes, volume, id.index, segment).least();
    places.exist(volume, &Beside::staying(state, segment), bytes)
        || !outdated::failed(situation, id, segment).is_empty()
}

/// Lists the copies on these nodes, or an equal share of each if they are too many.
fn need_all<'a>(
    state: &'a State,
    situation: &Situation<'_>,
    needs: &mut Needs<'a>,
    nodes: &[&Node],
    why: Why,
) {
    for node in nodes {
        for (id, _, replica) in
            state.needed_in_turn(node.id, situation.second()).take(CONSIDERED.div_ceil(nodes.len()))
        {
            need(needs, id, why, Some(replica));
        }
    }
}

/// The lost nodes that are still needed. Notes the outlook of the others that are absent or do not work.
fn lost_nodes<'a>(
    state: &'a State,
    situation: &Situation<'_>,
    places: &mut Places<'_>,
    plan: &mut Plan,
) -> Vec<&'a Node> {
    let mut lost = Vec::new();
    for node in state.nodes().values() {
        let Some(left) = situation.lost_in(node) else { continue };
        let needed = state.needed_count_on(node.id);
        let left = if plan.outage.is_none() && needed > 0 { left.max(situation.grace) } else { left };
        if !left.is_zero() && !node.is_drained() {
            let Some((id, segment, replica)) = state.needed_on(node.id).next() else { continue };
            let volume = &state.volumes()[&id.volume];
            let bytes = Size::of_new(&situation.sizes, volume, id.index, segment).least();
            let has_place = places.exist(volume, &Beside::of(state, segment, &[replica.id]), bytes);
            plan.outlook.insert(node.id, if has_place { Outlook::Waits(left) } else { Outlook::NoRoom });
        } else if needed == 0 {
            let is_last_resort = state.last_resorts_on(node).next().is_some();
            plan.outlook.insert(node.id, if is_last_resort { Outlook::NoMajority } else { Outlook::Empty });
        } else {
            plan.lost += needed;
            lost.push(node);
        }
    }
    lost
}

/// The segments that can get new copies, the most urgent first.
fn tasks<'a>(
    state: &'a State,
    situation: &Situation<'_>,
    needs: Needs<'a>,
    plan: &mut Plan,
) -> Vec<Task<'a>> {
    let volumes: BTreeSet<VolumeId> = needs.keys().map(|id| id.volume).collect();
    let volumes = volumes.iter().filter_map(|id| state.volumes().get(id));
    let expendable: BTreeSet<VolumeId> =
        volumes.clone().filter(|volume| state.is_expendable(volume)).map(|volume| volume.id).collect();
    let tended: BTreeSet<VolumeId> =
        volumes.filter(|volume| situation.gateways.can_copy(volume)).map(|volume| volume.id).collect();
    let mut tasks = Vec::new();
    for (id, (why, leaving)) in needs {
        let Some(volume) = state.volumes().get(&id.volume) else { continue };
        let segment = &volume.segments[id.index as usize];
        let at = SegmentAt { index: id.index, generation: segment.generation };
        // Without a majority, nobody knows what was written last. Moves can wait until nothing is missing.
        let working = situation.working(state, volume, id.index);
        let may_proceed = why != Why::Drained || segment.change.is_some() || working.lost() == 0;
        match working.spare().filter(|_| may_proceed) {
            None if why == Why::Lost && segment.voters().count() == 1 => {
                plan.block(state, why, volume, &leaving, Obstacle::OnlyCopy);
            }
            None => plan.block(state, why, volume, &leaving, Obstacle::OthersMissing),
            Some(_) if !tended.contains(&volume.id) && !has_steward(volume) => {
                plan.block(state, why, volume, &leaving, Obstacle::NoGateway);
            }
            Some(_) if segment.change.is_some() || !tended.contains(&volume.id) => {
                plan.note(why, &leaving, Outlook::Rebuilding);
                plan.completing.extend((why == Why::Shrunk).then_some(volume.id));
            }
            Some(spare) => {
                let is_expendable = expendable.contains(&volume.id);
                tasks.push(Task { why, spare, is_expendable, volume, at, segment, leaving });
            }
        }
    }
    tasks.sort_by_key(|task| (task.is_expendable, task.spare, task.volume.id, task.at.index));
    tasks
}

impl Plan {
    /// Whether a copy of a segment may move although nothing is wrong with it.
    fn may_move(&self, state: &State, situation: &Situation<'_>, volume: &Volume, at: SegmentAt) -> bool {
        let segment = &volume.segments[at.index as usize];
        let mut planned = self.begin.get(&volume.id).into_iter().flatten();
        segment.change.is_none()
            && situation.working(state, volume, at.index).lost() == 0
            && !situation.resting.contains(&SegmentId { volume: volume.id, index: at.index })
            && !planned.any(|change| change.at == at)
    }

    /// Begins as many changes as may be in progress at once.
    fn begin_all(
        &mut self,
        state: &State,
        situation: &Situation<'_>,
        tasks: Vec<Task<'_>>,
        places: &mut Places<'_>,
    ) {
        for Task { why, volume, at, segment, mut leaving, .. } in tasks {
            let id = SegmentId { volume: volume.id, index: at.index };
            let is_used = |replica: &Replica| {
                let node = state.nodes().get(&replica.node);
                let must_leave = node.is_some_and(is_written_off) || situation.is_unreliable(id, replica);
                !must_leave && situation.gateways.use_copy(volume, at, replica)
            };
            if why == Why::Lost {
                leaving.retain(|replica| !is_used(replica));
            }
            let has_work = why == Why::Shrunk || !leaving.is_empty();
            let size = Size::of_new(&situation.sizes, volume, at.index, segment);
            self.completing.extend((why == Why::Shrunk).then_some(volume.id));
            if !has_work || situation.resting.contains(&id) {
                continue;
            }
            let ids: Vec<ReplicaId> = leaving.iter().map(|replica| replica.id).collect();
            let chosen = match why {
                Why::Failed | Why::Wiped => places.same(volume, segment, &leaving, size),
                Why::Shrunk => places.same(volume, segment, &outdated::failed(situation, id, segment), size),
                Why::Lost | Why::Drained => places.choose(volume, segment, &ids, ids.len(), size),
            };
            let add = match chosen {
                Ok(add) => add,
                Err(obstacle) => {
                    self.block(state, why, volume, &leaving, obstacle);
                    continue;
                }
            };
            self.note(why, &leaving, Outlook::Rebuilding);
            if !add.is_empty() {
                // If there are places for some copies only, the others follow.
                let remove = ids.into_iter().take(add.len()).collect();
                let reason = if why == Why::Drained { Reason::Drain } else { Reason::Repair };
                self.begin.entry(volume.id).or_default().push(SegmentChange { at, add, remove, reason });
            }
        }
    }

    /// Notes what happens to unusable copies. A node's outlook is that of its worst copy.
    fn note(&mut self, why: Why, leaving: &[&Replica], outlook: Outlook) {
        for replica in leaving.iter().filter(|_| why != Why::Drained) {
            let noted = self.outlook.entry(replica.node).or_insert(outlook);
            *noted = outlook.max(*noted);
        }
    }

    /// Notes why copies cannot be replaced now.
    fn block(&mut self, state: &State, why: Why, volume: &Volume, leaving: &[&Replica], obstacle: Obstacle) {
        let outlook = match obstacle {
            Obstacle::NoRoom => Outlook::NoRoom,
            Obstacle::Paused => Outlook::Paused,
            Obstacle::NoGateway => Outlook::NoGateway,
            Obstacle::OthersMissing | Obstacle::OnlyCopy => Outlook::NoMajority,
        };
        self.note(why, leaving, outlook);
        let drained = |replica: &&&Replica| state.nodes().get(&replica.node).is_some_and(Node::is_drained);
        for replica in leaving.iter().filter(drained) {
            let blocked = self.blocked.entry(replica.node).or_default();
            blocked.entry(obstacle).or_insert((0, volume.id)).0 += 1;
        }
    }
}
