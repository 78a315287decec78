//! Turns a SCSI command into a task (11.3), and keeps its place in the window.

use super::bursts::Bursts;
use super::store::Store;
use super::tasks::Task;
use super::{Attribute, Command, Event, Reject, Session, TaskId};
use crate::limits::IMMEDIATE_TASKS_MAX;
use crate::pdu::Header;
use bytes::BytesMut;

const ATTRIBUTE_MASK: u8 = 0b111;

pub(super) fn attribute(command: &Header) -> Option<Attribute> {
    match command.flags() & ATTRIBUTE_MASK {
        0 | 1 => Some(Attribute::Simple),
        2 => Some(Attribute::Ordered),
        3 => Some(Attribute::HeadOfQueue),
        4 => Some(Attribute::Aca),
        _ => None,
    }
}

impl Session {
    /// Adds a task, so that its data has a place even before its turn.
    pub(super) fn admit(&mut self, command: &Header) -> Result<TaskId, Reject> {
        let immediate = || self.tasks.iter().filter(|(_, task)| task.command.is_immediate()).count();
        if command.is_immediate() && immediate() >= IMMEDIATE_TASKS_MAX as usize {
            return Err(Reject::TooManyImmediate);
        }
        let (bursts, condition) = Bursts::new(command, &self.agreed);
        let store = Store::Held(BytesMut::new());
        let mut task = Task { command: *command, has_begun: false, bursts, store, outcome: None };
        if let Some(condition) = condition {
            task.conclude(condition.into());
        }
        Ok(self.tasks.insert(task))
    }

    /// It is a task's turn. The caller gets an event unless it has failed or was aborted already.
    pub(super) fn begin(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(id) else { return };
        task.has_begun = true;
        if !task.command.is_immediate() {
            self.numbering.occupy();
        }
        if task.is_with_caller() {
            self.events.push_back(Event::Command(Command {
                task: id,
                lun: task.command.lun(),
                cdb: task.command.cdb(),
                attribute: attribute(&task.command).expect("the form was checked"),
                data_in_bytes: task.data_in_bytes(),
                data_out_bytes: task.data_out_bytes(),
            }));
        }
    }

    /// Removes a task. The next PDU tells the initiator that its place is free.
    pub(super) fn end(&mut self, id: TaskId) -> Option<Task> {
        let task = self.tasks.remove(id)?;
        if task.has_begun && !task.command.is_immediate() {
            self.numbering.vacate();
        }
        Some(task)
    }
}
