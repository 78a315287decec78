//! Stores persistent reservations, and hands volumes over from one gateway to another.

use super::living;
use crate::{Access, Refusal, Reservations, State, rules};
use quoin_types::{Epoch, GatewayId, VolumeId};

/// Idempotent. Only the gateway of the present attachment may change the table, so its copy is always the latest.
pub(super) fn set_reservations(
    state: &mut State,
    id: VolumeId,
    epoch: Epoch,
    next: &Reservations,
) -> Result<(), Refusal> {
    let volume = living(state, id)?;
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

/// Ends the attachment as well: a gateway reads the table only when it attaches.
pub(super) fn clear_reservations(state: &mut State, id: VolumeId) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    if !volume.has_registrations() {
        return Ok(());
    }
    let name = volume.name.clone();
    state.change_volume(id, |volume| {
        volume.reservations = volume.reservations.as_ref().map(Reservations::cleared);
        volume.stop_serving();
    });
    state.record("reservations_cleared", &name, format!("the reservations of volume {name} were cleared"));
    Ok(())
}

/// Naming the gateway that has the volume cancels an earlier hand-over.
pub(super) fn hand_over(state: &mut State, id: VolumeId, gateway: &GatewayId) -> Result<(), Refusal> {
    rules::check_member_name(&gateway.0, "a gateway")?;
    let volume = living(state, id)?;
    let name = volume.name.clone();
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
