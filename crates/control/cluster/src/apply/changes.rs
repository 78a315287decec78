//! Changes of a segment's voters (rule C1): filling, joint, done. Each step raises the generation by one.
//!
//! A step applies only to the configuration that its proposer saw. Some steps also depend on what the gateway of the
//! present attachment reported: that the learners are filled, or that the joint configuration is settled. These are
//! refused once that attachment has ended.

use super::{living, outdated};
use crate::command::{Outcome, SegmentAt, SegmentChange};
use crate::managers::Format;
use crate::node::Node;
use crate::refusal::Refusal;
use crate::rules;
use crate::segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
use crate::state::State;
use crate::volume::Volume;
use quoin_types::limits::{MEMBERS_MAX, REPLICAS_MAX};
use quoin_types::{Epoch, NodeId, ReplicaId, ReplicaRole, SegmentId, VolumeId};
use std::collections::BTreeSet;

/// Every change begins by filling, even one that only removes replicas. The leader lets it go on when a majority of the
/// remaining voters is in sync, so that no client waits for a copy that is missing.
pub(super) fn begin(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    replicas: Option<u32>,
    asked: &[SegmentChange],
) -> Result<Outcome, Refusal> {
    let volume = living(state, id)?;
    check_epoch(volume, epoch)?;
    let indices: BTreeSet<u32> = asked.iter().map(|change| change.at.index).collect();
    if indices.len() != asked.len() {
        return Err(invalid("a segment is named twice"));
    }
    for change in asked {
        check_change(state, volume, change)?;
    }
    check_wanted(volume, replicas, asked)?;
    let removed = asked.iter().flat_map(|change| &change.remove).copied().collect();
    let (lost, _) = nodes_of(state, volume, &removed);
    let added: Vec<Vec<Replica>> = asked.iter().map(|change| new_replicas(state, change)).collect();
    state.change_volume(id, |volume| {
        if let Some(replicas) = replicas {
            volume.replicas = replicas;
            // A minimum above the new number of copies makes no sense.
            volume.min_replicas = volume.min_replicas.filter(|min| *min <= replicas);
        }
        for (change, added) in asked.iter().zip(added) {
            let segment = &mut volume.segments[change.at.index as usize];
            let add = added.iter().map(|replica| replica.id).collect();
            segment.replicas.extend(added);
            segment.step(Some(Change { add, remove: change.remove.clone(), stage: ChangeStage::Filling }));
        }
    });
    for (_, name) in lost {
        let text =
            format!("the copies of storage node {name}, which is away, are being made again elsewhere");
        state.record_once("rebuild_begun", &name, text);
    }
    Ok(Outcome::Volume(id))
}

fn check_change(state: &State, volume: &Volume, asked: &SegmentChange) -> Result<(), Refusal> {
    let segment = seen(volume, asked.at)?;
    let id = SegmentId { volume: volume.id, index: asked.at.index };
    if segment.change.is_some() {
        return Err(Refusal::Changing(id));
    }
    if !segment.voters_exist() {
        return Err(Refusal::VolumeNotReady(volume.name.clone()));
    }
    let voters: BTreeSet<ReplicaId> = segment.voters().map(|replica| replica.id).collect();
    let removed: BTreeSet<ReplicaId> = asked.remove.iter().copied().collect();
    if let Some(replica) = removed.difference(&voters).next() {
        return Err(Refusal::NoVoter { segment: id, replica: *replica });
    }
    let added: BTreeSet<NodeId> = asked.add.iter().copied().collect();
    if added.len() != asked.add.len() || removed.len() != asked.remove.len() {
        return Err(invalid("a node or replica is named twice"));
    }
    for node in &added {
        let known = state.nodes.get(node).ok_or(Refusal::NodeUnknown(*node))?;
        // A replica that is still to be dropped counts, too: until it is gone, its node would have two. One that leaves
        // in this very change does not: it has failed, and is replaced on the same node. Nor does an outdated one,
        // which may have failed, too.
        let stays = |replica: &&Replica| !removed.contains(&replica.id) && !replica.is_outdated();
        if segment.replicas.iter().filter(stays).any(|replica| replica.node == *node) {
            return Err(Refusal::NodeHasReplica { segment: id, node: known.name.clone() });
        }
        if !known.health.is_online() {
            return Err(Refusal::NodeNotOnline(known.name.clone()));
        }
    }
    let next = voters.len() - removed.len() + added.len();
    if next == 0 || next > REPLICAS_MAX || (added.is_empty() && removed.is_empty()) {
        return Err(invalid("a change must add or remove something and leave 1 to 7 replicas"));
    }
    if segment.members().count() + added.len() > MEMBERS_MAX {
        return Err(invalid("a segment cannot have more than 14 replicas, outdated ones included"));
    }
    Ok(())
}

/// With a new number of copies, all segments must end up with that number.
fn check_wanted(volume: &Volume, replicas: Option<u32>, asked: &[SegmentChange]) -> Result<(), Refusal> {
    let Some(wanted) = replicas else { return Ok(()) };
    rules::check_replicas(wanted)?;
    if let Some(growing_to_bytes) = volume.growing_to_bytes {
        return Err(Refusal::VolumeGrowing { name: volume.name.clone(), growing_to_bytes });
    }
    for (index, segment) in (0..).zip(&volume.segments) {
        let change = asked.iter().find(|change| change.at.index == index);
        let (added, removed) = change.map_or((0, 0), |change| (change.add.len(), change.remove.len()));
        if segment.next_voters().count() + added != wanted as usize + removed {
            return Err(invalid("not every segment would have the new number of replicas"));
        }
    }
    Ok(())
}

fn new_replicas(state: &mut State, change: &SegmentChange) -> Vec<Replica> {
    change.add.iter().map(|node| state.new_replica(*node, state.nodes[node].disk, change.reason)).collect()
}

pub(super) fn enter_joint(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    segments: &[SegmentAt],
) -> Result<Outcome, Refusal> {
    let is_filled = |segment: &Segment, change: &Change| {
        let mut learners = segment.replicas.iter().filter(|replica| change.add.contains(&replica.id));
        change.stage == ChangeStage::Filling && learners.all(|replica| replica.state == ReplicaState::Ready)
    };
    check_steps(attached(state, id, epoch)?, segments, is_filled)?;
    state.change_volume(id, |volume| {
        for at in segments {
            let segment = &mut volume.segments[at.index as usize];
            let joint = segment.change.take().map(|change| Change { stage: ChangeStage::Joint, ..change });
            segment.step(joint);
        }
    });
    Ok(Outcome::Volume(id))
}

pub(super) fn finish(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    segments: &[SegmentAt],
) -> Result<Outcome, Refusal> {
    let is_joint = |_: &Segment, change: &Change| change.stage == ChangeStage::Joint;
    let volume = attached(state, id, epoch)?;
    check_steps(volume, segments, is_joint)?;
    let changes = segments.iter().filter_map(|at| volume.segments[at.index as usize].change.as_ref());
    let removed = changes.flat_map(|change| &change.remove).copied().collect();
    let (lost, drained) = nodes_of(state, volume, &removed);
    state.change_volume(id, |volume| {
        for at in segments {
            let segment = &mut volume.segments[at.index as usize];
            if let Some(change) = segment.change.take() {
                segment.drop_replicas(&change.remove);
            }
            segment.step(None);
        }
    });
    for (node, name) in lost {
        if state.needed_count_on(node) == 0 {
            let text = format!("all copies of storage node {name} are elsewhere now, and nobody needs it");
            state.record("rebuild_done", &name, text);
        }
    }
    for (node, name) in drained {
        if state.needed_count_on(node) == 0 {
            state.record("node_drained", &name, format!("storage node {name} is drained"));
        }
    }
    Ok(Outcome::Volume(id))
}

/// The nodes of these replicas that are away, and those that are there and drained, with their names.
fn nodes_of(state: &State, volume: &Volume, replicas: &BTreeSet<ReplicaId>) -> (Named, Named) {
    let there = volume.segments.iter().flat_map(|segment| &segment.replicas);
    let nodes: BTreeSet<NodeId> =
        there.filter(|replica| replicas.contains(&replica.id)).map(|replica| replica.node).collect();
    let named = |wanted: &dyn Fn(&Node) -> bool| {
        let nodes = nodes.iter().filter_map(|id| state.nodes.get(id)).filter(|node| wanted(node));
        nodes.map(|node| (node.id, node.name.clone())).collect()
    };
    let drained = |node: &Node| node.health.is_online() && node.is_drained();
    (named(&|node| !node.health.is_online()), named(&drained))
}

type Named = Vec<(NodeId, String)>;

/// When an operator's change is given up, none is left and all segments have equally many copies, that becomes the
/// number wanted.
pub(super) fn abort(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    segments: &[SegmentAt],
) -> Result<Outcome, Refusal> {
    let volume = living(state, id)?;
    check_epoch(volume, epoch)?;
    for at in segments {
        if seen(volume, *at)?.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint) {
            return Err(Refusal::JointAlready(SegmentId { volume: id, index: at.index }));
        }
    }
    check_steps(volume, segments, |_, change| change.stage == ChangeStage::Filling)?;
    let kept = outdated::learners_to_keep(state, volume);
    let is_v6 = state.has_format(Format::V6);
    state.change_volume(id, |volume| {
        let keeps_number = |at: &SegmentAt| {
            let segment = &volume.segments[at.index as usize];
            // Giving up a move must not make a volume that lacks a copy content with the rest.
            let is_move = is_v6 && segment.voters().count() == segment.next_voters().count();
            is_move || segment.automatic_change().is_some()
        };
        let keeps_number = !segments.is_empty() && segments.iter().all(keeps_number);
        let count = |segment: &Segment| {
            let with_outdated = segment.voters().count() + segment.outdated().count();
            segment.voters().count().max(with_outdated.min(volume.replicas as usize))
        };
        let counts: BTreeSet<usize> = volume.segments.iter().map(count).collect();
        segments.iter().for_each(|at| volume.segments[at.index as usize].abort(&kept));
        if let (false, Some(count), 1) = (keeps_number || volume.is_changing(), counts.first(), counts.len())
        {
            volume.replicas = u32::try_from(*count).unwrap_or(volume.replicas);
        }
    });
    Ok(Outcome::Volume(id))
}

/// Rule C3: needs exactly two voters, the permission of the volume's owner, and that the other voter is out of
/// reach, which from format 6 on only the proposer can tell. That voter becomes an outdated copy (rule D1). A change whose learners are being filled continues.
pub(super) fn shrink(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    at: SegmentAt,
    remove: ReplicaId,
) -> Result<Outcome, Refusal> {
    let volume = attached(state, id, epoch)?;
    let (segment, name) = (seen(volume, at)?, volume.name.clone());
    let may_not = |why| Refusal::MayNotShrink { segment: SegmentId { volume: id, index: at.index }, why };
    if volume.fewest_replicas() > 1 {
        return Err(may_not("its volume requires more"));
    }
    let is_v6 = state.has_format(Format::V6);
    let joint = segment.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint);
    // In a joint configuration, only a voter of both halves has been part of every majority.
    let votes_in_both = |(replica, role): (&Replica, _)| replica.id != remove && role == ReplicaRole::Voter;
    let may_go_on = !joint || (is_v6 && segment.members().any(votes_in_both));
    let voters: Vec<&Replica> = segment.voters().collect();
    let given_up = voters.iter().find(|replica| replica.id == remove);
    let (Some(given_up), true, 2) = (given_up, may_go_on, voters.len()) else {
        return Err(may_not("only one of exactly two voters may be given up"));
    };
    if !segment.voters_exist() {
        return Err(may_not("its replicas do not exist yet"));
    }
    if state.is_there(given_up) && !is_v6 {
        return Err(may_not("the storage node of the other one is online"));
    }
    let is_kept = is_v6 && !state.retired_disks.contains_key(&given_up.disk);
    state.change_volume(id, |volume| {
        let segment = &mut volume.segments[at.index as usize];
        match is_kept {
            true => segment.set_reason(&[remove], Reason::Outdated),
            false => segment.drop_replicas(&[remove]),
        }
        let mut change = segment.change.take();
        if let Some(change) = &mut change {
            change.add.retain(|id| *id != remove);
            change.remove.retain(|id| *id != remove);
        }
        segment.step(change.filter(|change| !change.add.is_empty() || !change.remove.is_empty()));
        // If the remaining replica was to leave, it stays.
        if segment.next_voters().next().is_none() {
            segment.change = None;
        }
    });
    let text = format!("volume {name} goes on with one of two copies");
    state.record_once("volume_shrunk", &name, text);
    Ok(Outcome::Volume(id))
}

pub(super) fn invalid(why: &str) -> Refusal {
    Refusal::Invalid(why.to_owned(), "look at the volume and try again")
}

fn check_epoch(volume: &Volume, epoch: Epoch) -> Result<(), Refusal> {
    if volume.epoch == epoch { Ok(()) } else { Err(Refusal::AttachedMeanwhile(volume.name.clone())) }
}

/// The volume, if this attachment is the present one.
pub(super) fn attached(state: &State, id: VolumeId, epoch: Epoch) -> Result<&Volume, Refusal> {
    let volume = living(state, id)?;
    if volume.attachment.as_ref().is_some_and(|attachment| attachment.epoch == epoch) {
        Ok(volume)
    } else {
        Err(Refusal::AttachedMeanwhile(volume.name.clone()))
    }
}

/// The segment, if it still has this configuration. Segments that are not served yet cannot be changed.
pub(super) fn seen(volume: &Volume, at: SegmentAt) -> Result<&Segment, Refusal> {
    let id = SegmentId { volume: volume.id, index: at.index };
    let segment = volume.served_segments().get(at.index as usize).ok_or(Refusal::SegmentUnknown(id))?;
    if segment.generation == at.generation { Ok(segment) } else { Err(Refusal::ChangedMeanwhile(id)) }
}

/// Checks that each of these segments may take its next step.
fn check_steps(
    volume: &Volume,
    segments: &[SegmentAt],
    may: impl Fn(&Segment, &Change) -> bool,
) -> Result<(), Refusal> {
    let mut named = BTreeSet::new();
    for at in segments {
        let segment = seen(volume, *at)?;
        let ready = segment.change.as_ref().is_some_and(|change| may(segment, change));
        if !ready || !named.insert(at.index) {
            return Err(Refusal::NotAtThisStep(SegmentId { volume: volume.id, index: at.index }));
        }
    }
    Ok(())
}
