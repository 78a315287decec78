//! Requests to clone a volume or a snapshot, and to free a clone from its source.

use super::lookup::{
    change_closed, changed_volume, id_of, no_gateway, owner_of, referred_to, until_closed, until_recounted,
    visible_snapshot, volume_of, waits_since,
};
use super::snapshots::check_memory;
use super::volumes::{plan_creation, settings_of, until_created};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::findings::is_hopeless;
use crate::view::excluded;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginCloneSnapshot, CloneVolume, Flatten, ForgetSource, check_clone};
use quoin_cluster::{Outcome, Refusal, Snapshot, SnapshotState, Volume};
use quoin_types::SnapshotId;

/// A clone of a volume takes two commands: one for a hidden snapshot, and one for the clone. Only the second has the
/// request's id. It needs no new snapshot if the volume has not changed since its last clone, and requests that arrive
/// together get the same one.
pub(crate) fn create(request: &v1::CloneVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let (Some(wanted), Some(from)) = (&request.volume, &request.from) else {
        return Err(Refused::invalid("the request names no volume, or no source"));
    };
    let placement = settings_of(wanted)?.placement;
    let explain = |refusal: Refusal, cx: &Context<'_>| excluded::explain(&cx.view(), refusal, &placement);
    let is_of_volume = from.id == 0 && from.name.is_empty();
    let assigned = match cx.trigger.clone() {
        Trigger::Arrived => return Ok(Step::Read),
        // The snapshot has gone with the last of the other clones.
        Trigger::Applied(Err(Refusal::SnapshotUnknown { .. })) if is_of_volume => return Ok(Step::Read),
        Trigger::Applied(Err(refusal)) => return Err(explain(refusal, cx)),
        Trigger::Applied(Ok(Outcome::Snapshot(id))) => {
            cx.hurry = true;
            Some(id)
        }
        Trigger::Applied(Ok(outcome)) => return until_created(volume_of(outcome)?, cx),
        Trigger::Recheck(Until::Created(id)) => return until_created(id, cx),
        Trigger::Recheck(Until::Taken(id)) => Some(id),
        Trigger::Current | Trigger::Recheck(_) => None,
    };
    let (volume, snapshot) = if is_of_volume {
        let volume = owner_of(cx.state, from)?;
        let own = volume.snapshots.iter().find(|snapshot| snapshot.for_clone == Some(cx.request_id));
        let snapshot = own.or_else(|| volume.snapshot(assigned?));
        if let Some(wait) = until_taken(volume, snapshot, cx)? {
            return Ok(wait);
        }
        (volume, snapshot)
    } else {
        visible_snapshot(cx.state, Some(from)).map(|(volume, snapshot)| (volume, Some(snapshot)))?
    };
    let size_bytes = snapshot.map_or(volume.size_bytes, |snapshot| snapshot.size_bytes);
    let keeps_minimum = wanted.replicas == 0 && wanted.min_replicas == 0 && cx.state.is_pair_with_witness();
    let mut wanted = with_defaults(wanted, volume, size_bytes);
    if keeps_minimum {
        wanted.min_replicas = volume.settings.min_replicas.unwrap_or(0);
    }
    let source_key = volume.settings.wrapped_key.as_ref();
    if request.may_share_data_key && source_key.is_some_and(|key| key.name().as_str() == wanted.encrypt) {
        wanted.encrypt.clear();
    }
    let Some(create) = plan_creation(&wanted, Some(volume), cx)? else {
        return Ok(Step::Wait(Until::Decidable));
    };
    if snapshot.is_none()
        && cx.state.common_source(volume, idle_since(volume, cx)).is_some()
        && let Some(wait) = until_recounted(volume, None, cx)
    {
        return Ok(wait);
    }
    // A client may have written between an earlier report and this request.
    let is_fresh = cx.live.is_report_newer(volume, waits_since(cx));
    match snapshot.or_else(|| cx.state.common_source(volume, idle_since(volume, cx).filter(|_| is_fresh))) {
        Some(snapshot) => Ok(Step::propose(CloneVolume {
            create,
            from: volume.id,
            snapshot: snapshot.id,
            flatten: request.flatten,
        })),
        None => {
            // No snapshot is taken for a clone that would be refused.
            let (name, source) = ("(new)".to_owned(), volume.source);
            check_clone(
                cx.state,
                volume,
                &Snapshot { name, size_bytes, source, ..Snapshot::default() },
                create.size_bytes,
            )?;
            create.check(cx.state).map_err(|refusal| explain(refusal, cx))?;
            check_memory(&[volume], cx)?;
            if !has_gateway(volume, cx)? {
                return Ok(Step::Wait(Until::Decidable));
            }
            Ok(Step::ProposeAlso(BeginCloneSnapshot { volume: volume.id, request_id: cx.request_id }.into()))
        }
    }
}

/// Lets a request wait for its snapshot. If it has none yet, it waits for the one that was begun before it arrived, which
/// may lack writes that it must see. `None` if there is nothing to wait for.
fn until_taken<R>(
    volume: &Volume,
    snapshot: Option<&Snapshot>,
    cx: &Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    let until = match snapshot {
        Some(own) if own.state == SnapshotState::Taking => Until::Taken(own.id),
        None if cx.state.pending_clone_snapshot(volume).is_some() => Until::Decidable,
        _ => return Ok(None),
    };
    has_gateway(volume, cx)?;
    Ok(Some(Step::Wait(until)))
}

/// The snapshot that a volume still equals, by its gateway's last report. A client could have writes in its cache.
fn idle_since(volume: &Volume, cx: &Context<'_>) -> Option<SnapshotId> {
    cx.live.current_report(volume).filter(|report| report.clients == 0)?.unchanged_since
}

/// What a request leaves open is as in the source.
pub(super) fn with_defaults(
    wanted: &v1::CreateVolumeRequest,
    from: &Volume,
    size_bytes: u64,
) -> v1::CreateVolumeRequest {
    let mut wanted = wanted.clone();
    if wanted.size_bytes == 0 {
        wanted.size_bytes = size_bytes;
    }
    if wanted.replicas == 0 {
        wanted.replicas = from.settings.replicas;
    }
    if wanted.durability == 0 {
        wanted.durability = from.settings.durability.to_message();
    }
    wanted
}

/// Refuses unless a gateway can take a snapshot of the volume now; `false` while a new leader cannot tell yet.
pub(super) fn has_gateway(volume: &Volume, cx: &Context<'_>) -> Result<bool, Refused> {
    let name = &volume.name;
    if is_hopeless(cx.state, volume) {
        let message = format!("volume `{name}` has lost the majority of its copies");
        return Err(Refused::precondition("no_majority", message, "`quoin status` says what can be done"));
    }
    if let Some(attachment) = volume.serving().filter(|attachment| cx.view().is_silent(&attachment.gateway)) {
        let message =
            format!("volume `{name}` is attached to gateway {}, which no longer reports", attachment.gateway);
        let hint = "bring the gateway back; if it is gone for good, run `quoin volume detach` first";
        return Err(Refused::precondition("gateway_silent", message, hint));
    }
    if cx.live.online_gateways().next().is_some() {
        return Ok(true);
    }
    if cx.live.is_leader_new() && cx.has_time_for(super::TIME_TO_ANSWER) {
        return Ok(false);
    }
    Err(no_gateway())
}

pub(crate) fn flatten(request: &v1::FlattenVolumeRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    cx.propose(Flatten { volume: id_of(cx.state, request.volume.as_ref())? }, changed_volume)
}

pub(crate) fn forget_source(request: &v1::ForgetSourceRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let (volume, snapshot) =
            (referred_to(cx.state, request.volume.as_ref())?, SnapshotId(request.snapshot));
        if volume.source.is_none_or(|source| source.snapshot != snapshot) {
            return Err(Refusal::SourceChanged(volume.name.clone()).into());
        }
        // Nobody should disconnect clients only to be refused for another reason.
        volume.check_settled()?;
        let wait = until_closed(volume, "disconnect its clients first: what it contains will change", cx)?;
        Ok(wait.unwrap_or(Step::propose(ForgetSource {
            volume: volume.id,
            snapshot,
            expected_epoch: volume.epoch,
        })))
    };
    change_closed(plan, cx)
}
