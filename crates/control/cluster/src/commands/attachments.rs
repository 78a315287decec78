//! Who may write to a volume. Epochs only rise, and each belongs to one attachment (rules A, W4).

use super::retake::retake_snapshots;
use super::{Outcome, Previous, check_epoch};
use crate::codec::codec;
use crate::volume::{Attachment, Volume, VolumeStage};
use crate::{Refusal, State, rules};
use quoin_api::v1;
use quoin_types::identity::{Principal, Role};
use quoin_types::{Epoch, GatewayId, InstanceId, Purpose, VolumeId};
use std::collections::BTreeMap;

/// Attaches a volume to a gateway under a new epoch, taking it from any other gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attach {
    /// The volume's name.
    pub volume: String,
    /// The gateway.
    pub gateway: GatewayId,
    /// Its process.
    pub instance: InstanceId,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
    /// Whether the gateway can serve a volume with a source. It is only false in old logs.
    pub knows_sources: bool,
}

codec!(Attach <=> v1::AttachCommand { volume, gateway, instance, expected_epoch, knows_sources });

impl Attach {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: name, gateway, instance, expected_epoch, knows_sources } = self;
        rules::check_member_name(&gateway.0, "a gateway")?;
        let volume = state.volume_called(name)?;
        if volume.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(name.to_owned()));
        }
        check_epoch(volume, *expected_epoch)?;
        super::check_attachable(volume, gateway)?;
        check_knows_sources(volume, gateway, *knows_sources)?;
        Ok(begin_epoch(state, volume.id, gateway, *instance, Purpose::Clients))
    }
}

/// Makes a gateway the steward of a volume under a new epoch (rule C4). The volume is detached or has a steward.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AssignSteward {
    /// The volume.
    pub volume: VolumeId,
    /// The gateway.
    pub gateway: GatewayId,
    /// Its process.
    pub instance: InstanceId,
    /// Refused unless this is still the last epoch.
    pub expected_epoch: Epoch,
    /// As in [`Attach`].
    pub knows_sources: bool,
}

codec!(AssignSteward <=> v1::AssignStewardCommand { volume, gateway, instance, expected_epoch, knows_sources });

impl AssignSteward {
    /// Rule C4. This never ends an attachment that serves clients; only a detach or another attachment does.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, ref gateway, instance, expected_epoch, knows_sources } = *self;
        rules::check_member_name(&gateway.0, "a gateway")?;
        let volume = state.living(id)?;
        if volume.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(volume.name.clone()));
        }
        check_epoch(volume, expected_epoch)?;
        if volume.serving().is_some() {
            return Err(Refusal::NoStewardNeeded(id));
        }
        check_knows_sources(volume, gateway, knows_sources)?;
        let outcome = begin_epoch(state, id, gateway, instance, Purpose::Steward);
        super::rollback::begin_mark(state, id);
        Ok(outcome)
    }
}

/// Only an old log has commands that this refuses.
fn check_knows_sources(volume: &Volume, gateway: &GatewayId, knows_sources: bool) -> Result<(), Refusal> {
    if volume.needs_sources() && !knows_sources {
        Err(Refusal::GatewayLacksSources(gateway.clone()))
    } else {
        Ok(())
    }
}

fn begin_epoch(
    state: &mut State,
    id: VolumeId,
    gateway: &GatewayId,
    instance: InstanceId,
    purpose: Purpose,
) -> Outcome {
    note_take_over(state, id, gateway, purpose);
    retake_snapshots(state, id);
    let (first, mut epoch, mut previous) = (state.first_epoch(), Epoch::ZERO, None);
    state.change_volume(id, |volume| {
        epoch = volume.epoch.next().max(first);
        previous =
            volume.attachment.as_ref().map(|old| Previous { epoch: old.epoch, instance: old.instance });
        let salvaged = volume.salvaged.as_mut().filter(|salvaged| salvaged.reopened_in.is_none());
        let lossy = salvaged.is_some();
        if !purpose.is_steward() {
            salvaged.into_iter().for_each(|salvaged| salvaged.reopened_in = Some(epoch));
            volume.access.open(gateway, volume.settings.shared.then_some(epoch));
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

/// Ends an attachment, if it is still the current one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Detach {
    /// The volume's name.
    pub volume: String,
    /// The gateway that detaches.
    pub gateway: GatewayId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Whether every replica is complete. If not, a steward has to check (rule C4).
    pub clean: bool,
    /// The leader has seen a steward with nothing left to do. It stays if somebody has begun to wait for it since, for
    /// example for a snapshot, which would end with it (rule N1). Since format 6.
    pub unless_awaited: bool,
}

codec!(Detach <=> v1::DetachCommand { volume, gateway, epoch, clean, unless_awaited });

impl Detach {
    /// Idempotent: an attachment that has already ended is left as it is.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: ref name, ref gateway, epoch, clean, unless_awaited } = *self;
        let Some(volume) = state.volume_named(name) else { return Ok(Outcome::Done) };
        let current =
            volume.attachment.as_ref().is_some_and(|at| at.epoch == epoch && at.gateway == *gateway);
        if current && !(unless_awaited && volume.is_awaited()) {
            let id = volume.id;
            retake_snapshots(state, id);
            state.change_volume(id, |volume| {
                volume.set_attachment(None);
                volume.dirty = !clean;
            });
        }
        Ok(Outcome::Done)
    }
}

/// Records that an attachment began without proof that it has every accepted write (rule A2).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkLossy {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment.
    pub epoch: Epoch,
}

codec!(MarkLossy <=> v1::MarkLossyCommand { volume, epoch });

impl MarkLossy {
    /// Idempotent; an attachment that has ended is not marked. Writes that clients saw accepted may be lost, even if
    /// this is a steward's attachment, so a new run starts.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, epoch } = *self;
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
                volume.access.end_runs(Some(epoch));
            });
        }
        Ok(Outcome::Done)
    }
}

/// Ends attachments of a gateway that an operator has declared gone. If it still runs, the next epoch fences it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForceDetach {
    /// The gateway.
    pub gateway: GatewayId,
    /// The epoch of each attachment. Refused if one has ended since the proposer looked.
    pub epochs: BTreeMap<VolumeId, Epoch>,
    /// Whether the gateway is forgotten. Refused unless these are all its volumes.
    pub forget: bool,
    /// Whether its certificate is revoked, too.
    pub revoke: bool,
}

codec!(ForceDetach <=> v1::ForceDetachCommand { gateway, epochs, forget, revoke });

impl ForceDetach {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let gateway = &self.gateway;
        let listed = state
            .volumes_attached_to(gateway)
            .filter(|volume| self.epochs.get(&volume.id) == Some(&volume.epoch));
        let listed: Vec<&Volume> = listed.collect();
        if listed.len() != self.epochs.len() || (self.forget && listed.len() != state.attached_count(gateway))
        {
            return Err(Refusal::GatewayChanged(gateway.clone()));
        }
        // Only a fence ends a publication (rule P2).
        listed
            .iter()
            .filter(|volume| volume.serving().is_some())
            .try_for_each(|volume| super::check_unpublished(volume))?;
        if let Some(&count) = state.index.published.get(gateway).filter(|_| self.forget) {
            return Err(Refusal::GatewayHasPublications(gateway.clone(), count));
        }
        for id in self.epochs.keys() {
            state.change_volume(*id, Volume::end_attachment);
            // A gateway can have thousands of volumes, which would push out all other events.
            if !self.forget {
                let name = state.volumes[id].name.clone();
                let text = format!("an operator detached volume {name} from gateway {gateway}");
                state.record("volume_detached", &name, text);
            }
        }
        if self.forget {
            state.stranded.remove(gateway);
            let text =
                format!("an operator removed gateway {gateway}; volumes detached: {}", self.epochs.len());
            state.record("gateway_forgotten", &gateway.0, text);
        }
        if self.revoke {
            state.revoke(&Principal::new(Role::Gateway, gateway));
        }
        Ok(Outcome::Done)
    }
}
