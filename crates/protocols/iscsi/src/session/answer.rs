//! Ends tasks: with data (11.7), with a response (11.4), or silently.

use super::bursts::Condition;
use super::store::Store;
use super::tasks::Task;
use super::{Session, TaskId};
use crate::pdu::{Digests, Header, NO_TAG, Sink, WORD_BYTES, field, flag, opcode};
use bytes::Bytes;

const GOOD: u8 = 0x00;
const CHECK_CONDITION: u8 = 0x02;
/// Sense data in fixed format, and where its key and additional code go (SPC-4, 4.5.3).
const SENSE: [u8; 18] = [0x70, 0, 0, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const SENSE_KEY_AT: usize = 2;
const SENSE_CODE_AT: usize = 12;

/// What a SCSI response says.
pub(super) struct Outcome {
    status: u8,
    /// Nothing, or sense data behind its length (11.4.7).
    segment: Vec<u8>,
    /// By how many bytes the initiator's buffer is too small. If it is not, the command has used `used_bytes` of it.
    overflow_bytes: u64,
    used_bytes: u32,
}

impl Outcome {
    fn new(status: u8, sense: &[u8], transfer_bytes: u64, buffer_bytes: u32) -> Self {
        let segment = match sense.len() as u16 {
            0 => Vec::new(),
            length => [&length.to_be_bytes(), sense].concat(),
        };
        let used_bytes = transfer_bytes.min(buffer_bytes.into());
        Self { status, segment, overflow_bytes: transfer_bytes - used_bytes, used_bytes: used_bytes as u32 }
    }

    /// Puts the status and the residual into a header (11.4.5).
    fn put(&self, header: Header, expected_bytes: u32) -> Header {
        let (flags, residual) = match (self.overflow_bytes, expected_bytes - self.used_bytes) {
            (0, 0) => (0, 0),
            (0, unused_bytes) => (flag::UNDERFLOW, unused_bytes),
            (overflow_bytes, _) => (flag::OVERFLOW, overflow_bytes.try_into().unwrap_or(u32::MAX)),
        };
        header
            .with_flags(header.flags() | flags)
            .with(field::STATUS, self.status.into())
            .with(field::RESIDUAL, residual)
    }
}

impl From<Condition> for Outcome {
    fn from(condition: Condition) -> Self {
        let [_, key, code @ ..] = (condition as u32).to_be_bytes();
        let mut sense = SENSE;
        sense[SENSE_KEY_AT] = key;
        sense[SENSE_CODE_AT..][..code.len()].copy_from_slice(&code);
        Self::new(CHECK_CONDITION, &sense, 0, 0)
    }
}

impl Task {
    /// The outcome of a command that has succeeded with the buffer that the initiator has for its direction.
    fn good(&self, transfer_bytes: u64, buffer_bytes: u32) -> Outcome {
        if transfer_bytes > 0 && buffer_bytes != self.expected_bytes() {
            Condition::WrongDirection.into()
        } else {
            Outcome::new(GOOD, &[], transfer_bytes, buffer_bytes)
        }
    }

    /// Fixes the response, unless there is one. Data that still comes is dropped.
    pub(super) fn conclude(&mut self, outcome: Outcome) {
        self.outcome.get_or_insert(outcome);
        self.bursts.abandon();
        self.store = Store::Closed;
    }
}

impl Session {
    /// Ends a task with data and the status GOOD. The pieces are not copied, and cut to what the initiator takes.
    /// `transfer_bytes` is the command's own length, from which the residual follows.
    pub fn send_data<P>(&mut self, id: TaskId, pieces: P, transfer_bytes: u64, sink: &mut impl Sink)
    where
        P: AsRef<[Bytes]> + IntoIterator<Item = Bytes>,
    {
        let Some(task) = self.tasks.with_caller(id) else { return };
        let available: u64 = pieces.as_ref().iter().map(|piece| piece.len() as u64).sum();
        // The initiator must never be told of more data than it gets.
        let is_short = available < transfer_bytes.min(task.data_in_bytes().into());
        let outcome = task.good(if is_short { available } else { transfer_bytes }, task.data_in_bytes());
        if outcome.used_bytes == 0 {
            task.conclude(outcome);
            return self.advance_task(id, sink);
        }
        let (tag, expected_bytes) = (task.command.tag(), task.expected_bytes());
        self.end(id);
        let mut pieces = Pieces { first: Bytes::new(), rest: pieces.into_iter() };
        // Only the last PDU of a burst should need padding (11.7.7).
        let segment_bytes = self.agreed.segment_bytes - self.agreed.segment_bytes % WORD_BYTES as u32;
        let (mut offset, mut data_sn) = (0, 0);
        while offset < outcome.used_bytes {
            let left_in_burst = self.agreed.burst_bytes - offset % self.agreed.burst_bytes;
            let bytes = segment_bytes.min(left_in_burst).min(outcome.used_bytes - offset);
            let header =
                Header::new(opcode::DATA_IN, if bytes == left_in_burst { flag::FINAL } else { 0 }, tag)
                    .with(field::TRANSFER_TAG, NO_TAG)
                    .with(field::DATA_SN, data_sn)
                    .with(field::BUFFER_OFFSET, offset);
            (offset, data_sn) = (offset + bytes, data_sn + 1);
            let header = if offset == outcome.used_bytes {
                self.numbering
                    .status(outcome.put(header.with_flags(flag::FINAL | flag::STATUS), expected_bytes))
            } else {
                self.numbering.window(header)
            };
            pieces.send(header, bytes as usize, self.agreed.digests, sink);
        }
    }

    /// Ends a task without sending data. `transfer_bytes` is the command's own length, from which the residual follows.
    /// While the initiator still owes data, the session holds the response back.
    pub fn respond(
        &mut self,
        id: TaskId,
        status: u8,
        sense: &[u8],
        transfer_bytes: u64,
        sink: &mut impl Sink,
    ) {
        let Some(task) = self.tasks.with_caller(id) else { return };
        task.conclude(match status {
            GOOD => task.good(transfer_bytes, task.data_out_bytes()),
            _ => Outcome::new(status, sense, transfer_bytes, task.expected_bytes()),
        });
        self.advance_task(id, sink);
    }

    /// Ends a task without a response.
    pub fn abort(&mut self, id: TaskId, sink: &mut impl Sink) {
        if self.tasks.with_caller(id).is_some() {
            self.end(id);
            self.tell_window(sink);
        }
    }

    pub(super) fn send_response(&mut self, id: TaskId, outcome: &Outcome, sink: &mut impl Sink) {
        let Some(task) = self.end(id) else { return };
        let header = Header::new(opcode::RESPONSE, flag::FINAL, task.command.tag());
        self.send_status(outcome.put(header, task.expected_bytes()), &outcome.segment, sink);
    }
}

/// The data of a read that is not sent yet.
struct Pieces<I> {
    first: Bytes,
    rest: I,
}

impl<I: Iterator<Item = Bytes>> Pieces<I> {
    /// Queues a PDU with the next `bytes`.
    fn send(&mut self, header: Header, bytes: usize, digests: Digests, sink: &mut impl Sink) {
        sink.header(|out| digests.put_header(header, bytes, out));
        let (mut left, mut digest) = (bytes, 0);
        while left > 0 {
            while self.first.is_empty() {
                self.first = self.rest.next().expect("the pieces were counted");
            }
            let piece = self.first.split_to(left.min(self.first.len()));
            left -= piece.len();
            digest = digests.add(digest, &piece);
            sink.data(piece);
        }
        if digests.trailer_bytes(bytes) > 0 {
            sink.header(|out| digests.put_trailer(bytes, digest, out));
        }
    }
}
