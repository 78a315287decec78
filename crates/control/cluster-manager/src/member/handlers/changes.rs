//! Operators' requests to change a volume's copies. A request is answered when the change has begun; the caller then
//! watches the volume.

use super::lookup::{changed_volume, node_called, show};
use super::volumes::candidates;
use super::{Context, Next, Refused, Step, Until};
use crate::live::Presence;
use crate::problems;
use crate::remains::Remains;
use crate::view::excluded;
use crate::view::standing::Standing;
use quoin_api::v1;
use quoin_cluster::commands::{AbortChange, BeginChange};
use quoin_cluster::planner::changes::{Move, plan_count, plan_move, plan_spread};
use quoin_cluster::planner::sizes::overfilled;
use quoin_cluster::{ChangeStage, Refusal, Replica, SegmentAt, SegmentChange, Volume};
use quoin_types::SegmentId;
use std::collections::BTreeMap;

pub(crate) fn move_replica(request: &v1::MoveReplicaRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let Some(candidates) = candidates(1, cx)? else { return Ok(Step::Wait(Until::Decidable)) };
        let node = |name: &str| node_called(cx.state, name).map(|node| node.id);
        let volume = cx.state.volume_called(&request.volume)?;
        let to = if request.to.is_empty() { None } else { Some(node(&request.to)?) };
        let wanted = Move { segment: request.segment, from: node(&request.from)?, to };
        begin(volume, None, plan_move(cx.state, volume, &candidates, wanted), cx)
    };
    cx.change(plan, changed_volume)
}

pub(crate) fn spread(request: &v1::SpreadReplicasRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let Some(candidates) = candidates(1, cx)? else { return Ok(Step::Wait(Until::Decidable)) };
        let volume = cx.state.volume_called(&request.volume)?;
        begin(volume, None, plan_spread(cx.state, volume, &candidates, worth(cx, volume)), cx)
    };
    cx.change(plan, changed_volume)
}

pub(crate) fn set_replicas(request: &v1::SetReplicasRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let replicas = request.replicas;
        quoin_cluster::rules::check_replicas(replicas)?;
        let Some(candidates) = candidates(replicas, cx)? else { return Ok(Step::Wait(Until::Decidable)) };
        let volume = cx.state.volume_called(&request.volume)?;
        if replicas < volume.settings.replicas && Remains::of(cx.state, cx.live, volume).is_stuck() {
            let name = &volume.name;
            let message =
                format!("volume `{name}` has lost its majority, so no copy is known to have all data");
            let hint = problems::advice(&cx.view().volume(volume)).unwrap_or_default();
            return Err(Refused::precondition("majority_lost", message, &hint));
        }
        begin(
            volume,
            Some(replicas),
            plan_count(cx.state, volume, &candidates, replicas, worth(cx, volume)),
            cx,
        )
    };
    cx.change(plan, changed_volume)
}

pub(crate) fn abort(request: &v1::AbortChangeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.volume)?;
        let (filling, joint) = changing(volume);
        let (volume, epoch) = (volume.id, volume.epoch);
        match (filling.is_empty(), joint.first()) {
            (true, Some(at)) => Err(Refusal::JointAlready(SegmentId { volume, index: at.index }).into()),
            (true, None) => show(volume, cx).map(Step::Answer),
            (false, _) => Ok(Step::propose(AbortChange { volume, epoch, segments: filling })),
        }
    };
    cx.change(plan, changed_volume)
}

/// Begins the changes that were planned, unless the volume is already as requested.
fn begin(
    volume: &Volume,
    replicas: Option<u32>,
    planned: Result<Vec<SegmentChange>, Refusal>,
    cx: &Context<'_>,
) -> Next<v1::Volume> {
    let segments =
        planned.map_err(|refusal| excluded::explain(&cx.view(), refusal, &volume.settings.placement))?;
    if segments.is_empty() && replicas.is_none_or(|replicas| replicas == volume.settings.replicas) {
        return show(volume.id, cx).map(Step::Answer);
    }
    check_space(volume, &segments, cx)?;
    Ok(Step::propose(BeginChange { volume: volume.id, epoch: volume.epoch, replicas, segments }))
}

/// Refuses new copies that do not fit. They would fill their disks, at the cost of the other volumes there.
fn check_space(volume: &Volume, segments: &[SegmentChange], cx: &Context<'_>) -> Result<(), Refused> {
    let nodes = cx.state.nodes();
    let mut fitting = cx.live.fitting(cx.state);
    let fitting = |node, bytes| fitting(node, bytes).unwrap_or(0);
    let Some((node, bytes, free)) = overfilled(&cx.live.copy_sizes(), volume, segments, fitting) else {
        return Ok(());
    };
    let message = format!(
        "the copies of volume `{}` take {} MiB, but the disk of {} has only {} MiB free",
        volume.name,
        bytes.div_ceil(1 << 20),
        nodes[&node].name,
        free >> 20
    );
    Err(Refused::precondition(
        "disk_too_full",
        message,
        "free some space there, or move them to a larger disk with `--to`",
    ))
}

/// The segments that are being filled, and those in a joint configuration.
fn changing(volume: &Volume) -> (Vec<SegmentAt>, Vec<SegmentAt>) {
    let (mut filling, mut joint) = (Vec::new(), Vec::new());
    for (at, segment) in volume.segments_at() {
        match segment.change.as_ref().map(|change| change.stage) {
            Some(ChangeStage::Filling) => filling.push(at),
            Some(ChangeStage::Joint) => joint.push(at),
            None => {}
        }
    }
    (filling, joint)
}

/// How much each copy would be missed, judging by its present health. Of equals, those on disks with damage go first.
fn worth(cx: &Context<'_>, volume: &Volume) -> impl Fn(&Replica) -> u32 + use<> {
    let view = cx.view();
    let total = |copy: &Replica| {
        let worth = match view.standing(volume, copy) {
            Standing::Current(_) => 3,
            Standing::Unknown(_) => 2,
            Standing::Behind => 1,
            Standing::Gone(_) => 0,
        };
        let report = cx.state.nodes().get(&copy.node).and_then(|node| cx.live.node_report(node));
        let is_intact = report.is_none_or(|report| report.damaged_extents == 0);
        4 * worth + 2 * u32::from(view.presence(copy.node) != Presence::Unreachable) + u32::from(is_intact)
    };
    let all: BTreeMap<_, _> = volume.replicas().map(|(.., copy)| (copy.id, total(copy))).collect();
    move |replica| all.get(&replica.id).copied().unwrap_or(0)
}
