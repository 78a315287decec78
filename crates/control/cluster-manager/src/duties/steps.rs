//! Takes the next step of changes, snapshots, fences and stewards, from what gateways report (rules C1, C3, C4).
//!
//! A step relies only on the gateway of the current attachment, and only on its report about the current generation.

use super::pairs::Pairs;
use super::stewards::{Slots, Stewards};
use super::{Duty, outdated, sources};
use crate::live::AttachmentReport;
use crate::view::View;
use quoin_cluster::ReplicaState;
use quoin_cluster::commands::{
    CommitSnapshot, EnterJoint, FinishAndKeep, FinishChange, FinishFence, FinishSharedFence,
};
use quoin_cluster::majority::Tally;
use quoin_cluster::{Attachment, ChangeStage, Command, Replica, Segment, SegmentAt, SnapshotState, Volume};
use quoin_types::VolumeId;
use quoin_types::invariant::ensure;
use std::collections::BTreeMap;

/// A run ends when it has this many steps, or has examined this many volumes. The next run continues.
const STEPS_MAX: usize = 256;
const VOLUMES_MAX: usize = 2048;

#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// The volume with which the next run begins.
    next: VolumeId,
    stewards: Stewards,
    pairs: Pairs,
}

impl Duty for Steps {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        self.stewards.tidy(view);
        let (volumes, mut steps) = (volumes_with_work(view), Vec::new());
        self.pairs.retain(|id| volumes.contains_key(&id));
        if volumes.is_empty() {
            return steps;
        }
        let (first, mut slots) = (std::mem::take(&mut self.next), Slots::new(view));
        for (examined, (id, volume)) in volumes.range(first..).chain(volumes.range(..first)).enumerate() {
            if examined == VOLUMES_MAX || steps.len() >= STEPS_MAX {
                self.next = *id;
                break;
            }
            let shrinks = self.pairs.shrink(view, volume);
            match end_fence(view, volume).or_else(|| next_step(view, volume)) {
                Some(step) => steps.push(step),
                None if shrinks.is_empty() => steps.extend(self.stewards.next_step(view, volume, &mut slots)),
                None => steps.extend(shrinks),
            }
        }
        steps
    }
}

/// The volumes that may need a step or a steward.
fn volumes_with_work(view: View<'_>) -> BTreeMap<VolumeId, &Volume> {
    let View { state, live, duties } = view;
    let volume = |id: VolumeId| state.volumes().get(&id);
    let troubled = duties.repair.replaceable_pairs().iter().copied().chain(live.volumes_with_copies_behind());
    let pairs = troubled.filter_map(volume).filter(|volume| volume.may_shrink() && !volume.deleting);
    let damaged = duties.damage.volumes().filter_map(volume);
    let all = state.tended_volumes().chain(state.volumes_to_shrink()).chain(damaged).chain(pairs);
    let unchecked = view.some_to_check().filter_map(volume).filter(|volume| volume.attachment.is_none());
    all.chain(unchecked).map(|volume| (volume.id, volume)).collect()
}

/// The next step of a volume whose gateway reports on it.
fn next_step(view: View<'_>, volume: &Volume) -> Option<Command> {
    let (attachment, report) = (volume.attachment.as_ref()?, view.live.current_report(volume)?);
    sources::next_step(volume, attachment, report)
        .or_else(|| commit_snapshot(volume, attachment, report))
        .or_else(|| enter_joint(volume, attachment, report))
        .or_else(|| finish(view, volume, attachment, report))
        .or_else(|| outdated::next_step(view, volume, attachment, report))
}

fn stage(segment: &Segment) -> Option<ChangeStage> {
    segment.change.as_ref().map(|change| change.stage)
}

/// Rules P2 and T7. Earlier attachments stay shut out, so the report counts even if its gateway has fallen silent since.
fn end_fence(view: View<'_>, volume: &Volume) -> Option<Command> {
    let gateway = volume.access.fencing()?.clone();
    let epoch = view.live.attachment_report(volume).filter(|report| report.exclusive)?.epoch;
    Some(match volume.settings.shared {
        true => FinishSharedFence { volume: volume.id, gateway, epoch }.into(),
        false => FinishFence { volume: volume.id, epoch }.into(),
    })
}

fn commit_snapshot(volume: &Volume, attachment: &Attachment, report: &AttachmentReport) -> Option<Command> {
    let taken = volume.snapshots.iter().find(|snapshot| {
        let mine = snapshot.state == SnapshotState::Taking && snapshot.epoch == Some(attachment.epoch);
        // N8: the members of a group become ready together.
        mine && snapshot.group.is_none() && report.has_taken(snapshot.id) && !volume.is_mark(snapshot.id)
    })?;
    // The volume may have grown between the request and the moment of the snapshot.
    let size_bytes = report.size_of(taken.id);
    Some(Command::CommitSnapshot(CommitSnapshot {
        volume: volume.id,
        snapshot: taken.id,
        epoch: attachment.epoch,
        size_bytes,
        freeze: report.freeze_of(taken.id),
    }))
}

/// For segments that are filled: all added replicas are in sync, and so is a majority of the next voters, because
/// clients wait for these from then on.
fn enter_joint(volume: &Volume, attachment: &Attachment, report: &AttachmentReport) -> Option<Command> {
    let is_filled = |segment: &Segment| {
        let next: Vec<&Replica> = segment.next_voters().collect();
        let added = segment.change.iter().flat_map(|change| &change.add);
        let mut added = added.map(|id| next.iter().find(|replica| replica.id == *id));
        let all_added = added.all(|replica| replica.is_some_and(|replica| report.in_sync(replica)));
        all_added && Tally::of(&next, |voter| report.in_sync(voter)).has_majority()
    };
    let filled = volume.segments_at().filter(|(at, segment)| {
        stage(segment) == Some(ChangeStage::Filling) && report.is_current(*at) && is_filled(segment)
    });
    let segments: Vec<SegmentAt> = filled.map(|(at, _)| at).collect();
    let (volume, epoch) = (volume.id, attachment.epoch);
    (!segments.is_empty()).then_some(Command::EnterJoint(EnterJoint { volume, epoch, segments }))
}

/// For segments that are settled: what was acknowledged before the joint configuration is durable on a majority of the
/// next voters (rule C1).
fn finish(
    view: View<'_>,
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
) -> Option<Command> {
    let joint = volume.segments_at().filter(|(_, segment)| stage(segment) == Some(ChangeStage::Joint));
    let settled = joint.filter(|(at, segment)| {
        report.is_settled(*at) && view.knows_damage_of(segment) && may_drop_copies(volume, segment)
    });
    let must_keep = |segment: &Segment| {
        let leaves =
            |voter: &&Replica| !segment.next_voters().any(|next| next == *voter) && !report.has_failed(voter);
        view.may_have_the_only_blocks(volume, segment.next_voters(), segment.voters().filter(leaves))
    };
    let (keeping, others): (Vec<_>, Vec<_>) = settled.partition(|(_, segment)| must_keep(segment));
    let places = |all: Vec<(SegmentAt, &Segment)>| Vec::from_iter(all.into_iter().map(|(at, _)| at));
    let (volume, epoch) = (volume.id, attachment.epoch);
    if !keeping.is_empty() {
        quoin_types::mark!("changes.replaced_copy_is_kept");
        return Some(FinishAndKeep { volume, epoch, segments: places(keeping) }.into());
    }
    let segments = places(others);
    (!segments.is_empty()).then_some(Command::FinishChange(FinishChange { volume, epoch, segments }))
}

/// The last check before a segment loses all copies but its next voters.
pub(super) fn may_drop_copies(volume: &Volume, segment: &Segment) -> bool {
    let existing = Tally::of(segment.next_voters(), |voter| voter.state == ReplicaState::Ready);
    ensure(existing.has_majority(), "C1: a majority of the copies that stay exists")
        .inspect_err(|broken| tracing::error!(volume = volume.name, "no copy is dropped: {broken}"))
        .is_ok()
}
