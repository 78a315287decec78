//! Lets requests take their turns in the order of their `CmdSN` (4.2.2.1).
//!
//! On one connection they arrive in that order. There is a gap only after a request was rejected, or dropped by the
//! initiator. Later requests wait until the initiator sends that number again, or aborts it (7.3).

use super::control::CLOSE_SESSION;
use super::{Reject, Session, TaskId};
use crate::pdu::{Header, NO_TAG, Sink, field, opcode};

/// What a number stands for while it waits.
pub(super) enum Turn {
    Task(TaskId),
    /// Any request but a SCSI command, with its data.
    Request(Header, Box<[u8]>),
    /// The command was aborted before it arrived.
    Skip,
}

impl Turn {
    pub(super) fn held_bytes(&self) -> usize {
        if let Self::Request(_, data) = self { data.len() } else { 0 }
    }
}

impl Session {
    /// Takes any PDU but a Data-Out. For a SCSI command, it returns the task that the immediate data belongs to.
    pub(super) fn request(
        &mut self,
        header: &Header,
        data: &[u8],
        sink: &mut impl Sink,
    ) -> Result<Option<TaskId>, Reject> {
        self.check_kind(header)?;
        let (cmd_sn, is_numbered) = (header.get(field::CMD_SN), !header.is_immediate());
        if is_numbered && (!self.numbering.is_in_window(cmd_sn) || self.early.contains_key(&cmd_sn)) {
            return Ok(None);
        }
        if header.tag() == NO_TAG && header.opcode() != opcode::NOP_OUT {
            return Err(Reject::InvalidField);
        }
        if self.tasks.has_tag(header.tag()) {
            return Err(Reject::TaskInProgress);
        }
        let task = (header.opcode() == opcode::COMMAND).then(|| self.admit(header)).transpose()?;
        if is_numbered && cmd_sn != self.numbering.expected() {
            self.early.insert(cmd_sn, task.map_or_else(|| Turn::Request(*header, data.into()), Turn::Task));
        } else if let Some(id) = task {
            if is_numbered {
                self.numbering.advance();
            }
            self.begin(id);
        } else {
            self.carry_out(header, data, sink);
        }
        Ok(task)
    }

    /// Delivers the next waiting request, if its turn has come.
    pub(super) fn take_early(&mut self, sink: &mut impl Sink) -> bool {
        match self.early.remove(&self.numbering.expected()) {
            None => return false,
            Some(Turn::Skip) => self.numbering.advance(),
            Some(Turn::Request(header, data)) => self.carry_out(&header, &data, sink),
            Some(Turn::Task(id)) => {
                self.numbering.advance();
                self.begin(id);
                self.advance_task(id, sink);
            }
        }
        true
    }

    /// Counts a number of the window as received. If its request still comes, it is a duplicate.
    pub(super) fn skip(&mut self, cmd_sn: u32) {
        if cmd_sn == self.numbering.expected() && !self.early.contains_key(&cmd_sn) {
            self.numbering.advance();
        } else {
            self.early.entry(cmd_sn).or_insert(Turn::Skip);
        }
    }

    fn check_kind(&self, header: &Header) -> Result<(), Reject> {
        match header.opcode() {
            opcode::TEXT => Ok(()),
            opcode::LOGOUT if header.code() == CLOSE_SESSION => Ok(()),
            // Discovery allows nothing else (4.3).
            _ if self.target.is_none() => Err(Reject::Protocol),
            opcode::COMMAND | opcode::NOP_OUT | opcode::MANAGEMENT | opcode::LOGOUT => Ok(()),
            opcode::LOGIN => Err(Reject::Protocol),
            opcode::SNACK => Err(Reject::Snack),
            _ => Err(Reject::NotSupported),
        }
    }

    fn carry_out(&mut self, header: &Header, data: &[u8], sink: &mut impl Sink) {
        let before = self.numbering;
        if !header.is_immediate() {
            self.numbering.advance();
        }
        let result = match header.opcode() {
            opcode::NOP_OUT => self.nop_out(header, data, sink),
            opcode::MANAGEMENT => return self.manage(header, sink),
            opcode::TEXT => self.text(header, data, sink),
            _ => self.logout(header, sink),
        };
        if let Err(reason) = result {
            // A rejected request does not count as received (7.3).
            self.numbering = before;
            self.reject(header, reason, sink);
        }
    }
}
