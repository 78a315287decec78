//! Takes a valid command through its operations, one at a time, so that a long one holds little memory.

use super::{Span, StatusQuery};
use crate::limits::{BLOCK_BYTES, STEP_BYTES_MAX, UNMAP_BYTES_MAX};
use crate::{Answer, Failure, Operation, Outcome, Sense, Status, Step, Transfer};
use bytes::Bytes;

/// A command that waits for the outcome of an operation.
#[derive(Debug)]
pub struct Task {
    awaits: Awaits,
    /// What has been moved so far.
    transfer: Transfer,
}

#[derive(Debug)]
enum Awaits {
    Done { then: Work },
    DataToSend { length: u32 },
    DataToCompare { length: u32, comparison: Comparison },
    Status(StatusQuery),
}

impl Task {
    /// Continues with the outcome of the operation. The result is [`Step::Run`] or [`Step::Answer`].
    pub fn advance(self, outcome: Result<Outcome, Failure>) -> Step {
        let Self { awaits, transfer } = self;
        let has = |pieces: &[Bytes], length| pieces.iter().map(Bytes::len).sum::<usize>() == length as usize;
        match (awaits, outcome) {
            (_, Err(failure)) => Step::end(failure, transfer),
            (_, Ok(Outcome::Differs { at })) => Step::end(Sense::miscompare(at), transfer),
            (Awaits::Done { then }, Ok(Outcome::Done)) => then.start(transfer),
            (Awaits::DataToSend { length }, Ok(Outcome::Read(data))) if has(&data, length) => {
                Step::Answer(Answer { status: Status::Good, data, transfer: Transfer::In(length) })
            }
            (Awaits::DataToCompare { length, mut comparison }, Ok(Outcome::Read(data)))
                if has(&data, length) =>
            {
                match data.iter().try_for_each(|piece| comparison.check(piece)) {
                    Ok(()) => Work::Compare(comparison).start(transfer),
                    Err(sense) => Step::end(sense, transfer),
                }
            }
            (Awaits::Status(query), Ok(Outcome::Status(extents))) if !extents.is_empty() => {
                query.answer(&extents)
            }
            // An outcome that does not fit its operation must not pass for success.
            (_, Ok(_)) => Step::end(Sense::INTERNAL_FAILURE, transfer),
        }
    }

    pub(super) fn status(query: StatusQuery) -> Step {
        let Span { offset, length } = query.span;
        Self::run(Operation::Status { offset, length }, Awaits::Status(query), Transfer::None)
    }

    fn run(operation: Operation, awaits: Awaits, transfer: Transfer) -> Step {
        Step::Run { operation, then: Self { awaits, transfer } }
    }
}

/// What is left to do.
#[derive(Debug)]
pub(super) enum Work {
    Nothing,
    Read(Span),
    Verify(Span),
    Compare(Comparison),
    /// `pattern` is one block, repeated for the longest step.
    Fill {
        rest: Span,
        pattern: Bytes,
        durability: Durability,
    },
    /// The last span is next, and none is empty.
    Zero {
        spans: Vec<Span>,
        allocate: bool,
        durability: Durability,
    },
}

impl Work {
    pub(super) fn unmap(mut spans: Vec<Span>, durable: bool) -> Self {
        spans.retain(|span| span.length > 0);
        Self::Zero { spans, allocate: false, durability: Durability::new(durable) }
    }

    pub(super) fn write_same(span: Span, block: &[u8], unmap: bool, durable: bool) -> Self {
        if block.iter().all(|byte| *byte == 0) {
            return Self::Zero { spans: vec![span], allocate: !unmap, durability: Durability::new(durable) };
        }
        let step_bytes = span.length.min(STEP_BYTES_MAX.into()) as usize;
        let pattern = block.repeat(step_bytes / block.len()).into();
        Self::Fill { rest: span, pattern, durability: Durability::new(durable) }
    }

    pub(super) fn format(blocks: u64) -> Self {
        Self::unmap(vec![Span { offset: 0, length: blocks * u64::from(BLOCK_BYTES) }], true)
    }

    /// Carries out `operation` first.
    pub(super) fn after(self, operation: Operation, transfer: Transfer) -> Step {
        Task::run(operation, Awaits::Done { then: self }, transfer)
    }

    pub(super) fn start_flushed(self, flush: bool, transfer: Transfer) -> Step {
        if flush { self.after(Operation::Flush, transfer) } else { self.start(transfer) }
    }

    /// The next operation, or GOOD if none is left.
    pub(super) fn start(self, transfer: Transfer) -> Step {
        let step_bytes = u64::from(STEP_BYTES_MAX);
        match self {
            Self::Read(Span { offset, length }) if length > 0 => {
                let length = length as u32;
                Task::run(Operation::Read { offset, length }, Awaits::DataToSend { length }, transfer)
            }
            Self::Verify(mut rest) if rest.length > 0 => {
                let Span { offset, length } = rest.take(step_bytes);
                Self::Verify(rest).after(Operation::Cache { offset, length }, transfer)
            }
            Self::Compare(mut comparison) if comparison.rest.length > 0 => {
                let Span { offset, length } = comparison.rest.take(step_bytes);
                let length = length as u32;
                Task::run(
                    Operation::Read { offset, length },
                    Awaits::DataToCompare { length, comparison },
                    transfer,
                )
            }
            Self::Fill { mut rest, pattern, mut durability } if rest.length > 0 => {
                let Span { offset, length } = rest.take(step_bytes);
                let (data, durable) = (pattern.slice(..length as usize), durability.step(rest.length == 0));
                Self::Fill { rest, pattern, durability }
                    .after(Operation::Write { offset, data, durable }, transfer)
            }
            Self::Fill { durability, .. } => durability.finish(transfer),
            Self::Zero { mut spans, allocate, mut durability } => {
                let Some(span) = spans.last_mut() else { return durability.finish(transfer) };
                let Span { offset, length } = span.take(UNMAP_BYTES_MAX);
                spans.pop_if(|span| span.length == 0);
                let durable = durability.step(spans.is_empty());
                Self::Zero { spans, allocate, durability }
                    .after(Operation::Zero { offset, length, durable, allocate }, transfer)
            }
            _ => Step::end(Status::Good, transfer),
        }
    }
}

/// How a change becomes durable. Several steps share one flush at the end, instead of each waiting for the disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Durability {
    NotNeeded,
    InOneStep,
    ByFlush,
}

impl Durability {
    fn new(durable: bool) -> Self {
        if durable { Self::InOneStep } else { Self::NotNeeded }
    }

    /// Whether the next step must be durable by itself.
    fn step(&mut self, is_last: bool) -> bool {
        if *self == Self::InOneStep && !is_last {
            *self = Self::ByFlush;
        }
        *self == Self::InOneStep
    }

    fn finish(self, transfer: Transfer) -> Step {
        Work::Nothing.start_flushed(self == Self::ByFlush, transfer)
    }
}

/// Compares blocks of the volume with the initiator's data, which repeats if it is shorter.
#[derive(Debug)]
pub(super) struct Comparison {
    rest: Span,
    expected: Bytes,
    /// The next byte of `expected`.
    at: usize,
}

impl Comparison {
    pub(super) fn new(span: Span, expected: Bytes) -> Self {
        Self { rest: span, expected, at: 0 }
    }

    fn check(&mut self, mut found: &[u8]) -> Result<(), Sense> {
        while !found.is_empty() {
            let expected = &self.expected[self.at..];
            let (front, rest) = found.split_at(found.len().min(expected.len()));
            if !expected.starts_with(front) {
                let equal = front.iter().zip(expected).take_while(|(a, b)| a == b).count();
                return Err(Sense::miscompare((self.at + equal) as u32));
            }
            self.at = (self.at + front.len()) % self.expected.len();
            found = rest;
        }
        Ok(())
    }
}
