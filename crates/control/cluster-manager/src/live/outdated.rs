//! What becomes of outdated copies: they vote again once they have caught up, or are dropped when their segment has all
//! its copies without them (rule D1). Gateways fill them like any learner. The repair planner decides how long to wait
//! for one before another copy is made.

use super::{AttachmentReport, Live};
use quoin_cluster::commands::{AbortChange, DropOutdated, Readmit, ReadmitSegment};
use quoin_cluster::{Attachment, Command, Reason, Replica, Segment, SegmentAt, State, Volume};
use quoin_types::{Moment, ReplicaId};
use std::collections::BTreeSet;
use std::time::Duration;

/// The next step for the outdated copies of segments that have no change.
pub(super) fn next_step(
    state: &State,
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
) -> Option<Command> {
    let (mut readmitted, mut complete) = (Vec::new(), Vec::new());
    for (at, segment) in volume.segments_at() {
        if segment.change.is_some() || segment.outdated().next().is_none() || !report.is_settled(at) {
            continue;
        }
        let is_good = |voter: &&Replica| state.is_there(voter) && report.in_sync(voter);
        if segment.voters().filter(is_good).count() >= volume.settings.replicas as usize {
            complete.push(at);
        } else {
            readmitted.extend(readmit(state, volume, at, segment, report));
        }
    }
    let (volume, epoch) = (volume.id, attachment.epoch);
    match (readmitted.is_empty(), complete.is_empty()) {
        (false, _) => Some(Readmit { volume, epoch, segments: readmitted }.into()),
        (true, false) => Some(DropOutdated { volume, epoch, segments: complete }.into()),
        (true, true) => None,
    }
}

/// Outdated copies that are in sync first make up for missing voters, and then take the places of lost ones.
fn readmit(
    state: &State,
    volume: &Volume,
    at: SegmentAt,
    segment: &Segment,
    report: &AttachmentReport,
) -> Option<ReadmitSegment> {
    let lacking = (volume.settings.replicas as usize).saturating_sub(segment.voters().count());
    let is_lost =
        |voter: &&Replica| report.has_failed(voter) || !(state.is_there(voter) || report.in_sync(voter));
    let lost: Vec<ReplicaId> = segment.voters().filter(is_lost).map(|voter| voter.id).collect();
    let add: Vec<ReplicaId> =
        caught_up(state, segment, report).take(lacking + lost.len()).map(|copy| copy.id).collect();
    let remove = lost.into_iter().take(add.len().saturating_sub(lacking)).collect();
    // There is no way back from a joint configuration, so it must have its majorities.
    (!add.is_empty() && segment.is_majority(|voter| report.in_sync(voter))).then_some(ReadmitSegment {
        at,
        add,
        remove,
    })
}

/// The outdated copies that could vote now, at most one on each node.
fn caught_up<'a>(
    state: &'a State,
    segment: &'a Segment,
    report: &'a AttachmentReport,
) -> impl Iterator<Item = &'a Replica> {
    let mut nodes: BTreeSet<_> = segment.voters().map(|voter| voter.node).collect();
    segment
        .outdated()
        .filter(move |copy| state.is_there(copy) && report.in_sync(copy) && nodes.insert(copy.node))
}

impl Live {
    /// Gives up new copies that are no longer needed, because the outdated ones have caught up first.
    pub(crate) fn end_needless_copies(
        &self,
        state: &State,
        now: Moment,
        replace_after: Duration,
    ) -> Vec<Command> {
        let of_volume = |volume: &Volume| {
            let report = self.word_of(volume, volume.attachment.as_ref()?, now)?;
            let may_stay = |copy: &&Replica| self.may_stay(state, volume, copy, now, replace_after);
            let needless = volume.segments_at().filter(|(at, segment)| {
                let lacking = (volume.settings.replicas as usize).saturating_sub(segment.voters().count());
                segment.automatic_change() == Some(Reason::Repair)
                    && segment.change.as_ref().is_some_and(|change| change.remove.is_empty())
                    && report.is_current(*at)
                    && segment.is_majority(|voter| report.in_sync(voter))
                    && !segment.learners().all(|learner| report.in_sync(learner))
                    && caught_up(state, segment, report).filter(may_stay).count() >= lacking.max(1)
            });
            let segments: Vec<SegmentAt> = needless.map(|(at, _)| at).collect();
            (!segments.is_empty()).then_some(Command::AbortChange(AbortChange {
                volume: volume.id,
                epoch: volume.epoch,
                segments,
            }))
        };
        state
            .changing_volumes()
            .filter(|volume| state.outline(volume).is_weak)
            .filter_map(of_volume)
            .collect()
    }
}
