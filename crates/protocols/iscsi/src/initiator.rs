//! As much of the initiator's side as tests, fuzzers and the simulator need: it builds requests and cuts responses
//! apart. It keeps no state, so it can break any rule.

pub use crate::login::Stage;

use crate::keys::{CHAP_ALGORITHM, CHAP_CHALLENGE, CHAP_IDENTIFIER};
use crate::login::chap::Algorithm;
use crate::pdu::{Digests, Field, Header, NO_TAG, field, flag, opcode};
use crate::{Isid, Lun, Secret, text};
use bytes::{Bytes, BytesMut};

/// A PDU from the initiator. Fields that a constructor does not name are zero.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct Request {
    /// The length of the data is filled in when it is encoded.
    pub header: Header,
    /// The data segment.
    pub data: Bytes,
}

impl Request {
    /// A login request with `key=value` pairs.
    pub fn login(isid: Isid, stage: Stage, next: Option<Stage>, pairs: &[&str]) -> Self {
        let header = Header::new(opcode::LOGIN, stage.flags(next), 0).with_isid(isid).immediate();
        Self { header, data: join(pairs) }
    }

    /// A SCSI command that no unsolicited Data-Out follows. `flags` has its direction and attribute.
    pub fn command(tag: u32, cmd_sn: u32, cdb: &[u8], flags: u8, expected_bytes: u32) -> Self {
        let request =
            Self::new(opcode::COMMAND, flags, tag, cmd_sn).with(field::EXPECTED_LENGTH, expected_bytes);
        Self { header: request.header.with_cdb(cdb), ..request }
    }

    /// The last Data-Out of a burst.
    pub fn data_out(tag: u32, transfer_tag: u32, data_sn: u32, offset: u32, data: impl Into<Bytes>) -> Self {
        Self::new(opcode::DATA_OUT, 0, tag, 0)
            .with(field::TRANSFER_TAG, transfer_tag)
            .with(field::DATA_SN, data_sn)
            .with(field::BUFFER_OFFSET, offset)
            .with_data(data)
    }

    /// An immediate NOP-Out.
    pub fn nop(tag: u32, cmd_sn: u32) -> Self {
        Self::new(opcode::NOP_OUT, 0, tag, cmd_sn).with(field::TRANSFER_TAG, NO_TAG).immediate()
    }

    /// An immediate task management request, by the number of its function.
    pub fn manage(tag: u32, cmd_sn: u32, function: u8) -> Self {
        Self::new(opcode::MANAGEMENT, function, tag, cmd_sn).with(field::REFERENCED_TAG, NO_TAG).immediate()
    }

    /// An immediate ABORT TASK.
    pub fn abort(tag: u32, cmd_sn: u32, referenced_tag: u32, ref_cmd_sn: u32) -> Self {
        Self::manage(tag, cmd_sn, 1)
            .with(field::REFERENCED_TAG, referenced_tag)
            .with(field::REF_CMD_SN, ref_cmd_sn)
    }

    /// A text request with `key=value` pairs.
    pub fn text(tag: u32, cmd_sn: u32, pairs: &[&str]) -> Self {
        Self::new(opcode::TEXT, 0, tag, cmd_sn).with(field::TRANSFER_TAG, NO_TAG).with_data(join(pairs))
    }

    /// An immediate logout that closes the session.
    pub fn logout(tag: u32, cmd_sn: u32) -> Self {
        Self::new(opcode::LOGOUT, 0, tag, cmd_sn).immediate()
    }

    /// Any request with the final flag.
    pub fn new(opcode: u8, flags: u8, tag: u32, cmd_sn: u32) -> Self {
        Self {
            header: Header::new(opcode, flag::FINAL | flags, tag).with(field::CMD_SN, cmd_sn),
            data: Bytes::new(),
        }
    }

    /// Sets a field.
    pub fn with(self, field: Field, value: u32) -> Self {
        Self { header: self.header.with(field, value), ..self }
    }

    /// Sets the logical unit.
    pub fn with_lun(self, lun: Lun) -> Self {
        Self { header: self.header.with_lun(lun), ..self }
    }

    /// Sets the data segment.
    pub fn with_data(self, data: impl Into<Bytes>) -> Self {
        Self { data: data.into(), ..self }
    }

    /// Sets or clears a flag.
    pub fn with_flag(self, flag: u8, is_set: bool) -> Self {
        let flags = self.header.flags() & !flag | if is_set { flag } else { 0 };
        Self { header: self.header.with_flags(flags), ..self }
    }

    /// Marks it for immediate delivery.
    pub fn immediate(self) -> Self {
        Self { header: self.header.immediate(), ..self }
    }

    /// Its bytes without digests.
    pub fn encode(&self) -> Bytes {
        self.encode_with(Digests::NONE)
    }

    /// Its bytes.
    pub fn encode_with(&self, digests: Digests) -> Bytes {
        let mut out = BytesMut::new();
        digests.put(self.header, &self.data, &mut out);
        out.freeze()
    }
}

fn join(pairs: &[&str]) -> Bytes {
    pairs.iter().flat_map(|pair| pair.bytes().chain([0])).collect()
}

/// A PDU from the target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The header.
    pub header: Header,
    /// The data segment.
    pub data: Bytes,
}

impl Response {
    /// Takes a PDU without digests from the input, if all of it is there.
    pub fn take(input: &mut BytesMut) -> Option<Self> {
        Self::take_with(input, Digests::NONE)
    }

    /// Takes a PDU from the input, if all of it is there.
    ///
    /// # Panics
    /// If a digest is wrong: the target under test has failed.
    pub fn take_with(input: &mut BytesMut, digests: Digests) -> Option<Self> {
        let header = digests.checked_header(input).expect("the target's header digest is right")?;
        let bytes = digests.pdu_bytes(&header);
        assert!(digests.is_data_intact(&header, input.get(..bytes)?), "the target's data digest is right");
        let data =
            input.split_to(bytes).freeze().split_off(digests.data_at(&header)).split_to(header.data_bytes());
        Some(Self { header, data })
    }

    /// The SCSI status, if this PDU ends a command.
    pub fn status(&self) -> Option<u8> {
        let Self { header, .. } = self;
        let has_status = header.opcode() == opcode::RESPONSE
            || header.opcode() == opcode::DATA_IN && header.has(flag::STATUS);
        has_status.then(|| header.get(field::STATUS) as u8)
    }

    /// The key, code and qualifier of a response's sense data in fixed format.
    pub fn sense(&self) -> Option<[u8; 3]> {
        let sense = self.data.get(2..16).filter(|_| self.header.opcode() == opcode::RESPONSE)?;
        Some([sense[2] & 0x0f, sense[12], sense[13]])
    }

    /// The `key=value` pairs of a login or text response.
    pub fn pairs(&self) -> impl Iterator<Item = &str> {
        str::from_utf8(&self.data).unwrap_or_default().split_terminator('\0')
    }

    /// The first value of a key.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.pairs().find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
    }

    /// The pair `CHAP_R=…` that answers the challenge in this login response.
    pub fn answer_challenge(&self, secret: &Secret) -> Option<String> {
        let algorithm = Algorithm::strongest(self.value(CHAP_ALGORITHM)?)?;
        let identifier = self.value(CHAP_IDENTIFIER)?.parse().ok()?;
        let challenge = text::binary(self.value(CHAP_CHALLENGE)?)?;
        Some(format!("CHAP_R=0x{}", hex::encode(algorithm.response(identifier, secret, &challenge))))
    }
}
