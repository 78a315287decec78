//! Persistent reservations (SPC-4 5.13). This file has the table and whom it lets in. The caller stores the table.

mod change;
mod command;
mod report;

pub use change::Change;
pub use command::ReserveOut;
pub(crate) use command::{Action, Header};
pub(crate) use report::Report;

use crate::InitiatorPort;

/// All that must outlive a gateway.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reservations {
    /// PRgeneration. It wraps, and reserving and releasing leave it alone, so it is no version of the table.
    pub generation: u32,
    /// At most one for each port and [`REGISTRATIONS_MAX`](crate::REGISTRATIONS_MAX) in all, the oldest first.
    pub registrations: Vec<Registration>,
    /// The reservation. Its holder is registered.
    pub reservation: Option<Reservation>,
    /// Whether the last registration asked to persist through a loss of power. The table persists either way.
    pub aptpl: bool,
}

/// The key of an I_T nexus.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// Who is registered.
    pub port: InitiatorPort,
    /// The key; never 0.
    pub key: u64,
    /// Whether it was made for all target ports, of which there is one.
    pub all_target_ports: bool,
}

/// A reservation of the whole logical unit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reservation {
    /// The type.
    pub kind: ReservationKind,
    /// `None` for the types that all registrants hold.
    pub holder: Option<InitiatorPort>,
}

/// The type of a reservation (SPC-4 6.15.3.4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReservationKind {
    /// Only the holder writes.
    WriteExclusive = 1,
    /// Only the holder reads and writes.
    ExclusiveAccess = 3,
    /// Only registrants write.
    WriteExclusiveRegistrantsOnly = 5,
    /// Only registrants read and write.
    ExclusiveAccessRegistrantsOnly = 6,
    /// Only registrants write, and each is a holder.
    WriteExclusiveAllRegistrants = 7,
    /// Only registrants read and write, and each is a holder.
    ExclusiveAccessAllRegistrants = 8,
}

impl ReservationKind {
    const ALL: [Self; 6] = [
        Self::WriteExclusive,
        Self::ExclusiveAccess,
        Self::WriteExclusiveRegistrantsOnly,
        Self::ExclusiveAccessRegistrantsOnly,
        Self::WriteExclusiveAllRegistrants,
        Self::ExclusiveAccessAllRegistrants,
    ];

    /// The value of the TYPE field.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The type with that value of the TYPE field.
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    fn admits_registrants(self) -> bool {
        !matches!(self, Self::WriteExclusive | Self::ExclusiveAccess)
    }

    fn is_held_by_all(self) -> bool {
        matches!(self, Self::WriteExclusiveAllRegistrants | Self::ExclusiveAccessAllRegistrants)
    }

    fn lets_all_read(self) -> bool {
        matches!(
            self,
            Self::WriteExclusive | Self::WriteExclusiveRegistrantsOnly | Self::WriteExclusiveAllRegistrants
        )
    }
}

impl Reservations {
    pub(crate) fn key_of(&self, port: &InitiatorPort) -> Option<u64> {
        self.registrations.iter().find(|entry| entry.port == *port).map(|entry| entry.key)
    }

    /// Whether there is a reservation, and it gives `port` full access.
    pub(crate) fn admits(&self, port: &InitiatorPort) -> bool {
        match self.kind() {
            Some(kind) if kind.admits_registrants() => self.key_of(port).is_some(),
            _ => self.is_holder(port),
        }
    }

    pub(crate) fn lets_read(&self, port: &InitiatorPort) -> bool {
        self.kind().is_none_or(ReservationKind::lets_all_read) || self.admits(port)
    }

    pub(crate) fn lets_write(&self, port: &InitiatorPort) -> bool {
        self.reservation.is_none() || self.admits(port)
    }

    fn kind(&self) -> Option<ReservationKind> {
        self.reservation.as_ref().map(|reservation| reservation.kind)
    }

    /// SPC-4 5.13.10.
    fn is_holder(&self, port: &InitiatorPort) -> bool {
        self.reservation.as_ref().is_some_and(|reservation| match &reservation.holder {
            Some(holder) => holder == port,
            None => self.key_of(port).is_some(),
        })
    }

    /// The key of the reservation: 0 if all registrants hold it (SPC-4 5.13.10).
    fn reservation_key(&self) -> Option<u64> {
        let holder = self.reservation.as_ref()?.holder.as_ref();
        Some(holder.and_then(|holder| self.key_of(holder)).unwrap_or(0))
    }
}
