//! Which tables of persistent reservations the managers keep.

use quoin_api::v1::{self, ReservationKind};
use quoin_cluster::Reservations;
use quoin_cluster::reservations::{InvalidReservations, REGISTRATIONS_MAX};

fn table(kind: ReservationKind, registered: usize, holders: usize) -> v1::Reservations {
    let registration = |index| v1::Registration {
        initiator: "iqn.2026-12.org.example:host".to_owned(),
        isid: vec![index as u8; 6],
        key: 1,
        all_target_ports: false,
        holder: index < holders,
    };
    v1::Reservations {
        kind: kind.into(),
        registrations: (0..registered).map(registration).collect(),
        ..Default::default()
    }
}

#[test]
fn a_reservation_has_the_holders_that_its_kind_needs() {
    let cases = [(0, 0), (2, 0), (2, 1), (2, 2)];
    let kept = |kind| cases.map(|(all, holders)| Reservations::try_from(table(kind, all, holders)).is_ok());
    assert_eq!(kept(ReservationKind::Unspecified), [true, true, false, false]);
    assert_eq!(kept(ReservationKind::WriteExclusiveRegistrantsOnly), [false, false, true, false]);
    assert_eq!(kept(ReservationKind::ExclusiveAccessAllRegistrants), [false, true, false, false]);
}

#[test]
fn a_table_is_bounded_and_has_each_port_once() {
    use InvalidReservations::{Port, Reservation, TooMany};
    let error = |change: fn(&mut v1::Reservations)| {
        let mut table = table(ReservationKind::WriteExclusive, REGISTRATIONS_MAX, 1);
        change(&mut table);
        Reservations::try_from(table).err()
    };
    assert_eq!(error(|table| table.registrations[0].initiator = "n".repeat(223)), None);
    assert_eq!(error(|table| table.registrations[0].initiator = "n".repeat(224)), Some(Port));
    assert_eq!(error(|table| table.registrations[0].isid.push(0)), Some(Port));
    assert_eq!(error(|table| table.registrations[0].isid.fill(1)), Some(Port));
    assert_eq!(error(|table| table.registrations.push(Default::default())), Some(TooMany));
    assert_eq!(error(|table| table.kind = 2), Some(Reservation));
}
