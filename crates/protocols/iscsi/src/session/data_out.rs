//! Brings a command's data to the caller. Nothing is asked for before the caller has granted the memory.

use super::bursts::Condition;
use super::{Buffer, Event, Reject, Session, TaskId};
use crate::ProtocolError;
use crate::pdu::{Header, NO_TAG, Sink, field};
use bytes::Bytes;

impl Session {
    /// The first `bytes` of a task's data, or as many as the initiator has, if they are here already. They may be a
    /// slice of the input.
    pub fn take_data(&mut self, id: TaskId, bytes: u32) -> Option<Bytes> {
        let is_arriving = self.is_arriving(id);
        let task = self.tasks.with_caller(id)?;
        let (bytes, held_bytes) = (bytes.min(task.data_out_bytes()) as usize, task.store.held_bytes());
        if bytes == 0 {
            return Some(Bytes::new());
        }
        if is_arriving || task.bursts.is_open() || held_bytes < bytes {
            return None;
        }
        task.store.grant(bytes, held_bytes, None);
        task.store.finish()
    }

    /// As [`take_data`](Self::take_data), but asks the initiator for what is missing. [`Event::Data`] follows then.
    ///
    /// # Panics
    /// If the task's data was asked for before, or the buffer has another length than the lesser of `bytes` and the
    /// command's `data_out_bytes`.
    pub fn receive(
        &mut self,
        id: TaskId,
        bytes: u32,
        buffer: Option<Box<dyn Buffer>>,
        sink: &mut impl Sink,
    ) -> Option<Bytes> {
        if let Some(data) = self.take_data(id, bytes) {
            return Some(data);
        }
        let task = self.tasks.with_caller(id)?;
        let bytes = bytes.min(task.data_out_bytes());
        task.store.grant(bytes as usize, task.bursts.unsolicited_bytes() as usize, buffer);
        task.bursts.want(bytes);
        self.advance_task(id, sink);
        None
    }

    /// Takes the header of a Data-Out, and returns the task that its data belongs to.
    pub(super) fn data_out(
        &mut self,
        header: &Header,
        is_intact: bool,
        sink: &mut impl Sink,
    ) -> Result<Option<TaskId>, ProtocolError> {
        let transfer_tag = header.get(field::TRANSFER_TAG);
        let Some((id, task)) =
            self.tasks.by_tag(header.tag()).filter(|(_, task)| task.bursts.owns(transfer_tag))
        else {
            // Data may be on its way when its command is aborted, rejected or ignored.
            if is_intact && transfer_tag != NO_TAG && !self.transfer_tags.was_issued(transfer_tag) {
                self.reject(header, Reject::InvalidField, sink);
            }
            return Ok(None);
        };
        let condition = task.bursts.take(header, &self.agreed)?;
        if let Some(condition) = condition.or((!is_intact).then_some(Condition::ProtocolServiceCrcError)) {
            if task.is_with_caller() {
                self.events.push_back(Event::Aborted(id));
            }
            task.conclude(condition.into());
        }
        Ok(Some(id))
    }

    /// Does what is due for a task: R2Ts, and when no more data is to come, its response or the event with its data.
    pub(super) fn advance_task(&mut self, id: TaskId, sink: &mut impl Sink) {
        let is_arriving = self.is_arriving(id);
        let Some(task) = self.tasks.get(id).filter(|task| task.has_begun) else { return };
        while let Some(r2t) = task.bursts.solicit(&task.command, &self.agreed, &mut self.transfer_tags) {
            sink.header(|out| self.agreed.digests.put(self.numbering.preview(r2t), &[], out));
        }
        if is_arriving || task.bursts.is_open() {
            return;
        }
        if let Some(outcome) = task.outcome.take() {
            self.send_response(id, &outcome, sink);
        } else if let Some(data) = task.store.finish() {
            self.events.push_back(Event::Data { task: id, data });
        }
    }
}
