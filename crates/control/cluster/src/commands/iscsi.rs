//! Stores persistent reservations, and hands volumes over from one gateway to another.

use crate::codec::amendment_codec;
use crate::{Access, Refusal, Reservations, State, rules};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{Epoch, GatewayId, VolumeId};

/// Replaces the persistent reservations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetReservations {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment whose gateway has changed them.
    pub epoch: Epoch,
    /// The new table.
    pub reservations: Reservations,
}

amendment_codec!(SetReservations <=> stored::SetReservations { epoch, reservations });

impl SetReservations {
    /// Idempotent. Only the gateway of the present attachment may change the table, so its copy is always the latest.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, epoch, reservations: ref next } = *self;
        let volume = state.living(id)?;
        let stored = volume.reservations.as_ref();
        // A version may be skipped: after a recovery, the gateway can know changes that only the lost managers had.
        let follows = stored.map_or(0, |stored| stored.table().version) < next.table().version;
        let is_attached = volume.serving().is_some_and(|attachment| attachment.epoch == epoch);
        if !is_attached || !(follows || stored == Some(next)) {
            return Err(Refusal::ReservationsOutdated(volume.name.clone()));
        }
        state.change_volume(id, |volume| volume.reservations = Some(next.clone()));
        Ok(())
    }
}

/// Removes the persistent reservation and all registrations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClearReservations {
    /// The volume.
    pub volume: VolumeId,
}

amendment_codec!(ClearReservations <=> stored::ClearReservations {  });

impl ClearReservations {
    /// Ends the attachment as well: a gateway reads the table only when it attaches.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let id = self.volume;
        let volume = state.living(id)?;
        if !volume.has_registrations() {
            return Ok(());
        }
        let name = volume.name.clone();
        state.change_volume(id, |volume| {
            volume.reservations = volume.reservations.as_ref().map(Reservations::cleared);
            volume.stop_serving();
        });
        state.record(
            "reservations_cleared",
            &name,
            format!("the reservations of volume {name} were cleared"),
        );
        Ok(())
    }
}

/// Sends the volume's iSCSI initiators to another gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HandOver {
    /// The volume.
    pub volume: VolumeId,
    /// That gateway.
    pub gateway: GatewayId,
}

amendment_codec!(HandOver <=> String as gateway);

impl HandOver {
    /// Naming the gateway that has the volume cancels an earlier hand-over.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, ref gateway } = *self;
        rules::check_member_name(&gateway.0, "a gateway")?;
        let volume = state.living(id)?;
        let name = volume.name.clone();
        volume.check_open_to_clients()?;
        super::check_unshared(volume, "it is not served over iSCSI")?;
        if volume.access != Access::Open {
            return Err(Refusal::Guarded(name));
        }
        let moves = volume.serving().is_none_or(|attachment| attachment.gateway != *gateway);
        if moves && volume.successor.as_ref() != Some(gateway) {
            state.record(
                "volume_handed_over",
                &name,
                format!("volume {name} is handed over to gateway {gateway}"),
            );
        }
        state.change_volume(id, |volume| volume.successor = moves.then(|| gateway.clone()));
        Ok(())
    }
}
