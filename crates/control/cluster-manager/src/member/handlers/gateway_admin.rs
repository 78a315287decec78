//! Operators' requests about gateways.

use super::lookup::{id_of, referred_to, show};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::live::Presence;
use quoin_api::v1;
use quoin_cluster::commands::ForceDetach;
use quoin_cluster::{Volume, rules};
use quoin_types::GatewayId;
use quoin_types::identity::{Principal, Role};

pub(crate) fn list(request: &v1::ListGatewaysRequest, cx: &Context<'_>) -> Next<v1::ListGatewaysReply> {
    cx.read(|view| {
        let mut reply = view.all_gateways();
        if request.with_absent {
            let absent = cx.state.gateways().into_iter().filter(|id| !cx.live.gateways().contains_key(id));
            reply.gateways.extend(absent.map(|id| v1::Gateway {
                id: id.0.clone(),
                online: cx.live.gateway_presence(id) != Presence::Unreachable,
                attached_volumes: u32::try_from(cx.state.attached_count(id)).unwrap_or(u32::MAX),
                silent_ms: reply.others_silent_ms,
                ..v1::Gateway::default()
            }));
            reply.gateways.sort_by(|one, other| one.id.cmp(&other.id));
        }
        Ok(reply)
    })
}

pub(crate) fn detach(request: &v1::DetachVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let (id, gateway) = (id_of(cx.state, request.volume.as_ref())?, gateway_called(&request.gateway)?);
    let plan = |cx: &mut Context<'_>| {
        let volume = referred_to(cx.state, request.volume.as_ref())?;
        if volume.attachment.as_ref().is_none_or(|attachment| attachment.gateway != gateway) {
            return show(id, cx).map(Step::Answer);
        }
        let hint = "another gateway can open the volume as soon as its clients have disconnected";
        force_detach(&gateway, [volume], Extent::Volumes, hint, cx)
    };
    cx.change(plan, |_, cx| show(id, cx))
}

pub(crate) fn forget(
    request: &v1::ForgetGatewayRequest,
    cx: &mut Context<'_>,
) -> Next<v1::ForgetGatewayReply> {
    let gateway = gateway_called(&request.name)?;
    let principal = Principal::new(Role::Gateway, &gateway);
    // One that has come back in the meantime stays in the list.
    if matches!(cx.trigger, Trigger::Applied(Ok(_))) && cx.live.gateway_presence(&gateway) != Presence::Online
    {
        cx.live.forget_gateway(&gateway);
    }
    let plan = |cx: &mut Context<'_>| {
        let security = cx.state.security();
        let revoke =
            !request.keep_certificate && security.has_authority() && !security.is_revoked(&principal);
        let is_known = cx.live.gateways().contains_key(&gateway)
            || cx.state.gateways().contains(&gateway)
            || (revoke && security.members().contains_key(&principal));
        if !is_known && !cx.live.is_leader_new() {
            let message = format!("there is no gateway `{gateway}`");
            return Err(Refused::not_found(
                "gateway_unknown",
                message,
                "`quoin gateway list` shows the gateways",
            ));
        }
        let extent = if revoke { Extent::Certificate } else { Extent::Gateway };
        force_detach(&gateway, cx.state.volumes_attached_to(&gateway), extent, "stop it first", cx)
    };
    cx.change(plan, |_, cx| {
        Ok(v1::ForgetGatewayReply { revoked: cx.state.security().is_revoked(&principal) })
    })
}

fn gateway_called(name: &str) -> Result<GatewayId, Refused> {
    rules::check_member_name(name, "a gateway")?;
    Ok(GatewayId(name.to_owned()))
}

/// How much is taken from a gateway. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Volumes,
    /// Its place in the list.
    Gateway,
    Certificate,
}

/// Takes volumes from a gateway once it is known not to report. `hint` says what to do if it does.
fn force_detach<'a, R>(
    gateway: &GatewayId,
    volumes: impl IntoIterator<Item = &'a Volume>,
    extent: Extent,
    hint: &str,
    cx: &Context<'_>,
) -> Next<R> {
    let volumes: Vec<&Volume> = volumes.into_iter().collect();
    // A gateway that has just attached a volume is alive, even if its next report has not come yet, unless it has
    // said that it stops.
    let is_alive = |volume: &&Volume| {
        let has_ended = volume.attachment.as_ref().is_some_and(|at| cx.live.has_ended(gateway, at.instance));
        cx.live.is_attaching(volume, gateway) && !has_ended
    };
    if cx.live.gateway_presence(gateway) == Presence::Online || volumes.iter().any(is_alive) {
        return Err(Refused::precondition("gateway_online", format!("gateway {gateway} is online"), hint));
    }
    if cx.live.is_leader_new() && !cx.live.gateways().contains_key(gateway) {
        let message = format!(
            "the managers' leader has just changed, and gateway {gateway} may still be looking for it"
        );
        return cx.wait_or(
            Until::Decidable,
            Refused::precondition("leader_is_new", message, "try again in a few seconds"),
        );
    }
    let epochs = volumes.iter().map(|volume| (volume.id, volume.epoch)).collect();
    Ok(Step::propose(ForceDetach {
        gateway: gateway.clone(),
        epochs,
        forget: extent != Extent::Volumes,
        revoke: extent == Extent::Certificate,
    }))
}
