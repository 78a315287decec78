//! What iSCSI needs of the managers: where initiators are sent, planned moves, and persistent reservations.

use super::amendments::{amend, referred_to};
use super::managers::check_upgraded;
use super::request::Refused;
use super::step::{Context, Point, Step, Until};
use super::volumes::{show, until_unused, volume_of};
use crate::live::{InUse, Presence};
use crate::view::millis;
use quoin_api::v1;
use quoin_cluster::{Amendment, Command, Reservations, Volume};
use quoin_types::{Epoch, GatewayId, VolumeId};
use std::net::SocketAddr;

/// What becomes of an initiator that logs in at `asker`. `None` if it cannot be sent elsewhere: the volume is then
/// attached or refused as for any client.
pub(super) fn redirect(volume: &Volume, asker: &GatewayId, cx: &Context<'_>) -> Option<Step> {
    let published = volume.access.publication().map(|known| &known.gateway);
    let meant = published.filter(|gateway| volume.access.admits(gateway)).or(volume.successor.as_ref());
    if let Some(step) =
        meant.filter(|meant| *meant != asker).and_then(|meant| send_to(meant, volume, asker, cx))
    {
        return Some(step);
    }
    match cx.live.in_use(volume, Some(asker), cx.now) {
        Some(InUse::Clients { gateway, .. }) if meant != Some(asker) => send_to(&gateway, volume, asker, cx),
        // A successor waits until the other gateway has ended its sessions.
        Some(InUse::Clients { .. } | InUse::NotKnownYet { .. }) => Some(Step::Wait(Until::Decidable)),
        Some(InUse::Silent { .. }) | None => {
            let owner = &volume.serving()?.gateway;
            let is_awaited = owner != asker && cx.live.arriving_at(volume, cx.now) == Some(owner);
            (is_awaited && meant != Some(asker)).then(|| send_to(owner, volume, asker, cx))?
        }
    }
}

pub(super) fn announce_login(
    asked: &v1::AnnounceLoginRequest,
    point: &Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    if matches!(point, Point::Begun) {
        return Ok(Step::Read);
    }
    let too_late = || Refused::precondition("the volume is leaving this gateway".to_owned(), "log in again");
    let volume = cx.state.volumes().get(&VolumeId(asked.volume)).ok_or_else(too_late)?;
    let attachment = volume.serving().filter(|at| at.epoch == Epoch(asked.epoch)).ok_or_else(too_late)?;
    if cx.live.arriving_at(volume, cx.now).is_some_and(|first| *first != attachment.gateway) {
        return Err(too_late());
    }
    cx.live.client_arrives(volume, attachment.gateway.clone(), cx.now);
    Ok(Step::Answer(v1::AnnounceLoginReply {}.into()))
}

/// `None` if the gateway is gone, or has no address for this initiator.
fn send_to(gateway: &GatewayId, volume: &Volume, asker: &GatewayId, cx: &Context<'_>) -> Option<Step> {
    let report = match cx.live.gateway_presence(gateway, cx.now) {
        Presence::Online => cx.live.gateways().get(gateway)?,
        Presence::Unknown => return Some(Step::Wait(Until::Decidable)),
        Presence::Unreachable => return None,
    };
    // The loopback address of another host would lead the initiator back to the gateway that it came to.
    let is_remote = cx.live.gateways().get(asker).is_some_and(|own| own.host != report.host);
    let usable = report.iscsi_addresses.iter().filter(|address| !(is_remote && is_loopback(address)));
    let has_it = volume.serving().is_some_and(|attachment| attachment.gateway == *gateway);
    let usage = || cx.live.attachment_report(volume).and_then(|report| report.iscsi.as_deref());
    let redirect = v1::Redirect {
        gateway: gateway.0.clone(),
        iscsi_addresses: usable.cloned().collect(),
        epoch: volume.epoch.0,
        usage: has_it.then(|| usage().cloned().map(v1::IscsiUsage::from).unwrap_or_default()),
        silent_ms: millis(cx.now.since(report.at)),
    };
    (!redirect.iscsi_addresses.is_empty())
        .then(|| Step::Answer(v1::AttachReply { redirect: Some(redirect), ..Default::default() }.into()))
}

fn is_loopback(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

pub(super) fn hand_over(
    asked: &v1::HandOverRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Begun => return Ok(Step::Read),
        Point::Applied(result) => return show(volume_of(result?)?, cx),
        Point::Current | Point::Look(_) => {}
    }
    let (volume, gateway) = (referred_to(cx.state, asked.volume.as_ref())?, GatewayId(asked.gateway.clone()));
    if cx.live.gateway_presence(&gateway, cx.now) == Presence::Unknown {
        return Ok(Step::Wait(Until::Decidable));
    }
    check_successor(&gateway, cx)?;
    let usage = cx.live.attachment_report(volume).and_then(|report| report.iscsi.as_deref());
    match cx.live.in_use(volume, Some(&gateway), cx.now) {
        Some(InUse::NotKnownYet { .. }) => Ok(Step::Wait(Until::Decidable)),
        Some(InUse::Clients { gateway, clients }) if usage.is_none_or(|iscsi| iscsi.clients < clients) => {
            let message = format!("volume `{}` has NBD clients on gateway {gateway}", volume.name);
            Err(Refused::precondition(message, "disconnect them first: only iSCSI initiators can follow it"))
        }
        _ => amend(asked.volume.as_ref(), Amendment::HandOver(gateway), cx),
    }
}

fn check_successor(gateway: &GatewayId, cx: &Context<'_>) -> Result<(), Refused> {
    let is_online = cx.live.gateway_presence(gateway, cx.now) == Presence::Online;
    let Some(report) = cx.live.gateways().get(gateway).filter(|_| is_online) else {
        let message = format!("no gateway `{}` is running", gateway.0.escape_debug());
        return Err(Refused::not_found(message, "`quoin status` lists the gateways that run"));
    };
    if report.iscsi_addresses.is_empty() {
        let message = format!("gateway {gateway} does not serve iSCSI");
        return Err(Refused::precondition(message, "add iscsi://IP:PORT to its `listen`"));
    }
    Ok(())
}

pub(super) fn set_reservations(
    asked: &v1::SetReservationsRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    if let Point::Applied(result) = point {
        result?;
        return Ok(Step::Answer(v1::SetReservationsReply {}.into()));
    }
    check_upgraded(cx)?;
    let next = Reservations::try_from(asked.reservations.clone().unwrap_or_default())
        .map_err(|error| Refused::invalid(&error.to_string()))?;
    let amendment = Amendment::SetReservations(Epoch(asked.epoch), next);
    Ok(Step::Propose(Command::AmendVolume { volume: VolumeId(asked.volume), amendment }))
}

pub(super) fn clear_reservations(
    asked: &v1::ClearReservationsRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    let point = match cx.unless_repeated(point) {
        Point::Begun => return Ok(Step::Read),
        Point::Applied(result) => return show(volume_of(result?)?, cx),
        point @ (Point::Current | Point::Look(_)) => point,
    };
    let volume = referred_to(cx.state, asked.volume.as_ref())?;
    if !volume.has_registrations() {
        return show(volume.id, cx);
    }
    let hint =
        "they may rely on the reservations; --force clears them anyway, and makes the clients reconnect";
    if !asked.force
        && let Some(wait) = until_unused(volume, &point, hint, cx)?
    {
        return Ok(wait);
    }
    amend(asked.volume.as_ref(), Amendment::ClearReservations, cx)
}
