//! An operator's request to continue a volume that has lost its majority (rule D2).

use super::lookup::referred_to;
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Until};
use crate::remains::{NoSalvage, Remains};
use quoin_api::v1::{self, SalvageLoss};
use quoin_cluster::commands::{Salvage, SalvageSegment};
use quoin_cluster::{SegmentAt, Volume};
use quoin_types::{ReplicaId, SnapshotId};

/// Answers with the plan, and carries it out first if it is the one that the operator has accepted.
pub(crate) fn salvage(request: &v1::SalvageVolumeRequest, cx: &mut Context<'_>) -> Next<v1::SalvagePlan> {
    cx.change(|cx| plan(request, cx), |_, _| Ok(request.accepted.clone().unwrap_or_default()))
}

fn plan(request: &v1::SalvageVolumeRequest, cx: &mut Context<'_>) -> Next<v1::SalvagePlan> {
    let volume = referred_to(cx.state, request.volume.as_ref())?;
    let members = volume.served_segments().iter().flat_map(|segment| segment.members());
    for (replica, _) in members.filter(|(replica, _)| cx.state.is_there(replica)) {
        cx.live.inspect(replica);
    }
    let remains = Remains::of(cx.state, cx.live, volume);
    if !remains.is_known() && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Decidable));
    }
    let plan = remains.plan().map_err(|why| refusal(why, volume, cx))?;
    match &request.accepted {
        None => Ok(Step::Answer(plan)),
        Some(accepted) if *accepted == plan => Ok(Step::propose(command(volume, &plan))),
        Some(_) => Err(Refused::precondition(
            "salvage_plan_changed",
            format!(
                "what is left of volume `{}` has changed in the meantime, so nothing was done",
                volume.name
            ),
            "run the command again",
        )),
    }
}

fn command(volume: &Volume, plan: &v1::SalvagePlan) -> Salvage {
    let copy = |source: &v1::SalvageSource| {
        let generation = volume.segments[source.segment as usize].generation;
        SalvageSegment {
            at: SegmentAt { index: source.segment, generation },
            replica: ReplicaId(source.replica),
        }
    };
    Salvage {
        volume: volume.id,
        expected_epoch: volume.epoch,
        segments: plan.sources.iter().map(copy).collect(),
        lost_snapshots: plan.lost_snapshots.iter().map(|snapshot| SnapshotId(snapshot.id)).collect(),
        lossy: plan.sources.iter().any(|source| source.loss() != SalvageLoss::Nothing),
    }
}

fn refusal(why: NoSalvage, volume: &Volume, cx: &Context<'_>) -> Refused {
    let name = &volume.name;
    match why {
        NoSalvage::NotNeeded => Refused::precondition(
            "salvage_not_needed",
            format!("volume `{name}` needs no salvage: every segment has a majority of its copies"),
            "lost copies are rebuilt automatically; if storage nodes report but do not work, stop them first",
        ),
        NoSalvage::NotKnown(node) => Refused::precondition(
            "copy_not_inspected",
            format!(
                "storage node {} has not described its copy of volume `{name}`",
                cx.view().node_name(node)
            ),
            "try again",
        ),
        NoSalvage::NothingLeft(index) => Refused::precondition(
            "no_copy_left",
            format!("no storage node that is online has a usable copy of segment {index} of volume `{name}`"),
            &format!(
                "start one that `quoin volume show {name}` lists; if all are lost for good, `quoin volume delete {name} --force` deletes the volume"
            ),
        ),
    }
}
