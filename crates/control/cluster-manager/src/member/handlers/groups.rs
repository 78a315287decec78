//! Operators' requests about groups of snapshots. `duties::groups` takes the steps in between.

use super::snapshots::{check_complete, check_memory, snapshot_of};
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginGroup, DeleteSnapshots, check_volumes};
use quoin_cluster::{Refusal, Snapshot, SnapshotState, Volume};

/// Answered when the group is ready. If the caller does not want to wait or time runs out, the answer says how far it
/// is.
pub(crate) fn create(
    request: &v1::CreateSnapshotGroupRequest,
    cx: &mut Context<'_>,
) -> Next<v1::CreateSnapshotGroupReply> {
    let id = match cx.trigger.clone() {
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(result) => {
            cx.hurry = true;
            snapshot_of(result?)?
        }
        Trigger::Recheck(Until::Taken(id)) => id,
        Trigger::Current | Trigger::Recheck(_) => return begin(request, cx).map(Step::propose),
    };
    let is_member = |snapshot: &&Snapshot| snapshot.group.is_some_and(|group| group.id == id);
    let member = |name: &String| cx.state.volume_named(name)?.snapshots.iter().find(is_member);
    let members: Option<Vec<_>> = request.volumes.iter().map(member).collect();
    let members = members.ok_or_else(|| Refusal::GroupFailed(request.name.clone()))?;
    request.volumes.iter().zip(&members).try_for_each(|(volume, one)| check_complete(volume, one, cx))?;
    let is_ready = members.iter().all(|snapshot| snapshot.state == SnapshotState::Ready);
    if !is_ready && !request.no_wait && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Taken(id)));
    }
    let snapshots = members.into_iter().map(Codec::to_message).collect();
    Ok(Step::Answer(v1::CreateSnapshotGroupReply { id: id.0, snapshots }))
}

fn begin(request: &v1::CreateSnapshotGroupRequest, cx: &Context<'_>) -> Result<BeginGroup, Refused> {
    check_volumes(&request.volumes)?;
    let volumes = request.volumes.iter().map(|name| cx.state.volume_called(name));
    let volumes: Vec<&Volume> = volumes.collect::<Result<_, _>>()?;
    if volumes.iter().all(|volume| volume.snapshot_named(&request.name).is_none()) {
        check_memory(&volumes, cx)?;
    }
    Ok(BeginGroup { volumes: volumes.iter().map(|volume| volume.id).collect(), name: request.name.clone() })
}

pub(crate) fn delete(
    request: &v1::DeleteSnapshotsRequest,
    cx: &Context<'_>,
) -> Next<v1::DeleteSnapshotReply> {
    check_volumes(&request.volumes)?;
    let command = DeleteSnapshots { volumes: request.volumes.clone(), name: request.name.clone() };
    cx.propose(command, |_, _| Ok(v1::DeleteSnapshotReply {}))
}
