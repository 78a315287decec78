//! Requests of gateways.

use super::iscsi;
use super::nodes::instance_id;
use super::request::Refused;
use super::step::{Context, Point, Step, Until, other_request};
use super::volumes::volume_in_use;
use crate::live::{Claim, GatewayAsker, GatewayReport, InUse};
use crate::view;
use quoin_api::v1;
use quoin_cluster::apply::check_admitted;
use quoin_cluster::rules::check_member_name;
use quoin_cluster::{Command, Outcome, Previous, Refusal, RefusalKind, State, Volume, machine};
use quoin_types::{Epoch, GatewayId, InstanceId, VolumeId};
use std::time::Duration;

/// How much of a request's time is reserved for attaching, once it is known that it may be done.
const TIME_TO_ATTACH: Duration = Duration::from_millis(200);

const NAME_HINT: &str =
    "give every gateway its own `name`; the name of one that is gone is free after three heartbeats";

pub(super) fn attach(asked: &v1::AttachRequest, point: Point, cx: &mut Context<'_>) -> Result<Step, Refused> {
    match cx.unless_repeated(point) {
        Point::Begun => {
            instance_id(&asked.instance)?;
            Ok(Step::Read)
        }
        Point::Current | Point::Look(_) => {
            match claim(&asked.gateway, &asked.instance, &asked.machine, &asked.gone, cx)? {
                Claim::Free => may_attach(asked, cx),
                Claim::NotKnownYet => Ok(Step::Wait(Until::Decidable)),
                Claim::Taken(by) => Err(Refused::precondition(by, NAME_HINT)),
            }
        }
        // Another gateway attached between the look and the command: look again.
        Point::Applied(Err(refusal)) if refusal.kind() == RefusalKind::Stale => Ok(Step::Read),
        Point::Applied(result) => match result? {
            // The command has only the name, which may have gone to another volume since the look.
            Outcome::Attached { volume, .. } if ![0, volume.0].contains(&asked.volume_id) => {
                Err(Refusal::VolumeGone(VolumeId(asked.volume_id)).into())
            }
            Outcome::Attached { volume, epoch, previous } => attached(volume, epoch, previous, cx.state),
            _ => Err(other_request()),
        },
    }
}

/// Whether a gateway may use its name.
fn claim(
    name: &str,
    instance: &[u8],
    machine: &str,
    gone: &[Vec<u8>],
    cx: &mut Context<'_>,
) -> Result<Claim, Refused> {
    let gone: Vec<InstanceId> = gone.iter().filter_map(|id| InstanceId::from_slice(id)).collect();
    let (name, instance) = (GatewayId(name.to_owned()), instance_id(instance)?);
    let asker = GatewayAsker { name: &name, instance, machine, gone: &gone };
    Ok(cx.live.claim_of_gateway(cx.state, asker, cx.now))
}

/// Replaces the attachment that was looked at. If it is not known yet whether clients use the volume, this waits until
/// it is, as long as the request's time allows.
fn may_attach(asked: &v1::AttachRequest, cx: &mut Context<'_>) -> Result<Step, Refused> {
    let gateway = GatewayId(asked.gateway.clone());
    let volume = wanted(asked, cx.state)?;
    let takes_over =
        asked.take_over || (asked.take_over_epoch == Some(volume.epoch.0) && volume.access.admits(&gateway));
    if asked.redirects
        && !takes_over
        && let Some(step) = iscsi::redirect(volume, &gateway, cx)
    {
        return Ok(step);
    }
    check_admitted(volume, &gateway)?;
    if volume.access.publication().is_some_and(|known| known.read_only) && !asked.knows_publications {
        let message =
            format!("gateway {gateway} runs an older version, which cannot keep a volume read-only");
        return Err(Refused::precondition(message, "upgrade it"));
    }
    let hint = "disconnect its clients first, or stop that gateway, which disconnects all its clients";
    match cx.live.in_use(volume, Some(&gateway), cx.now) {
        Some(InUse::NotKnownYet { .. }) if !takes_over && cx.has_time_for(TIME_TO_ATTACH) => {
            Ok(Step::Wait(Until::Decidable))
        }
        Some(in_use) if !takes_over => Err(volume_in_use(&volume.name, &in_use, hint)),
        _ => {
            cx.live.attaching(volume.id, gateway.clone(), cx.now);
            cx.live.client_arrives(volume, gateway.clone(), cx.now);
            Ok(Step::Propose(Command::Attach {
                volume: volume.name.clone(),
                gateway,
                instance: instance_id(&asked.instance)?,
                expected_epoch: volume.epoch,
            }))
        }
    }
}

/// The volume that a gateway asks for, by its id or by its name.
fn wanted<'a>(asked: &v1::AttachRequest, state: &'a State) -> Result<&'a Volume, Refusal> {
    match VolumeId(asked.volume_id) {
        VolumeId(0) => {
            state.volume_named(&asked.volume).ok_or_else(|| Refusal::VolumeUnknown(asked.volume.clone()))
        }
        id => state.volumes().get(&id).filter(|volume| !volume.deleting).ok_or(Refusal::VolumeGone(id)),
    }
}

fn attached(id: VolumeId, epoch: Epoch, previous: Option<Previous>, state: &State) -> Result<Step, Refused> {
    let volume = state.volumes().get(&id);
    let current = volume.filter(|volume| volume.attachment.as_ref().is_some_and(|at| at.epoch == epoch));
    let volume = current.ok_or_else(|| {
        let message = format!("the attachment of epoch {epoch} has already been replaced");
        Refused::precondition(message, "look at the volume's attachment and try again")
    })?;
    let reply = v1::AttachReply {
        volume: Some(view::with_reservations(view::gateway_volume(volume), volume)),
        naming: state.naming(),
        redirect: None,
        nodes: view::node_addresses(state, &view::nodes_of(state, [volume])),
        cluster_id: view::cluster_id(state),
        previous_epoch: previous.map_or(0, |previous| previous.epoch.0),
        previous_instance: previous.map(|previous| previous.instance.0.to_vec()).unwrap_or_default(),
    };
    Ok(Step::Answer(reply.into()))
}

pub(super) fn detach(asked: &v1::DetachRequest, point: Point) -> Result<Step, Refused> {
    if let Point::Applied(result) = point {
        result?;
        return Ok(Step::Answer(v1::DetachReply {}.into()));
    }
    let (volume, gateway) = (asked.volume.clone(), GatewayId(asked.gateway.clone()));
    let (epoch, clean) = (Epoch(asked.epoch), asked.clean);
    Ok(Step::Propose(Command::Detach { volume, gateway, epoch, clean }))
}

/// Records the heartbeat once, when it arrives. Attachments that it reports as lossy are then proposed one after the
/// other.
pub(super) fn heartbeat(
    asked: &v1::GatewayHeartbeatRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    match point {
        Point::Begun => {
            check_member_name(&asked.gateway, "a gateway")?;
            let gateway = GatewayId(asked.gateway.clone());
            match claim(&asked.gateway, &asked.instance, &asked.machine, &asked.gone, cx)? {
                Claim::Free => {}
                Claim::NotKnownYet => return Ok(name_refused(String::new())),
                Claim::Taken(by) => {
                    cx.live.gateway_name_refused(cx.state, &gateway, instance_id(&asked.instance)?, cx.now);
                    let who = format!("{} on host {}", asked.gateway, asked.host);
                    cx.live.gateway_refused(&who, by.clone(), cx.now);
                    return Ok(name_refused(by));
                }
            }
            let by_volume = asked.attachments.iter().map(|report| (VolumeId(report.volume), report.into()));
            let report = GatewayReport {
                at: cx.now,
                alone_since: cx.now,
                instance: instance_id(&asked.instance)?,
                nbd_address: asked.nbd_address.clone(),
                iscsi_addresses: asked.iscsi_addresses.clone(),
                version: asked.version.clone(),
                machine: asked.machine.clone(),
                host: asked.host.clone(),
                left: asked.leaving,
                knows_publications: asked.knows_publications,
                probes: asked.probes,
                attachments: by_volume.collect(),
            };
            cx.live.probed(&gateway, &asked.probed, cx.now);
            cx.live.gateway_heard(gateway, report);
        }
        Point::Applied(result) => drop(result?),
        Point::Current | Point::Look(_) => {}
    }
    let lossy = asked.attachments.iter().filter(|report| report.lossy);
    let mut lossy = lossy.map(|report| (VolumeId(report.volume), Epoch(report.epoch)));
    match lossy.find(|(volume, epoch)| is_news(cx.state, *volume, *epoch)) {
        Some((volume, epoch)) => Ok(Step::ProposeAlso(Command::MarkLossy { volume, epoch })),
        None => Ok(Step::Answer(
            v1::HeartbeatReply {
                known: true,
                takes_packed: machine::may_use(cx.state),
                probe: cx.live.take_probes(&GatewayId(asked.gateway.clone())),
                ..v1::HeartbeatReply::default()
            }
            .into(),
        )),
    }
}

/// The answer to a gateway that may not use its name, or not yet.
fn name_refused(refused: String) -> Step {
    Step::Answer(v1::HeartbeatReply { refused, ..v1::HeartbeatReply::default() }.into())
}

/// Whether the state does not show this attachment as lossy yet.
fn is_news(state: &State, volume: VolumeId, epoch: Epoch) -> bool {
    let attachment = state.volumes().get(&volume).and_then(|volume| volume.attachment.as_ref());
    attachment.is_some_and(|attachment| attachment.epoch == epoch && !attachment.lossy)
}
