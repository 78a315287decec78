//! Plans new copies: in place of those that have failed or whose storage node does not come back, of segments that went
//! on with one of two, and of what is on nodes that are drained or much fuller than others.
//!
//! A node is *lost* when it has been absent for `replace_after`, or when its operator drains it while it is absent. The
//! most endangered segments come first, and repairs before moves. What is under way is read from the state, so the next
//! leader continues within the same limits.

mod balance;
mod local;
mod outage;
mod outdated;
mod places;
mod stuck;

pub use balance::is_uneven;
pub use outage::Outage;

use super::placement::Beside;
use crate::command::{Candidate, SegmentAt, SegmentChange};
use crate::health::ClusterTime;
use crate::node::Node;
use crate::segment::{Reason, Replica, Segment};
use crate::state::State;
use crate::volume::Volume;
use places::Places;
use quoin_types::{NodeId, ReplicaId, SegmentId, VolumeId, quorum};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many copies of lost nodes one plan considers, and how many of drained ones. That is far more than can be made at
/// once, and bounds the time for which the leader does nothing else. The next plan considers others.
const CONSIDERED: usize = 20_000;

/// What the leader knows besides the state.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    /// The cluster time.
    pub now: ClusterTime,
    /// How long a node must be absent before its copies are replaced.
    pub replace_after: Duration,
    /// How much longer machines have to come back after the last outage.
    pub grace: Duration,
    /// The nodes that may get copies.
    pub candidates: &'a [Candidate],
    /// Failed replicas whose nodes are there, of segments with a majority in sync.
    pub failed: &'a BTreeMap<SegmentId, BTreeSet<ReplicaId>>,
    /// Whether somebody makes new copies of a volume: its gateway, or a steward.
    pub is_tended: &'a dyn Fn(&Volume) -> bool,
    /// Whether a gateway still uses a copy on an absent node: then the managers are cut off from that node, but clients
    /// are not.
    pub is_used: &'a dyn Fn(&Volume, SegmentAt, &Replica) -> bool,
    /// The machine on which clients use a volume now.
    pub used_on: &'a dyn Fn(&Volume) -> Option<&'a str>,
    /// Whether some nodes have been much fuller than others for long enough to move copies.
    pub balances: bool,
    /// Whether a segment is left alone for now, because somebody has just given up such a change.
    pub rests: &'a dyn Fn(SegmentId) -> bool,
}

impl Seen<'_> {
    /// What is too much for one plan is spread over several by this number.
    fn second(&self) -> u64 {
        self.now.as_millis() / 1000
    }

    fn has_failed(&self, id: SegmentId, replica: &Replica) -> bool {
        self.failed.get(&id).is_some_and(|ids| ids.contains(&replica.id))
    }
}

/// What happens to the copies on an absent node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outlook {
    /// They are rebuilt elsewhere if the node stays away for so much longer.
    Waits(Duration),
    /// They are being rebuilt.
    Rebuilding,
    /// Some cannot be rebuilt, because no other machine has room for them.
    NoRoom,
    /// The node is lost, and no volume needs it any more.
    Empty,
}

/// Why a copy cannot leave a node that is drained, at the moment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Obstacle {
    /// No other machine has room for it.
    NoRoom,
    /// No gateway can copy it.
    NoGateway,
    /// Other copies of its segment are missing, and come first.
    OthersMissing,
}

/// The copies that cannot leave a node: how many, and one of their volumes.
pub type Held = BTreeMap<Obstacle, (usize, VolumeId)>;

/// What to do.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Plan {
    /// Changes to begin.
    pub begin: BTreeMap<VolumeId, Vec<SegmentChange>>,
    /// Changes to give up, so that the next plan can choose other nodes for the new copies.
    pub give_up: BTreeMap<VolumeId, Vec<SegmentAt>>,
    /// What happens to the copies on absent nodes.
    pub outlook: BTreeMap<NodeId, Outlook>,
    /// What cannot leave the nodes that are drained.
    pub held: BTreeMap<NodeId, Held>,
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
    /// Copies are on lost nodes.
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
    volume: &'a Volume,
    at: SegmentAt,
    segment: &'a Segment,
    leaving: Vec<&'a Replica>,
}

/// Plans what to do now.
pub fn plan(state: &State, seen: &Seen<'_>) -> Plan {
    let mut plan = Plan::default();
    let is_quiet = |node: &Node| node.health.is_online() && !node.is_drained();
    let shrunk = shrunk_segments(state, seen).next().is_some();
    let may_move = seen.balances || !state.index.local.is_empty();
    if !shrunk && !may_move && seen.failed.is_empty() && state.nodes().values().all(is_quiet) {
        return plan;
    }
    let mut places = Places::new(state, seen);
    plan.outage = Outage::find(state, seen.now);
    let needs = needs(state, seen, &mut places, &mut plan);
    stuck::give_up(state, seen, &needs, &mut plan);
    let is_busy = plan.outage.is_some() || needs.keys().any(|id| stuck::makes_progress(state, seen, *id));
    let (repairs, moves): (Vec<Task<'_>>, _) =
        tasks(state, seen, needs, &mut plan).into_iter().partition(|task| task.why != Why::Drained);
    plan.begin_all(state, seen, repairs, &mut places);
    places.keep_half_for_repairs();
    plan.begin_all(state, seen, moves, &mut places);
    // What cannot be repaired or moved now does not keep others from being moved.
    if !is_busy && plan.begin.is_empty() {
        local::plan(state, seen, &mut places, &mut plan);
        if seen.balances {
            balance::plan(state, seen, &mut places, &mut plan);
        }
    }
    plan
}

/// Whether an operator has said that an absent node will not be used again.
fn is_given_up(node: &Node) -> bool {
    node.is_drained() && !node.health.is_online()
}

fn need<'a>(needs: &mut Needs<'a>, id: SegmentId, why: Why, replica: Option<&'a Replica>) {
    let (known, leaving) = needs.entry(id).or_insert_with(|| (why, Vec::new()));
    if *known == why {
        leaving.extend(replica);
    }
}

/// Each plan begins with another volume, so that those without a place do not hide the rest.
fn shrunk_segments<'a>(state: &'a State, seen: &Seen<'_>) -> impl Iterator<Item = SegmentId> + use<'a> {
    let mut weak: Vec<&Volume> =
        state.tended_volumes().filter(|volume| state.outline(volume).is_weak).collect();
    let first = seen.second() as usize % weak.len().max(1);
    weak.rotate_left(first);
    weak.into_iter().flat_map(|volume| {
        volume.shrunk_segments().map(|(at, _)| SegmentId { volume: volume.id, index: at.index })
    })
}

/// Lists the segments that need new copies. Also notes what happens to absent nodes whose turn has not come.
fn needs<'a>(state: &'a State, seen: &Seen<'_>, places: &mut Places<'_>, plan: &mut Plan) -> Needs<'a> {
    let mut needs = Needs::new();
    let mut lost = lost_nodes(state, seen, places, plan);
    if plan.outage.is_some() {
        // Copies that operators have given up are still replaced.
        lost.retain(|node| is_given_up(node));
        plan.outlook.clear();
        need_all(state, seen, &mut needs, &lost, Why::Lost);
        return needs;
    }
    for (id, failed) in seen.failed {
        let segment =
            state.volumes().get(&id.volume).and_then(|volume| volume.segments.get(id.index as usize));
        let voters = segment.into_iter().flat_map(Segment::voters);
        for replica in voters.filter(|replica| failed.contains(&replica.id)) {
            let leaves = state.nodes().get(&replica.node).is_some_and(Node::is_drained);
            need(&mut needs, *id, if leaves { Why::Lost } else { Why::Failed }, Some(replica));
        }
    }
    shrunk_segments(state, seen)
        .filter(|id| !outdated::are_awaited(state, seen, *id))
        .take(CONSIDERED)
        .for_each(|id| need(&mut needs, id, Why::Shrunk, None));
    need_all(state, seen, &mut needs, &lost, Why::Lost);
    let is_drained =
        |node: &&Node| node.is_drained() && node.health.is_online() && state.needed_count_on(node.id) > 0;
    let drained: Vec<&Node> = state.nodes().values().filter(is_drained).collect();
    need_all(state, seen, &mut needs, &drained, Why::Drained);
    needs
}

/// Lists the copies on these nodes, or an equal share of each if they are too many.
fn need_all<'a>(state: &'a State, seen: &Seen<'_>, needs: &mut Needs<'a>, nodes: &[&Node], why: Why) {
    for node in nodes {
        for (id, _, replica) in
            state.needed_in_turn(node.id, seen.second()).take(CONSIDERED.div_ceil(nodes.len()))
        {
            need(needs, id, why, Some(replica));
        }
    }
}

/// The lost nodes that are still needed. Notes the outlook of the other absent ones.
fn lost_nodes<'a>(
    state: &'a State,
    seen: &Seen<'_>,
    places: &mut Places<'_>,
    plan: &mut Plan,
) -> Vec<&'a Node> {
    let mut lost = Vec::new();
    for node in state.nodes().values() {
        let Some(left) = node.lost_in(seen.replace_after, seen.now) else { continue };
        let needed = state.needed_count_on(node.id);
        let left = if plan.outage.is_none() && needed > 0 { left.max(seen.grace) } else { left };
        if !left.is_zero() && !is_given_up(node) {
            let Some((id, segment, replica)) = state.needed_on(node.id).next() else { continue };
            let has_place =
                places.exist(&state.volumes()[&id.volume], &Beside::of(state, segment, &[replica.id]));
            plan.outlook.insert(node.id, if has_place { Outlook::Waits(left) } else { Outlook::NoRoom });
        } else if needed == 0 {
            plan.outlook.insert(node.id, Outlook::Empty);
        } else {
            plan.lost += needed;
            lost.push(node);
        }
    }
    lost
}

/// The segments that can get new copies, the most urgent first.
fn tasks<'a>(state: &'a State, seen: &Seen<'_>, needs: Needs<'a>, plan: &mut Plan) -> Vec<Task<'a>> {
    let volumes: BTreeSet<VolumeId> = needs.keys().map(|id| id.volume).collect();
    let volumes = volumes.iter().filter_map(|id| state.volumes().get(id));
    let tended: BTreeSet<VolumeId> =
        volumes.filter(|volume| (seen.is_tended)(volume)).map(|volume| volume.id).collect();
    let mut tasks = Vec::new();
    for (id, (why, leaving)) in needs {
        let Some(volume) = state.volumes().get(&id.volume) else { continue };
        let segment = &volume.segments[id.index as usize];
        let at = SegmentAt { index: id.index, generation: segment.generation };
        if segment.change.is_some() {
            plan.note(state, &leaving, Outlook::Rebuilding);
            continue;
        }
        let is_good = |replica: &&Replica| state.is_there(replica) && !seen.has_failed(id, replica);
        let (voters, good) = (segment.voters().count(), segment.voters().filter(is_good).count());
        // Without a majority, nobody knows what was written last. Moves can wait until nothing is missing.
        let needed = if why == Why::Drained { voters } else { quorum::majority(voters) };
        match good.checked_sub(needed) {
            None => plan.hold(state, volume, &leaving, Obstacle::OthersMissing),
            Some(_) if !tended.contains(&volume.id) => {
                plan.hold(state, volume, &leaving, Obstacle::NoGateway);
            }
            Some(spare) => tasks.push(Task { why, spare, volume, at, segment, leaving }),
        }
    }
    tasks.sort_by_key(|task| (task.spare, task.volume.id, task.at.index));
    tasks
}

impl Plan {
    /// Whether a copy of a segment may move although nothing is wrong with it.
    fn may_move(&self, state: &State, seen: &Seen<'_>, volume: &Volume, at: SegmentAt) -> bool {
        let segment = &volume.segments[at.index as usize];
        let mut planned = self.begin.get(&volume.id).into_iter().flatten();
        segment.change.is_none()
            && segment.voters().all(|voter| state.is_there(voter))
            && !(seen.rests)(SegmentId { volume: volume.id, index: at.index })
            && !planned.any(|change| change.at == at)
    }

    /// Begins as many changes as may be under way at once.
    fn begin_all(&mut self, state: &State, seen: &Seen<'_>, tasks: Vec<Task<'_>>, places: &mut Places<'_>) {
        for Task { why, volume, at, segment, mut leaving, .. } in tasks {
            let is_used = |replica: &Replica| {
                let node = state.nodes().get(&replica.node);
                !node.is_some_and(is_given_up) && (seen.is_used)(volume, at, replica)
            };
            if why == Why::Lost {
                leaving.retain(|replica| !is_used(replica));
            }
            let has_work = why == Why::Shrunk || !leaving.is_empty();
            if !has_work || (seen.rests)(SegmentId { volume: volume.id, index: at.index }) {
                continue;
            }
            let ids: Vec<ReplicaId> = leaving.iter().map(|replica| replica.id).collect();
            let chosen = match why {
                Why::Failed => Some(places.same(segment, &leaving)),
                Why::Shrunk => places.choose(volume, segment, &ids, 1),
                Why::Lost | Why::Drained => places.choose(volume, segment, &ids, ids.len()),
            };
            let Some(add) = chosen else {
                self.note(state, &leaving, Outlook::NoRoom);
                self.hold(state, volume, &leaving, Obstacle::NoRoom);
                continue;
            };
            self.note(state, &leaving, Outlook::Rebuilding);
            if !add.is_empty() {
                // If there are places for some copies only, the others follow.
                let remove = ids.into_iter().take(add.len()).collect();
                let reason = if why == Why::Drained { Reason::Drain } else { Reason::Repair };
                self.begin.entry(volume.id).or_default().push(SegmentChange { at, add, remove, reason });
            }
        }
    }

    /// Notes what happens to copies on absent nodes. The worst that happens to one of a node's copies is what is said of
    /// the node.
    fn note(&mut self, state: &State, leaving: &[&Replica], outlook: Outlook) {
        for replica in leaving.iter().filter(|replica| !state.is_there(replica)) {
            let noted = self.outlook.entry(replica.node).or_insert(outlook);
            if *noted != Outlook::NoRoom {
                *noted = outlook;
            }
        }
    }

    /// Notes copies that cannot leave nodes which are drained.
    fn hold(&mut self, state: &State, volume: &Volume, leaving: &[&Replica], why: Obstacle) {
        let drained = |replica: &&&Replica| state.nodes().get(&replica.node).is_some_and(Node::is_drained);
        for replica in leaving.iter().filter(drained) {
            let held = self.held.entry(replica.node).or_default();
            held.entry(why).or_insert((0, volume.id)).0 += 1;
        }
    }
}
