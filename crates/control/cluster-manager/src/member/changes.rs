//! Operators' requests to change a volume's copies. A request is answered when the change has begun; the caller then
//! watches the volume.

use super::request::Refused;
use super::step::{Context, Point, Step, Until};
use super::volumes::{candidates, explained, show, volume_of};
use crate::live::{Presence, Remains};
use crate::problems;
use quoin_api::v1;
use quoin_cluster::planner::changes::{Move, plan_count, plan_move, plan_spread};
use quoin_cluster::planner::sizes::overfilled;
use quoin_cluster::{ChangeStage, Command, Node, Refusal, RefusalKind, Replica, SegmentAt, State, Volume};
use quoin_types::{NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How much of a request's time is reserved for looking and proposing again.
const TIME_TO_RETRY: Duration = Duration::from_millis(200);

/// The plan for a request.
enum Plan {
    /// The volume is already as requested.
    Nothing(VolumeId),
    Do(Command),
    /// Not enough is known yet.
    Wait,
}

pub(super) fn move_replica(
    asked: &v1::MoveReplicaRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    change(point, cx, |cx| {
        let Some(candidates) = candidates(1, cx)? else { return Ok(Plan::Wait) };
        let node = |name: &str| Ok::<_, Refused>(node_called(cx.state, name)?.id);
        let volume = named(cx.state, &asked.volume)?;
        let to = if asked.to.is_empty() { None } else { Some(node(&asked.to)?) };
        let wish = Move { segment: asked.segment, from: node(&asked.from)?, to };
        let segments = plan_move(cx.state, volume, &candidates, wish)
            .map_err(|refusal| explained(refusal, &volume.placement, cx))?;
        let (volume, epoch) = (volume.id, volume.epoch);
        Ok(Plan::Do(Command::BeginChange { volume, epoch, replicas: None, segments }))
    })
}

pub(super) fn spread_replicas(
    asked: &v1::SpreadReplicasRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    change(point, cx, |cx| {
        let Some(candidates) = candidates(1, cx)? else { return Ok(Plan::Wait) };
        let volume = named(cx.state, &asked.volume)?;
        let worth = worth(cx, volume);
        let worth_of = |replica: &Replica| worth.get(&replica.id).copied().unwrap_or(0);
        let segments = plan_spread(cx.state, volume, &candidates, worth_of)
            .map_err(|refusal| explained(refusal, &volume.placement, cx))?;
        let (volume, epoch) = (volume.id, volume.epoch);
        if segments.is_empty() {
            return Ok(Plan::Nothing(volume));
        }
        Ok(Plan::Do(Command::BeginChange { volume, epoch, replicas: None, segments }))
    })
}

pub(super) fn set_replicas(
    asked: &v1::SetReplicasRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    change(point, cx, |cx| {
        let Some(candidates) = candidates(asked.replicas, cx)? else { return Ok(Plan::Wait) };
        quoin_cluster::rules::check_replicas(asked.replicas)?;
        let volume = named(cx.state, &asked.volume)?;
        if asked.replicas < volume.replicas && Remains::of(cx.state, cx.live, volume, cx.now).is_stuck() {
            let message = format!(
                "volume `{}` has lost its majority, so no copy is known to have all data",
                volume.name
            );
            return Err(Refused::precondition(
                message,
                &problems::advice(&cx.view().volume(volume)).unwrap_or_default(),
            ));
        }
        let worth = worth(cx, volume);
        let worth_of = |replica: &Replica| worth.get(&replica.id).copied().unwrap_or(0);
        let segments = plan_count(cx.state, volume, &candidates, asked.replicas, worth_of)
            .map_err(|refusal| explained(refusal, &volume.placement, cx))?;
        if segments.is_empty() && volume.replicas == asked.replicas {
            return Ok(Plan::Nothing(volume.id));
        }
        let (volume, epoch) = (volume.id, volume.epoch);
        Ok(Plan::Do(Command::BeginChange { volume, epoch, replicas: Some(asked.replicas), segments }))
    })
}

pub(super) fn abort(
    asked: &v1::AbortChangeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    change(point, cx, |cx| {
        let volume = named(cx.state, &asked.volume)?;
        let (filling, joint) = changing(volume);
        match (filling.is_empty(), joint.first()) {
            (true, Some(at)) => {
                Err(Refusal::JointAlready(SegmentId { volume: volume.id, index: at.index }).into())
            }
            (true, None) => Ok(Plan::Nothing(volume.id)),
            (false, _) => {
                let (volume, epoch) = (volume.id, volume.epoch);
                Ok(Plan::Do(Command::AbortChange { volume, epoch, segments: filling }))
            }
        }
    })
}

/// Proposes the plan for the volume as it is, and plans again if the volume changes on the way. A request that is
/// repeated because its answer was lost is not planned again: the plan would meet its own effects.
fn change(
    point: Point,
    cx: &mut Context<'_>,
    plan: impl Fn(&Context<'_>) -> Result<Plan, Refused>,
) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Begun => Ok(Step::Read),
        Point::Applied(Err(refusal))
            if refusal.kind() == RefusalKind::Stale && cx.has_time_for(TIME_TO_RETRY) =>
        {
            Ok(Step::Read)
        }
        Point::Applied(result) => show(volume_of(result?)?, cx),
        Point::Current | Point::Look(_) => match plan(cx)? {
            Plan::Wait => Ok(Step::Wait(Until::Decidable)),
            Plan::Nothing(volume) => show(volume, cx),
            Plan::Do(command) => check_space(&command, cx).map(|()| Step::Propose(command)),
        },
    }
}

/// Refuses new copies that do not fit. They would fill their disks, at the cost of the other volumes there.
fn check_space(command: &Command, cx: &Context<'_>) -> Result<(), Refused> {
    let Command::BeginChange { volume, segments, .. } = command else { return Ok(()) };
    let (volume, nodes) = (&cx.state.volumes()[volume], cx.state.nodes());
    let free_bytes = |node| cx.live.node_report(&nodes[&node]).map_or(0, |report| report.room_bytes());
    let Some((node, bytes)) = overfilled(&|node| cx.live.copy_sizes(node), volume, segments, free_bytes)
    else {
        return Ok(());
    };
    let message = format!(
        "the copies of volume `{}` take {} MiB, but the disk of {} has only {} MiB free",
        volume.name,
        bytes.div_ceil(1 << 20),
        nodes[&node].name,
        free_bytes(node) >> 20
    );
    Err(Refused::precondition(message, "free some space there, or move them to a larger disk with `--to`"))
}

fn named<'a>(state: &'a State, name: &str) -> Result<&'a Volume, Refused> {
    state.volume_named(name).ok_or_else(|| Refusal::VolumeUnknown(name.to_owned()).into())
}

/// The storage node of this name, or of this id in decimal.
pub fn node_called<'a>(state: &'a State, name: &str) -> Result<&'a Node, Refused> {
    let by_id = || state.nodes().get(&NodeId(name.parse().ok()?));
    state.node_named(name).or_else(by_id).ok_or_else(|| Refused {
        kind: RefusalKind::NotFound,
        message: format!("there is no storage node `{name}`"),
        hint: "`quoin node list` shows which nodes exist".to_owned(),
    })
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
fn worth(cx: &Context<'_>, volume: &Volume) -> BTreeMap<ReplicaId, u32> {
    let message = cx.view().volume(volume);
    let replicas = message.segments.iter().flat_map(|segment| &segment.replicas);
    let worth = |replica: &v1::Replica| match replica.health() {
        v1::ReplicaHealth::InSync => 3,
        v1::ReplicaHealth::Unknown | v1::ReplicaHealth::Unspecified => 2,
        v1::ReplicaHealth::CatchingUp => 1,
        v1::ReplicaHealth::Missing | v1::ReplicaHealth::Failed => 0,
    };
    let is_there = |replica: &v1::Replica| cx.view().presence(NodeId(replica.node)) != Presence::Unreachable;
    let is_intact = |replica: &v1::Replica| {
        let report = cx.state.nodes().get(&NodeId(replica.node)).and_then(|node| cx.live.node_report(node));
        report.is_none_or(|report| report.damaged_extents == 0)
    };
    let total = |copy| 4 * worth(copy) + 2 * u32::from(is_there(copy)) + u32::from(is_intact(copy));
    replicas.map(|replica| (ReplicaId(replica.id), total(replica))).collect()
}
