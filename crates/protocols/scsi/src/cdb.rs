//! Fields of CDBs and parameter lists. One constant both reads a field and points at it in sense data.

use crate::Sense;

/// A big-endian number at a fixed place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Field {
    byte: u16,
    top_bit: u8,
    bits: u8,
}

impl Field {
    /// `count` whole bytes, at most 8.
    pub(crate) const fn bytes(byte: u16, count: u8) -> Self {
        Self::bits(byte, 7, 8 * count)
    }

    /// `bits` bits, from `top_bit` of `byte` downwards.
    pub(crate) const fn bits(byte: u16, top_bit: u8, bits: u8) -> Self {
        Self { byte, top_bit, bits }
    }

    pub(crate) const fn bit(byte: u16, bit: u8) -> Self {
        Self::bits(byte, bit, 1)
    }

    /// The same field of a structure that begins at `offset` of a parameter list.
    pub(crate) fn at(self, offset: usize) -> Self {
        Self { byte: self.byte.saturating_add(offset as u16), ..self }
    }

    pub(crate) fn first_byte(self) -> u16 {
        self.byte
    }

    /// `None` for a field of whole bytes.
    pub(crate) fn first_bit(self) -> Option<u8> {
        (!self.bits.is_multiple_of(8)).then_some(self.top_bit)
    }

    /// The value. Bytes that are missing count as zeros.
    pub(crate) fn read(self, bytes: &[u8]) -> u64 {
        let end_bit = usize::from(7 - self.top_bit + self.bits);
        let (first, count) = (usize::from(self.byte), end_bit.div_ceil(8));
        let byte = |at: usize| bytes.get(at).copied().map_or(0, u64::from);
        let whole = (first..first + count).fold(0, |value, at| value << 8 | byte(at));
        (whole >> (8 * count - end_bit)) & (u64::MAX >> (64 - self.bits))
    }

    pub(crate) fn is_set(self, bytes: &[u8]) -> bool {
        self.read(bytes) != 0
    }

    /// Refuses a parameter list in which the field is not zero.
    pub(crate) fn forbid(self, parameters: &[u8]) -> Result<(), Sense> {
        if self.is_set(parameters) { Err(Sense::invalid_in_parameters(self)) } else { Ok(()) }
    }
}

/// A command descriptor block, cut to the length that its operation code has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cdb<'a>(pub(crate) &'a [u8]);

impl Cdb<'_> {
    pub(crate) fn length(self) -> usize {
        self.0.len()
    }

    /// The value of a field of at most 32 bits.
    pub(crate) fn get(self, field: Field) -> u32 {
        field.read(self.0) as u32
    }

    pub(crate) fn has(self, field: Field) -> bool {
        field.is_set(self.0)
    }

    /// Refuses a command in which the field is not zero.
    pub(crate) fn forbid(self, field: Field) -> Result<(), Sense> {
        self.at_most(field, 0).map(drop)
    }

    pub(crate) fn at_most(self, field: Field, most: u32) -> Result<u32, Sense> {
        let value = self.get(field);
        if value > most { Err(Sense::invalid_in_cdb(field)) } else { Ok(value) }
    }

    /// The logical block address of a typical CDB (SPC-4 4.2.2).
    pub(crate) fn lba(self) -> u64 {
        match self.length() {
            6 => Field::bits(1, 4, 21).read(self.0),
            16 => Field::bytes(2, 8).read(self.0),
            _ => Field::bytes(2, 4).read(self.0),
        }
    }

    /// Where a typical CDB has its transfer, allocation or parameter list length (SPC-4 4.2.2).
    pub(crate) fn count_field(self) -> Field {
        match self.length() {
            6 => Field::bytes(4, 1),
            10 => Field::bytes(7, 2),
            12 => Field::bytes(6, 4),
            _ => Field::bytes(10, 4),
        }
    }

    /// The value of [`Self::count_field`].
    pub(crate) fn count(self) -> u32 {
        self.get(self.count_field())
    }

    /// Refuses ACA and linked commands (SAM-5 5.2).
    pub(crate) fn check_control(self) -> Result<(), Sense> {
        const NACA: Field = Field::bit(0, 2);
        const LINK: Field = Field::bit(0, 0);
        self.forbid(NACA.at(self.length() - 1))?;
        self.forbid(LINK.at(self.length() - 1))
    }
}
