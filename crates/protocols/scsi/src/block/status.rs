//! The answer to GET LBA STATUS (SBC-3 5.4.2).
//!
//! It describes whole units of the unmap granularity. Windows keeps one bit for each unit, and treats a unit as
//! unmapped unless a mapped descriptor covers all of it.

use super::Span;
use crate::limits::{BLOCK_BYTES, UNMAP_GRANULARITY_BYTES as UNIT_BYTES};
use crate::{Extent, Step};
use bytes::BufMut;

const HEADER_BYTES: usize = 8;
const DESCRIPTOR_BYTES: usize = 16;
const MAPPED: u8 = 0;
const DEALLOCATED: u8 = 1;

/// A command that waits for the state of blocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct StatusQuery {
    /// The offset of the initiator's LBA. The first descriptor begins there, even inside a unit.
    pub(super) start: u64,
    /// What the volume is asked about: whole units from that one on, unless the volume ends within a unit.
    pub(super) span: Span,
    pub(super) allocation_bytes: u32,
}

impl StatusQuery {
    pub(super) fn answer(self, extents: &[Extent]) -> Step {
        let room = (self.allocation_bytes as usize).saturating_sub(HEADER_BYTES) / DESCRIPTOR_BYTES;
        let mut out = vec![0; HEADER_BYTES];
        let (mut from, mut units) = (self.start, 0);
        for run in self.mapped_units(extents).chunk_by(|a, b| a == b).take(room.max(1)) {
            units += run.len() as u64;
            let to = self.span.offset + self.span.length.min(units * UNIT_BYTES);
            out.put_u64(from / u64::from(BLOCK_BYTES));
            out.put_u32(((to - from) / u64::from(BLOCK_BYTES)) as u32);
            out.extend([if run[0] { MAPPED } else { DEALLOCATED }, 0, 0, 0]);
            from = to;
        }
        let length = out.len() as u32 - 4;
        out[..4].copy_from_slice(&length.to_be_bytes());
        Step::reply(out, self.allocation_bytes)
    }

    /// For each unit that the extents touch: whether any of its blocks is mapped, or may be.
    fn mapped_units(self, extents: &[Extent]) -> Vec<bool> {
        let (mut units, mut end) = (Vec::new(), 0);
        for extent in extents {
            let first = (end / UNIT_BYTES) as usize;
            end = self.span.length.min(end + extent.length);
            units.resize(end.div_ceil(UNIT_BYTES) as usize, false);
            if extent.mapped {
                units[first..].fill(true);
            }
        }
        // Nothing is known about the rest of a unit in which the extents end early.
        if end < self.span.length && !end.is_multiple_of(UNIT_BYTES) {
            units[(end / UNIT_BYTES) as usize] = true;
        }
        units
    }
}
