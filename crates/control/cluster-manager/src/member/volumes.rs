//! Requests to create, grow and delete volumes.
//!
//! Replicas are placed only on nodes that are online, because a copy stays where it is put. A new leader has not heard
//! from every node yet. It waits for the rest, even if the nodes it knows would be enough, because the others may be in
//! zones that the copies should be spread over. That takes one heartbeat, or three if a node is gone. If the request
//! has too little time left, the leader uses the nodes that are online, if there are enough.

use super::amendments::amend;
use super::managers::check_upgraded;
use super::request::Refused;
use super::step::{Context, Point, Step, Until, other_request};
use crate::excluded;
use crate::live::{Candidates, InUse};
use quoin_api::v1;
use quoin_cluster::apply::check_unpublished;
use quoin_cluster::codec::placement;
use quoin_cluster::{
    Amendment, Candidate, Command, Outcome, Placement, Refusal, RefusalKind, Volume, VolumeStage, rules,
};
use quoin_types::VolumeId;
use quoin_types::limits::SEGMENT_BYTES_DEFAULT;
use std::time::Duration;

/// How much of a request's time is reserved for placing the replicas and answering.
const TIME_TO_PLACE: Duration = Duration::from_millis(1000);
/// How much of a request's time is reserved for answering.
pub(super) const TIME_TO_ANSWER: Duration = Duration::from_millis(500);

pub(crate) fn replicas_or_default(asked: u32) -> u32 {
    if asked == 0 { rules::REPLICAS_DEFAULT } else { asked }
}

pub(super) fn create(
    asked: &v1::CreateVolumeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let placement = placement::from_message(asked.placement.clone());
    match cx.unless_repeated(point) {
        Point::Applied(Err(refusal)) => Err(explained(refusal, &placement, cx)),
        Point::Applied(Ok(outcome)) => until_made(volume_of(outcome)?, cx),
        Point::Look(Until::Made(id)) => until_made(id, cx),
        Point::Begun | Point::Current | Point::Look(_) => {
            let durability = v1::Durability::try_from(asked.durability)
                .map_err(|_| Refused::invalid("an unknown durability"))?
                .or_default();
            if placement != Placement::default() || asked.guarded || !asked.labels.is_empty() {
                check_upgraded(cx)?;
                rules::check_labels(&placement.on)?;
                rules::check_labels(&asked.labels)?;
            }
            let or_default = |value, default| if value == 0 { default } else { value };
            let replicas = replicas_or_default(asked.replicas);
            let Some(candidates) = candidates(replicas, cx)? else {
                return Ok(Step::Wait(Until::Decidable));
            };
            Ok(Step::Propose(Command::CreateVolume {
                name: asked.name.clone(),
                size_bytes: asked.size_bytes,
                segment_bytes: or_default(asked.segment_bytes, SEGMENT_BYTES_DEFAULT),
                replicas,
                min_replicas: Some(asked.min_replicas).filter(|min| *min > 0),
                durability,
                placement,
                labels: asked.labels.clone(),
                guarded: asked.guarded,
                candidates,
            }))
        }
    }
}

pub(super) fn resize(
    asked: &v1::ResizeVolumeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Applied(Err(refusal)) => Err(match cx.state.volume_named(&asked.name) {
            Some(volume) => explained(refusal, &volume.placement, cx),
            None => refusal.into(),
        }),
        Point::Applied(Ok(outcome)) => until_grown(volume_of(outcome)?, cx),
        Point::Look(Until::Grown(id)) => until_grown(id, cx),
        Point::Begun | Point::Current | Point::Look(_) => {
            let (name, size_bytes) = (asked.name.clone(), asked.size_bytes);
            let volume = cx.state.volume_named(&name);
            let growing = volume.filter(|volume| volume.lacks_segments_for(size_bytes));
            let candidates = match growing.map(|volume| volume.replicas) {
                Some(replicas) => candidates(replicas, cx)?,
                None => Some(cx.live.candidates(cx.state, cx.now).online),
            };
            let Some(candidates) = candidates else { return Ok(Step::Wait(Until::Decidable)) };
            Ok(Step::Propose(Command::ResizeVolume { name, size_bytes, candidates }))
        }
    }
}

pub(super) fn delete(
    asked: &v1::DeleteVolumeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let name = asked.name.clone();
    match cx.unless_repeated(point) {
        Point::Applied(result) => {
            result?;
            Ok(Step::Answer(v1::DeleteVolumeReply {}.into()))
        }
        _ if asked.unused.is_some() => amend(asked.unused.as_ref(), Amendment::DeleteUnused, cx),
        Point::Begun if asked.force => {
            Ok(Step::Propose(Command::DeleteVolume { name, expected_epoch: None }))
        }
        // Only looks at the present attachment: if there is another one by then, the command is refused.
        Point::Begun => Ok(Step::Read),
        point @ (Point::Current | Point::Look(_)) => {
            let volume = cx.state.volume_named(&name).ok_or_else(|| Refusal::VolumeUnknown(name.clone()))?;
            check_unpublished(volume)?;
            let wait = until_unused(volume, &point, "disconnect them, or delete with --force", cx)?;
            Ok(wait
                .unwrap_or(Step::Propose(Command::DeleteVolume { name, expected_epoch: Some(volume.epoch) })))
        }
    }
}

/// Lets a request that cannot be undone wait until the volume is known to have no clients; `None` once it is.
pub(super) fn until_unused(
    volume: &Volume,
    point: &Point,
    hint: &str,
    cx: &Context<'_>,
) -> Result<Option<Step>, Refused> {
    let asked = if let Point::Look(Until::Reported(asked)) = point { *asked } else { cx.now };
    match cx.live.may_be_in_use(volume, asked, cx.now) {
        None => Ok(None),
        Some(InUse::NotKnownYet { .. }) if cx.has_time_for(TIME_TO_ANSWER) => {
            Ok(Some(Step::Wait(Until::Reported(asked))))
        }
        Some(in_use) => Err(volume_in_use(&volume.name, &in_use, hint)),
    }
}

/// The nodes that can get copies of a segment; `None` while it is worth waiting to learn more.
pub(super) fn candidates(replicas: u32, cx: &Context<'_>) -> Result<Option<Vec<Candidate>>, Refused> {
    let Candidates { mut online, unknown, unprobed, suspects } = cx.live.candidates(cx.state, cx.now);
    // Full nodes are the last resort, which suits suspects, too.
    online.iter_mut().filter(|it| suspects.contains(&it.node)).for_each(|it| it.free_bytes = 0);
    if unknown == 0 {
        // A new node's address may be wrong. That is worth a moment, if there are enough others.
        let waits =
            unprobed > 0 && online.len() - unprobed >= replicas as usize && cx.has_time_for(TIME_TO_PLACE);
        return Ok((!waits).then_some(online));
    }
    if cx.has_time_for(TIME_TO_PLACE) {
        return Ok(None);
    }
    if online.len() >= replicas as usize {
        return Ok(Some(online));
    }
    let message = format!(
        "too few storage nodes: {replicas} are needed, {} are online, and the new leader has not heard from {unknown} others yet",
        online.len()
    );
    Err(Refused::precondition(message, "try again in a few seconds"))
}

/// If there are too few nodes, adds which ones were left out, and why.
pub(super) fn explained(refusal: Refusal, placement: &Placement, cx: &Context<'_>) -> Refused {
    let lacks_nodes = matches!(
        refusal,
        Refusal::TooFewNodes { .. } | Refusal::TooFewOtherNodes { .. } | Refusal::NoOtherMachine(_)
    );
    let is_beyond_limits = refusal == Refusal::TooManyCopies;
    let mut refused = Refused::from(refusal);
    if lacks_nodes || is_beyond_limits {
        let view = cx.view();
        refused.message += &excluded::listed(&view, placement, |node| {
            let near_limit =
                || excluded::near_limit(&view, node, rules::SEGMENTS_MAX).filter(|_| is_beyond_limits);
            excluded::why(&view, node, placement).or_else(near_limit)
        });
        if !placement.on.is_empty() {
            refused.hint += "; `quoin node label` sets labels";
        }
    }
    refused
}

fn until_made(id: VolumeId, cx: &Context<'_>) -> Result<Step, Refused> {
    let creating = cx.state.volumes().get(&id).is_some_and(|volume| volume.stage() == VolumeStage::Creating);
    wait_or_show(id, creating, Until::Made(id), cx)
}

fn until_grown(id: VolumeId, cx: &Context<'_>) -> Result<Step, Refused> {
    let growing = cx.state.volumes().get(&id).is_some_and(|volume| volume.growing_to_bytes.is_some());
    wait_or_show(id, growing, Until::Grown(id), cx)
}

/// Answers with the volume once it is finished, or when the request's time is nearly up.
fn wait_or_show(id: VolumeId, unfinished: bool, until: Until, cx: &Context<'_>) -> Result<Step, Refused> {
    if unfinished && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(until));
    }
    show(id, cx)
}

/// Answers with the volume as it is now.
pub(super) fn show(id: VolumeId, cx: &Context<'_>) -> Result<Step, Refused> {
    let volume = cx.state.volumes().get(&id);
    let volume = volume.map(|volume| cx.view().volume(volume)).ok_or_else(|| Refused {
        kind: RefusalKind::NotFound,
        message: "the volume was deleted in the meantime".to_owned(),
        hint: String::new(),
    })?;
    Ok(Step::Answer(volume.into()))
}

/// The refusal to take a volume away from clients that use it.
pub(super) fn volume_in_use(name: &str, in_use: &InUse, hint: &str) -> Refused {
    match in_use {
        InUse::Clients { gateway, clients } => Refused::precondition(
            format!("volume `{name}` is attached to gateway {gateway}, where {clients} clients use it"),
            hint,
        ),
        InUse::NotKnownYet { gateway } => Refused::precondition(
            format!(
                "volume `{name}` is attached to gateway {gateway}, and it is not known yet whether clients use it"
            ),
            "try again in a few seconds",
        ),
        InUse::Silent { gateway } => Refused::precondition(
            format!(
                "volume `{name}` is attached to gateway {gateway}, which no longer reports but may still serve clients"
            ),
            "bring the gateway back; if it is gone for good, use --force",
        ),
    }
}

pub(super) fn volume_of(outcome: Outcome) -> Result<VolumeId, Refused> {
    match outcome {
        Outcome::Volume(id) => Ok(id),
        _ => Err(other_request()),
    }
}
