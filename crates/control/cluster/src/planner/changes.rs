//! Plans which replicas to add and remove when an operator asks for a change. Each plan becomes one command, which the
//! state machine checks again.

use super::away::Away;
use super::placement::{self, Beside, NodeLoad};
use crate::commands::{Candidate, SegmentAt, SegmentChange};
use crate::node::Mode;
use crate::refusal::Refusal;
use crate::segment::{Reason, Replica, Segment};
use crate::state::State;
use crate::volume::Volume;
use quoin_types::{NodeId, ReplicaId, SegmentId};
use std::cmp::Reverse;

/// A request to move copies to another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move {
    /// The only segment to move; `None` moves all that have a copy on `from`.
    pub segment: Option<u32>,
    /// The node that the copies are on.
    pub from: NodeId,
    /// The node that they go to; `None` chooses the best one.
    pub to: Option<NodeId>,
}

/// Moves a volume's copies off one node. Each goes where placement finds it best, in a zone without another copy if
/// there is one.
pub fn plan_move(
    state: &State,
    volume: &Volume,
    candidates: &[Candidate],
    request: Move,
) -> Result<Vec<SegmentChange>, Refusal> {
    let mut nodes = placement::loads(state, candidates, &volume.settings.placement);
    let away = Away::new(state, &nodes, &volume.settings.placement);
    if let Some(to) = request.to {
        state.nodes().get(&to).map_or(Ok(()), |node| state.check_pool(volume, node))?;
        if let Some(label) = state.nodes().get(&to).and_then(|node| volume.settings.placement.lacking(node)) {
            return Err(Refusal::LabelMissing { node: name_of(state, to), label });
        }
        let wanted = &volume.settings.placement;
        if state.nodes().get(&to).is_some_and(|node| wanted.excludes_zone_of(node)) {
            let zones = wanted.zones().unwrap_or_default().to_owned();
            return Err(Refusal::OtherZone { node: name_of(state, to), zones });
        }
        nodes.retain(|load| load.node == to);
        if nodes.is_empty() {
            let is_closed = state.nodes().get(&to).is_some_and(|node| node.mode != Mode::Open);
            let refusal = if is_closed { Refusal::NodeClosed } else { Refusal::NodeNotOnline };
            return Err(refusal(name_of(state, to)));
        }
    }
    let mut planned = Vec::new();
    for (at, segment) in volume.segments_at() {
        let is_meant = request.segment.is_none_or(|index| index == at.index);
        let leaving = segment.voters().find(|replica| replica.node == request.from).filter(|_| is_meant);
        if let Some(leaving) = leaving {
            check_unchanged(volume, at, segment)?;
            let beside = Beside::of(state, segment, &[leaving.id]);
            if let Some(to) = request.to.filter(|to| beside.nodes.contains(to)) {
                let segment = SegmentId { volume: volume.id, index: at.index };
                return Err(Refusal::NodeHasReplica { segment, node: name_of(state, to) });
            }
            let add = place(&mut nodes, &beside, 1, volume)?;
            let remove = vec![leaving.id];
            let reason =
                if request.to.is_some() { Reason::Requested } else { reason(&away, segment, &add, &remove) };
            planned.push(SegmentChange { at, add, remove, reason });
        }
    }
    if planned.is_empty() {
        return Err(Refusal::NodeHasNoReplica { node: name_of(state, request.from) });
    }
    Ok(planned)
}

/// Brings every segment to `replicas` copies. The copy with the lowest `worth` is removed first; of equals, one on the
/// machine, and then in the zone, that has the most copies. Segments that will have that number anyway are not changed.
pub fn plan_count(
    state: &State,
    volume: &Volume,
    candidates: &[Candidate],
    replicas: u32,
    worth: impl Fn(&Replica) -> u32,
) -> Result<Vec<SegmentChange>, Refusal> {
    let mut nodes = placement::loads(state, candidates, &volume.settings.placement);
    let away = Away::new(state, &nodes, &volume.settings.placement);
    let wanted = usize::try_from(replicas).unwrap_or(usize::MAX);
    let mut planned = Vec::new();
    for (at, segment) in volume.segments_at() {
        let has = segment.next_voters().count();
        if has == wanted {
            continue;
        }
        check_unchanged(volume, at, segment)?;
        let remove = worst(state, segment, has.saturating_sub(wanted), &worth);
        let add = match wanted.saturating_sub(has) {
            0 => Vec::new(),
            missing => place(&mut nodes, &Beside::of(state, segment, &[]), missing, volume)?,
        };
        let reason = reason(&away, segment, &add, &remove);
        planned.push(SegmentChange { at, add, remove, reason });
    }
    Ok(planned)
}

/// The reason for copies whose nodes the operator has left open. If an outage has forced the choice, it is undone later.
fn reason(away: &Away<'_>, segment: &Segment, add: &[NodeId], remove: &[ReplicaId]) -> Reason {
    let staying = segment.voters().filter(|voter| !remove.contains(&voter.id)).map(|voter| voter.node);
    let next: Vec<NodeId> = staying.chain(add.iter().copied()).collect();
    if away.is_compromise(&next) { Reason::Degraded } else { Reason::Requested }
}

/// Moves copies of a segment that share a machine apart. The one with the highest `worth` stays; each other one goes to
/// a machine without a copy if one has room. Segments that are being changed are skipped, and so are copies without
/// such a place; if no copy has one, that is an error.
pub fn plan_spread(
    state: &State,
    volume: &Volume,
    candidates: &[Candidate],
    worth: impl Fn(&Replica) -> u32,
) -> Result<Vec<SegmentChange>, Refusal> {
    let mut nodes = placement::loads(state, candidates, &volume.settings.placement);
    let (mut planned, mut is_crowded) = (Vec::new(), false);
    for (at, segment) in volume.segments_at().filter(|(_, segment)| segment.change.is_none()) {
        let mut change = SegmentChange { at, add: Vec::new(), remove: Vec::new(), reason: Reason::Requested };
        for leaving in crowded(state, segment, &worth) {
            is_crowded = true;
            let leaving_all: Vec<ReplicaId> = change.remove.iter().copied().chain([leaving]).collect();
            let mut beside = Beside::of(state, segment, &leaving_all);
            change.add.iter().for_each(|node| beside.add(state, *node));
            let mut apart = nodes.clone();
            apart.retain(|load| !load.is_full && !beside.is_on(&load.machine));
            if let Ok(placed) = place(&mut apart, &beside, 1, volume) {
                for load in nodes.iter_mut().filter(|load| placed.contains(&load.node)) {
                    load.replicas += 1;
                    load.replicas_left -= 1;
                }
                change.add.extend(placed);
                change.remove = leaving_all;
            }
        }
        if !change.add.is_empty() {
            planned.push(change);
        }
    }
    if is_crowded && planned.is_empty() {
        return Err(Refusal::NoOtherMachine(volume.name.clone()));
    }
    Ok(planned)
}

/// The voters that share their machine with one that has a higher `worth`, or is the older of equals.
fn crowded(state: &State, segment: &Segment, worth: &impl Fn(&Replica) -> u32) -> Vec<ReplicaId> {
    let mut voters: Vec<&Replica> = segment.voters().collect();
    voters.sort_by_key(|replica| (Reverse(worth(replica)), replica.id));
    let shares = |index: usize| {
        let mut before = voters[..index].iter();
        before.any(|other| state.stop_together(other.node, voters[index].node))
    };
    (0..voters.len()).filter(|index| shares(*index)).map(|index| voters[index].id).collect()
}

fn check_unchanged(volume: &Volume, at: SegmentAt, segment: &Segment) -> Result<(), Refusal> {
    match segment.change {
        Some(_) => Err(Refusal::Changing(SegmentId { volume: volume.id, index: at.index })),
        None => Ok(()),
    }
}

fn place(
    nodes: &mut [NodeLoad],
    beside: &Beside<'_>,
    replicas: usize,
    volume: &Volume,
) -> Result<Vec<NodeId>, Refusal> {
    let candidates = nodes.iter().filter(|load| !beside.nodes.contains(&load.node)).count();
    let placed =
        placement::place_beside(nodes, beside, replicas, volume.segment_bytes.min(volume.size_bytes), |_| {
            true
        });
    placed.ok_or(if candidates >= replicas {
        Refusal::TooManyCopies
    } else {
        Refusal::TooFewOtherNodes { replicas: u32::try_from(replicas).unwrap_or(u32::MAX), candidates }
    })
}

/// The `count` replicas that would be missed the least, in the order in which to remove them.
fn worst(state: &State, segment: &Segment, count: usize, worth: &impl Fn(&Replica) -> u32) -> Vec<ReplicaId> {
    let mut staying: Vec<&Replica> = segment.voters().collect();
    let mut removed = Vec::with_capacity(count);
    for _ in 0..count {
        let crowd = |replica: &Replica| {
            let zone = zone_of(state, replica.node);
            let in_zone = staying.iter().filter(|other| zone_of(state, other.node) == zone).count();
            let on_machine = staying.iter().filter(|other| state.stop_together(other.node, replica.node));
            Reverse((on_machine.count(), in_zone))
        };
        let rank = |replica: &Replica| (worth(replica), crowd(replica), Reverse(replica.id));
        let Some(least) = staying.iter().map(|replica| (rank(replica), replica.id)).min() else { break };
        removed.push(least.1);
        staying.retain(|replica| replica.id != least.1);
    }
    removed
}

fn zone_of(state: &State, node: NodeId) -> &str {
    state.nodes().get(&node).map_or("", |node| node.zone.as_str())
}

fn name_of(state: &State, node: NodeId) -> String {
    state.nodes().get(&node).map_or_else(|| node.to_string(), |node| node.name.clone())
}
