//! Finds the failed replicas that can be replaced.
//!
//! A gateway reports a replica as failed if it has lost what it said was durable (rule W3), reports something
//! impossible, or no longer exists. Such a replica never counts again and is not resynced (rule C2). Another one takes
//! its place as in any other change, first as a learner, so a false alarm only costs the copying.

use crate::view::View;
use quoin_cluster::majority::Tally;
use quoin_cluster::planner::repair::Replicas;
use quoin_cluster::{Volume, VolumeStage};
use quoin_types::{ReplicaId, SegmentId};
use std::collections::BTreeSet;

/// The failed replicas whose nodes are online. A segment is only listed while a majority is in sync: new replicas are
/// filled from that majority, and nobody waits for them in the joint configuration.
pub(super) fn replicas(view: View<'_>) -> Replicas {
    let volumes = view.live.volumes_with_failed_copies().filter_map(|id| view.state.volumes().get(&id));
    let ready = volumes.filter(|volume| volume.stage() == VolumeStage::Ready);
    ready.flat_map(|volume| of_volume(view, volume)).collect()
}

/// Those of one volume.
pub(super) fn of_volume(View { state, live, .. }: View<'_>, volume: &Volume) -> Replicas {
    let Some(report) = live.current_report(volume) else { return Replicas::new() };
    let current = volume.segments_at().filter(|(at, segment)| {
        report.is_current(*at) && Tally::of(segment.voters(), |voter| report.in_sync(voter)).has_majority()
    });
    let failed = current.map(|(at, segment)| {
        let members = segment.members().map(|(replica, _)| replica);
        let failed = members.filter(|replica| report.has_failed(replica) && state.is_there(replica));
        (SegmentId { volume: volume.id, index: at.index }, failed.map(|replica| replica.id).collect())
    });
    failed.filter(|(_, failed): &(_, BTreeSet<ReplicaId>)| !failed.is_empty()).collect()
}
