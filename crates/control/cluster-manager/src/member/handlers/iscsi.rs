//! What iSCSI needs of the managers: where initiators are sent, planned moves, and persistent reservations.

use super::encryption::check_has_keys;
use super::lookup::{changed_volume, referred_to, show, until_certain, until_recounted, until_unused};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::live::{InUse, Presence};
use crate::view::millis;
use quoin_api::v1;
use quoin_cluster::commands::{ClearReservations, HandOver, SetReservations};
use quoin_cluster::{Reservations, Volume};
use quoin_types::{Epoch, GatewayId, VolumeId};
use std::net::SocketAddr;

/// What becomes of an initiator that logs in at the gateway `entry`. `None` if it cannot be sent elsewhere: the volume is then
/// attached or refused as for any client.
pub(super) fn redirect(
    volume: &Volume,
    entry: &GatewayId,
    cx: &Context<'_>,
) -> Option<Step<v1::AttachReply>> {
    let published = volume.publication().map(|known| &known.gateway);
    let meant = published.filter(|gateway| volume.access.admits(gateway)).or(volume.successor.as_ref());
    if let Some(step) =
        meant.filter(|meant| *meant != entry).and_then(|meant| send_to(meant, volume, entry, cx))
    {
        return Some(step);
    }
    match cx.live.in_use(volume, Some(entry)) {
        Some(InUse::Clients { gateway, .. }) if meant != Some(entry) => send_to(&gateway, volume, entry, cx),
        // A successor waits until the other gateway has ended its sessions.
        Some(InUse::Clients { .. } | InUse::NotKnownYet { .. }) => Some(Step::Wait(Until::Decidable)),
        Some(InUse::Silent { .. }) | None => {
            let owner = &volume.serving()?.gateway;
            let is_awaited = owner != entry && cx.live.arriving_at(volume) == Some(owner);
            (is_awaited && meant != Some(entry)).then(|| send_to(owner, volume, entry, cx))?
        }
    }
}

pub(crate) fn announce_login(
    request: &v1::AnnounceLoginRequest,
    cx: &mut Context<'_>,
) -> Next<v1::AnnounceLoginReply> {
    if cx.trigger == Trigger::Arrived {
        return Ok(Step::Read);
    }
    let too_late =
        || Refused::precondition("volume_leaving", "the volume is leaving this gateway", "log in again");
    let volume = cx.state.volumes().get(&VolumeId(request.volume)).ok_or_else(too_late)?;
    let attachment = volume.serving().filter(|at| at.epoch == Epoch(request.epoch)).ok_or_else(too_late)?;
    if cx.live.arriving_at(volume).is_some_and(|first| *first != attachment.gateway) {
        return Err(too_late());
    }
    cx.live.client_arrives(volume, attachment.gateway.clone());
    Ok(Step::Answer(v1::AnnounceLoginReply {}))
}

/// `None` if the gateway is gone, or has no address for this initiator.
fn send_to(
    gateway: &GatewayId,
    volume: &Volume,
    entry: &GatewayId,
    cx: &Context<'_>,
) -> Option<Step<v1::AttachReply>> {
    let report = match cx.live.gateway_presence(gateway) {
        Presence::Online => cx.live.gateways().get(gateway)?,
        Presence::Unknown => return Some(Step::Wait(Until::Decidable)),
        Presence::Unreachable => return None,
    };
    // The loopback address of another host would lead the initiator back to the gateway that it came to.
    let is_remote = cx.live.gateways().get(entry).is_some_and(|own| own.host != report.host);
    let usable = report.iscsi_addresses.iter().filter(|address| !(is_remote && is_loopback(address)));
    let has_it = volume.serving().is_some_and(|attachment| attachment.gateway == *gateway);
    let usage = || cx.live.attachment_report(volume).and_then(|report| report.iscsi.as_deref());
    let redirect = v1::Redirect {
        gateway: gateway.0.clone(),
        iscsi_addresses: usable.cloned().collect(),
        epoch: volume.epoch.0,
        usage: has_it.then(|| usage().cloned().map(v1::IscsiUsage::from).unwrap_or_default()),
        silent_ms: millis(cx.live.now().since(report.at)),
    };
    (!redirect.iscsi_addresses.is_empty())
        .then(|| Step::Answer(v1::AttachReply { redirect: Some(redirect), ..Default::default() }))
}

fn is_loopback(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

pub(crate) fn hand_over(request: &v1::HandOverRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    cx.change(|cx| plan_hand_over(request, cx), changed_volume)
}

fn plan_hand_over(request: &v1::HandOverRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let (volume, gateway) =
        (referred_to(cx.state, request.volume.as_ref())?, GatewayId(request.gateway.clone()));
    if cx.live.gateway_presence(&gateway) == Presence::Unknown {
        return Ok(Step::Wait(Until::Decidable));
    }
    check_successor(&gateway, cx)?;
    // The sessions end before the successor asks for the volume, which is too late to refuse it.
    let has_it = volume.serving().is_some_and(|attachment| attachment.gateway == gateway);
    if !has_it && !check_has_keys(volume, &gateway, cx)? {
        return Ok(Step::Wait(Until::Decidable));
    }
    let usage = cx.live.attachment_report(volume).and_then(|report| report.iscsi.as_deref());
    match cx.live.in_use(volume, Some(&gateway)) {
        Some(InUse::NotKnownYet { .. }) => Ok(Step::Wait(Until::Decidable)),
        Some(ref in_use @ InUse::Clients { ref gateway, clients })
            if usage.is_none_or(|iscsi| iscsi.clients < clients) =>
        {
            let message = format!("volume `{}` has NBD clients on gateway {gateway}", volume.name);
            until_certain(volume, in_use, cx).ok_or(Refused::precondition(
                "volume_in_use",
                message,
                "disconnect them first: only iSCSI initiators can follow it",
            ))
        }
        _ => {
            let wait = until_recounted(volume, Some(&gateway), cx);
            Ok(wait.unwrap_or(Step::propose(HandOver { volume: volume.id, gateway })))
        }
    }
}

fn check_successor(gateway: &GatewayId, cx: &Context<'_>) -> Result<(), Refused> {
    let is_online = cx.live.gateway_presence(gateway) == Presence::Online;
    let Some(report) = cx.live.gateways().get(gateway).filter(|_| is_online) else {
        let message = format!("no gateway `{}` is running", gateway.0.escape_debug());
        return Err(Refused::not_found(
            "gateway_unknown",
            message,
            "`quoin gateway list` shows the gateways",
        ));
    };
    if report.iscsi_addresses.is_empty() {
        let message = format!("gateway {gateway} does not serve iSCSI");
        return Err(Refused::precondition(
            "gateway_without_iscsi",
            message,
            "add iscsi://IP:PORT to its `listen`",
        ));
    }
    Ok(())
}

pub(crate) fn set_reservations(
    request: &v1::SetReservationsRequest,
    cx: &Context<'_>,
) -> Next<v1::SetReservationsReply> {
    let reservations = Reservations::try_from(request.reservations.clone().unwrap_or_default())
        .map_err(|error| Refused::invalid(&error.to_string()))?;
    let command =
        SetReservations { volume: VolumeId(request.volume), epoch: Epoch(request.epoch), reservations };
    cx.propose(command, |_, _| Ok(v1::SetReservationsReply {}))
}

pub(crate) fn clear_reservations(
    request: &v1::ClearReservationsRequest,
    cx: &mut Context<'_>,
) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = referred_to(cx.state, request.volume.as_ref())?;
        if !volume.has_registrations() {
            return show(volume.id, cx).map(Step::Answer);
        }
        let hint =
            "they may rely on the reservations; --force clears them anyway, and makes the clients reconnect";
        let wait = if request.force { None } else { until_unused(volume, hint, cx)? };
        Ok(wait.unwrap_or(Step::propose(ClearReservations { volume: volume.id })))
    };
    cx.change(plan, changed_volume)
}
