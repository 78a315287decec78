//! Requests to publish a volume to a gateway, and to fence that gateway (rules P1 to P3, T7).

use super::lookup::{changed_volume, id_of, referred_to, until_certain, until_recounted, volume_in_use};
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until};
use crate::live::{InUse, Presence};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{PublishVolume, SetContent, WithdrawPublication};
use quoin_cluster::{Access, Content, Publication, RefusalKind, rules};
use quoin_types::GatewayId;

pub(crate) fn set_content(request: &v1::SetContentRequest, cx: &Context<'_>) -> Next<v1::Volume> {
    rules::check_member_name(&request.gateway, "a gateway")?;
    let content = Content::from_message(request.content).ok().filter(|content| *content != Content::Unknown);
    let content = content.ok_or_else(|| Refused::invalid("an unknown state of the content"))?;
    let (volume, gateway) = (id_of(cx.state, request.volume.as_ref())?, GatewayId(request.gateway.clone()));
    cx.propose(SetContent { volume, gateway, content }, changed_volume)
}

pub(crate) fn publish(request: &v1::PublishVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    cx.change(|cx| plan_publication(request, cx), changed_volume)
}

fn plan_publication(request: &v1::PublishVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let (volume, gateway) =
        (referred_to(cx.state, request.volume.as_ref())?, GatewayId(request.gateway.clone()));
    let awaits_fence = if volume.settings.shared {
        volume.access.is_fencing(&gateway)
    } else {
        volume.access.fencing().is_some()
    };
    if awaits_fence && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Fenced));
    }
    if volume.access.publication_of(&gateway).is_none() {
        if cx.live.gateway_presence(&gateway) == Presence::Unknown {
            return Ok(Step::Wait(Until::Decidable));
        }
        check_gateway(&gateway, cx)?;
    }
    let may_stay = Some(&gateway).filter(|_| !request.read_only);
    match cx.live.in_use(volume, may_stay).filter(|_| volume.access == Access::Open) {
        Some(InUse::NotKnownYet { .. }) => return Ok(Step::Wait(Until::Decidable)),
        Some(in_use) => {
            let refused = volume_in_use(&volume.name, &in_use, "disconnect its clients first");
            return until_certain(volume, &in_use, cx).ok_or(refused);
        }
        None => {}
    }
    if volume.access == Access::Open
        && let Some(wait) = until_recounted(volume, may_stay, cx)
    {
        return Ok(wait);
    }
    let v1::PublishVolumeRequest { read_only, sets_content, volumes_max, .. } = *request;
    let (volume, expected_epoch) = (volume.id, volume.epoch);
    Ok(Step::propose(PublishVolume { volume, gateway, read_only, sets_content, volumes_max, expected_epoch }))
}

fn check_gateway(gateway: &GatewayId, cx: &Context<'_>) -> Result<(), Refused> {
    if !cx.live.gateways().contains_key(gateway) {
        let message = format!("no gateway `{}` has reported", gateway.0.escape_debug());
        return Err(Refused::not_found(
            "gateway_unknown",
            message,
            "`quoin gateway list` shows the gateways",
        ));
    }
    Ok(())
}

/// Withdraws publications, and waits for their end as long as the request's time allows.
pub(crate) fn fence(request: &v1::FenceRequest, cx: &mut Context<'_>) -> Next<v1::FenceReply> {
    let done = Step::Answer(v1::FenceReply { done: true, detail: String::new() });
    if cx.trigger == Trigger::Arrived {
        return Ok(Step::Read);
    }
    let volume = match referred_to(cx.state, request.volume.as_ref()) {
        Err(refused) if refused.kind == RefusalKind::NotFound => return Ok(done),
        found => found?,
    };
    let meant: Vec<&Publication> =
        volume.access.publications().iter().filter(|known| is_meant(request, known)).collect();
    let standing: Vec<&GatewayId> =
        meant.iter().filter(|known| !known.is_withdrawn()).map(|known| &known.gateway).collect();
    // Any that stand after the request's last command were made later.
    let may_withdraw = matches!(cx.trigger, Trigger::Current | Trigger::Applied(Ok(_)))
        && cx.state.answer_to(cx.request_id).is_none();
    if may_withdraw && let Some(&gateway) = standing.first() {
        if meant.len() > 1 && !request.all {
            let message = format!("volume `{}` is published to {} gateways", volume.name, meant.len());
            return Err(Refused::precondition("several_publications", message, "name the one to unpublish"));
        }
        if request.if_silent {
            standing.iter().try_for_each(|gateway| check_silent(gateway, cx))?;
        }
        let command = WithdrawPublication { volume: volume.id, gateway: gateway.clone() };
        return Ok(if standing.len() == 1 {
            Step::propose(command)
        } else {
            Step::ProposeAlso(command.into())
        });
    }
    if !meant.iter().any(|known| known.is_withdrawn()) {
        return Ok(done);
    }
    cx.hurry = matches!(cx.trigger, Trigger::Applied(_));
    Ok(match cx.has_time_for(TIME_TO_ANSWER) {
        true => Step::Wait(Until::Fenced),
        false => Step::Answer(v1::FenceReply { done: false, detail: cx.view().fence_waits_for(volume).text }),
    })
}

fn is_meant(request: &v1::FenceRequest, publication: &Publication) -> bool {
    let name = &publication.gateway.0;
    if request.gateway.is_empty() { *name != request.except } else { *name == request.gateway }
}

fn check_silent(gateway: &GatewayId, cx: &Context<'_>) -> Result<(), Refused> {
    if cx.live.gateway_presence(gateway) == Presence::Unreachable {
        return Ok(());
    }
    Err(Refused::precondition(
        "gateway_not_silent",
        format!("gateway {gateway} is not known to be silent"),
        "",
    ))
}
