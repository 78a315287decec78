//! Which data of one command is due: the unsolicited burst, then one burst for each R2T (4.2.5.2, 11.7, 11.8). It
//! looks at headers, and holds no data.

use crate::numbering::TransferTags;
use crate::pdu::{Header, NO_TAG, field, flag, opcode};
use crate::{Parameters, ProtocolError};

/// What went wrong with a command's data, as sense key, additional code and qualifier (11.4.7.2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    UnexpectedUnsolicitedData = 0x0b_0c_0c,
    IncorrectAmountOfData = 0x0b_0c_0d,
    /// Also for a PDU out of sequence, which implies that an earlier one was damaged (7.9).
    ProtocolServiceCrcError = 0x0b_47_05,
    /// The flags contradict the command. SPC-4 calls this an invalid field in the command's information unit.
    WrongDirection = 0x05_0e_03,
}

/// The progress of one command's data.
#[derive(Default)]
pub(super) struct Bursts {
    /// The offset and the `DataSN` that the next Data-Out must have.
    offset: u32,
    data_sn: u32,
    /// Where the unsolicited data ends; while it is open, where it may end.
    unsolicited_bytes: u32,
    is_unsolicited_open: bool,
    /// Whether the command has more data than the first burst, which must then be full (13.14).
    exceeds_first_burst: bool,
    /// R2Ts ask for the rest up to here.
    wanted_bytes: u32,
    /// The transfer tag of the first R2T. The others follow it.
    first_tag: u32,
    r2ts_sent: u32,
    r2ts_done: u32,
    /// No more is asked for, and only the ends of the open bursts matter.
    is_abandoned: bool,
}

impl Bursts {
    /// Begins with a command and its immediate data.
    pub(super) fn new(command: &Header, agreed: &Parameters) -> (Self, Option<Condition>) {
        let offered = if command.has(flag::WRITE) { command.get(field::EXPECTED_LENGTH) } else { 0 };
        let (immediate, allowed) = (command.get(field::DATA_LENGTH), offered.min(agreed.first_burst_bytes));
        let is_open = !command.has(flag::FINAL) && immediate < allowed;
        let bursts = Self {
            offset: immediate,
            unsolicited_bytes: if is_open { allowed } else { immediate },
            is_unsolicited_open: is_open,
            exceeds_first_burst: offered > allowed,
            ..Self::default()
        };
        let is_unexpected =
            immediate > allowed || immediate > 0 && !agreed.immediate_data || is_open && agreed.initial_r2t;
        (bursts, is_unexpected.then_some(Condition::UnexpectedUnsolicitedData))
    }

    /// Whether the initiator still owes a Data-Out.
    pub(super) fn is_open(&self) -> bool {
        self.is_unsolicited_open || self.r2ts_done < self.r2ts_sent
    }

    pub(super) fn unsolicited_bytes(&self) -> u32 {
        self.unsolicited_bytes
    }

    pub(super) fn want(&mut self, bytes: u32) {
        self.wanted_bytes = bytes;
    }

    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// The next R2T, if one is due.
    pub(super) fn solicit(
        &mut self,
        command: &Header,
        agreed: &Parameters,
        tags: &mut TransferTags,
    ) -> Option<Header> {
        let (start, end) = (self.start_of(self.r2ts_sent, agreed), self.start_of(self.r2ts_sent + 1, agreed));
        let is_full = self.r2ts_sent - self.r2ts_done == agreed.open_r2ts;
        if start == end || is_full || self.is_unsolicited_open || self.is_abandoned {
            return None;
        }
        let r2t_sn = self.r2ts_sent;
        if r2t_sn == 0 {
            self.first_tag = tags.take((self.wanted_bytes - start).div_ceil(agreed.burst_bytes));
        }
        self.r2ts_sent += 1;
        let r2t = Header::new(opcode::R2T, flag::FINAL, command.tag())
            .with_lun(command.lun())
            .with(field::TRANSFER_TAG, self.first_tag + r2t_sn)
            .with(field::R2T_SN, r2t_sn)
            .with(field::BUFFER_OFFSET, start)
            .with(field::DESIRED_LENGTH, end - start);
        Some(r2t)
    }

    /// Whether a Data-Out with this transfer tag is for this command.
    pub(super) fn owns(&self, transfer_tag: u32) -> bool {
        transfer_tag == NO_TAG || transfer_tag.wrapping_sub(self.first_tag) < self.r2ts_sent
    }

    /// Takes the header of a Data-Out that is for this command, and says what is wrong with it.
    pub(super) fn take(
        &mut self,
        header: &Header,
        agreed: &Parameters,
    ) -> Result<Option<Condition>, ProtocolError> {
        let is_unsolicited = header.get(field::TRANSFER_TAG) == NO_TAG;
        let condition = if self.is_abandoned { None } else { self.check(header, agreed)? };
        self.offset = self.offset.saturating_add(header.get(field::DATA_LENGTH));
        self.data_sn = self.data_sn.wrapping_add(1);
        if header.has(flag::FINAL) {
            self.data_sn = 0;
            if !is_unsolicited {
                self.r2ts_done = self.r2ts_sent.min(self.r2ts_done + 1);
            } else if std::mem::take(&mut self.is_unsolicited_open) {
                self.unsolicited_bytes = self.offset;
            }
        }
        Ok(condition)
    }

    fn check(&self, header: &Header, agreed: &Parameters) -> Result<Option<Condition>, ProtocolError> {
        let (end, must_be_full) = match header.get(field::TRANSFER_TAG) {
            NO_TAG if self.is_unsolicited_open => (self.unsolicited_bytes, self.exceeds_first_burst),
            NO_TAG => return Ok(Some(Condition::UnexpectedUnsolicitedData)),
            tag if tag < self.first_tag + self.r2ts_done => return Err(ProtocolError::TooMuchData),
            tag if tag > self.first_tag + self.r2ts_done => {
                return Ok(Some(Condition::ProtocolServiceCrcError));
            }
            _ => (self.start_of(self.r2ts_done + 1, agreed), true),
        };
        let (bytes, left) = (header.get(field::DATA_LENGTH), end - self.offset);
        if (header.get(field::DATA_SN), header.get(field::BUFFER_OFFSET)) != (self.data_sn, self.offset) {
            Ok(Some(Condition::ProtocolServiceCrcError))
        } else if bytes > left {
            Err(ProtocolError::TooMuchData)
        } else {
            let is_short = header.has(flag::FINAL) && must_be_full && bytes < left;
            Ok(is_short.then_some(Condition::IncorrectAmountOfData))
        }
    }

    /// Where the burst of an R2T begins, and the one before it ends.
    fn start_of(&self, r2t_sn: u32, agreed: &Parameters) -> u32 {
        self.unsolicited_bytes
            .saturating_add(r2t_sn.saturating_mul(agreed.burst_bytes))
            .min(self.wanted_bytes)
    }
}
