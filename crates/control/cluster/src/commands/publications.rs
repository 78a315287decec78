//! Publishes volumes, fences their gateways, and records whether they were handed out (rules P1 to P3, T7).

use super::retake::retake_snapshots;
use crate::access::{Access, Content, Publication, PublicationStage};
use crate::codec::amendment_codec;
use crate::{Refusal, State, Volume, rules};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{Epoch, GatewayId, VolumeId};

/// Checks that no gateway has a publication of a volume.
pub fn check_unpublished(volume: &Volume) -> Result<(), Refusal> {
    let Some(known) = volume.publication() else { return Ok(()) };
    let (name, gateway) = (volume.name.clone(), known.gateway.clone());
    Err(match known.stage {
        PublicationStage::Withdrawn => Refusal::Fencing(name, gateway),
        PublicationStage::Unused | PublicationStage::Opened => Refusal::Published(name, gateway),
    })
}

/// Checks that no publication stands in the way of a new one for this gateway.
fn check_free_for(volume: &Volume, gateway: &GatewayId) -> Result<(), Refusal> {
    if volume.access.is_fencing(gateway) {
        return Err(Refusal::Fencing(volume.name.clone(), gateway.clone()));
    }
    if volume.settings.shared { Ok(()) } else { check_unpublished(volume) }
}

/// Checks that a gateway may open a volume for clients (rule P1).
pub fn check_admitted(volume: &Volume, gateway: &GatewayId) -> Result<(), Refusal> {
    volume.check_open_to_clients()?;
    if volume.access.admits(gateway) {
        return Ok(());
    }
    check_free_for(volume, gateway)?;
    Err(Refusal::NotPublished(volume.name.clone(), gateway.clone()))
}

/// Like [`check_admitted`], but any gateway may attach a volume for its import. It learns only the name for that.
pub fn check_attachable(volume: &Volume, gateway: &GatewayId) -> Result<(), Refusal> {
    if volume.import.is_some() { volume.check_settled() } else { check_admitted(volume, gateway) }
}

/// Lets one gateway open the volume (rule P1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublishVolume {
    /// The volume.
    pub volume: VolumeId,
    /// The gateway.
    pub gateway: GatewayId,
    /// Whether it must refuse writes.
    pub read_only: bool,
    /// Whether its machine sets the content before anybody uses the volume. Otherwise that is handed out now.
    pub sets_content: bool,
    /// The most publications that the gateway may have; 0 for any number.
    pub volumes_max: u32,
    /// The last epoch when the proposer checked that no clients are in the way.
    pub expected_epoch: Epoch,
}

amendment_codec!(PublishVolume <=> stored::Publish { gateway, read_only, sets_content, volumes_max, expected_epoch });

impl PublishVolume {
    /// Idempotent.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let id = self.volume;
        let (gateway, read_only) = (self.gateway.clone(), self.read_only);
        rules::check_member_name(&gateway.0, "a gateway")?;
        let volume = state.living(id)?;
        volume.check_open_to_clients()?;
        // Nobody knows what clients did before the volume was guarded.
        let had_clients = volume.access == Access::Open && volume.run.is_some();
        match volume.access.publication_of(&gateway).filter(|known| !known.is_withdrawn()) {
            Some(known) if known.read_only == read_only => {}
            Some(_) => return Err(Refusal::PublishedOtherwise(volume.name.clone(), gateway)),
            None => check_new(state, volume, self)?,
        }
        let stage = if had_clients { PublicationStage::Opened } else { PublicationStage::Unused };
        state.change_volume(id, |volume| {
            if had_clients && (read_only || volume.run.as_ref().is_some_and(|run| run.gateway != gateway)) {
                end_run(volume);
            }
            if had_clients || !(self.sets_content || read_only) {
                volume.content = Content::HandedOut;
            }
            volume.access.publish(Publication { gateway, read_only, stage, run_since: None });
            if !volume.settings.shared {
                volume.successor = None;
            }
        });
        Ok(())
    }
}

fn check_new(state: &State, volume: &Volume, wanted: &PublishVolume) -> Result<(), Refusal> {
    check_free_for(volume, &wanted.gateway)?;
    if volume.access.publications().len() >= rules::PUBLICATIONS_MAX {
        return Err(Refusal::TooManyPublications(volume.name.clone(), rules::PUBLICATIONS_MAX));
    }
    if !volume.settings.shared
        && volume.serving().is_some_and(|attachment| attachment.epoch != wanted.expected_epoch)
    {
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

/// Begins to fence a gateway, if the volume is published to it (rule P2).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WithdrawPublication {
    /// The volume.
    pub volume: VolumeId,
    /// The gateway.
    pub gateway: GatewayId,
}

amendment_codec!(WithdrawPublication <=> String as gateway);

impl WithdrawPublication {
    /// Idempotent.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, ref gateway } = *self;
        let volume = state.living(id)?;
        if volume.access.publication_of(gateway).is_none() {
            return Ok(());
        }
        let is_shared = volume.settings.shared;
        // T7: another gateway's turn goes on.
        let had_it_last = !is_shared || volume.run.as_ref().is_some_and(|run| run.gateway == *gateway);
        // After a recovery, the gateway may have had a later turn than the one that this state knows.
        let needs_new_epoch = is_shared && volume.epoch < state.first_epoch();
        if needs_new_epoch || (had_it_last && volume.serving().is_some()) {
            retake_snapshots(state, id);
        }
        state.change_volume(id, |volume| {
            if had_it_last {
                end_run(volume);
            }
            if needs_new_epoch {
                volume.end_attachment();
            }
            volume.successor.take_if(|next| next == gateway);
            volume.access.withdraw(gateway);
        });
        Ok(())
    }
}

/// Ends a withdrawn publication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishFence {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose steward has reported that all earlier ones are shut out.
    pub epoch: Epoch,
}

amendment_codec!(FinishFence <=> u64 as epoch);

impl FinishFence {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let gateway = volume
            .access
            .fencing()
            .cloned()
            .ok_or_else(|| Refusal::AttachedMeanwhile(volume.name.clone()))?;
        FinishSharedFence { volume: self.volume, gateway, epoch: self.epoch }.apply(state)
    }
}

/// Like [`FinishFence`], for one of several publications (rule T7).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishSharedFence {
    /// The volume.
    pub volume: VolumeId,
    /// The gateway that is fenced.
    pub gateway: GatewayId,
    /// The attachment that has reported that all earlier ones are shut out: a steward's, or another gateway's turn.
    pub epoch: Epoch,
}

amendment_codec!(FinishSharedFence <=> stored::FinishSharedFence { gateway, epoch });

impl FinishSharedFence {
    /// Any later publication that needs a fence has raised the epoch, so a late command cannot end it.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, ref gateway, epoch } = *self;
        let volume = state.living(id)?;
        let name = volume.name.clone();
        let is_present = volume.attachment.as_ref().is_some_and(|present| present.epoch == epoch);
        if !is_present || !volume.access.is_fencing(gateway) {
            return Err(Refusal::AttachedMeanwhile(name));
        }
        let text = format!("gateway {gateway} can no longer read or write volume {name}");
        state.change_volume(id, |volume| volume.access.end_publication(gateway));
        state.record("volume_fenced", &name, text);
        Ok(())
    }
}

/// Records what a machine has done with the volume (rule P3).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetContent {
    /// The volume.
    pub volume: VolumeId,
    /// That machine's gateway.
    pub gateway: GatewayId,
    /// Whether the volume may still be formatted.
    pub content: Content,
}

amendment_codec!(SetContent <=> stored::SetContent { gateway, content });

impl SetContent {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, ref gateway, content } = *self;
        let volume = state.living(id)?;
        check_admitted(volume, gateway)?;
        if content == Content::Formatting {
            super::check_unshared(volume, "it cannot be mounted as a filesystem")?;
        }
        match volume.access.publication_of(gateway) {
            None => return Err(Refusal::NotPublished(volume.name.clone(), gateway.clone())),
            Some(known) if known.read_only || content < volume.content => {
                return Err(Refusal::MayNotFormat(volume.name.clone()));
            }
            Some(_) => state.change_volume(id, |volume| volume.content = content),
        }
        Ok(())
    }
}
