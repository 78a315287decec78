//! The layout of PDUs (section 11): the header's fields, padding and digests. It gives no meaning to any of them.
//!
//! The gateway needs only the size of a header. The rest is public for tests that play the initiator.

use crate::ProtocolError;
use crate::names::{Isid, Lun};
use bytes::{Bytes, BytesMut};

/// The size of the basic header segment.
pub const HEADER_BYTES: usize = 48;
/// The value of a task tag or a transfer tag that names nothing.
pub const NO_TAG: u32 = u32::MAX;
/// Segments are padded to whole words, and a digest is one word.
pub(crate) const WORD_BYTES: usize = 4;

/// The kinds of PDUs (11.2.1.2).
#[expect(missing_docs, reason = "the standard's names")]
pub mod opcode {
    pub const NOP_OUT: u8 = 0x00;
    pub const COMMAND: u8 = 0x01;
    pub const MANAGEMENT: u8 = 0x02;
    pub const LOGIN: u8 = 0x03;
    pub const TEXT: u8 = 0x04;
    pub const DATA_OUT: u8 = 0x05;
    pub const LOGOUT: u8 = 0x06;
    pub const SNACK: u8 = 0x10;
    pub const NOP_IN: u8 = 0x20;
    pub const RESPONSE: u8 = 0x21;
    pub const MANAGEMENT_RESPONSE: u8 = 0x22;
    pub const LOGIN_RESPONSE: u8 = 0x23;
    pub const TEXT_RESPONSE: u8 = 0x24;
    pub const DATA_IN: u8 = 0x25;
    pub const LOGOUT_RESPONSE: u8 = 0x26;
    pub const R2T: u8 = 0x31;
    pub const ASYNC_MESSAGE: u8 = 0x32;
    pub const REJECT: u8 = 0x3f;
}

/// The bits of the header's second byte.
pub mod flag {
    /// The last PDU of a sequence.
    pub const FINAL: u8 = 0x80;
    /// Login: on to the next stage.
    pub const TRANSIT: u8 = 0x80;
    /// Login and text: the text continues in the next PDU.
    pub const CONTINUE: u8 = 0x40;
    /// Command: the initiator expects data.
    pub const READ: u8 = 0x40;
    /// Command: the initiator has data.
    pub const WRITE: u8 = 0x20;
    /// The command is longer than the initiator expected.
    pub const OVERFLOW: u8 = 0x04;
    /// The command is shorter than the initiator expected.
    pub const UNDERFLOW: u8 = 0x02;
    /// Data-In: it carries the command's status.
    pub const STATUS: u8 = 0x01;
}

/// A number in the header, by its first byte and its width.
#[derive(Clone, Copy, Debug)]
pub struct Field(usize, usize);

/// The header's numbers. Which of them a PDU has depends on its opcode.
#[expect(missing_docs, reason = "the standard's names")]
pub mod field {
    use super::Field;

    /// Also the reason of a Reject.
    pub const RESPONSE: Field = Field(2, 1);
    pub const STATUS: Field = Field(3, 1);
    pub const VERSION_MIN: Field = Field(3, 1);
    pub const AHS_WORDS: Field = Field(4, 1);
    pub const DATA_LENGTH: Field = Field(5, 3);
    pub const TSIH: Field = Field(14, 2);
    pub const TASK_TAG: Field = Field(16, 4);
    pub const TRANSFER_TAG: Field = Field(20, 4);
    pub const EXPECTED_LENGTH: Field = Field(20, 4);
    pub const REFERENCED_TAG: Field = Field(20, 4);
    pub const CID: Field = Field(20, 2);
    pub const CMD_SN: Field = Field(24, 4);
    pub const STAT_SN: Field = Field(24, 4);
    pub const EXP_STAT_SN: Field = Field(28, 4);
    pub const EXP_CMD_SN: Field = Field(28, 4);
    pub const MAX_CMD_SN: Field = Field(32, 4);
    pub const REF_CMD_SN: Field = Field(32, 4);
    pub const DATA_SN: Field = Field(36, 4);
    pub const R2T_SN: Field = Field(36, 4);
    /// Class and detail.
    pub const LOGIN_STATUS: Field = Field(36, 2);
    pub const ASYNC_EVENT: Field = Field(36, 1);
    pub const BUFFER_OFFSET: Field = Field(40, 4);
    pub const PARAMETER_3: Field = Field(42, 2);
    pub const RESIDUAL: Field = Field(44, 4);
    pub const DESIRED_LENGTH: Field = Field(44, 4);
}

const IMMEDIATE: u8 = 0x40;
const OPCODE_MASK: u8 = 0x3f;
const LUN_AT: usize = 8;
const ISID_AT: usize = 8;
const CDB_AT: usize = 32;

/// A basic header segment (11.2.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header(pub [u8; HEADER_BYTES]);

impl Header {
    /// A header whose other fields are zero.
    #[inline]
    pub fn new(opcode: u8, flags: u8, task_tag: u32) -> Self {
        Self([0; HEADER_BYTES]).with_bytes(0, &[opcode, flags]).with(field::TASK_TAG, task_tag)
    }

    /// The header at the front of the input, if all of it is there.
    #[inline]
    pub fn peek(input: &[u8]) -> Option<Self> {
        input.first_chunk().copied().map(Self)
    }

    /// The value of a field.
    #[inline]
    pub fn get(&self, Field(at, width): Field) -> u32 {
        self.0[at..at + width].iter().fold(0, |value, byte| value << 8 | u32::from(*byte))
    }

    /// The same header with another value in a field.
    #[inline]
    #[must_use]
    pub fn with(self, Field(at, width): Field, value: u32) -> Self {
        self.with_bytes(at, &value.to_be_bytes()[WORD_BYTES - width..])
    }

    /// One of [`opcode`], or any other number.
    pub fn opcode(&self) -> u8 {
        self.0[0] & OPCODE_MASK
    }

    /// The second byte.
    pub fn flags(&self) -> u8 {
        self.0[1]
    }

    /// Whether a [`flag`] is set.
    pub fn has(&self, flag: u8) -> bool {
        self.flags() & flag != 0
    }

    /// The initiator task tag.
    #[inline]
    pub fn tag(&self) -> u32 {
        self.get(field::TASK_TAG)
    }

    /// The length of the data segment, without padding.
    #[inline]
    pub fn data_bytes(&self) -> usize {
        self.get(field::DATA_LENGTH) as usize
    }

    /// The function of a task management request, or the reason of a logout.
    pub(crate) fn code(&self) -> u8 {
        self.flags() & !flag::FINAL
    }

    pub(crate) fn is_immediate(&self) -> bool {
        self.0[0] & IMMEDIATE != 0
    }

    pub(crate) fn lun(&self) -> Lun {
        Lun(u64::from_be_bytes(self.bytes(LUN_AT)))
    }

    pub(crate) fn isid(&self) -> Isid {
        Isid(self.bytes(ISID_AT))
    }

    pub(crate) fn cdb(&self) -> [u8; 16] {
        self.bytes(CDB_AT)
    }

    #[cfg(feature = "testing")]
    pub(crate) fn immediate(mut self) -> Self {
        self.0[0] |= IMMEDIATE;
        self
    }

    pub(crate) fn with_flags(mut self, flags: u8) -> Self {
        self.0[1] = flags;
        self
    }

    pub(crate) fn with_lun(self, lun: Lun) -> Self {
        self.with_bytes(LUN_AT, &lun.0.to_be_bytes())
    }

    pub(crate) fn with_isid(self, isid: Isid) -> Self {
        self.with_bytes(ISID_AT, &isid.0)
    }

    #[cfg(feature = "testing")]
    pub(crate) fn with_cdb(self, cdb: &[u8]) -> Self {
        self.with_bytes(CDB_AT, cdb)
    }

    fn bytes<const N: usize>(&self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("a field lies within the header")
    }

    #[inline]
    fn with_bytes(mut self, at: usize, bytes: &[u8]) -> Self {
        self.0[at..at + bytes.len()].copy_from_slice(bytes);
        self
    }
}

/// Takes the bytes that go to the initiator, in order.
pub trait Sink {
    /// Appends what `put` writes.
    fn header(&mut self, put: impl FnOnce(&mut BytesMut));
    /// Appends data, which need not be copied.
    fn data(&mut self, data: Bytes);
}

impl Sink for BytesMut {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        put(self);
    }

    fn data(&mut self, data: Bytes) {
        self.extend_from_slice(&data);
    }
}

/// Which parts of a PDU are followed by their CRC32C (13.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Digests {
    /// `HeaderDigest`.
    pub header: bool,
    /// `DataDigest`.
    pub data: bool,
}

impl Digests {
    /// As during a login.
    pub const NONE: Self = Self { header: false, data: false };

    /// Where the data segment begins.
    pub(crate) fn data_at(self, header: &Header) -> usize {
        HEADER_BYTES + WORD_BYTES * (header.get(field::AHS_WORDS) as usize + usize::from(self.header))
    }

    /// The padding and digest after a data segment of this length. An empty one has no digest (11.2.3).
    pub(crate) fn trailer_bytes(self, data_bytes: usize) -> usize {
        padding(data_bytes).len() + WORD_BYTES * usize::from(self.data && data_bytes > 0)
    }

    /// The length of the whole PDU.
    pub(crate) fn pdu_bytes(self, header: &Header) -> usize {
        self.data_at(header) + header.data_bytes() + self.trailer_bytes(header.data_bytes())
    }

    /// The header at the front of the input, once its digest is there too.
    pub(crate) fn checked_header(self, input: &[u8]) -> Result<Option<Header>, ProtocolError> {
        let Some(header) = Header::peek(input) else { return Ok(None) };
        match input.get(..self.data_at(&header)) {
            None => Ok(None),
            Some(bytes) if self.header && !ends_in_digest(bytes) => Err(ProtocolError::HeaderDigest),
            Some(_) => Ok(Some(header)),
        }
    }

    /// Whether the data of the PDU at the front of the input is as it was sent. With a data digest, all of the PDU must
    /// be there.
    pub(crate) fn is_data_intact(self, header: &Header, input: &[u8]) -> bool {
        !self.data
            || header.data_bytes() == 0
            || ends_in_digest(&input[self.data_at(header)..self.pdu_bytes(header)])
    }

    /// Appends a whole PDU.
    pub(crate) fn put(self, header: Header, data: &[u8], out: &mut BytesMut) {
        self.put_header(header, data.len(), out);
        out.extend_from_slice(data);
        self.put_trailer(data.len(), self.add(0, data), out);
    }

    pub(crate) fn put_header(self, header: Header, data_bytes: usize, out: &mut BytesMut) {
        let Header(bytes) = header.with(field::DATA_LENGTH, data_bytes as u32);
        out.extend_from_slice(&bytes);
        if self.header {
            out.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        }
    }

    /// Adds a piece of a data segment to its digest, which begins as zero.
    pub(crate) fn add(self, digest: u32, piece: &[u8]) -> u32 {
        if self.data { crc32c::crc32c_append(digest, piece) } else { digest }
    }

    pub(crate) fn put_trailer(self, data_bytes: usize, digest: u32, out: &mut BytesMut) {
        out.extend_from_slice(padding(data_bytes));
        if self.data && data_bytes > 0 {
            out.extend_from_slice(&self.add(digest, padding(data_bytes)).to_le_bytes());
        }
    }
}

fn padding(data_bytes: usize) -> &'static [u8] {
    &[0; WORD_BYTES][..data_bytes.wrapping_neg() % WORD_BYTES]
}

fn ends_in_digest(bytes: &[u8]) -> bool {
    bytes.split_last_chunk().is_some_and(|(covered, digest)| crc32c::crc32c(covered).to_le_bytes() == *digest)
}
