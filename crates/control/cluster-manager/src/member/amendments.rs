//! Requests that name a volume by its id: to modify, publish and fence it.

use super::managers::check_upgraded;
use super::request::Refused;
use super::step::{Context, Point, Step, Until};
use super::volumes::{TIME_TO_ANSWER, show, volume_in_use, volume_of};
use crate::live::{InUse, Presence};
use crate::view::cluster_id;
use quoin_api::v1;
use quoin_cluster::amendment::{Modify, Publish};
use quoin_cluster::{Access, Amendment, Command, Refusal, RefusalKind, State, Volume, rules};
use quoin_types::{GatewayId, VolumeId};

/// The volume that a request refers to.
///
/// # Errors
/// It is deleted, or belongs to another cluster.
pub fn referred_to<'a>(state: &'a State, volume: Option<&v1::VolumeRef>) -> Result<&'a Volume, Refused> {
    let id = id_of(state, volume)?;
    Ok(state.volumes().get(&id).filter(|volume| !volume.deleting).ok_or(Refusal::VolumeGone(id))?)
}

fn id_of(state: &State, volume: Option<&v1::VolumeRef>) -> Result<VolumeId, Refused> {
    let volume = volume.ok_or_else(|| Refused::invalid("the request names no volume"))?;
    if volume.cluster_id != cluster_id(state) {
        let message = format!("volume {} belongs to another Quoin cluster", volume.id);
        return Err(Refused::not_found(message, "check that these are the managers that created it"));
    }
    Ok(VolumeId(volume.id))
}

pub(super) fn amend(
    volume: Option<&v1::VolumeRef>,
    amendment: Amendment,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    check_upgraded(cx)?;
    Ok(Step::Propose(Command::AmendVolume { volume: id_of(cx.state, volume)?, amendment }))
}

pub(super) fn modify(
    asked: &v1::ModifyVolumeRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    if let Point::Applied(result) = point {
        return show(volume_of(result?)?, cx);
    }
    let durability =
        v1::Durability::try_from(asked.durability).map_err(|_| Refused::invalid("an unknown durability"))?;
    let removed = asked.remove_labels.iter().map(|key| (key.clone(), key.clone())).collect();
    [&asked.set_labels, &removed].into_iter().try_for_each(rules::check_labels)?;
    let wanted = Modify {
        durability: (durability != v1::Durability::Unspecified).then(|| durability.or_default()),
        set_labels: asked.set_labels.clone(),
        remove_labels: removed.into_keys().collect(),
        unguard: asked.unguard,
    };
    amend(asked.volume.as_ref(), Amendment::Modify(wanted), cx)
}

pub(super) fn set_content(
    asked: &v1::SetContentRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    if let Point::Applied(result) = point {
        return show(volume_of(result?)?, cx);
    }
    rules::check_member_name(&asked.gateway, "a gateway")?;
    if asked.content() == v1::Content::Unspecified {
        return Err(Refused::invalid("an unknown state of the content"));
    }
    amend(
        asked.volume.as_ref(),
        Amendment::SetContent(GatewayId(asked.gateway.clone()), asked.content().into()),
        cx,
    )
}

pub(super) fn publish(
    asked: &v1::PublishVolumeRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Begun => return Ok(Step::Read),
        Point::Applied(Err(refusal)) if refusal.kind() == RefusalKind::Stale => return Ok(Step::Read),
        Point::Applied(result) => return show(volume_of(result?)?, cx),
        Point::Current | Point::Look(_) => {}
    }
    let (volume, gateway) = (referred_to(cx.state, asked.volume.as_ref())?, GatewayId(asked.gateway.clone()));
    if volume.access.fencing().is_some() && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::Fenced));
    }
    if volume.access.publication().is_none_or(|known| known.gateway != gateway) {
        if cx.live.gateway_presence(&gateway, cx.now) == Presence::Unknown {
            return Ok(Step::Wait(Until::Decidable));
        }
        check_gateway(&gateway, cx)?;
    }
    let may_stay = Some(&gateway).filter(|_| !asked.read_only);
    match cx.live.in_use(volume, may_stay, cx.now).filter(|_| volume.access == Access::Open) {
        Some(InUse::NotKnownYet { .. }) => return Ok(Step::Wait(Until::Decidable)),
        Some(in_use) => return Err(volume_in_use(&volume.name, &in_use, "disconnect its clients first")),
        None => {}
    }
    let v1::PublishVolumeRequest { read_only, sets_content, volumes_max, .. } = *asked;
    let wanted = Publish { gateway, read_only, sets_content, volumes_max, expected_epoch: volume.epoch };
    amend(asked.volume.as_ref(), Amendment::Publish(wanted), cx)
}

fn check_gateway(gateway: &GatewayId, cx: &Context<'_>) -> Result<(), Refused> {
    if !cx.live.gateways().contains_key(gateway) {
        let message = format!("no gateway `{}` has reported", gateway.0.escape_debug());
        return Err(Refused::not_found(message, "`quoin status` lists the gateways that run"));
    }
    if !cx.live.knows_publications(gateway) {
        return Err(Refused::precondition(format!("gateway {gateway} runs an older version"), "upgrade it"));
    }
    Ok(())
}

/// Withdraws the publication, and waits for its end as long as the request's time allows.
pub(super) fn fence(asked: &v1::FenceRequest, point: &Point, cx: &mut Context<'_>) -> Result<Step, Refused> {
    let done = Step::Answer(v1::FenceReply { done: true, detail: String::new() }.into());
    if *point == Point::Begun {
        return Ok(Step::Read);
    }
    let volume = match referred_to(cx.state, asked.volume.as_ref()) {
        Err(refused) if refused.kind == RefusalKind::NotFound => return Ok(done),
        found => found?,
    };
    let gateway = volume.access.publication().map(|known| &known.gateway);
    let Some(gateway) = gateway.filter(|known| asked.gateway.is_empty() || known.0 == asked.gateway) else {
        return Ok(done);
    };
    if volume.access.fencing().is_some() {
        cx.hurry = matches!(point, Point::Applied(_));
        return Ok(match cx.has_time_for(TIME_TO_ANSWER) {
            true => Step::Wait(Until::Fenced),
            false => {
                Step::Answer(v1::FenceReply { done: false, detail: cx.view().fence_waits_for(volume) }.into())
            }
        });
    }
    // The publication that this request was about has ended, and this is the next one.
    if *point != Point::Current || cx.state.answer_to(cx.request).is_some() {
        return Ok(done);
    }
    if asked.if_silent && cx.live.gateway_presence(gateway, cx.now) != Presence::Unreachable {
        return Err(Refused::precondition(format!("gateway {gateway} is not known to be silent"), ""));
    }
    amend(asked.volume.as_ref(), Amendment::Withdraw(gateway.clone()), cx)
}
