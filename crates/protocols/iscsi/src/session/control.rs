//! PDUs about the session itself: NOP (11.18, 11.19), logout (11.14, 11.15) and asynchronous messages (11.9).

use super::tasks::Tasks;
use super::{Event, Notice, Reject, Session};
use crate::pdu::{Header, NO_TAG, Sink, field, flag, opcode};

/// The reasons of a logout.
pub(super) const CLOSE_SESSION: u8 = 0;
const CLOSE_CONNECTION: u8 = 1;
const REMOVE_FOR_RECOVERY: u8 = 2;

/// The responses to a logout.
const CLOSED: u32 = 0;
const CID_NOT_FOUND: u32 = 1;
const RECOVERY_NOT_SUPPORTED: u32 = 2;

/// The events of asynchronous messages.
const LOGOUT_REQUESTED: u32 = 1;
const DROPPING_SESSION: u32 = 3;

impl Session {
    /// Queues a NOP-In that wants no answer.
    pub fn nop_in(&mut self, sink: &mut impl Sink) {
        let header = Header::new(opcode::NOP_IN, flag::FINAL, NO_TAG).with(field::TRANSFER_TAG, NO_TAG);
        let header = self.numbering.preview(header);
        self.send(header, &[], sink);
    }

    /// Queues an asynchronous message.
    pub fn notify(&mut self, notice: Notice, sink: &mut impl Sink) {
        let (event, seconds) = match notice {
            Notice::LogOut { within_s } => (LOGOUT_REQUESTED, within_s),
            Notice::Dropping => (DROPPING_SESSION, 0),
        };
        let header = Header::new(opcode::ASYNC_MESSAGE, flag::FINAL, NO_TAG)
            .with(field::ASYNC_EVENT, event)
            .with(field::PARAMETER_3, seconds.into());
        self.send_status(header, &[], sink);
    }

    pub(super) fn nop_out(
        &mut self,
        request: &Header,
        data: &[u8],
        sink: &mut impl Sink,
    ) -> Result<(), Reject> {
        match (request.tag(), request.get(field::TRANSFER_TAG)) {
            (NO_TAG, NO_TAG) => {}
            (tag, NO_TAG) => {
                let header = Header::new(opcode::NOP_IN, flag::FINAL, tag).with(field::TRANSFER_TAG, NO_TAG);
                self.send_status(header, &data[..data.len().min(self.agreed.segment_bytes as usize)], sink);
            }
            _ => return Err(Reject::InvalidField),
        }
        Ok(())
    }

    /// A logout waits for no task: they all end with the session (11.14.5).
    pub(super) fn logout(&mut self, request: &Header, sink: &mut impl Sink) -> Result<(), Reject> {
        let response = match request.code() {
            CLOSE_CONNECTION if request.get(field::CID) != self.cid => CID_NOT_FOUND,
            CLOSE_SESSION | CLOSE_CONNECTION => CLOSED,
            REMOVE_FOR_RECOVERY => RECOVERY_NOT_SUPPORTED,
            _ => return Err(Reject::InvalidField),
        };
        let header = Header::new(opcode::LOGOUT_RESPONSE, flag::FINAL, request.tag());
        self.send_status(header.with(field::RESPONSE, response), &[], sink);
        if response == CLOSED {
            self.has_ended = true;
            self.tasks = Tasks::default();
            self.early.clear();
            self.events.push_back(Event::LoggedOut);
        }
        Ok(())
    }
}
