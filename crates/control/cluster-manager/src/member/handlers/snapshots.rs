//! Operators' requests about snapshots.

use super::lookup::snapshot_referred_to;
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until, other_request};
use crate::lists;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginSnapshot, DeleteSnapshot, HoldSnapshot};
use quoin_cluster::planner::capacity::snapshots_with_another;
use quoin_cluster::{Outcome, Refusal, RefusalKind, Snapshot, SnapshotState, Volume};
use quoin_types::SnapshotId;
use std::collections::BTreeSet;

/// Answered when the snapshot is ready. If the caller does not want to wait or time runs out, the answer says how far
/// it is.
pub(crate) fn create(request: &v1::CreateSnapshotRequest, cx: &Context<'_>) -> Next<v1::Snapshot> {
    let id = match cx.trigger.clone() {
        Trigger::Applied(result) => snapshot_of(result?)?,
        Trigger::Recheck(Until::Taken(id)) => id,
        Trigger::Arrived | Trigger::Current | Trigger::Recheck(_) => {
            let volume = cx.state.volume_named(&request.volume);
            if let Some(volume) = volume.filter(|volume| volume.snapshot_named(&request.name).is_none()) {
                check_memory(&[volume], cx)?;
            }
            let (volume, name) = (request.volume.clone(), request.name.clone());
            return Ok(Step::propose(BeginSnapshot { volume, name }));
        }
    };
    let volume = cx.state.volume_named(&request.volume);
    // It has a higher id if another attachment has to take it (rule N1).
    let known = volume.and_then(|volume| {
        volume.snapshot(id).or_else(|| volume.snapshot_named(&request.name).filter(|again| again.id > id))
    });
    let known = known.ok_or(Refusal::SnapshotEnded)?;
    check_complete(&request.volume, known, cx)?;
    if known.state != SnapshotState::Ready && !request.no_wait && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Taken(id)));
    }
    Ok(Step::Answer(known.to_message()))
}

/// A volume can lose its source while its snapshot is being taken.
pub(super) fn check_complete(volume: &str, snapshot: &Snapshot, cx: &Context<'_>) -> Result<(), Refusal> {
    let lost = || Refusal::SourceLost { volume: volume.to_owned(), name: snapshot.name.clone() };
    cx.state.is_complete(snapshot).then_some(()).ok_or_else(lost)
}

/// Every snapshot takes memory for each copy of each segment, even if nothing is written afterwards.
pub(super) fn check_memory(volumes: &[&Volume], cx: &Context<'_>) -> Result<(), Refused> {
    let nodes: BTreeSet<_> = volumes.iter().flat_map(|volume| &cx.state.outline(volume).nodes).collect();
    for node in nodes.into_iter().filter_map(|node| cx.state.nodes().get(node)) {
        if let Some(limit) = cx.live.node_report(node).and_then(|report| report.replica_limit.as_ref())
            && snapshots_with_another(cx.state, node.id, volumes) > limit.snapshots_max
        {
            return Err(Refused {
                kind: RefusalKind::Exhausted,
                code: "too_many_snapshots_on_node",
                command: "",
                message: format!(
                    "storage node {} has memory for {} snapshots of segments, and this would be more",
                    node.name, limit.snapshots_max
                ),
                hint: "delete snapshots, or give the node more memory and restart it".to_owned(),
            });
        }
    }
    Ok(())
}

pub(crate) fn delete(request: &v1::DeleteSnapshotRequest, cx: &Context<'_>) -> Next<v1::DeleteSnapshotReply> {
    let command = DeleteSnapshot { volume: request.volume.clone(), name: request.name.clone() };
    cx.propose(command, |outcome, _| snapshot_of(outcome).map(|_| v1::DeleteSnapshotReply {}))
}

pub(crate) fn hold(request: &v1::HoldSnapshotRequest, cx: &mut Context<'_>) -> Next<v1::HoldSnapshotReply> {
    let plan = |cx: &mut Context<'_>| match snapshot_referred_to(cx.state, request.snapshot.as_ref()) {
        Err(refused) if request.release && refused.kind == RefusalKind::NotFound => {
            Ok(Step::Answer(v1::HoldSnapshotReply::default()))
        }
        Err(refused) => Err(refused),
        Ok((volume, snapshot)) => {
            let (hold, release) = (request.hold.clone(), request.release);
            Ok(Step::propose(HoldSnapshot { volume: volume.id, snapshot: snapshot.id, hold, release }))
        }
    };
    cx.change(plan, |_, cx| {
        let found = snapshot_referred_to(cx.state, request.snapshot.as_ref()).ok();
        Ok(v1::HoldSnapshotReply { snapshot: found.map(|(_, snapshot)| snapshot.to_message()) })
    })
}

pub(crate) fn list(request: &v1::ListSnapshotsRequest, cx: &Context<'_>) -> Next<v1::ListSnapshotsReply> {
    cx.read(|view| Ok(lists::snapshots(view.state, request)))
}

pub(super) fn snapshot_of(outcome: Outcome) -> Result<SnapshotId, Refused> {
    match outcome {
        Outcome::Snapshot(id) => Ok(id),
        _ => Err(other_request()),
    }
}
