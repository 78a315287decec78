//! Changes of a segment's voters (rule C1): filling, joint, done. Each step raises the generation by one.
//!
//! A step applies only to the configuration that its proposer saw. Some steps also depend on what the gateway of the
//! present attachment reported: that the learners are filled, or that the joint configuration is settled. These are
//! refused once that attachment has ended.

use super::{Outcome, check_epoch, move_events, outdated};
use crate::codec::{amendment_codec, codec};
use crate::segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
use crate::{Feature, Node, Refusal, State, Volume, rules};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::limits::{MEMBERS_MAX, REPLICAS_MAX};
use quoin_types::{Epoch, Generation, NodeId, ReplicaId, ReplicaRole, SegmentId, VolumeId};
use std::collections::BTreeSet;

/// A segment as the proposer saw it. The command is refused if the configuration has changed since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentAt {
    /// Its index in the volume, from 0.
    pub index: u32,
    /// The generation of its configuration.
    pub generation: Generation,
}

codec!(SegmentAt <=> v1::SegmentAt { index, generation });

/// A change of a segment's voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentChange {
    /// The segment.
    pub at: SegmentAt,
    /// Nodes that get a new replica.
    pub add: Vec<NodeId>,
    /// Voters that leave.
    pub remove: Vec<ReplicaId>,
    /// Why the new replicas are made.
    pub reason: Reason,
}

codec!(SegmentChange <=> v1::SegmentChange { at, add, remove, reason });

/// Begins to change the voters of segments (rule C1): new replicas are placed and filled as learners.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginChange {
    /// The volume.
    pub volume: VolumeId,
    /// Refused unless this is still the last epoch.
    pub epoch: Epoch,
    /// The new number of copies, if it changes. Every segment must end up with that many voters.
    pub replicas: Option<u32>,
    /// The changes. Either all begin or none.
    pub segments: Vec<SegmentChange>,
}

codec!(BeginChange <=> v1::BeginChangeCommand { volume, epoch, replicas, segments });

impl BeginChange {
    /// Every change begins by filling, even one that only removes replicas. The leader lets it continue when a majority of
    /// the remaining voters is in sync, so that no client waits for a copy that is missing.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch, replicas, ref segments } = *self;
        let volume = state.living(id)?;
        check_epoch(volume, epoch)?;
        let indices: BTreeSet<u32> = segments.iter().map(|change| change.at.index).collect();
        if indices.len() != segments.len() {
            return Err(invalid("a segment is named twice"));
        }
        for change in segments {
            check_change(state, volume, change)?;
        }
        check_wanted(volume, replicas, segments)?;
        let removed = segments.iter().flat_map(|change| &change.remove).copied().collect();
        let (lost, _) = nodes_of(state, volume, &removed);
        let added: Vec<Vec<Replica>> = segments.iter().map(|change| new_replicas(state, change)).collect();
        state.change_volume(id, |volume| {
            if let Some(replicas) = replicas {
                volume.settings.replicas = replicas;
                // A minimum above the new number of copies makes no sense.
                volume.settings.min_replicas = volume.settings.min_replicas.filter(|min| *min <= replicas);
            }
            for (change, added) in segments.iter().zip(added) {
                let segment = &mut volume.segments[change.at.index as usize];
                let add = added.iter().map(|replica| replica.id).collect();
                segment.replicas.extend(added);
                segment.step(Some(Change {
                    add,
                    remove: change.remove.clone(),
                    stage: ChangeStage::Filling,
                }));
            }
        });
        move_events::begun(state, id, replicas, segments);
        for (_, name) in lost {
            let text = match state.supports(Feature::MoreEvents) {
                true => format!(
                    "the copies of storage node {name}, which is away, are being rebuilt on other nodes"
                ),
                false => format!(
                    "the copies of storage node {name}, which is away, are being made again elsewhere"
                ),
            };
            state.record_once("rebuild_begun", &name, text);
        }
        Ok(Outcome::Volume(id))
    }
}

fn check_change(state: &State, volume: &Volume, change: &SegmentChange) -> Result<(), Refusal> {
    let segment = segment_at(volume, change.at)?;
    let id = SegmentId { volume: volume.id, index: change.at.index };
    if segment.change.is_some() {
        return Err(Refusal::Changing(id));
    }
    if !segment.voters_exist() {
        return Err(Refusal::VolumeNotReady(volume.name.clone()));
    }
    let voters: BTreeSet<ReplicaId> = segment.voters().map(|replica| replica.id).collect();
    let removed: BTreeSet<ReplicaId> = change.remove.iter().copied().collect();
    if let Some(replica) = removed.difference(&voters).next() {
        return Err(Refusal::NoVoter { segment: id, replica: *replica });
    }
    let added: BTreeSet<NodeId> = change.add.iter().copied().collect();
    if added.len() != change.add.len() || removed.len() != change.remove.len() {
        return Err(invalid("a node or copy is named twice"));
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
        // A failed copy may be rebuilt where it is, even if it has to move afterwards.
        if segment.replicas.iter().all(|replica| replica.node != *node) {
            state.check_pool(volume, known)?;
        }
        if !known.health.is_online() {
            return Err(Refusal::NodeNotOnline(known.name.clone()));
        }
    }
    let next = voters.len() - removed.len() + added.len();
    if next == 0 || next > REPLICAS_MAX || (added.is_empty() && removed.is_empty()) {
        return Err(invalid("a change must add or remove something and leave 1 to 7 copies"));
    }
    if segment.members().count() + added.len() > MEMBERS_MAX {
        return Err(invalid("a segment cannot have more than 14 copies, outdated ones included"));
    }
    Ok(())
}

/// With a new number of copies, all segments must end up with that number.
fn check_wanted(volume: &Volume, replicas: Option<u32>, segments: &[SegmentChange]) -> Result<(), Refusal> {
    let Some(wanted) = replicas else { return Ok(()) };
    rules::check_replicas(wanted)?;
    if let Some(growing_to_bytes) = volume.growing_to_bytes {
        return Err(Refusal::VolumeGrowing { name: volume.name.clone(), growing_to_bytes });
    }
    for (index, segment) in (0..).zip(&volume.segments) {
        let change = segments.iter().find(|change| change.at.index == index);
        let (added, removed) = change.map_or((0, 0), |change| (change.add.len(), change.remove.len()));
        if segment.next_voters().count() + added != wanted as usize + removed {
            return Err(invalid("not every segment would have the new number of copies"));
        }
    }
    Ok(())
}

fn new_replicas(state: &mut State, change: &SegmentChange) -> Vec<Replica> {
    change.add.iter().map(|node| state.new_replica(*node, state.nodes[node].disk, change.reason)).collect()
}

/// Lets the learners of segments vote jointly with the former voters. The proposer has seen that they are filled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnterJoint {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway reported this. Refused unless it is the present one.
    pub epoch: Epoch,
    /// The segments.
    pub segments: Vec<SegmentAt>,
}

codec!(EnterJoint <=> v1::StepCommand { volume, epoch, segments });

impl EnterJoint {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch, ref segments } = *self;
        let is_filled = |segment: &Segment, change: &Change| {
            let mut learners = segment.replicas.iter().filter(|replica| change.add.contains(&replica.id));
            change.stage == ChangeStage::Filling
                && learners.all(|replica| replica.state == ReplicaState::Ready)
        };
        check_steps(attached(state, id, epoch)?, segments, is_filled)?;
        state.change_volume(id, |volume| {
            for at in segments {
                let segment = &mut volume.segments[at.index as usize];
                let joint =
                    segment.change.take().map(|change| Change { stage: ChangeStage::Joint, ..change });
                segment.step(joint);
            }
        });
        Ok(Outcome::Volume(id))
    }
}

/// Ends the joint configuration of segments. Their gateway has confirmed that it uses that configuration, and that
/// everything acknowledged before is durable on a majority of the next voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishChange {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway reported this. Refused unless it is the present one.
    pub epoch: Epoch,
    /// The segments.
    pub segments: Vec<SegmentAt>,
}

codec!(FinishChange <=> v1::StepCommand { volume, epoch, segments });

/// Like [`FinishChange`], but the voters that leave become outdated copies, because they may have blocks that all others
/// have lost (rule D1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishAndKeep {
    /// The volume.
    pub volume: VolumeId,
    /// As in [`FinishChange`].
    pub epoch: Epoch,
    /// The segments.
    pub segments: Vec<SegmentAt>,
}

amendment_codec!(FinishAndKeep <=> stored::FinishAndKeep { epoch, segments });

impl FinishAndKeep {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume, epoch, segments } = self.clone();
        FinishChange { volume, epoch, segments }.finish(state, true).map(drop)
    }
}

impl FinishChange {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.finish(state, false)
    }

    fn finish(&self, state: &mut State, keeps_leaving: bool) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch, ref segments } = *self;
        let is_joint = |_: &Segment, change: &Change| change.stage == ChangeStage::Joint;
        let volume = attached(state, id, epoch)?;
        check_steps(volume, segments, is_joint)?;
        let changes = segments.iter().filter_map(|at| volume.segments[at.index as usize].change.as_ref());
        let removed = changes.flat_map(|change| &change.remove).copied().collect();
        let (lost, drained) = nodes_of(state, volume, &removed);
        let leaving =
            volume.replicas().map(|(.., replica)| replica).filter(|replica| removed.contains(&replica.id));
        let kept =
            leaving.filter(|replica| keeps_leaving && !state.retired_disks.contains_key(&replica.disk));
        let kept: Vec<ReplicaId> = kept.map(|replica| replica.id).collect();
        let is_announced = has_announced_move(volume, segments);
        let keeps_mark = state.supports(Feature::Outages);
        state.change_volume(id, |volume| {
            for at in segments {
                let segment = &mut volume.segments[at.index as usize];
                let was_marked = keeps_mark && segment.is_to_be_completed();
                if let Some(mut change) = segment.change.take() {
                    change.remove.retain(|id| !kept.contains(id));
                    segment.drop_replicas(&change.remove);
                    segment.set_reason(&kept, Reason::GivenUp);
                    // Otherwise repair would forget the missing copies once all the first ones have been replaced.
                    let lacks_copies = segment.voters().count() < volume.settings.replicas as usize;
                    if was_marked && lacks_copies && !segment.is_to_be_completed() {
                        segment.mark_degraded();
                    }
                }
                segment.step(None);
            }
        });
        if is_announced {
            move_events::ended(state, id, true);
        }
        let is_needless = |state: &State, node| {
            state.needed_count_on(node) == 0
                && !(state.supports(Feature::LostBlocks) && state.outdated_on(node).next().is_some())
        };
        for (node, name) in lost {
            if is_needless(state, node) {
                let text = match state.supports(Feature::MoreEvents) {
                    true => format!("all copies of storage node {name} are rebuilt; the node can be removed"),
                    false => {
                        format!("all copies of storage node {name} are elsewhere now, and nobody needs it")
                    }
                };
                state.record("rebuild_done", &name, text);
            }
        }
        for (node, name) in drained {
            if is_needless(state, node) {
                state.record("node_drained", &name, format!("storage node {name} is drained"));
            }
        }
        Ok(Outcome::Volume(id))
    }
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

fn has_announced_move(volume: &Volume, segments: &[SegmentAt]) -> bool {
    segments.iter().any(|at| move_events::is_announced(&volume.segments[at.index as usize]))
}

type Named = Vec<(NodeId, String)>;

/// Aborts changes whose learners are still being filled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AbortChange {
    /// The volume.
    pub volume: VolumeId,
    /// Refused unless this is still the last epoch.
    pub epoch: Epoch,
    /// The segments.
    pub segments: Vec<SegmentAt>,
}

codec!(AbortChange <=> v1::StepCommand { volume, epoch, segments });

impl AbortChange {
    /// When an operator's change is aborted, none is left and all segments have equally many copies, that becomes the
    /// number wanted.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch, ref segments } = *self;
        let volume = state.living(id)?;
        check_epoch(volume, epoch)?;
        for at in segments {
            if segment_at(volume, *at)?
                .change
                .as_ref()
                .is_some_and(|change| change.stage == ChangeStage::Joint)
            {
                return Err(Refusal::JointAlready(SegmentId { volume: id, index: at.index }));
            }
        }
        check_steps(volume, segments, |_, change| change.stage == ChangeStage::Filling)?;
        let kept = outdated::learners_to_keep(state, volume);
        let is_announced = has_announced_move(volume, segments);
        let keeps_outdated = state.supports(Feature::OutdatedCopies);
        state.change_volume(id, |volume| {
            let keeps_number = |at: &SegmentAt| {
                let segment = &volume.segments[at.index as usize];
                // Aborting a move must not lower the number of copies of a volume that lacks one.
                let is_move = keeps_outdated && segment.voters().count() == segment.next_voters().count();
                is_move || segment.automatic_change().is_some()
            };
            let keeps_number = !segments.is_empty() && segments.iter().all(keeps_number);
            let count = |segment: &Segment| {
                let with_outdated = segment.voters().count() + segment.outdated().count();
                segment.voters().count().max(with_outdated.min(volume.settings.replicas as usize))
            };
            let counts: BTreeSet<usize> = volume.segments.iter().map(count).collect();
            segments.iter().for_each(|at| volume.segments[at.index as usize].abort(&kept));
            if let (false, Some(count), 1) =
                (keeps_number || volume.is_changing(), counts.first(), counts.len())
            {
                volume.settings.replicas = u32::try_from(*count).unwrap_or(volume.settings.replicas);
            }
        });
        if is_announced {
            move_events::ended(state, id, false);
        }
        Ok(Outcome::Volume(id))
    }
}

/// Continues with one of two voters, at once (rule C3). The proposer has seen that this voter has every acknowledged
/// write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shrink {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway reported this. Refused unless it is the present one.
    pub epoch: Epoch,
    /// The segment.
    pub segment: SegmentAt,
    /// The voter that leaves. Its node is unreachable.
    pub remove: ReplicaId,
}

codec!(Shrink <=> v1::ShrinkCommand { volume, epoch, segment, remove });

impl Shrink {
    /// Rule C3: needs exactly two voters, the permission of the volume's owner, and that the other voter is out of
    /// reach, which from format 6 on only the proposer can tell. That voter becomes an outdated copy (rule D1). A
    /// change whose learners are being filled continues.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch, segment: at, remove } = *self;
        let volume = attached(state, id, epoch)?;
        let (segment, name) = (segment_at(volume, at)?, volume.name.clone());
        let may_not = |why| Refusal::MayNotShrink { segment: SegmentId { volume: id, index: at.index }, why };
        if volume.fewest_replicas() > 1 {
            return Err(may_not("its volume requires more"));
        }
        let keeps_outdated = state.supports(Feature::OutdatedCopies);
        let joint = segment.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint);
        // In a joint configuration, only a voter of both halves has been part of every majority.
        let votes_in_both =
            |(replica, role): (&Replica, _)| replica.id != remove && role == ReplicaRole::Voter;
        let may_continue = !joint || (keeps_outdated && segment.members().any(votes_in_both));
        let voters: Vec<&Replica> = segment.voters().collect();
        let leaving = voters.iter().find(|replica| replica.id == remove);
        let (Some(leaving), true, 2) = (leaving, may_continue, voters.len()) else {
            return Err(may_not("only one of exactly two voters may be left out"));
        };
        if !segment.voters_exist() {
            return Err(may_not("its copies do not exist yet"));
        }
        if state.is_there(leaving) && !keeps_outdated {
            return Err(may_not("the storage node of the other one is online"));
        }
        let is_kept = keeps_outdated && !state.retired_disks.contains_key(&leaving.disk);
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
        let text = match state.supports(Feature::MoreEvents) {
            true => format!("volume {name} continues with one of two copies"),
            false => format!("volume {name} goes on with one of two copies"),
        };
        state.record_once("volume_shrunk", &name, text);
        Ok(Outcome::Volume(id))
    }
}

pub(super) fn invalid(why: &str) -> Refusal {
    Refusal::Invalid(why.to_owned(), "check `quoin volume show` and try again")
}

/// The volume, if this attachment is the present one.
pub(super) fn attached(state: &State, id: VolumeId, epoch: Epoch) -> Result<&Volume, Refusal> {
    let volume = state.living(id)?;
    if volume.attachment.as_ref().is_some_and(|attachment| attachment.epoch == epoch) {
        Ok(volume)
    } else {
        Err(Refusal::AttachedMeanwhile(volume.name.clone()))
    }
}

/// The segment, if it still has this configuration. Segments that are not served yet cannot be changed.
pub(super) fn segment_at(volume: &Volume, at: SegmentAt) -> Result<&Segment, Refusal> {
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
        let segment = segment_at(volume, *at)?;
        let ready = segment.change.as_ref().is_some_and(|change| may(segment, change));
        if !ready || !named.insert(at.index) {
            return Err(Refusal::NotAtThisStep(SegmentId { volume: volume.id, index: at.index }));
        }
    }
    Ok(())
}
