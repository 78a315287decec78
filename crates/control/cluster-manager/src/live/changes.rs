//! The next step of changes, snapshots and stewards, from what gateways report (rules C1, C3, C4).
//!
//! A step relies only on the present attachment's gateway, and only on what that says about the present generation.
//! Each step is a compare-and-set, so the state refuses one that is late or repeated.

use super::stewards::Slots;
use super::{AttachmentReport, Live, Presence, outdated};
use quoin_cluster::commands::{CommitSnapshot, EnterJoint, FinishChange, FinishFence, Shrink};
use quoin_cluster::{
    Attachment, ChangeStage, Command, Feature, Replica, Segment, SegmentAt, SnapshotState, State, Volume,
};
use quoin_types::{Moment, ReplicaRole, VolumeId, quorum};
use std::collections::BTreeMap;

/// The most steps that are returned at once, and the most volumes that are looked at for them. The next call continues.
const STEPS_MAX: usize = 256;
const VOLUMES_MAX: usize = 2048;

impl Live {
    /// The next steps for all volumes: a limited number, each of which may be proposed by itself.
    pub(crate) fn next_steps(&mut self, state: &State, now: Moment) -> Vec<Command> {
        self.forget_old(now);
        self.forget_given_up(state);
        self.look_at_damage(state, now);
        let mut steps: Vec<Command> = self.replaced_attachments(state, now).take(STEPS_MAX / 2).collect();
        let tended =
            state.tended_volumes().chain(state.volumes_to_shrink()).chain(self.damage.volumes(state));
        let troubled = self.progress.volumes().filter_map(|id| state.volumes().get(&id));
        let faulty =
            self.lost_nodes().filter(|id| state.nodes().get(id).is_some_and(|node| node.health.is_online()));
        let on_faulty = faulty.flat_map(|node| state.volumes_on(node)).map(|(id, _)| &state.volumes()[&id]);
        let pairs: Vec<&Volume> =
            troubled.chain(on_faulty).filter(|volume| volume.may_shrink() && !volume.deleting).collect();
        let tended = tended.chain(pairs);
        let tended: BTreeMap<VolumeId, &Volume> = tended.map(|volume| (volume.id, volume)).collect();
        if tended.is_empty() {
            return steps;
        }
        let mut slots = Slots::new(self, state, now);
        let first = std::mem::take(&mut self.next_tended);
        for (looked, (id, volume)) in tended.range(first..).chain(tended.range(..first)).enumerate() {
            if looked == VOLUMES_MAX || steps.len() == STEPS_MAX {
                self.next_tended = *id;
                break;
            }
            steps.extend(
                self.next_step(state, volume, now)
                    .or_else(|| self.appoint_steward(state, volume, &mut slots, now)),
            );
        }
        steps
    }

    /// The next step of a volume whose gateway reports on it.
    fn next_step(&self, state: &State, volume: &Volume, now: Moment) -> Option<Command> {
        let attachment = volume.attachment.as_ref()?;
        let report = self.word_of(volume, attachment, now)?;
        let is_missed = |copy: &Replica| {
            self.is_missed(volume.id, copy.id) || self.fault_of(&state.nodes()[&copy.node], now).is_some()
        };
        end_fence(volume, attachment, report)
            .or_else(|| commit_snapshot(state, volume, attachment, report))
            .or_else(|| enter_joint(volume, attachment, report))
            .or_else(|| finish(volume, attachment, report))
            .or_else(|| shrink(state, volume, attachment, report, is_missed))
            .or_else(|| outdated::next_step(state, volume, attachment, report))
    }

    /// The last report of the process that has the attachment.
    pub(super) fn word_of(
        &self,
        volume: &Volume,
        attachment: &Attachment,
        now: Moment,
    ) -> Option<&AttachmentReport> {
        let process = self.gateways.get(&attachment.gateway)?.instance;
        let online = self.gateway_presence(&attachment.gateway, now) == Presence::Online;
        self.attachment_report(volume).filter(|_| online && process == attachment.instance)
    }
}

fn stage(segment: &Segment) -> Option<ChangeStage> {
    segment.change.as_ref().map(|change| change.stage)
}

/// Rule P2.
fn end_fence(volume: &Volume, steward: &Attachment, report: &AttachmentReport) -> Option<Command> {
    let is_done = volume.access.fencing().is_some() && report.exclusive;
    is_done.then_some(FinishFence { volume: volume.id, epoch: steward.epoch }.into())
}

fn commit_snapshot(
    state: &State,
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
) -> Option<Command> {
    let taken = volume.snapshots.iter().find(|snapshot| {
        let mine = snapshot.state == SnapshotState::Taking && snapshot.epoch == Some(attachment.epoch);
        mine && report.has_taken(snapshot.id)
    })?;
    // The volume may have grown between the request and the moment of the snapshot.
    let size_bytes = report.size_of(taken.id).filter(|_| state.supports(Feature::SnapshotSizes));
    Some(Command::CommitSnapshot(CommitSnapshot {
        volume: volume.id,
        snapshot: taken.id,
        epoch: attachment.epoch,
        size_bytes,
    }))
}

/// For segments that are filled: all added replicas are in sync, and so is a majority of the next voters, because
/// clients wait for these from then on.
fn enter_joint(volume: &Volume, attachment: &Attachment, report: &AttachmentReport) -> Option<Command> {
    let is_filled = |segment: &Segment| {
        let next: Vec<&Replica> = segment.next_voters().collect();
        let in_sync = next.iter().filter(|replica| report.in_sync(replica)).count();
        let added = segment.change.iter().flat_map(|change| &change.add);
        let mut added = added.map(|id| next.iter().find(|replica| replica.id == *id));
        let all_added = added.all(|replica| replica.is_some_and(|replica| report.in_sync(replica)));
        all_added && in_sync >= quorum::majority(next.len())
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
fn finish(volume: &Volume, attachment: &Attachment, report: &AttachmentReport) -> Option<Command> {
    let joint = volume.segments_at().filter(|(_, segment)| stage(segment) == Some(ChangeStage::Joint));
    let settled = joint.filter(|(at, _)| report.is_settled(*at));
    let segments: Vec<SegmentAt> = settled.map(|(at, _)| at).collect();
    let (volume, epoch) = (volume.id, attachment.epoch);
    (!segments.is_empty()).then_some(Command::FinishChange(FinishChange { volume, epoch, segments }))
}

/// Rule C3: one of two voters is gone, and the other one is whole. The gateway must have lost the one that is gone,
/// too: then nothing was acknowledged since, because that would have taken both.
fn shrink(
    state: &State,
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
    is_missed: impl Fn(&Replica) -> bool,
) -> Option<Command> {
    if volume.fewest_replicas() > 1 {
        return None;
    }
    volume.segments_at().find_map(|(at, segment)| {
        let is_gone = |replica: &Replica| {
            !state.is_there(replica)
                || (state.supports(Feature::OutdatedCopies) && report.misses(replica) && is_missed(replica))
        };
        let voters: Vec<&Replica> = segment.voters().collect();
        let &[one, other] = voters.as_slice() else { return None };
        let (gone, left) = match (is_gone(one), is_gone(other)) {
            (true, false) => (one, other),
            (false, true) => (other, one),
            _ => return None,
        };
        let votes_in_both =
            state.supports(Feature::OutdatedCopies) && segment.role(left) == Some(ReplicaRole::Voter);
        let may = (stage(segment) != Some(ChangeStage::Joint) || votes_in_both)
            && report.is_current(at)
            && report.is_whole(left)
            && !report.in_sync(gone);
        let (volume, epoch) = (volume.id, attachment.epoch);
        may.then_some(Command::Shrink(Shrink { volume, epoch, segment: at, remove: gone.id }))
    })
}
