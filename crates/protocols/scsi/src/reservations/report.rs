//! PERSISTENT RESERVE IN (SPC-4 6.15).

use super::{Registration, ReservationKind, Reservations};
use crate::identity::TARGET_PORT;
use bytes::BufMut;

/// The service action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Report {
    Keys,
    Reservation,
    Capabilities,
    FullStatus,
}

impl Report {
    pub(crate) fn encode(self, table: &Reservations) -> Vec<u8> {
        let registrations = table.registrations.iter();
        let body: Vec<u8> = match self {
            Self::Capabilities => return capabilities(table),
            Self::Keys => registrations.flat_map(|entry| entry.key.to_be_bytes()).collect(),
            Self::Reservation => reservation(table).unwrap_or_default(),
            Self::FullStatus => registrations.flat_map(|entry| full_status(table, entry)).collect(),
        };
        let mut out = Vec::new();
        out.put_u32(table.generation);
        out.put_u32(body.len() as u32);
        out.extend(body);
        out
    }
}

/// SPC-4 6.15.3.
fn reservation(table: &Reservations) -> Option<Vec<u8>> {
    Some([table.reservation_key()?.to_be_bytes(), [0, 0, 0, 0, 0, table.kind()?.code(), 0, 0]].concat())
}

/// SPC-4 6.15.4.
fn capabilities(table: &Reservations) -> Vec<u8> {
    const LENGTH: u8 = 8;
    const CRH: u8 = 0x10;
    const ATP_C: u8 = 0x04;
    const PTPL_C: u8 = 0x01;
    const TMV: u8 = 0x80;
    /// TEST UNIT READY passes all types; MODE SENSE and the like pass those of exclusive writing.
    const ALLOW_COMMANDS: u8 = 0b011 << 4;
    let mut out = vec![0, LENGTH, CRH | ATP_C | PTPL_C, TMV | ALLOW_COMMANDS | u8::from(table.aptpl)];
    out.put_u16_le(ReservationKind::ALL.iter().map(|kind| 1 << kind.code()).sum());
    out.resize(LENGTH.into(), 0);
    out
}

/// SPC-4 6.15.5.
fn full_status(table: &Reservations, entry: &Registration) -> Vec<u8> {
    const ALL_TG_PT: u8 = 0x02;
    const R_HOLDER: u8 = 0x01;
    let held = table.kind().filter(|_| table.is_holder(&entry.port));
    let transport_id = entry.port.transport_id();
    let mut out = Vec::new();
    out.put_u64(entry.key);
    out.put_u32(0);
    out.put_u8(held.map_or(0, |_| R_HOLDER) | if entry.all_target_ports { ALL_TG_PT } else { 0 });
    out.put_u8(held.map_or(0, ReservationKind::code));
    out.put_u32(0);
    out.put_u16(TARGET_PORT);
    out.put_u32(transport_id.len() as u32);
    out.extend(transport_id);
    out
}
