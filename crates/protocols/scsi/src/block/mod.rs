//! The commands of SBC-3. This file checks their CDBs, `data` uses the initiator's data, `task` takes the steps,
//! and `status` answers GET LBA STATUS.

mod data;
mod status;
mod task;

pub(crate) use data::WithData;
pub use task::Task;

use crate::cdb::{Cdb, Field};
use crate::limits::{
    BLOCK_BYTES, COMPARE_AND_WRITE_BLOCKS_MAX, PHYSICAL_EXPONENT, STATUS_BYTES_MAX, TRANSFER_BLOCKS_MAX,
    UNMAP_GRANULARITY_BYTES, WRITE_SAME_BLOCKS_MAX,
};
use crate::step::Purpose;
use crate::unit::Disk;
use crate::{Awaited, Operation, Sense, Status, Step, Transfer, WriteCache};
use bytes::BufMut;
use status::StatusQuery;
use task::Work;

/// RDPROTECT, WRPROTECT or VRPROTECT. The disk has no protection information (SBC-3 4.22.2).
const PROTECT: Field = Field::bits(1, 7, 3);
const FUA: Field = Field::bit(1, 3);
const BYTCHK: Field = Field::bits(1, 2, 2);
const POWER_CONDITION: Field = Field::bits(4, 7, 4);

/// Bytes of the volume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    offset: u64,
    length: u64,
}

impl Span {
    /// `count` blocks from `lba` on, if they end within `capacity` blocks. An empty range is checked too (SBC-3 4.5).
    fn within(lba: u64, count: u64, capacity: u64) -> Result<Self, Sense> {
        lba.checked_add(count).filter(|end| *end <= capacity).ok_or(Sense::OUT_OF_RANGE)?;
        Ok(Self { offset: lba * u64::from(BLOCK_BYTES), length: count * u64::from(BLOCK_BYTES) })
    }

    /// Splits off the bytes up to the next multiple of `step_bytes`, so that no cut is inside a physical block.
    fn take(&mut self, step_bytes: u64) -> Self {
        let front =
            Self { offset: self.offset, length: self.length.min(step_bytes - self.offset % step_bytes) };
        self.offset += front.length;
        self.length -= front.length;
        front
    }
}

/// Whether a START STOP UNIT only starts the unit.
pub(crate) fn starts_unit(cdb: Cdb<'_>) -> bool {
    const START: Field = Field::bit(4, 0);
    cdb.has(START) && !cdb.has(POWER_CONDITION)
}

/// A command that has passed the checks of the logical unit.
#[derive(Clone, Copy)]
pub(crate) struct Command<'a> {
    pub(crate) cdb: Cdb<'a>,
    pub(crate) disk: Disk,
    /// How much data the initiator offers.
    pub(crate) offered_bytes: u32,
}

impl Command<'_> {
    /// SBC-3 5.11.
    pub(crate) fn read(self) -> Result<Step, Sense> {
        Ok(Work::Read(self.transfer_span()?)
            .start_flushed(self.is_cached() && self.has_fua(), Transfer::None))
    }

    /// SBC-3 5.33.
    pub(crate) fn write(self) -> Result<Step, Sense> {
        let span = self.transfer_span()?;
        let durable = !self.is_cached() || self.has_fua();
        Ok(self.receive_blocks(span, WithData::Write { offset: span.offset, durable }))
    }

    /// SBC-3 5.29. It is the medium that is verified, so a cache is flushed first.
    pub(crate) fn verify(self) -> Result<Step, Sense> {
        const NO_DATA: u32 = 0b00;
        const ALL_BLOCKS: u32 = 0b01;
        const ONE_BLOCK: u32 = 0b11;
        let (span, flush) = (self.transfer_span()?, self.is_cached());
        Ok(match self.cdb.get(BYTCHK) {
            NO_DATA => Work::Verify(span).start_flushed(flush, Transfer::None),
            ALL_BLOCKS => {
                let offered = Span { length: span.length.min(self.offered_bytes.into()), ..span };
                self.receive_blocks(span, WithData::Compare { span: offered, flush })
            }
            ONE_BLOCK if span.length == 0 => Step::good(),
            ONE_BLOCK => self.receive_all(BLOCK_BYTES, WithData::Compare { span, flush }),
            _ => return Err(Sense::invalid_in_cdb(BYTCHK)),
        })
    }

    /// SBC-3 5.37.
    pub(crate) fn write_and_verify(self) -> Result<Step, Sense> {
        let compare = self.cdb.at_most(BYTCHK, 1)? == 1;
        let span = self.transfer_span()?;
        Ok(self.receive_blocks(span, WithData::WriteAndVerify { offset: span.offset, compare }))
    }

    /// SBC-3 5.43. Only zeros with the UNMAP bit are unmapped. Everything else is written, and takes space.
    pub(crate) fn write_same(self) -> Result<Step, Sense> {
        const ANCHOR: Field = Field::bit(1, 4);
        const UNMAP: Field = Field::bit(1, 3);
        const PBDATA: Field = Field::bit(1, 2);
        const LBDATA: Field = Field::bit(1, 1);
        const NDOB: Field = Field::bit(1, 0);
        let cdb = self.cdb;
        [PROTECT, ANCHOR, PBDATA, LBDATA].into_iter().try_for_each(|field| cdb.forbid(field))?;
        if cdb.length() == 10 {
            cdb.forbid(NDOB)?;
        }
        let (span, unmap, durable) = (self.span(cdb.count())?, cdb.has(UNMAP), !self.is_cached());
        if !(1..=WRITE_SAME_BLOCKS_MAX).contains(&cdb.count()) {
            return Err(Sense::invalid_in_cdb(cdb.count_field()));
        }
        match (cdb.has(NDOB), self.offered_bytes) {
            (true, 0) => {
                Ok(Work::write_same(span, &[0; BLOCK_BYTES as usize], unmap, durable).start(Transfer::None))
            }
            (true, _) => Err(Sense::invalid_in_cdb(NDOB)),
            (false, _) => Ok(self.receive_exactly(
                BLOCK_BYTES,
                cdb.count_field(),
                WithData::WriteSame { span, unmap, durable },
            )),
        }
    }

    /// SBC-3 5.2.
    pub(crate) fn compare_and_write(self) -> Result<Step, Sense> {
        const COUNT: Field = Field::bytes(13, 1);
        self.cdb.forbid(PROTECT)?;
        let count = self.cdb.at_most(COUNT, COMPARE_AND_WRITE_BLOCKS_MAX.into())?;
        let offset = self.span(count)?.offset;
        Ok(self.receive_exactly(2 * count * BLOCK_BYTES, COUNT, WithData::CompareAndWrite { offset }))
    }

    /// SBC-3 5.28.
    pub(crate) fn unmap(self) -> Result<Step, Sense> {
        const ANCHOR: Field = Field::bit(1, 0);
        self.cdb.forbid(ANCHOR)?;
        Ok(self.receive_all(self.cdb.count(), WithData::Unmap { durable: !self.is_cached() }))
    }

    /// SBC-3 5.3, without protection information, patterns and defect lists. It unmaps the whole disk.
    pub(crate) fn format_unit(self) -> Result<Step, Sense> {
        const FMTPINFO: Field = Field::bits(1, 7, 2);
        const LONGLIST: Field = Field::bit(1, 5);
        const FMTDATA: Field = Field::bit(1, 4);
        self.cdb.forbid(FMTPINFO)?;
        if !self.cdb.has(FMTDATA) {
            return Ok(Work::format(self.disk.blocks).start(Transfer::None));
        }
        let header_bytes = if self.cdb.has(LONGLIST) { 8 } else { 4 };
        Ok(self.receive_all(header_bytes, WithData::Format))
    }

    /// SBC-3 5.4.
    pub(crate) fn get_lba_status(self) -> Result<Step, Sense> {
        let start = self.span(1)?.offset;
        let offset = start - start % UNMAP_GRANULARITY_BYTES;
        let length = (self.disk.blocks * u64::from(BLOCK_BYTES) - offset)
            .min(STATUS_BYTES_MAX - offset % STATUS_BYTES_MAX);
        Ok(Task::status(StatusQuery {
            start,
            span: Span { offset, length },
            allocation_bytes: self.cdb.count(),
        }))
    }

    /// SBC-3 5.8. GOOD says that the blocks did not fit into a cache.
    pub(crate) fn pre_fetch(self) -> Result<Step, Sense> {
        self.span(self.cdb.count()).map(|_| Step::good())
    }

    /// SBC-3 5.26. It flushes even without a cache, because other sessions may have one.
    pub(crate) fn synchronize_cache(self) -> Result<Step, Sense> {
        self.span(self.cdb.count()).map(|_| Work::Nothing.after(Operation::Flush, Transfer::None))
    }

    /// SBC-3 5.25. The disk stays ready, since other hosts may use it.
    pub(crate) fn start_stop_unit(self) -> Result<Step, Sense> {
        const NO_FLUSH: Field = Field::bit(4, 2);
        const DEFINED_CONDITIONS: [u32; 7] = [0x0, 0x1, 0x2, 0x3, 0x7, 0xa, 0xb];
        if !DEFINED_CONDITIONS.contains(&self.cdb.get(POWER_CONDITION)) {
            return Err(Sense::invalid_in_cdb(POWER_CONDITION));
        }
        let flush = self.is_cached() && !starts_unit(self.cdb) && !self.cdb.has(NO_FLUSH);
        Ok(Work::Nothing.start_flushed(flush, Transfer::None))
    }

    /// SBC-3 5.15.
    pub(crate) fn read_capacity_10(self) -> Step {
        let mut out = Vec::new();
        out.put_u32(self.last_lba().try_into().unwrap_or(u32::MAX));
        out.put_u32(BLOCK_BYTES);
        Step::reply(out, u32::MAX)
    }

    /// SBC-3 5.16.
    pub(crate) fn read_capacity_16(self) -> Step {
        const LBPME: u8 = 0x80;
        const LBPRZ: u8 = 0x40;
        let mut out = Vec::new();
        out.put_u64(self.last_lba());
        out.put_u32(BLOCK_BYTES);
        out.extend([0, PHYSICAL_EXPONENT, LBPME | LBPRZ]);
        out.resize(32, 0);
        Step::reply(out, self.cdb.count())
    }

    fn last_lba(self) -> u64 {
        self.disk.blocks.saturating_sub(1)
    }

    fn is_cached(self) -> bool {
        self.disk.cache == WriteCache::Enabled
    }

    fn has_fua(self) -> bool {
        self.cdb.length() > 6 && self.cdb.has(FUA)
    }

    fn span(self, count: u32) -> Result<Span, Sense> {
        Span::within(self.cdb.lba(), count.into(), self.disk.blocks)
    }

    /// The blocks of a command that reads, writes or verifies.
    fn transfer_span(self) -> Result<Span, Sense> {
        let count = self.cdb.count();
        if self.cdb.length() == 6 {
            return self.span(if count == 0 { 256 } else { count });
        }
        self.cdb.forbid(PROTECT)?;
        let span = self.span(count)?;
        self.cdb.at_most(self.cdb.count_field(), TRANSFER_BLOCKS_MAX)?;
        Ok(span)
    }

    /// Asks for the blocks of `span`. If fewer are offered, the command is cut to those and the residual says so.
    fn receive_blocks(self, span: Span, command: WithData) -> Step {
        let transfer = Transfer::Out(span.length as u32);
        match self.offered_bytes.min(transfer.bytes()) {
            _ if span.length == 0 => Step::good(),
            0 => Step::end(Status::Good, transfer),
            bytes if !bytes.is_multiple_of(BLOCK_BYTES) => {
                Step::end(Sense::INVALID_INFORMATION_UNIT, transfer)
            }
            bytes => {
                Step::Receive { bytes, then: Awaited { bytes, transfer, purpose: Purpose::Block(command) } }
            }
        }
    }

    fn receive_all(self, bytes: u32, command: WithData) -> Step {
        Step::receive_all(bytes, self.offered_bytes, Purpose::Block(command))
    }

    /// With any other amount, the initiator has another layout in mind, and the wrong bytes would be written.
    fn receive_exactly(self, bytes: u32, count: Field, command: WithData) -> Step {
        if self.offered_bytes != bytes {
            return Step::end(Sense::invalid_in_cdb(count), Transfer::Out(bytes));
        }
        self.receive_all(bytes, command)
    }
}
