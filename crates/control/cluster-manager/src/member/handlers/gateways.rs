//! Requests of gateways.

use super::lookup::{instance_id, volume_in_use};
use super::nodes::heartbeat_reply;
use super::{Context, Next, Refused, Step, Trigger, Until, iscsi, other_request};
use crate::findings::turns::Verdict;
use crate::live::{Claim, GatewayClaimant, InUse};
use crate::member::mounts;
use crate::{versions, view};
use quoin_api::v1;
use quoin_cluster::commands::{Attach, Detach, MarkLossy, NameSuccessor, check_attachable, check_unshared};
use quoin_cluster::rules::check_member_name;
use quoin_cluster::{Outcome, Previous, Refusal, State, Volume};
use quoin_types::identity::Role;
use quoin_types::{Epoch, GatewayId, InstanceId, VolumeId, WrappedKey, import_name};
use std::time::Duration;

/// How much of a request's time is reserved for attaching, once it is known that it may be done.
const TIME_TO_ATTACH: Duration = Duration::from_millis(200);

const NAME_HINT: &str =
    "give every gateway its own `name`; the name of one that is gone is free after three heartbeats";

pub(crate) fn attach(request: &v1::AttachRequest, cx: &mut Context<'_>) -> Next<v1::AttachReply> {
    instance_id(&request.instance)?;
    // The command has only the name, and the volume may have been renamed since it was planned.
    if request.volume_id != 0 && matches!(cx.trigger, Trigger::Applied(Err(Refusal::VolumeUnknown(_)))) {
        return Ok(Step::Read);
    }
    // The gateway has only been named as the successor.
    if matches!(cx.trigger, Trigger::Applied(Ok(Outcome::Volume(_))))
        && cx.state.answer_to(cx.request_id).is_none()
    {
        return may_attach(request, cx);
    }
    cx.change(
        |cx| match claim(&request.gateway, &request.instance, &request.gone, cx)? {
            Claim::Free if has_known_version(request, cx)? => may_attach(request, cx),
            Claim::Free | Claim::NotKnownYet => Ok(Step::Wait(Until::Decidable)),
            Claim::Taken(by) => Err(Refused::precondition("name_taken", by, NAME_HINT)),
        },
        |outcome, cx| match outcome {
            // The command has only the name, which may have gone to another volume since it was planned.
            Outcome::Attached { volume, .. } if ![0, volume.0].contains(&request.volume_id) => {
                Err(Refusal::VolumeGone(VolumeId(request.volume_id)).into())
            }
            Outcome::Attached { volume, epoch, previous } => attached(volume, epoch, previous, cx.state),
            _ => Err(other_request()),
        },
    )
}

/// Refuses a gateway that is too old. One of version 0.5.0 names its version only in heartbeats, so this is `false` until
/// the leader has had one.
fn has_known_version(request: &v1::AttachRequest, cx: &Context<'_>) -> Result<bool, Refused> {
    let (name, instance) = (&request.gateway, instance_id(&request.instance)?);
    if !request.version.is_empty() {
        return versions::check_with_disks(format_args!("gateway {name}"), &request.version, cx.live)
            .map(|()| true);
    }
    if let Some(why) = cx.live.why_too_old(name, instance) {
        return Err(Refused::precondition(versions::TOO_OLD, why.text.clone(), ""));
    }
    Ok(cx.live.gateways().get(&GatewayId(name.clone())).is_some_and(|report| report.instance == instance))
}

/// Whether a gateway may use its name.
fn claim(name: &str, instance: &[u8], gone: &[Vec<u8>], cx: &mut Context<'_>) -> Result<Claim, Refused> {
    let gone: Vec<InstanceId> = gone.iter().filter_map(|id| InstanceId::from_slice(id)).collect();
    let (name, instance) = (GatewayId(name.to_owned()), instance_id(instance)?);
    let claimant = GatewayClaimant { name: &name, instance, gone: &gone };
    Ok(cx.live.claim_of_gateway(cx.state, claimant))
}

/// Replaces the present attachment. If it is not known yet whether clients use the volume, this waits until
/// it is, as long as the request's time allows.
fn may_attach(request: &v1::AttachRequest, cx: &mut Context<'_>) -> Next<v1::AttachReply> {
    let gateway = GatewayId(request.gateway.clone());
    let volume = wanted(request, cx.state)?;
    mounts::check_opener(volume, &gateway)?;
    if request.redirects {
        check_unshared(volume, "it is not served over iSCSI")?;
    }
    let takes_over = request.take_over
        || (request.take_over_epoch == Some(volume.epoch.0) && volume.access.admits(&gateway));
    if request.redirects
        && !takes_over
        && let Some(step) = iscsi::redirect(volume, &gateway, cx)
    {
        return Ok(step);
    }
    // A rollback admits clients again within seconds.
    if volume.rollback.is_some() {
        quoin_types::mark!("source.client_queues_for_rollback");
        return Ok(queued(volume, "it is being rolled back".to_owned()));
    }
    check_attachable(volume, &gateway)?;
    let hint = "disconnect its clients first, or stop that gateway, which disconnects all its clients";
    match cx.live.in_use(volume, Some(&gateway)).filter(|_| !volume.settings.shared) {
        Some(InUse::NotKnownYet { .. }) if !takes_over && cx.has_time_for(TIME_TO_ATTACH) => {
            Ok(Step::Wait(Until::Decidable))
        }
        Some(in_use) if !takes_over => Err(volume_in_use(&volume.name, &in_use, hint)),
        // K2: a gateway that cannot serve the volume must not take it from one that can.
        _ if !has_keys(request, volume) => {
            let wrapped_keys = volume.wrapped_keys().map(WrappedKey::to_bytes).collect();
            Ok(Step::Answer(v1::AttachReply { wrapped_keys, ..v1::AttachReply::default() }))
        }
        _ if volume.settings.shared => ask_for_turn(request, volume, cx),
        _ => propose_attachment(request, volume, cx),
    }
}

/// Rule T2. The answer never waits for the holder.
fn ask_for_turn(request: &v1::AttachRequest, volume: &Volume, cx: &mut Context<'_>) -> Next<v1::AttachReply> {
    let gateway = GatewayId(request.gateway.clone());
    match cx.duties.turns.ask(cx.state, cx.live, volume, &gateway) {
        Verdict::Attach => propose_attachment(request, volume, cx),
        Verdict::Name => {
            let command =
                NameSuccessor { volume: volume.id, gateway: Some(gateway), expected_epoch: volume.epoch };
            Ok(Step::ProposeAlso(command.into()))
        }
        Verdict::Wait(detail) => Ok(queued(volume, detail)),
    }
}

/// Makes the gateway ask again. A call that waited could attach the volume long after its client has gone.
fn queued(volume: &Volume, detail: String) -> Step<v1::AttachReply> {
    let queued = Some(v1::Queued { volume: volume.id.0, revision: volume.revision, detail });
    Step::Answer(v1::AttachReply { queued, ..v1::AttachReply::default() })
}

fn propose_attachment(
    request: &v1::AttachRequest,
    volume: &Volume,
    cx: &mut Context<'_>,
) -> Next<v1::AttachReply> {
    let gateway = GatewayId(request.gateway.clone());
    cx.live.attaching(volume.id, gateway.clone());
    cx.live.client_arrives(volume, gateway.clone());
    Ok(Step::propose(Attach {
        volume: volume.name.clone(),
        gateway,
        instance: instance_id(&request.instance)?,
        expected_epoch: volume.epoch,
        knows_sources: true,
    }))
}

fn has_keys(request: &v1::AttachRequest, volume: &Volume) -> bool {
    volume.wrapped_keys().all(|key| request.data_keys.iter().any(|id| id == key.id().as_bytes()))
}

/// The volume that a gateway asks for, by its id or by its name, unless it admits no such client.
fn wanted<'a>(request: &v1::AttachRequest, state: &'a State) -> Result<&'a Volume, Refusal> {
    let (name, pass) = import_name::split(&request.volume);
    let volume = match VolumeId(request.volume_id) {
        VolumeId(0) => state.volume_called(name)?,
        id => state.living(id)?,
    };
    match pass {
        Some(pass) => volume.check_pass(pass).map(|_| volume),
        None => volume.check_primary().map(|()| volume),
    }
}

fn attached(
    id: VolumeId,
    epoch: Epoch,
    previous: Option<Previous>,
    state: &State,
) -> Result<v1::AttachReply, Refused> {
    let volume = state.volumes().get(&id);
    let current = volume.filter(|volume| volume.attachment.as_ref().is_some_and(|at| at.epoch == epoch));
    let volume = current.ok_or_else(|| {
        let message = format!("the attachment of epoch {epoch} has already been replaced");
        Refused::precondition("attached_meanwhile", message, "check `quoin volume show` and try again")
    })?;
    Ok(v1::AttachReply {
        wrapped_keys: Vec::new(),
        volume: Some(view::with_reservations(view::gateway_volume(volume), volume)),
        naming: state.naming(),
        redirect: None,
        queued: None,
        nodes: view::node_addresses(state, &view::nodes_of(state, [volume])),
        cluster_id: view::cluster_id(state),
        previous_epoch: previous.map_or(0, |previous| previous.epoch.0),
        previous_instance: previous.map(|previous| previous.instance.0.to_vec()).unwrap_or_default(),
    })
}

pub(crate) fn detach(request: &v1::DetachRequest, cx: &Context<'_>) -> Next<v1::DetachReply> {
    let v1::DetachRequest { volume, gateway, epoch, clean } = request.clone();
    let volume = import_name::split(&volume).0.to_owned();
    let command =
        Detach { volume, gateway: GatewayId(gateway), epoch: Epoch(epoch), clean, unless_awaited: false };
    cx.propose(command, |_, _| Ok(v1::DetachReply {}))
}

/// Records the heartbeat once, when it arrives. Attachments that it reports as lossy are then proposed one after the
/// other.
pub(crate) fn heartbeat(
    request: &v1::GatewayHeartbeatRequest,
    cx: &mut Context<'_>,
) -> Next<v1::HeartbeatReply> {
    match cx.trigger.clone() {
        Trigger::Arrived => {
            check_member_name(&request.gateway, "a gateway")?;
            let gateway = GatewayId(request.gateway.clone());
            // A gateway shows why it may not use its name, but not why a heartbeat has failed.
            if let Err(refused) =
                versions::check_with_disks(format_args!("gateway {gateway}"), &request.version, cx.live)
            {
                cx.live.gateway_too_old(&gateway.0, instance_id(&request.instance)?, refused.message.clone());
                return Ok(name_refused(refused.message, cx));
            }
            cx.live.gateway_accepted(&gateway.0);
            match claim(&request.gateway, &request.instance, &request.gone, cx)? {
                Claim::Free => {}
                Claim::NotKnownYet => return Ok(name_refused(String::new(), cx)),
                Claim::Taken(by) => {
                    cx.live.gateway_name_refused(cx.state, &gateway, instance_id(&request.instance)?);
                    let who = format!("{} on host {}", request.gateway, request.host);
                    cx.live.gateway_refused(&who, by.clone());
                    return Ok(name_refused(by, cx));
                }
            }
            cx.duties.links.record(cx.state, cx.live, &gateway, &request.machine, &request.probed);
            cx.live.record_gateway_report(instance_id(&request.instance)?, request);
            cx.live.hear_exposed_files(format_args!("gateway {gateway}"), &request.exposed_files);
            cx.live.record_key_results(&gateway, &request.key_results);
            // N8: clients wait for the leader's next step.
            let paused = request.attachments.iter().filter(|report| !report.pauses.is_empty());
            let mut paused = paused.filter_map(|report| cx.state.volumes().get(&VolumeId(report.volume)));
            cx.hurry = paused.any(Volume::is_in_unfinished_group) || !request.stranded.is_empty();
        }
        Trigger::Applied(result) => drop(result?),
        Trigger::Current | Trigger::Recheck(_) => {}
    }
    let lossy = request.attachments.iter().filter(|report| report.lossy);
    let mut lossy = lossy.map(|report| (VolumeId(report.volume), Epoch(report.epoch)));
    match lossy.find(|(volume, epoch)| is_news(cx.state, &request.gateway, *volume, *epoch)) {
        Some((volume, epoch)) => Ok(Step::ProposeAlso(MarkLossy { volume, epoch }.into())),
        None => Ok(Step::Answer(v1::HeartbeatReply {
            known: true,
            // A gateway of version 0.5.0 does not pack its reports without this.
            takes_packed: true,
            probe: cx.duties.links.take_assigned(&GatewayId(request.gateway.clone())),
            key_orders: cx.live.key_orders_for(&GatewayId(request.gateway.clone())),
            questions: cx.live.questions_for(Role::Gateway, &request.gateway),
            stamp: Some(cx.live.stamp()),
            nearby: cx.duties.nearby.news_for(request),
            disk_format: cx.duties.disk_format.allowed(),
            report_again: cx.live.wants_report(&GatewayId(request.gateway.clone())),
            ..heartbeat_reply(cx)
        })),
    }
}

/// The answer to a gateway that may not use its name, or not yet.
fn name_refused(refused: String, cx: &Context<'_>) -> Step<v1::HeartbeatReply> {
    Step::Answer(v1::HeartbeatReply { refused, ..heartbeat_reply(cx) })
}

/// Whether this is the gateway's attachment, and the state does not show it as lossy yet.
fn is_news(state: &State, gateway: &str, volume: VolumeId, epoch: Epoch) -> bool {
    let attachment = state.volumes().get(&volume).and_then(|volume| volume.attachment.as_ref());
    attachment.is_some_and(|attachment| {
        attachment.epoch == epoch && attachment.gateway.0 == gateway && !attachment.lossy
    })
}
