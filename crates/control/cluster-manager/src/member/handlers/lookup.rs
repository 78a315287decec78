//! Finds what requests name, and says why a volume cannot be taken from its clients.

use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until, other_request};
use crate::live::{InUse, Presence};
use crate::view::cluster_id;
use quoin_api::v1;
use quoin_cluster::commands::{Detach, check_unpublished};
use quoin_cluster::{ClusterTime, Node, Outcome, Refusal, Snapshot, State, Volume};
use quoin_types::{GatewayId, InstanceId, NodeId, SnapshotId, VolumeId};

/// The volume that a request refers to, unless it is deleted or belongs to another cluster.
pub(crate) fn referred_to<'a>(
    state: &'a State,
    volume: Option<&v1::VolumeRef>,
) -> Result<&'a Volume, Refused> {
    Ok(state.living(id_of(state, volume)?)?)
}

/// The volume of the snapshot that a request refers to.
pub(super) fn owner_of<'a>(state: &'a State, snapshot: &v1::SnapshotRef) -> Result<&'a Volume, Refused> {
    match &snapshot.volume {
        Some(volume) => referred_to(state, Some(volume)),
        None => Ok(state.volume_called(&snapshot.volume_name)?),
    }
}

/// The snapshot that a request refers to, even if it is hidden.
pub(super) fn snapshot_referred_to<'a>(
    state: &'a State,
    wanted: Option<&v1::SnapshotRef>,
) -> Result<(&'a Volume, &'a Snapshot), Refused> {
    let wanted = wanted.ok_or_else(|| Refused::invalid("the request names no snapshot"))?;
    let volume = owner_of(state, wanted)?;
    let (found, name) = match wanted.id {
        0 => (volume.snapshot_named(&wanted.name), wanted.name.escape_debug().to_string()),
        id => (volume.snapshot(SnapshotId(id)), id.to_string()),
    };
    Ok((volume, found.ok_or_else(|| Refusal::SnapshotUnknown { volume: volume.name.clone(), name })?))
}

/// Like [`snapshot_referred_to`], for a snapshot that is not deleted.
pub(super) fn visible_snapshot<'a>(
    state: &'a State,
    wanted: Option<&v1::SnapshotRef>,
) -> Result<(&'a Volume, &'a Snapshot), Refused> {
    let (volume, snapshot) = snapshot_referred_to(state, wanted)?;
    if snapshot.hidden && !snapshot.is_imported() {
        let message = format!("snapshot `{}` of volume `{}` was deleted", snapshot.name, volume.name);
        let hint =
            "it is only kept for what already needs it; `quoin snapshot list` shows those that can be used";
        return Err(Refused::not_found("snapshot_unknown", message, hint));
    }
    Ok((volume, snapshot))
}

pub(super) fn id_of(state: &State, volume: Option<&v1::VolumeRef>) -> Result<VolumeId, Refused> {
    let volume = volume.ok_or_else(|| Refused::invalid("the request names no volume"))?;
    if volume.cluster_id != cluster_id(state) {
        let message = format!("volume {} belongs to another Quoin cluster", volume.id);
        let hint = "check that these are the managers that created it";
        return Err(Refused::not_found("volume_of_other_cluster", message, hint));
    }
    Ok(VolumeId(volume.id))
}

/// The storage node of this name, or of this id in decimal.
pub(super) fn node_called<'a>(state: &'a State, name: &str) -> Result<&'a Node, Refused> {
    let by_id = || state.nodes().get(&NodeId(name.parse().ok()?));
    state.node_named(name).or_else(by_id).ok_or_else(|| {
        let message = format!("there is no storage node `{name}`");
        Refused::not_found("node_unknown", message, "`quoin node list` shows which nodes exist")
    })
}

/// The id of a process.
pub(super) fn instance_id(bytes: &[u8]) -> Result<InstanceId, Refused> {
    InstanceId::from_slice(bytes).ok_or_else(|| Refused::invalid("an instance id has 16 bytes"))
}

pub(super) fn volume_of(outcome: Outcome) -> Result<VolumeId, Refused> {
    if let Outcome::Volume(id) = outcome { Ok(id) } else { Err(other_request()) }
}

/// A volume as it is now.
pub(super) fn show(id: VolumeId, cx: &Context<'_>) -> Result<v1::Volume, Refused> {
    let gone = || Refused::not_found("volume_gone", "the volume was deleted in the meantime", "");
    cx.state.volumes().get(&id).map(|volume| cx.view().volume(volume)).ok_or_else(gone)
}

/// The volume that a command has changed, as it is now.
pub(super) fn changed_volume(outcome: Outcome, cx: &Context<'_>) -> Result<v1::Volume, Refused> {
    show(volume_of(outcome)?, cx)
}

/// Lets a request wait until the volume is known to have no clients; `None` once it is.
pub(super) fn until_unused<R>(
    volume: &Volume,
    hint: &str,
    cx: &mut Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    let Some(in_use) = cx.live.may_be_in_use(volume, waits_since(cx)) else { return Ok(None) };
    until_certain(volume, &in_use, cx).map(Some).ok_or_else(|| volume_in_use(&volume.name, &in_use, hint))
}

/// Lets a request wait for a newer report before it is refused because the volume is in use; `None` if it is time to
/// refuse.
pub(super) fn until_certain<R>(volume: &Volume, in_use: &InUse, cx: &mut Context<'_>) -> Option<Step<R>> {
    let since = waits_since(cx);
    let is_certain = match in_use {
        InUse::NotKnownYet { .. } => false,
        // In a script, clients leave just before the request. A report that was on its way then still has them.
        InUse::Clients { .. } => cx.live.is_report_newer(volume, since),
        InUse::Silent { .. } => true,
    };
    if is_certain || !cx.has_time_for(TIME_TO_ANSWER) {
        return None;
    }
    cx.live.want_report(volume, since);
    Some(Step::Wait(Until::Reported(since)))
}

/// Lets a request wait for a newer report before it takes a volume from a gateway other than `may_stay`, because a client
/// may have connected since the last. Unlike [`until_unused`], it goes ahead without one, or nothing could fail over.
pub(super) fn until_recounted<R>(
    volume: &Volume,
    may_stay: Option<&GatewayId>,
    cx: &mut Context<'_>,
) -> Option<Step<R>> {
    let gateway = volume.serving()?.gateway.clone();
    let is_outdated = may_stay != Some(&gateway)
        && cx.live.gateway_presence(&gateway) == Presence::Online
        && !cx.live.is_report_newer(volume, waits_since(cx));
    if is_outdated { until_certain(volume, &InUse::NotKnownYet { gateway }, cx) } else { None }
}

pub(super) fn waits_since(cx: &Context<'_>) -> ClusterTime {
    if let Trigger::Recheck(Until::Reported(since)) = cx.trigger { since } else { cx.live.now() }
}

/// Like [`until_unused`], but also ends an idle attachment, and waits until its gateway has noticed: a gateway opens an
/// attached volume without asking the managers. Only for plans of [`change_closed`].
pub(super) fn until_closed<R>(
    volume: &Volume,
    hint: &str,
    cx: &mut Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    // Only the gateway that has the turn reports its clients.
    if volume.settings.shared {
        check_unpublished(volume)?;
    }
    if let Some(wait) = until_unused(volume, hint, cx)? {
        return Ok(Some(wait));
    }
    if let Some(idle) = volume.serving() {
        let (volume, gateway) = (volume.name.clone(), idle.gateway.clone());
        return Ok(Some(Step::ProposeAlso(
            Detach { volume, gateway, epoch: idle.epoch, clean: false, unless_awaited: false }.into(),
        )));
    }
    let Some(gateway) = cx.live.former_holder(volume) else { return Ok(None) };
    let message = format!("gateway {gateway} has not closed volume `{}` yet", volume.name);
    let refused = Refused::precondition("volume_still_open", message, "try again in a few seconds");
    cx.wait_or(Until::Decidable, refused).map(Some)
}

/// Handles a request that changes a volume after [`until_closed`].
pub(super) fn change_closed(
    plan: impl FnOnce(&mut Context<'_>) -> Next<v1::Volume>,
    cx: &mut Context<'_>,
) -> Next<v1::Volume> {
    let has_detached = cx.trigger == Trigger::Applied(Ok(Outcome::Done));
    if has_detached { plan(cx) } else { cx.change(plan, changed_volume) }
}

/// The refusal to take a volume away from clients that use it.
pub(super) fn volume_in_use(name: &str, in_use: &InUse, hint: &str) -> Refused {
    let (code, gateway, why, hint) = match in_use {
        InUse::Clients { gateway, clients: 1 } => ("volume_in_use", gateway, "where 1 client uses it", hint),
        InUse::Clients { gateway, clients } => {
            ("volume_in_use", gateway, &*format!("where {clients} clients use it"), hint)
        }
        InUse::NotKnownYet { gateway } => {
            let why = "and it is not known yet whether clients use it";
            ("clients_unknown", gateway, why, "try again in a few seconds")
        }
        InUse::Silent { gateway } => {
            let hint = "bring the gateway back; if it is gone for good, run `quoin volume detach` first, or use --force where the command has it";
            ("gateway_silent", gateway, "which no longer reports but may still serve clients", hint)
        }
    };
    Refused::precondition(code, format!("volume `{name}` is attached to gateway {gateway}, {why}"), hint)
}

pub(super) fn no_gateway() -> Refused {
    Refused::precondition("no_gateway", "no gateway is online", "start one: see `quoin gateway list`")
}
