//! Outdated copies: they have lost their vote, and are kept until the segment has all its copies again (rule D1).
//!
//! They are learners that belong to no change, so aborting a change never drops one. They leave a segment only through
//! the commands here, with their volume, or with their disk.

use super::changes::{SegmentAt, attached, invalid, segment_at};
use crate::codec::{amendment_codec, codec};
use crate::segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
use crate::{Feature, Node, Refusal, State, Volume};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::limits::REPLICAS_MAX;
use quoin_types::{Epoch, NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::BTreeSet;

/// Outdated copies of a segment that vote again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadmitSegment {
    /// The segment.
    pub at: SegmentAt,
    /// The outdated copies.
    pub add: Vec<ReplicaId>,
    /// Lost voters whose places they take.
    pub remove: Vec<ReplicaId>,
}

codec!(ReadmitSegment <=> stored::ReadmitSegment { at, add, remove });

/// Lets outdated copies vote again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Readmit {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway has reported that they are in sync.
    pub epoch: Epoch,
    /// The copies, by segment.
    pub segments: Vec<ReadmitSegment>,
}

amendment_codec!(Readmit <=> stored::Readmit { epoch, segments });

impl Readmit {
    /// The copies have been filled as learners, so the change begins as joint (rule
    /// C1).
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, epoch, segments: ref wanted } = *self;
        let volume = attached(state, id, epoch)?;
        let segments = unchanged(volume, wanted.iter().map(|one| one.at))?;
        if !segments.iter().zip(wanted).all(|(segment, one)| may_readmit(segment, one)) {
            return Err(invalid("only outdated copies can vote again, each on a node without another voter"));
        }
        state.change_volume(id, |volume| {
            for ReadmitSegment { at, add, remove } in wanted {
                let segment = &mut volume.segments[at.index as usize];
                segment.set_reason(add, Reason::Repair);
                segment.step(Some(Change {
                    add: add.clone(),
                    remove: remove.clone(),
                    stage: ChangeStage::Joint,
                }));
            }
        });
        Ok(())
    }
}

fn may_readmit(segment: &Segment, ReadmitSegment { add, remove, .. }: &ReadmitSegment) -> bool {
    let is_added = |replica: &&Replica| replica.state == ReplicaState::Ready && add.contains(&replica.id);
    let staying = segment.voters().filter(|voter| !remove.contains(&voter.id));
    let nodes: BTreeSet<_> =
        staying.chain(segment.outdated().filter(is_added)).map(|next| next.node).collect();
    let removed = segment.voters().filter(|voter| remove.contains(&voter.id)).count();
    !add.is_empty()
        && (removed == remove.len() && removed <= add.len())
        && nodes.len() + removed == segment.voters().count() + add.len()
        && nodes.len() <= REPLICAS_MAX
}

/// Drops the outdated copies of segments that have all their voters (rule D1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DropOutdated {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway has reported that these segments are settled, and all their voters in sync.
    pub epoch: Epoch,
    /// The segments.
    pub segments: Vec<SegmentAt>,
}

amendment_codec!(DropOutdated <=> stored::DropOutdated { epoch, segments });

impl DropOutdated {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, epoch, segments: ref wanted } = *self;
        let volume = attached(state, id, epoch)?;
        for (segment, at) in unchanged(volume, wanted.iter().copied())?.into_iter().zip(wanted) {
            let has_all = segment.voters().filter(|voter| state.is_there(voter)).count()
                >= volume.settings.replicas as usize;
            if !has_all {
                return Err(Refusal::NotAtThisStep(SegmentId { volume: id, index: at.index }));
            }
        }
        state.change_volume(id, |volume| {
            for at in wanted {
                let segment = &mut volume.segments[at.index as usize];
                let outdated: Vec<ReplicaId> = segment.outdated().map(|replica| replica.id).collect();
                segment.drop_replicas(&outdated);
                segment.step(None);
            }
        });
        Ok(())
    }
}

/// The segments, if each is named once, has the configuration that was seen, and has no change.
fn unchanged(volume: &Volume, wanted: impl Iterator<Item = SegmentAt>) -> Result<Vec<&Segment>, Refusal> {
    let mut named = BTreeSet::new();
    let check = |at: SegmentAt| match segment_at(volume, at)? {
        segment if segment.change.is_none() && named.insert(at.index) => Ok(segment),
        _ => Err(Refusal::Changing(SegmentId { volume: volume.id, index: at.index })),
    };
    wanted.map(check).collect()
}

/// The learners that become outdated copies if their change is aborted, because they may be the best that is left:
/// their segment has lost its majority, or managers whose state was lost may have made them voters.
pub(super) fn learners_to_keep(state: &State, volume: &Volume) -> BTreeSet<ReplicaId> {
    let segments = volume.segments.iter().filter(|_| state.supports(Feature::OutdatedCopies));
    let recovered = state.recoveries.last().map_or(0, |recovery| recovery.replicas_to);
    let kept = segments.flat_map(|segment| {
        let may_be_needed = move |learner: &&Replica| {
            learner.id.0 <= recovered
                || (learner.state == ReplicaState::Ready && !state.has_majority(segment))
        };
        segment.learners().filter(may_be_needed)
    });
    kept.map(|learner| learner.id).collect()
}

/// A disk is not retired while it has an outdated copy of a segment that has lost its majority.
pub(super) fn check_not_last_resort(state: &State, node: &Node) -> Result<(), Refusal> {
    match state.last_resorts_on(node).next() {
        Some(volume) => Err(Refusal::LastResort { node: node.name.clone(), volume: volume.name.clone() }),
        None => Ok(()),
    }
}

impl State {
    /// The volume of each outdated copy on a node whose segment has lost its majority. It may be all that is left.
    pub fn last_resorts_on(&self, node: &Node) -> impl Iterator<Item = &Volume> {
        let needed = self.outdated_on(node.id).filter(|(_, segment, _)| !self.has_majority(segment));
        needed.map(|(volume, ..)| volume).filter(|volume| !self.is_expendable(volume))
    }

    /// The outdated copies on a node.
    pub fn outdated_on(&self, node: NodeId) -> impl Iterator<Item = (&Volume, &Segment, &Replica)> {
        // An outdated copy has no vote, so the outlines rule out nearly all volumes without visiting their segments.
        let lacks_votes =
            move |id| self.outline(&self.volumes[id]).learners.iter().any(|(_, on)| *on == node);
        let parts = self.parts_on(node).filter(move |(id, _)| lacks_votes(*id));
        let outdated = self.replicas_in(node, parts).filter(|(.., replica)| replica.is_outdated());
        outdated.map(|(volume, id, .., replica)| (volume, &volume.segments[id.index as usize], replica))
    }

    /// Whether a majority of a segment's voters [is there](State::is_there); of both halves, if it is joint.
    pub fn has_majority(&self, segment: &Segment) -> bool {
        segment.is_majority(|replica| self.is_there(replica))
    }
}
