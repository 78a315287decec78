//! The full feature phase, with one connection and error recovery level 0. It carries out no command.
//!
//! A PDU passes `input` (framing, digests) and `order` (its turn), and then goes to the module for its kind: `command`,
//! `data_out`, `management`, `exchange` (text) or `control` (NOP, logout). `answer` ends tasks.

mod answer;
mod bursts;
mod command;
mod control;
mod data_out;
mod event;
mod exchange;
mod input;
mod management;
mod order;
mod store;
mod tasks;

pub use event::{Attribute, Buffer, Command, Event, Function, Managed, Management, Notice, Target, Wanted};
pub use tasks::TaskId;

use crate::numbering::{Numbering, TransferTags};
use crate::pdu::{Header, NO_TAG, Sink, field, flag, opcode};
use crate::{Parameters, ProtocolError};
use bytes::BytesMut;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// Why a PDU is rejected (11.17.1).
#[derive(Clone, Copy, Debug)]
enum Reject {
    DataDigest = 0x02,
    Snack = 0x03,
    Protocol = 0x04,
    NotSupported = 0x05,
    TooManyImmediate = 0x06,
    TaskInProgress = 0x07,
    InvalidField = 0x09,
    OutOfResources = 0x0a,
}

/// A session after its login.
///
/// When bytes have arrived, call [`next_event`](Self::next_event) until it has nothing more. Act on each event before
/// the next call, and before the sink is sent: the response to an abort is already in it.
///
/// A task begins with [`Event::Command`]. Its data comes from [`take_data`](Self::take_data) or
/// [`receive`](Self::receive). It ends with [`send_data`](Self::send_data), [`respond`](Self::respond),
/// [`abort`](Self::abort) or [`Event::Aborted`]; after that, calls with its id do nothing.
///
/// PDUs are numbered when they are queued, so all sinks must lead to one queue. The caller bounds that queue.
pub struct Session {
    /// `None` for discovery.
    target: Option<String>,
    cid: u32,
    agreed: Parameters,
    numbering: Numbering,
    transfer_tags: TransferTags,
    tasks: tasks::Tasks,
    /// The data segment at the front of the input, if its header is taken.
    segment: Option<input::Segment>,
    /// What waits for earlier numbers, by `CmdSN`.
    early: BTreeMap<u32, order::Turn>,
    exchange: Option<exchange::Exchange>,
    /// The events of one PDU at most.
    events: VecDeque<Event>,
    has_ended: bool,
}

impl Session {
    pub(crate) fn new(target: Option<String>, cid: u32, agreed: Parameters, numbering: Numbering) -> Self {
        Self {
            target,
            cid,
            agreed,
            numbering,
            transfer_tags: TransferTags::default(),
            tasks: tasks::Tasks::default(),
            segment: None,
            early: BTreeMap::new(),
            exchange: None,
            events: VecDeque::new(),
            has_ended: false,
        }
    }

    /// Takes PDUs from the input until one concerns the caller, and answers the others. `None`: more bytes are needed.
    pub fn next_event(
        &mut self,
        input: &mut BytesMut,
        sink: &mut impl Sink,
    ) -> Result<Option<Event>, ProtocolError> {
        while self.events.is_empty() && !self.has_ended {
            if !self.take_early(sink) && !self.read(input, sink)? {
                self.tell_window(sink);
                break;
            }
        }
        Ok(self.events.pop_front())
    }

    /// Sets how many commands may be in flight. What the initiator was promised before stays valid.
    pub fn set_window(&mut self, commands: u32, sink: &mut impl Sink) {
        self.numbering.set_window(commands);
        self.tell_window(sink);
    }

    /// Lets only so many more commands arrive until the next call, or those that were promised already. Call
    /// [`set_window`](Self::set_window) next.
    pub fn set_places(&mut self, commands: u32) {
        self.numbering.set_places(commands);
    }

    /// How many commands may still arrive, each with its first burst.
    pub fn places(&self) -> u32 {
        self.numbering.places()
    }

    /// What the login has agreed on.
    pub fn parameters(&self) -> &Parameters {
        &self.agreed
    }

    /// How many commands have arrived and not ended.
    pub fn tasks(&self) -> usize {
        self.tasks.len()
    }

    /// How much data the session holds or is about to get that the caller has not asked for.
    pub fn held_bytes(&self) -> usize {
        let unsolicited: usize = self.tasks.iter().map(|(_, task)| task.unasked_bytes()).sum();
        unsolicited + self.early.values().map(order::Turn::held_bytes).sum::<usize>()
    }

    /// An initiator that sees a closed window sends nothing whose answer could open it (4.2.2.1).
    fn tell_window(&mut self, sink: &mut impl Sink) {
        if self.numbering.has_reopened() && self.target.is_some() {
            self.nop_in(sink);
        }
    }

    /// Queues a PDU whose numbers are filled in. Nothing follows the response to a logout.
    fn send(&self, header: Header, data: &[u8], sink: &mut impl Sink) {
        if !self.has_ended {
            sink.header(|out| self.agreed.digests.put(header, data, out));
        }
    }

    /// Queues a PDU that has a `StatSN` of its own.
    fn send_status(&mut self, header: Header, data: &[u8], sink: &mut impl Sink) {
        let header = self.numbering.status(header);
        self.send(header, data, sink);
    }

    fn reject(&mut self, rejected: &Header, reason: Reject, sink: &mut impl Sink) {
        let header = Header::new(opcode::REJECT, flag::FINAL, NO_TAG).with(field::RESPONSE, reason as u32);
        self.send_status(header, &rejected.0, sink);
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("target", &self.target)
            .field("numbering", &self.numbering)
            .field("tasks", &self.tasks.len())
            .finish_non_exhaustive()
    }
}
