//! Converts between the cluster managers' messages and what an iSCSI target needs.

use quoin_api::v1;
use quoin_scsi::{Identity, InitiatorPort, Registration, Reservation, ReservationKind, Reservations};
use quoin_types::{ClusterId, Epoch, VolumeId};

/// The names by which initiators know a volume.
pub fn identity(cluster: ClusterId, naming: &v1::Naming, volume: VolumeId, name: &str) -> Identity {
    Identity {
        cluster: cluster.0,
        volume: volume.0,
        company: naming.ieee_company_id,
        target_name: quoin_iscsi::target_name(&naming.target_prefix, volume.0, name),
    }
}

/// The attachments that this gateway is asked to end, so that another one gets their initiators.
pub fn hand_overs(view: &v1::GatewayView) -> impl Iterator<Item = (VolumeId, Epoch)> {
    view.volumes.iter().filter(|volume| !volume.shared && !volume.successor.is_empty()).filter_map(|volume| {
        let attachment = volume.attachment.as_ref().filter(|attachment| !attachment.steward)?;
        Some((VolumeId(volume.id), Epoch(attachment.epoch)))
    })
}

/// The version of a volume's persistent reservations, and their table. `None` if the message is invalid.
pub fn reservations(volume: &v1::Volume) -> Option<(u64, Reservations)> {
    let Some(stored) = &volume.reservations else { return Some((0, Reservations::default())) };
    let port = |stored: &v1::Registration| {
        Some(InitiatorPort { name: stored.initiator.clone(), isid: stored.isid.as_slice().try_into().ok()? })
    };
    let registration = |stored: &v1::Registration| {
        Some(Registration { port: port(stored)?, key: stored.key, all_target_ports: stored.all_target_ports })
    };
    let reservation = match u8::try_from(stored.kind).ok()? {
        0 => None,
        code => Some(Reservation {
            kind: ReservationKind::from_code(code)?,
            holder: stored.registrations.iter().find(|stored| stored.holder).and_then(port),
        }),
    };
    let registrations = stored.registrations.iter().map(registration).collect::<Option<_>>()?;
    let v1::Reservations { version, generation, aptpl, .. } = *stored;
    Some((version, Reservations { generation, registrations, reservation, aptpl }))
}

/// The request to replace the table of `last_version`. The new table has the next version.
pub fn set_reservations(
    volume: VolumeId,
    epoch: Epoch,
    last_version: u64,
    table: &Reservations,
) -> v1::SetReservationsRequest {
    let holder = table.reservation.as_ref().and_then(|reservation| reservation.holder.as_ref());
    let registration = |registration: &Registration| v1::Registration {
        initiator: registration.port.name.clone(),
        isid: registration.port.isid.to_vec(),
        key: registration.key,
        all_target_ports: registration.all_target_ports,
        holder: holder == Some(&registration.port),
    };
    let reservations = v1::Reservations {
        version: last_version.saturating_add(1),
        generation: table.generation,
        registrations: table.registrations.iter().map(registration).collect(),
        kind: table.reservation.as_ref().map_or(0, |reservation| reservation.kind.code().into()),
        aptpl: table.aptpl,
    };
    v1::SetReservationsRequest { volume: volume.0, epoch: epoch.0, reservations: Some(reservations) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_managers_keep_the_largest_table_of_every_kind() {
        let port = |index| InitiatorPort { name: "n".repeat(223), isid: [index as u8; 6] };
        let registration = |index: usize| Registration {
            port: port(index),
            key: !index as u64,
            all_target_ports: index == 2,
        };
        for code in [0, 1, 3, 5, 6, 7, 8] {
            let holder = (code < 7).then(|| port(1));
            let table = Reservations {
                generation: 9,
                registrations: (0..quoin_scsi::REGISTRATIONS_MAX).map(registration).collect(),
                reservation: ReservationKind::from_code(code).map(|kind| Reservation { kind, holder }),
                aptpl: true,
            };
            let sent = set_reservations(VolumeId(1), Epoch(1), 4, &table).reservations.unwrap();
            let kept = quoin_cluster::Reservations::try_from(sent).unwrap();
            let volume = v1::Volume { reservations: Some(kept.table().clone()), ..v1::Volume::default() };
            assert_eq!(reservations(&volume), Some((5, table)));
        }
    }
}
