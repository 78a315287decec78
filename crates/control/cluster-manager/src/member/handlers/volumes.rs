//! Requests to create, show and change volumes.
//!
//! Replicas are placed only on nodes that are online. A new leader has not heard from every node
//! yet. It waits for the rest, even if the nodes it knows would be enough, because the others may be in
//! zones that the copies should be spread over. That takes one heartbeat, or three if a node is gone. If the request
//! has too little time left, the leader uses the nodes that are online, if there are enough.

use super::encryption::with_key;
use super::lookup::{change_closed, changed_volume, id_of, referred_to, show, until_closed, volume_of};
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until, capacity, deletion, pools};
use crate::lists;
use crate::view::excluded;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{
    CreateVolume, LimitVolume, ModifyVolume, RenameVolume, ResizeVolume, changed_limits,
};
use quoin_cluster::{Candidate, HasSettings, Refusal, State, Volume, VolumeSettings, VolumeStage, rules};
use quoin_types::limits::SEGMENT_BYTES_DEFAULT;
use quoin_types::{IoLimits, VolumeId};
use std::time::Duration;

/// How much of a request's time is reserved for placing the replicas and answering.
const TIME_TO_PLACE: Duration = Duration::from_millis(1000);
const TWO_MACHINES_HINT: &str = "add a disk on a third machine, or use `--copies 2 --min-copies 1`: with a third \
    manager (`quoin join --witness`), either copy can then continue alone, but what it writes alone exists only once";

pub(crate) fn replicas_or_default(replicas: u32) -> u32 {
    if replicas == 0 { rules::REPLICAS_DEFAULT } else { replicas }
}

pub(crate) fn get(request: &v1::GetVolumeRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    cx.read(|view| {
        let volume = match &request.volume {
            Some(volume) => referred_to(view.state, Some(volume))?,
            None => view.state.volume_called(&request.name)?,
        };
        let undo_ms = if volume.is_worth_the_bin() { deletion::bin_ms(cx) } else { 0 };
        Ok(v1::Volume { undo_ms, ..view.single_volume(volume) })
    })
}

pub(crate) fn list(request: &v1::ListVolumesRequest, cx: &Context<'_>) -> Next<v1::ListVolumesReply> {
    cx.read(|view| lists::volumes(&view, request))
}

pub(crate) fn summaries(
    request: &v1::ListVolumeSummariesRequest,
    cx: &Context<'_>,
) -> Next<v1::ListVolumeSummariesReply> {
    cx.read(|view| lists::summaries(&view, request))
}

pub(crate) fn capacity(request: &v1::GetCapacityRequest, cx: &Context<'_>) -> Next<v1::Capacity> {
    if cx.trigger == Trigger::Arrived {
        return Ok(Step::Read);
    }
    Ok(capacity::find(&cx.view(), request.clone())?.map_or(Step::TryAgain, Step::Answer))
}

pub(crate) fn create(request: &v1::CreateVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let request = &with_copies(request, cx.state);
    let settings = settings_of(request)?;
    match cx.trigger.clone() {
        Trigger::Applied(Err(refusal @ Refusal::TooFewNodes { replicas: 3, .. }))
            if cx.state.storage_machines().len() == 2
                && settings.placement.zones().is_none()
                && cx.state.pools().contains(settings.placement.pool()) =>
        {
            let refused = excluded::explain(&cx.view(), refusal, &settings.placement);
            Err(Refused { hint: TWO_MACHINES_HINT.to_owned(), ..refused })
        }
        Trigger::Applied(Err(refusal)) => Err(excluded::explain(&cx.view(), refusal, &settings.placement)),
        Trigger::Applied(Ok(outcome)) => until_created(volume_of(outcome)?, cx),
        Trigger::Recheck(Until::Created(id)) => until_created(id, cx),
        Trigger::Arrived if !request.encrypt.is_empty() => Ok(Step::Read),
        Trigger::Arrived | Trigger::Current | Trigger::Recheck(_) => {
            Ok(plan_creation(request, None, cx)?.map_or(Step::Wait(Until::Decidable), Step::propose))
        }
    }
}

/// Two servers and a witness have their own default for a request that leaves the number of copies open.
pub(super) fn with_copies(request: &v1::CreateVolumeRequest, state: &State) -> v1::CreateVolumeRequest {
    let mut request = request.clone();
    if request.replicas == 0 && state.is_pair_with_witness() {
        request.replicas = 2;
        request.min_replicas = request.min_replicas.max(1);
    }
    request
}

/// Clients of version 0.5.0 ask this before they create a shared volume, and to see whether a leader answers.
#[expect(clippy::unnecessary_wraps, reason = "all handlers have this type")]
pub(crate) fn check_sharing(_: &v1::CheckSharingRequest, _: &Context<'_>) -> Next<v1::CheckSharingReply> {
    Ok(Step::Answer(v1::CheckSharingReply {}))
}

pub(super) fn settings_of(request: &v1::CreateVolumeRequest) -> Result<VolumeSettings, Refused> {
    let settings = request.settings().map_err(|_| Refused::invalid("a setting has an unknown value"))?;
    Ok(VolumeSettings {
        replicas: replicas_or_default(settings.replicas),
        placement: settings.placement.normalized(),
        ..settings
    })
}

/// The command for a new volume, which may be a clone `from` another. `None` while it is worth waiting for its key, or
/// to learn more about the nodes.
pub(super) fn plan_creation(
    request: &v1::CreateVolumeRequest,
    from: Option<&Volume>,
    cx: &mut Context<'_>,
) -> Result<Option<CreateVolume>, Refused> {
    settings_of(request)?.check()?;
    let Some(request) = &with_key(request, from, cx)? else { return Ok(None) };
    let mut settings = settings_of(request)?;
    if let Some(from) = from.filter(|_| request.labels.contains_key(rules::TEMPORARY_LABEL))
        && settings.placement.on.is_empty()
    {
        settings.placement.set_pool(pools::for_temporary(cx.state, from));
    }
    let Some(candidates) = candidates_for(&settings, cx)? else { return Ok(None) };
    let v1::CreateVolumeRequest { size_bytes, segment_bytes, guarded, .. } = *request;
    let segment_bytes = if segment_bytes == 0 { SEGMENT_BYTES_DEFAULT } else { segment_bytes };
    let name = request.name.clone();
    Ok(Some(CreateVolume { name, size_bytes, segment_bytes, settings, guarded, candidates }))
}

pub(crate) fn modify(request: &v1::ModifyVolumeRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    let durability =
        Codec::from_message(request.durability).map_err(|_| Refused::invalid("an unknown durability"))?;
    let removed = request.remove_labels.iter().map(|key| (key.clone(), key.clone())).collect();
    [&request.set_labels, &removed].into_iter().try_for_each(rules::check_labels)?;
    let on = match cx.trigger {
        _ if request.pool.is_none() && request.on.is_none() => None,
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(_) => None,
        _ if cx.live.is_leader_new() && cx.view().candidates().unknown > 0 => return Ok(Step::TryAgain),
        _ => pools::new_labels(request, cx)?,
    };
    let command = ModifyVolume {
        volume: id_of(cx.state, request.volume.as_ref())?,
        durability,
        set_labels: request.set_labels.clone(),
        remove_labels: removed.into_keys().collect(),
        unguard: request.unguard,
        sets_min_replicas: request.min_replicas.is_some(),
        min_replicas: request.min_replicas.filter(|min| *min > 0),
        sets_on: on.is_some(),
        on: on.unwrap_or_default(),
    };
    cx.propose(command, changed_volume)
}

pub(crate) fn limit(request: &v1::LimitVolumeRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    let change = request.change.unwrap_or_default().into();
    if request.volume.is_none() {
        changed_limits(IoLimits::default(), change)?;
        return Ok(Step::Answer(v1::Volume::default()));
    }
    cx.propose(LimitVolume { volume: id_of(cx.state, request.volume.as_ref())?, change }, changed_volume)
}

/// The name only becomes free once no gateway opens the volume by it any more.
pub(crate) fn rename(request: &v1::RenameVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = referred_to(cx.state, request.volume.as_ref())?;
        cx.caller.may_replace(volume, "rename")?;
        if volume.name == request.name {
            return show(volume.id, cx).map(Step::Answer);
        }
        // Nobody should disconnect clients only to be refused for another reason.
        let rename =
            RenameVolume { volume: volume.id, name: request.name.clone(), expected_epoch: volume.epoch };
        rename.check(cx.state)?;
        let wait = until_closed(volume, "disconnect its clients first: they know it by its name", cx)?;
        Ok(wait.unwrap_or(Step::propose(rename)))
    };
    change_closed(plan, cx)
}

pub(crate) fn resize(request: &v1::ResizeVolumeRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    let volume = cx.state.volume_named(&request.name);
    match cx.trigger.clone() {
        Trigger::Applied(Err(refusal)) => Err(match volume {
            Some(volume) => excluded::explain(&cx.view(), refusal, &volume.settings.placement),
            None => refusal.into(),
        }),
        Trigger::Applied(Ok(outcome)) => until_grown(volume_of(outcome)?, cx),
        Trigger::Recheck(Until::Grown(id)) => until_grown(id, cx),
        Trigger::Arrived | Trigger::Current | Trigger::Recheck(_) => {
            let (name, size_bytes) = (request.name.clone(), request.size_bytes);
            let candidates = match volume.filter(|volume| volume.lacks_segments_for(size_bytes)) {
                Some(volume) => candidates_for(&volume.settings, cx)?,
                None => Some(cx.view().candidates().online),
            };
            let Some(candidates) = candidates else { return Ok(Step::Wait(Until::Decidable)) };
            Ok(Step::propose(ResizeVolume { name, size_bytes, candidates }))
        }
    }
}

/// The nodes that can get copies of a segment; `None` while it is worth waiting to learn more.
pub(super) fn candidates(replicas: u32, cx: &Context<'_>) -> Result<Option<Vec<Candidate>>, Refused> {
    at_least(replicas, replicas, cx)
}

/// Like [`candidates`], for new segments, which can begin with fewer copies (rule C9).
fn candidates_for(settings: &VolumeSettings, cx: &Context<'_>) -> Result<Option<Vec<Candidate>>, Refused> {
    at_least(settings.fewest_replicas(), settings.replicas, cx)
}

fn at_least(fewest: u32, replicas: u32, cx: &Context<'_>) -> Result<Option<Vec<Candidate>>, Refused> {
    let found = cx.view().candidates();
    let (unknown, unprobed, online) = (found.unknown, found.unprobed, found.with_suspects_last());
    if unknown == 0 {
        // A new node's address may be wrong. That is worth a moment, if there are enough others.
        let waits =
            unprobed > 0 && online.len() - unprobed >= replicas as usize && cx.has_time_for(TIME_TO_PLACE);
        return Ok((!waits).then_some(online));
    }
    if cx.has_time_for(TIME_TO_PLACE) {
        return Ok(None);
    }
    if online.len() >= fewest as usize {
        return Ok(Some(online));
    }
    let message = format!(
        "too few storage nodes: {fewest} are needed, {} are online, and the new leader has not heard from {unknown} others yet",
        online.len()
    );
    Err(Refused::precondition("nodes_unknown", message, "try again in a few seconds"))
}

pub(super) fn until_created(id: VolumeId, cx: &Context<'_>) -> Next<v1::Volume> {
    let creating = cx.state.volumes().get(&id).is_some_and(|volume| volume.stage() == VolumeStage::Creating);
    wait_or_show(id, creating, Until::Created(id), cx)
}

fn until_grown(id: VolumeId, cx: &Context<'_>) -> Next<v1::Volume> {
    let growing = cx.state.volumes().get(&id).is_some_and(|volume| volume.growing_to_bytes.is_some());
    wait_or_show(id, growing, Until::Grown(id), cx)
}

/// Answers with the volume once it is finished, or when the request's time is nearly up.
fn wait_or_show(id: VolumeId, unfinished: bool, until: Until, cx: &Context<'_>) -> Next<v1::Volume> {
    if unfinished && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(until));
    }
    show(id, cx).map(Step::Answer)
}
