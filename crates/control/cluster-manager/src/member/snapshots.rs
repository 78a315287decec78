//! Operators' requests about snapshots.

use super::request::Refused;
use super::step::{Context, Point, Step, Until, other_request};
use super::volumes::TIME_TO_ANSWER;
use quoin_api::v1;
use quoin_cluster::codec::snapshot;
use quoin_cluster::planner::capacity::snapshots_with_another;
use quoin_cluster::{Command, Outcome, Refusal, RefusalKind, SnapshotState};
use quoin_types::SnapshotId;

/// Answered when the snapshot is ready. If the caller does not want to wait or time runs out, the answer says how far
/// it is.
pub(super) fn create(
    asked: &v1::CreateSnapshotRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let id = match cx.unless_repeated(point) {
        Point::Applied(result) => snapshot_of(result?)?,
        Point::Look(Until::Taken(id)) => id,
        Point::Begun | Point::Current | Point::Look(_) => {
            check_memory(asked, cx)?;
            let (volume, name) = (asked.volume.clone(), asked.name.clone());
            return Ok(Step::Propose(Command::BeginSnapshot { volume, name }));
        }
    };
    let volume = cx.state.volume_named(&asked.volume);
    let known = volume.and_then(|volume| volume.snapshots.iter().find(|snapshot| snapshot.id == id));
    let known = known.ok_or(Refusal::SnapshotEnded)?;
    if known.state != SnapshotState::Ready && !asked.no_wait && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Taken(id)));
    }
    Ok(Step::Answer(snapshot::to_message(known).into()))
}

/// Every snapshot takes memory for each copy of each segment, even if nothing is written afterwards.
fn check_memory(asked: &v1::CreateSnapshotRequest, cx: &Context<'_>) -> Result<(), Refused> {
    let volume = cx.state.volume_named(&asked.volume);
    let Some(volume) = volume.filter(|volume| volume.snapshot_named(&asked.name).is_none()) else {
        return Ok(());
    };
    for node in cx.state.outline(volume).nodes.iter().filter_map(|node| cx.state.nodes().get(node)) {
        if let Some(limit) = cx.live.node_report(node).and_then(|report| report.replica_limit.as_ref())
            && snapshots_with_another(cx.state, node.id, volume) > limit.snapshots_max
        {
            return Err(Refused {
                kind: RefusalKind::Exhausted,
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

pub(super) fn delete(asked: &v1::DeleteSnapshotRequest, point: Point) -> Result<Step, Refused> {
    match point {
        Point::Applied(result) => {
            snapshot_of(result?)?;
            Ok(Step::Answer(v1::DeleteSnapshotReply {}.into()))
        }
        _ => {
            let (volume, name) = (asked.volume.clone(), asked.name.clone());
            Ok(Step::Propose(Command::DeleteSnapshot { volume, name }))
        }
    }
}

fn snapshot_of(outcome: Outcome) -> Result<SnapshotId, Refused> {
    match outcome {
        Outcome::Snapshot(id) => Ok(id),
        _ => Err(other_request()),
    }
}
