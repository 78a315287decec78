//! Who may write to a volume. Epochs only rise, and each belongs to one attachment (rules A, W4).

use crate::command::{Outcome, Previous};
use crate::refusal::Refusal;
use crate::rules;
use crate::state::State;
use crate::volume::{Attachment, VolumeStage};
use quoin_types::{Epoch, GatewayId, InstanceId, Purpose, VolumeId};

pub(super) fn attach(
    state: &mut State,
    name: &str,
    gateway: &GatewayId,
    instance: InstanceId,
    expected_epoch: Epoch,
) -> Result<Outcome, Refusal> {
    rules::check_member_name(&gateway.0, "a gateway")?;
    let volume = state.volume_named(name).ok_or_else(|| Refusal::VolumeUnknown(name.to_owned()))?;
    if volume.stage() != VolumeStage::Ready {
        return Err(Refusal::VolumeNotReady(name.to_owned()));
    }
    if volume.epoch != expected_epoch {
        return Err(Refusal::AttachedMeanwhile(name.to_owned()));
    }
    super::check_admitted(volume, gateway)?;
    Ok(begin_epoch(state, volume.id, gateway, instance, Purpose::Clients))
}

/// Rule C4. This never ends an attachment that serves clients; only a detach or another attachment does.
pub(super) fn assign_steward(
    state: &mut State,
    id: VolumeId,
    gateway: &GatewayId,
    instance: InstanceId,
    expected_epoch: Epoch,
) -> Result<Outcome, Refusal> {
    rules::check_member_name(&gateway.0, "a gateway")?;
    let volume = super::living(state, id)?;
    if volume.stage() != VolumeStage::Ready {
        return Err(Refusal::VolumeNotReady(volume.name.clone()));
    }
    if volume.epoch != expected_epoch {
        return Err(Refusal::AttachedMeanwhile(volume.name.clone()));
    }
    if volume.serving().is_some() {
        return Err(Refusal::NoStewardNeeded(id));
    }
    Ok(begin_epoch(state, id, gateway, instance, Purpose::Steward))
}

fn begin_epoch(
    state: &mut State,
    id: VolumeId,
    gateway: &GatewayId,
    instance: InstanceId,
    purpose: Purpose,
) -> Outcome {
    note_take_over(state, id, gateway, purpose);
    let (first, mut epoch, mut previous) = (state.first_epoch(), Epoch::ZERO, None);
    state.change_volume(id, |volume| {
        epoch = volume.epoch.next().max(first);
        previous =
            volume.attachment.as_ref().map(|old| Previous { epoch: old.epoch, instance: old.instance });
        let salvaged = volume.salvaged.as_mut().filter(|salvaged| salvaged.reopened_in.is_none());
        let lossy = salvaged.is_some();
        if !purpose.is_steward() {
            salvaged.into_iter().for_each(|salvaged| salvaged.reopened_in = Some(epoch));
            volume.access.note_opened();
            volume.successor = None;
        }
        let gateway = gateway.clone();
        volume.set_attachment(Some(Attachment { gateway, instance, epoch, lossy, purpose }));
    });
    Outcome::Attached { volume: id, epoch, previous }
}

/// A volume goes from one gateway to another without having been detached.
fn note_take_over(state: &mut State, id: VolumeId, gateway: &GatewayId, purpose: Purpose) {
    let Some(volume) = state.volumes.get(&id) else { return };
    let former = volume.attachment.as_ref().filter(|at| !at.purpose.is_steward() && at.gateway != *gateway);
    if let Some(former) = former.filter(|_| !purpose.is_steward()) {
        let (name, former) = (volume.name.clone(), former.gateway.clone());
        let text = format!("gateway {gateway} took volume {name} over from {former}");
        state.record("volume_taken_over", &name, text);
    }
}

/// Idempotent: an attachment that has already ended is left as it is.
pub(super) fn detach(
    state: &mut State,
    name: &str,
    gateway: &GatewayId,
    epoch: Epoch,
    clean: bool,
) -> Result<Outcome, Refusal> {
    let Some(volume) = state.volume_named(name) else { return Ok(Outcome::Done) };
    let current = volume.attachment.as_ref().is_some_and(|at| at.epoch == epoch && at.gateway == *gateway);
    if current {
        let id = volume.id;
        state.change_volume(id, |volume| {
            volume.set_attachment(None);
            volume.dirty = !clean;
        });
    }
    Ok(Outcome::Done)
}

/// Idempotent; an attachment that has ended is not marked. Writes that clients saw accepted may be lost, even if this
/// is a steward's attachment, so the run starts anew.
pub(super) fn mark_lossy(state: &mut State, id: VolumeId, epoch: Epoch) -> Result<Outcome, Refusal> {
    let Some(volume) = state.volumes.get(&id) else { return Ok(Outcome::Done) };
    if volume.attachment.as_ref().is_some_and(|at| at.epoch == epoch && !at.lossy) {
        // The mark ends with the attachment, and a steward's is over within seconds.
        let name = volume.name.clone();
        let text =
            format!("volume {name}: writes that were never flushed may be missing after a power failure");
        state.record("volume_lossy", &name, text);
        state.change_volume(id, |volume| {
            if let Some(attachment) = &mut volume.attachment {
                attachment.lossy = true;
            }
            if let Some(run) = &mut volume.run {
                run.since = epoch;
            }
        });
    }
    Ok(Outcome::Done)
}
