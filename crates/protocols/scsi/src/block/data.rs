//! What the commands of SBC-3 do with the initiator's data. Their CDBs are checked already.

use super::Span;
use super::task::{Comparison, Work};
use crate::cdb::Field;
use crate::limits::{UNMAP_BYTES_MAX, UNMAP_DESCRIPTORS_MAX};
use crate::{Operation, Sense, Step, Transfer};
use bytes::Bytes;

/// A command that lacks only its data.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WithData {
    Write { offset: u64, durable: bool },
    WriteAndVerify { offset: u64, compare: bool },
    Compare { span: Span, flush: bool },
    WriteSame { span: Span, unmap: bool, durable: bool },
    CompareAndWrite { offset: u64 },
    Unmap { durable: bool },
    Format,
}

impl WithData {
    /// `data` is not empty, and `capacity` is in blocks.
    pub(crate) fn received(self, mut data: Bytes, capacity: u64, transfer: Transfer) -> Result<Step, Sense> {
        Ok(match self {
            Self::Write { offset, durable } => {
                Work::Nothing.after(Operation::Write { offset, data, durable }, transfer)
            }
            Self::WriteAndVerify { offset, compare } => {
                let span = Span { offset, length: data.len() as u64 };
                let work = if compare {
                    Work::Compare(Comparison::new(span, data.clone()))
                } else {
                    Work::Verify(span)
                };
                work.after(Operation::Write { offset, data, durable: true }, transfer)
            }
            Self::Compare { span, flush } => {
                Work::Compare(Comparison::new(span, data)).start_flushed(flush, transfer)
            }
            Self::WriteSame { span, unmap, durable } => {
                Work::write_same(span, &data, unmap, durable).start(transfer)
            }
            Self::CompareAndWrite { offset } => {
                let expected = data.split_to(data.len() / 2);
                Work::Nothing.after(Operation::CompareAndWrite { offset, expected, data }, transfer)
            }
            Self::Unmap { durable } => Work::unmap(unmap_list(&data, capacity)?, durable).start(transfer),
            Self::Format => {
                check_format_header(&data)?;
                Work::format(capacity).start(transfer)
            }
        })
    }
}

/// Checks all descriptors (SBC-3 5.28.2), and returns what they cover, last first.
fn unmap_list(list: &[u8], capacity: u64) -> Result<Vec<Span>, Sense> {
    const HEADER_BYTES: usize = 8;
    const DESCRIPTOR_BYTES: usize = 16;
    const DESCRIPTORS_LENGTH: Field = Field::bytes(2, 2);
    const LBA: Field = Field::bytes(0, 8);
    const COUNT: Field = Field::bytes(8, 4);
    // An incomplete last descriptor is ignored.
    let descriptors = DESCRIPTORS_LENGTH.read(list) as usize / DESCRIPTOR_BYTES;
    let end = HEADER_BYTES + descriptors * DESCRIPTOR_BYTES;
    if list.len() < end {
        return Err(Sense::PARAMETER_LIST_LENGTH);
    }
    if descriptors > UNMAP_DESCRIPTORS_MAX as usize {
        return Err(Sense::invalid_in_parameters(DESCRIPTORS_LENGTH));
    }
    let (mut spans, mut total_bytes) = (Vec::with_capacity(descriptors), 0);
    for at in (HEADER_BYTES..end).step_by(DESCRIPTOR_BYTES) {
        let span = Span::within(LBA.at(at).read(list), COUNT.at(at).read(list), capacity)?;
        total_bytes += span.length;
        if total_bytes > UNMAP_BYTES_MAX {
            return Err(Sense::invalid_in_parameters(COUNT.at(at)));
        }
        spans.push(span);
    }
    Ok(merged(spans))
}

/// Joins spans that touch, since an extent is only freed if one operation covers it.
fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable_by_key(|span| span.offset);
    spans.dedup_by(|next, kept| {
        let touches = next.offset <= kept.offset + kept.length;
        if touches {
            kept.length = kept.length.max(next.offset + next.length - kept.offset);
        }
        touches
    });
    spans.reverse();
    spans
}

/// The short or long parameter list header of FORMAT UNIT (SBC-3 5.3.2.2).
fn check_format_header(header: &[u8]) -> Result<(), Sense> {
    const PROTECTION_USAGE: Field = Field::bits(0, 2, 3);
    const OPTIONS_VALID: Field = Field::bit(1, 7);
    const DEFECT_OPTIONS: Field = Field::bits(1, 6, 3);
    const PATTERN: Field = Field::bit(1, 3);
    const SHORT_DEFECTS_LENGTH: Field = Field::bytes(2, 2);
    const LONG_PROTECTION: Field = Field::bytes(3, 1);
    const LONG_DEFECTS_LENGTH: Field = Field::bytes(4, 4);
    PROTECTION_USAGE.forbid(header)?;
    if !OPTIONS_VALID.is_set(header) {
        DEFECT_OPTIONS.forbid(header)?;
    }
    PATTERN.forbid(header)?;
    match header.len() {
        4 => SHORT_DEFECTS_LENGTH.forbid(header),
        _ => LONG_PROTECTION.forbid(header).and(LONG_DEFECTS_LENGTH.forbid(header)),
    }
}
