//! How a command ends. The transport puts this into its own PDUs.

use crate::{SENSE_BYTES, Sense};
use bytes::Bytes;

/// The status of a command (SAM-5 5.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// It succeeded.
    Good,
    /// It failed.
    CheckCondition(Sense),
    /// It may succeed later.
    Busy,
    /// A reservation forbids it.
    ReservationConflict,
}

impl Status {
    /// The status byte.
    pub fn code(self) -> u8 {
        match self {
            Self::Good => 0x00,
            Self::CheckCondition(_) => 0x02,
            Self::Busy => 0x08,
            Self::ReservationConflict => 0x18,
        }
    }

    /// The sense data that goes with it.
    pub fn sense(self) -> Option<[u8; SENSE_BYTES]> {
        match self {
            Self::CheckCondition(sense) => Some(sense.fixed()),
            _ => None,
        }
    }
}

impl From<Sense> for Status {
    fn from(sense: Sense) -> Self {
        Self::CheckCondition(sense)
    }
}

/// How many bytes a command moves if the initiator's buffer is large enough. The difference to that buffer is the
/// residual (RFC 7143 11.4.5).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transfer {
    /// None.
    None,
    /// To the initiator.
    In(u32),
    /// From the initiator.
    Out(u32),
}

impl Transfer {
    /// The number of bytes, in either direction.
    pub fn bytes(self) -> u32 {
        match self {
            Self::None => 0,
            Self::In(bytes) | Self::Out(bytes) => bytes,
        }
    }
}

/// The end of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The status.
    pub status: Status,
    /// The data for the initiator; only with [`Status::Good`]. The transport cuts it to the initiator's buffer.
    pub data: Vec<Bytes>,
    /// The command's own length.
    pub transfer: Transfer,
}

impl Answer {
    /// CHECK CONDITION for a command that has moved no data.
    pub fn check(sense: Sense) -> Self {
        Self::new(sense, Transfer::None)
    }

    pub(crate) fn new(status: impl Into<Status>, transfer: Transfer) -> Self {
        Self { status: status.into(), data: Vec::new(), transfer }
    }
}
