//! Task management (11.5, 11.6). The session aborts single tasks. Sets of tasks are the caller's, because they reach
//! into other sessions.
//!
//! A response waits for nothing. 4.2.3.3 would have it wait for the data of open R2Ts, and for commands that the
//! request has overtaken, but initiators may never send either. If they do, it is dropped, so the outcome is the same.

use super::{Event, Function, Managed, Management, Session};
use crate::numbering::is_before;
use crate::pdu::{Header, Sink, field, flag, opcode};

/// The functions' numbers.
const ABORT_TASK: u8 = 1;
const ABORT_TASK_SET: u8 = 2;
const CLEAR_TASK_SET: u8 = 4;
const LOGICAL_UNIT_RESET: u8 = 5;
const TARGET_WARM_RESET: u8 = 6;
const TARGET_COLD_RESET: u8 = 7;
const TASK_REASSIGN: u8 = 8;

/// The responses that only the session gives.
const NO_SUCH_TASK: u8 = 1;
const REASSIGNMENT_NOT_SUPPORTED: u8 = 4;

impl Function {
    fn from_code(code: u8) -> Option<Self> {
        match code {
            ABORT_TASK_SET => Some(Self::AbortTaskSet),
            CLEAR_TASK_SET => Some(Self::ClearTaskSet),
            LOGICAL_UNIT_RESET => Some(Self::LogicalUnitReset),
            TARGET_WARM_RESET => Some(Self::TargetWarmReset),
            TARGET_COLD_RESET => Some(Self::TargetColdReset),
            _ => None,
        }
    }

    fn resets_target(self) -> bool {
        matches!(self, Self::TargetWarmReset | Self::TargetColdReset)
    }
}

impl Session {
    /// Answers [`Event::Manage`].
    pub fn managed(&mut self, management: Management, outcome: Managed, sink: &mut impl Sink) {
        if outcome == Managed::Complete {
            self.abort_unknown(&management);
        }
        self.send_managed(management.tag, outcome as u8, sink);
    }

    pub(super) fn manage(&mut self, request: &Header, sink: &mut impl Sink) {
        let (lun, tag, cmd_sn) = (request.lun(), request.tag(), request.get(field::CMD_SN));
        if let Some(function) = Function::from_code(request.code()) {
            return self.events.push_back(Event::Manage(Management { function, lun, tag, cmd_sn }));
        }
        let response = match request.code() {
            ABORT_TASK => self.abort_task(request),
            TASK_REASSIGN => REASSIGNMENT_NOT_SUPPORTED,
            _ => Managed::NotSupported as u8,
        };
        self.send_managed(tag, response, sink);
    }

    /// Aborts the commands before a request that the caller does not know of: those whose response is held back, those
    /// that wait for their turn, and those that have not arrived.
    fn abort_unknown(&mut self, management: &Management) {
        let unknown = self.tasks.iter().filter(|(_, task)| {
            let is_concerned = management.function.resets_target() || task.command.lun() == management.lun;
            let is_earlier = task.has_begun || is_before(task.command.get(field::CMD_SN), management.cmd_sn);
            is_concerned && is_earlier && !task.is_with_caller()
        });
        for id in unknown.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end(id);
        }
        for cmd_sn in self.numbering.before(management.cmd_sn) {
            self.skip(cmd_sn);
        }
    }

    /// The three cases of 11.6.1. A task management request itself cannot be aborted (11.5.1).
    fn abort_task(&mut self, request: &Header) -> u8 {
        let (tag, ref_cmd_sn) = (request.get(field::REFERENCED_TAG), request.get(field::REF_CMD_SN));
        if tag == request.tag() {
            return Managed::Rejected as u8;
        }
        if let Some((id, task)) = self.tasks.by_tag(tag) {
            if task.is_with_caller() {
                self.events.push_back(Event::Aborted(id));
            }
            self.end(id);
        } else if self.numbering.is_in_window(ref_cmd_sn) && is_before(ref_cmd_sn, request.get(field::CMD_SN))
        {
            self.skip(ref_cmd_sn);
        } else {
            return NO_SUCH_TASK;
        }
        Managed::Complete as u8
    }

    fn send_managed(&mut self, tag: u32, response: u8, sink: &mut impl Sink) {
        let header = Header::new(opcode::MANAGEMENT_RESPONSE, flag::FINAL, tag);
        self.send_status(header.with(field::RESPONSE, response.into()), &[], sink);
    }
}
