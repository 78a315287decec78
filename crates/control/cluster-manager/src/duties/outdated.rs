//! What becomes of outdated copies: they vote again once they have caught up, or are dropped when their segment has all
//! its copies without them (rule D1). Gateways fill them like any learner. The repair planner decides how long to wait
//! for one before another copy is made.

use crate::live::AttachmentReport;
use crate::view::View;
use quoin_cluster::commands::{DropOutdated, Readmit, ReadmitSegment};
use quoin_cluster::{Attachment, Command, Replica, Segment, SegmentAt, State, Volume};
use quoin_types::ReplicaId;
use std::collections::BTreeSet;

/// The next step for the outdated copies of segments that have no change.
pub(super) fn next_step(
    view: View<'_>,
    volume: &Volume,
    attachment: &Attachment,
    report: &AttachmentReport,
) -> Option<Command> {
    let state = view.state;
    let (mut readmitted, mut complete) = (Vec::new(), Vec::new());
    for (at, segment) in volume.segments_at() {
        if segment.change.is_some() || segment.outdated().next().is_none() || !report.is_settled(at) {
            continue;
        }
        let is_good = |voter: &&Replica| state.is_there(voter) && report.in_sync(voter);
        if segment.voters().filter(is_good).count() >= volume.settings.replicas as usize {
            let usable = segment.outdated().filter(|copy| !report.has_failed(copy));
            let is_needless = view.knows_damage_of(segment)
                && !view.may_have_the_only_blocks(volume, segment.voters(), usable);
            complete.extend((is_needless && super::steps::may_drop_copies(volume, segment)).then_some(at));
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
pub(super) fn caught_up<'a>(
    state: &'a State,
    segment: &'a Segment,
    report: &'a AttachmentReport,
) -> impl Iterator<Item = &'a Replica> {
    let mut nodes: BTreeSet<_> = segment.voters().map(|voter| voter.node).collect();
    segment
        .outdated()
        .filter(move |copy| state.is_there(copy) && report.in_sync(copy) && nodes.insert(copy.node))
}
