//! The persistent reservations of a volume (SPC-4 5.13). The gateway works out each new table and enforces it. The
//! managers only keep it for the next attachment.

use quoin_api::v1::{self, ReservationKind};
use std::collections::BTreeSet;

/// The most registrations of a volume.
pub const REGISTRATIONS_MAX: usize = 128;
/// The longest iSCSI name (RFC 7143 4.2.7.1), and the length of an ISID.
const NAME_BYTES_MAX: usize = 223;
const ISID_BYTES: usize = 6;

/// A table that is known to be bounded and consistent. Boxed, because few volumes have one.
#[derive(Clone, PartialEq, Debug)]
pub struct Reservations(Box<v1::Reservations>);

impl Eq for Reservations {}

/// What is wrong with a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidReservations {
    /// It is too long.
    #[error("a volume has at most {REGISTRATIONS_MAX} registrations")]
    TooMany,
    /// A name or ISID is impossible, or both come twice.
    #[error("an initiator port is invalid, or registered twice")]
    Port,
    /// The kind is unknown, or does not fit the holders.
    #[error("the reservation is of an unknown kind, or has the wrong number of holders")]
    Reservation,
}

impl Reservations {
    /// The table.
    pub fn table(&self) -> &v1::Reservations {
        &self.0
    }

    /// The next table, without reservation and registrations.
    pub(crate) fn cleared(&self) -> Self {
        Self(Box::new(v1::Reservations {
            version: self.0.version.saturating_add(1),
            generation: self.0.generation.wrapping_add(1),
            ..v1::Reservations::default()
        }))
    }
}

impl TryFrom<v1::Reservations> for Reservations {
    type Error = InvalidReservations;

    fn try_from(table: v1::Reservations) -> Result<Self, Self::Error> {
        if table.registrations.len() > REGISTRATIONS_MAX {
            return Err(InvalidReservations::TooMany);
        }
        let mut ports = BTreeSet::new();
        for v1::Registration { initiator, isid, .. } in &table.registrations {
            let is_possible = (1..=NAME_BYTES_MAX).contains(&initiator.len()) && isid.len() == ISID_BYTES;
            if !is_possible || !ports.insert((initiator, isid)) {
                return Err(InvalidReservations::Port);
            }
        }
        let holders = table.registrations.iter().filter(|registration| registration.holder).count();
        let fits = match ReservationKind::try_from(table.kind) {
            Ok(ReservationKind::Unspecified) => holders == 0,
            Ok(
                ReservationKind::WriteExclusiveAllRegistrants
                | ReservationKind::ExclusiveAccessAllRegistrants,
            ) => holders == 0 && !ports.is_empty(),
            Ok(_) => holders == 1,
            Err(_) => false,
        };
        if fits { Ok(Self(Box::new(table))) } else { Err(InvalidReservations::Reservation) }
    }
}
