//! Publishes volumes, fences their gateways, and records whether they were handed out (rules P1 to P3).

use super::living;
use crate::access::{Access, Content, Publication, PublicationStage};
use crate::amendment::Publish;
use crate::{Refusal, State, Volume, rules};
use quoin_types::{Epoch, GatewayId, VolumeId};

/// Checks that no gateway has a publication of a volume.
pub fn check_unpublished(volume: &Volume) -> Result<(), Refusal> {
    let Some(known) = volume.access.publication() else { return Ok(()) };
    let (name, gateway) = (volume.name.clone(), known.gateway.clone());
    Err(match known.stage {
        PublicationStage::Withdrawn => Refusal::Fencing(name, gateway),
        PublicationStage::Unused | PublicationStage::Opened => Refusal::Published(name, gateway),
    })
}

/// Checks that a gateway may open a volume for clients (rule P1).
pub fn check_admitted(volume: &Volume, gateway: &GatewayId) -> Result<(), Refusal> {
    if volume.access.admits(gateway) {
        return Ok(());
    }
    check_unpublished(volume)?;
    Err(Refusal::NotPublished(volume.name.clone(), gateway.clone()))
}

/// Idempotent.
pub(super) fn publish(state: &mut State, id: VolumeId, wanted: &Publish) -> Result<(), Refusal> {
    let (gateway, read_only) = (wanted.gateway.clone(), wanted.read_only);
    rules::check_member_name(&gateway.0, "a gateway")?;
    let volume = living(state, id)?;
    // Nobody knows what clients did before the volume was guarded.
    let had_clients = volume.access == Access::Open && volume.run.is_some();
    let stage = match volume.access.publication().filter(|_| volume.access.admits(&gateway)) {
        Some(known) if known.read_only == read_only => known.stage,
        Some(_) => return Err(Refusal::PublishedOtherwise(volume.name.clone(), gateway)),
        None => {
            check_new(state, volume, wanted)?;
            if had_clients { PublicationStage::Opened } else { PublicationStage::Unused }
        }
    };
    state.change_volume(id, |volume| {
        if had_clients && (read_only || volume.run.as_ref().is_some_and(|run| run.gateway != gateway)) {
            end_run(volume);
        }
        if had_clients || !(wanted.sets_content || read_only) {
            volume.content = Content::HandedOut;
        }
        volume.access = Access::Published(Publication { gateway, read_only, stage });
        volume.successor = None;
    });
    Ok(())
}

fn check_new(state: &State, volume: &Volume, wanted: &Publish) -> Result<(), Refusal> {
    check_unpublished(volume)?;
    if volume.serving().is_some_and(|attachment| attachment.epoch != wanted.expected_epoch) {
        return Err(Refusal::AttachedMeanwhile(volume.name.clone()));
    }
    let published = state.index.published.get(&wanted.gateway).copied().unwrap_or(0);
    if wanted.volumes_max > 0 && published >= wanted.volumes_max {
        return Err(Refusal::TooManyPublished(wanted.gateway.clone(), published));
    }
    Ok(())
}

/// Takes the volume from its clients for good: what they have cached no longer counts, even on the same gateway.
fn end_run(volume: &mut Volume) {
    volume.stop_serving();
    volume.run = None;
}

/// Idempotent.
pub(super) fn withdraw(state: &mut State, id: VolumeId, gateway: &GatewayId) -> Result<(), Refusal> {
    let known = living(state, id)?.access.publication().filter(|known| known.gateway == *gateway);
    let Some(known) = known.cloned() else { return Ok(()) };
    state.change_volume(id, |volume| {
        end_run(volume);
        volume.access = match known.stage {
            PublicationStage::Unused => Access::Guarded,
            _ => Access::Published(Publication { stage: PublicationStage::Withdrawn, ..known }),
        };
    });
    Ok(())
}

/// Any later publication that needs a fence has raised the epoch, so a late command cannot end it.
pub(super) fn fenced(state: &mut State, id: VolumeId, epoch: Epoch) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    let name = volume.name.clone();
    let is_present = volume.attachment.as_ref().is_some_and(|steward| steward.epoch == epoch);
    let Some(gateway) = volume.access.fencing().filter(|_| is_present) else {
        return Err(Refusal::AttachedMeanwhile(name));
    };
    let text = format!("gateway {gateway} can no longer read or write volume {name}");
    state.change_volume(id, |volume| volume.access = Access::Guarded);
    state.record("volume_fenced", &name, text);
    Ok(())
}

pub(super) fn set_content(
    state: &mut State,
    id: VolumeId,
    gateway: &GatewayId,
    content: Content,
) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    check_admitted(volume, gateway)?;
    match volume.access.publication() {
        None => return Err(Refusal::NotPublished(volume.name.clone(), gateway.clone())),
        Some(known) if known.read_only || content < volume.content => {
            return Err(Refusal::MayNotFormat(volume.name.clone()));
        }
        Some(_) => state.change_volume(id, |volume| volume.content = content),
    }
    Ok(())
}
