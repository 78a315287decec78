//! Cuts the input into PDUs, checks their form and digests, and moves data segments to where they belong.

use super::store::Store;
use super::{Reject, Session, TaskId, command};
use crate::ProtocolError;
use crate::limits::segment_bytes_max;
use crate::pdu::{HEADER_BYTES, Header, NO_TAG, Sink, WORD_BYTES, field, flag, opcode};
use bytes::{Buf, BytesMut};

/// From this much data on, a command or Data-Out is acted on before its data is there, so that the data can land in the
/// caller's memory. Below it, a copy costs less than another read from the socket.
const LANDING_BYTES_MIN: usize = 32 * 1024;

/// The rest of a PDU whose header is taken.
pub(super) struct Segment {
    /// Without a task, the data is dropped.
    task: Option<TaskId>,
    data_bytes: usize,
    trailer_bytes: usize,
}

impl Session {
    /// How many more bytes the PDU at the front of the input needs, as far as that is known.
    pub fn missing(&self, input: &BytesMut) -> usize {
        let digests = self.agreed.digests;
        let bytes = match (&self.segment, Header::peek(input)) {
            (Some(segment), _) => segment.data_bytes + segment.trailer_bytes,
            (None, None) => HEADER_BYTES + WORD_BYTES * usize::from(digests.header),
            // Such a length is refused as soon as the header is complete.
            (None, Some(header)) if self.is_too_long(&header) => digests.data_at(&header),
            (None, Some(header)) => digests.pdu_bytes(&header),
        };
        bytes.saturating_sub(input.len())
    }

    /// The part of a [`Buffer`](super::Buffer) that the next bytes belong in. While the input is empty, they may be
    /// received there instead, and reported with [`landed`](Self::landed).
    pub fn landing(&mut self) -> Option<&mut [u8]> {
        let segment = self.segment.as_ref()?;
        let Store::Landing(buffer) = &mut self.tasks.get(segment.task?)?.store else { return None };
        let room = buffer.unfilled();
        let bytes = room.len().min(segment.data_bytes);
        (bytes > 0).then(|| &mut room[..bytes])
    }

    /// This many bytes were put at the front of [`landing`](Self::landing). Call [`next_event`](Self::next_event) next.
    pub fn landed(&mut self, bytes: usize) {
        let segment = self.segment.as_mut().expect("a segment is arriving");
        segment.data_bytes -= bytes;
        if let Some(task) = segment.task.and_then(|id| self.tasks.get(id))
            && let Store::Landing(buffer) = &mut task.store
        {
            buffer.advance(bytes);
        }
    }

    /// Whether a data segment of this task has arrived only in part.
    pub(super) fn is_arriving(&self, id: TaskId) -> bool {
        self.segment.as_ref().is_some_and(|segment| segment.task == Some(id))
    }

    /// Takes as much of one PDU as it can. `false`: more bytes are needed.
    pub(super) fn read(&mut self, input: &mut BytesMut, sink: &mut impl Sink) -> Result<bool, ProtocolError> {
        if self.segment.is_none() {
            self.segment = self.read_header(input, sink)?;
        }
        let Some(segment) = &mut self.segment else { return Ok(false) };
        let store = match segment.task.and_then(|id| self.tasks.get(id)) {
            Some(task) => &mut task.store,
            None => &mut Store::Closed,
        };
        segment.data_bytes -= store.take(input, segment.data_bytes);
        if segment.data_bytes > 0 || input.len() < segment.trailer_bytes {
            return Ok(false);
        }
        input.advance(segment.trailer_bytes);
        if let Some(id) = self.segment.take().and_then(|segment| segment.task) {
            self.advance_task(id, sink);
        }
        Ok(true)
    }

    fn is_too_long(&self, header: &Header) -> bool {
        header.data_bytes() > segment_bytes_max(self.target.as_deref())
    }

    /// Acts on the next PDU, and leaves its data in the input.
    fn read_header(
        &mut self,
        input: &mut BytesMut,
        sink: &mut impl Sink,
    ) -> Result<Option<Segment>, ProtocolError> {
        let digests = self.agreed.digests;
        let Some(header) = digests.checked_header(input)? else { return Ok(None) };
        if self.is_too_long(&header) {
            return Err(ProtocolError::SegmentTooLong(header.data_bytes()));
        }
        check_form(&header)?;
        let data_bytes = header.data_bytes();
        let has_payload = matches!(header.opcode(), opcode::COMMAND | opcode::DATA_OUT);
        let may_land = has_payload && !digests.data && data_bytes >= LANDING_BYTES_MIN;
        if !may_land && input.len() < digests.pdu_bytes(&header) {
            return Ok(None);
        }
        let is_intact = digests.is_data_intact(&header, input);
        input.advance(digests.data_at(&header));
        if !is_intact {
            self.reject(&header, Reject::DataDigest, sink);
        }
        let task = match header.opcode() {
            opcode::DATA_OUT if self.target.is_some() => self.data_out(&header, is_intact, sink)?,
            // The initiator may send it again, with the same number (7.8).
            _ if !is_intact => None,
            _ => {
                let data = if has_payload { &[] } else { &input[..data_bytes] };
                self.request(&header, data, sink).unwrap_or_else(|reason| {
                    self.reject(&header, reason, sink);
                    None
                })
            }
        };
        Ok(Some(Segment { task, data_bytes, trailer_bytes: digests.trailer_bytes(data_bytes) }))
    }
}

/// Format errors end the session (7.7).
fn check_form(header: &Header) -> Result<(), ProtocolError> {
    Err(ProtocolError::Format(match header.opcode() {
        opcode::COMMAND if !header.has(flag::FINAL | flag::WRITE) => {
            "data follows a command that writes nothing"
        }
        opcode::COMMAND if command::attribute(header).is_none() => "the task attribute is unknown",
        opcode::NOP_OUT | opcode::MANAGEMENT | opcode::TEXT | opcode::DATA_OUT | opcode::LOGOUT
            if header.get(field::AHS_WORDS) != 0 =>
        {
            "only commands have additional headers"
        }
        opcode::MANAGEMENT | opcode::LOGOUT if header.data_bytes() != 0 => "this request takes no data",
        opcode::TEXT if header.has(flag::FINAL) && header.has(flag::CONTINUE) => "final text is continued",
        opcode::NOP_OUT if header.tag() == NO_TAG && !header.is_immediate() => {
            "a NOP-Out without a tag is not immediate"
        }
        _ => return Ok(()),
    }))
}
