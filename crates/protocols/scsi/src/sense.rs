//! Sense data: why a command ended with CHECK CONDITION (SPC-4 4.5).

use crate::cdb::Field;
use std::fmt;

/// The length of sense data in the fixed format, in bytes.
pub const SENSE_BYTES: usize = 18;

/// SPC-4 4.5.6.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Key {
    NoSense = 0x0,
    MediumError = 0x3,
    HardwareError = 0x4,
    IllegalRequest = 0x5,
    UnitAttention = 0x6,
    DataProtect = 0x7,
    Miscompare = 0xe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Detail {
    None,
    InCdb(Field),
    InParameters(Field),
    Information(u32),
}

/// What went wrong. It is displayed as key, code and qualifier: `05/24/00`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sense {
    key: Key,
    code: u8,
    qualifier: u8,
    detail: Detail,
}

impl Sense {
    /// The command's task attribute is not supported (SAM-5 5.12).
    pub const INVALID_MESSAGE: Self = Self::new(Key::IllegalRequest, 0x49, 0x00);

    pub(crate) const INVALID_INFORMATION_UNIT: Self = Self::new(Key::IllegalRequest, 0x0e, 0x03);
    pub(crate) const NONE: Self = Self::new(Key::NoSense, 0x00, 0x00);
    pub(crate) const UNRECOVERED_READ_ERROR: Self = Self::new(Key::MediumError, 0x11, 0x00);
    pub(crate) const INTERNAL_FAILURE: Self = Self::new(Key::HardwareError, 0x44, 0x00);
    pub(crate) const PARAMETER_LIST_LENGTH: Self = Self::new(Key::IllegalRequest, 0x1a, 0x00);
    pub(crate) const INVALID_OPCODE: Self =
        Self::new(Key::IllegalRequest, 0x20, 0x00).with(Detail::InCdb(Field::bytes(0, 1)));
    pub(crate) const OUT_OF_RANGE: Self = Self::new(Key::IllegalRequest, 0x21, 0x00);
    pub(crate) const NO_SUCH_UNIT: Self = Self::new(Key::IllegalRequest, 0x25, 0x00);
    pub(crate) const INVALID_RELEASE: Self = Self::new(Key::IllegalRequest, 0x26, 0x04);
    pub(crate) const SAVING_NOT_SUPPORTED: Self = Self::new(Key::IllegalRequest, 0x39, 0x00);
    pub(crate) const TOO_MANY_REGISTRATIONS: Self = Self::new(Key::IllegalRequest, 0x55, 0x04);
    pub(crate) const WRITE_PROTECTED: Self = Self::new(Key::DataProtect, 0x27, 0x00);
    pub(crate) const NO_SPACE: Self = Self::new(Key::DataProtect, 0x27, 0x07);

    const fn new(key: Key, code: u8, qualifier: u8) -> Self {
        Self { key, code, qualifier, detail: Detail::None }
    }

    const fn with(self, detail: Detail) -> Self {
        Self { detail, ..self }
    }

    pub(crate) fn invalid_in_cdb(field: Field) -> Self {
        Self::new(Key::IllegalRequest, 0x24, 0x00).with(Detail::InCdb(field))
    }

    pub(crate) fn invalid_in_parameters(field: Field) -> Self {
        Self::new(Key::IllegalRequest, 0x26, 0x00).with(Detail::InParameters(field))
    }

    pub(crate) fn attention(code: u8, qualifier: u8) -> Self {
        Self::new(Key::UnitAttention, code, qualifier)
    }

    /// `at` is the offset of the first different byte in the initiator's data.
    pub(crate) fn miscompare(at: u32) -> Self {
        Self::new(Key::Miscompare, 0x1d, 0x00).with(Detail::Information(at))
    }

    /// The fixed format (SPC-4 4.5.3).
    pub fn fixed(self) -> [u8; SENSE_BYTES] {
        const CURRENT: u8 = 0x70;
        const VALID: u8 = 0x80;
        const IN_CDB: u8 = 0x40;
        let mut out = [0; SENSE_BYTES];
        out[0] = CURRENT;
        out[2] = self.key as u8;
        out[7] = SENSE_BYTES as u8 - 8;
        out[12] = self.code;
        out[13] = self.qualifier;
        match self.detail {
            Detail::None => {}
            Detail::InCdb(field) => out[15..].copy_from_slice(&pointer(field, VALID | IN_CDB)),
            Detail::InParameters(field) => out[15..].copy_from_slice(&pointer(field, VALID)),
            Detail::Information(information) => {
                out[0] |= VALID;
                out[3..7].copy_from_slice(&information.to_be_bytes());
            }
        }
        out
    }

    /// The descriptor format (SPC-4 4.5.2). Only REQUEST SENSE uses it, and has no details to report.
    pub(crate) fn descriptor(self) -> [u8; 8] {
        const CURRENT: u8 = 0x72;
        [CURRENT, self.key as u8, self.code, self.qualifier, 0, 0, 0, 0]
    }
}

/// The field pointer (SPC-4 4.5.2.4.2).
fn pointer(field: Field, flags: u8) -> [u8; 3] {
    const BIT_VALID: u8 = 0x08;
    let [high, low] = field.first_byte().to_be_bytes();
    [flags | field.first_bit().map_or(0, |bit| BIT_VALID | bit), high, low]
}

impl fmt::Display for Sense {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02X}/{:02X}/{:02X}", self.key as u8, self.code, self.qualifier)
    }
}
