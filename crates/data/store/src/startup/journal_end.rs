//! Finds the end of the journal (E4): the last record that is whole, like all before it. That includes its data outside
//! of the journal.
//!
//! A block that a record placed in a slot must match the record's checksum. The exception is a block that a later
//! record, itself before the end, writes again: that record may have been applied, perhaps in part, and will be applied
//! again. Records that a batch reports as durable are not checked, because a sync has covered their data, and every
//! read verifies it. Neither are those that the summary marks as applied: a checkpoint that has since rotted may have
//! freed their slots.

use crate::device::read_around_bad_sectors;
use crate::format::checkpoint::Checkpoint;
use crate::format::entry::{Cell, Entry};
use crate::format::record::Record;
use crate::format::starts::Starts;
use crate::format::{BLOCK, Salt};
use crate::journal::reader::Reader;
use crate::journal::ring::Ring;
use crate::space::slots::Slot;
use crate::startup::open::read_checkpoint;
use crate::{Error, Lsn};
use quoin_disk::{Dir, File};
use quoin_types::EXTENT_BYTES;
use std::collections::VecDeque;
use std::io::ErrorKind;

/// What the records write to slots, as far as the end may depend on it.
#[derive(Default)]
struct Tail {
    placed: VecDeque<Placed>,
    /// Blocks that records bring to slots through the journal, or have copied there.
    journaled: VecDeque<(Lsn, Slot, u16)>,
}

/// Blocks that a record placed in a slot, and their checksums.
struct Placed {
    lsn: Lsn,
    slot: Slot,
    mask: u16,
    checksums: [u32; 16],
}

/// The journal cannot end at `from` or later, unless it ends at `until` or later.
struct Gap {
    from: Lsn,
    until: Option<Lsn>,
}

/// Whether the journal is certain to have no records, but the block in which the first would begin cannot be read.
pub(crate) fn is_empty_before_bad_sector(
    dir: &dyn Dir,
    salt: Salt,
    starts: &Starts,
    checkpoint: &Checkpoint,
    ring: &Ring,
) -> Result<bool, Error> {
    // If the newer record of starts is lost, the older one may be of an earlier stop.
    let has_stopped = starts.clean && starts.count == checkpoint.incarnation && ring.bytes() > 0;
    Ok(has_stopped
        && ring.is_bad(dir, checkpoint.position).map_err(Error::io("reading the journal"))?
        // Likewise, this is the checkpoint of that stop only if the other one is not lost.
        && read_checkpoint(dir, checkpoint.number + 1, salt)?.is_some())
}

/// Returns the last record that counts. Fails if a durable one is lost.
pub(crate) fn find_end(
    mut reader: Reader,
    applied: Lsn,
    dir: &dyn Dir,
    data: &dyn File,
) -> Result<Lsn, Error> {
    let mut tail = Tail::default();
    while let Some((records, whole)) = reader.next_batch()? {
        records.iter().for_each(|record| tail.add(record));
        tail.forget(reader.durable);
        if !whole {
            break;
        }
    }
    let last = reader.end();
    reader.scan_rest(dir)?;
    reader.check_checkpoint()?;
    tail.forget(reader.durable.max(applied));
    let end = latest_outside(&tail.gaps(dir, data)?, last);
    if end < last {
        quoin_types::mark!("recovery.torn_placed_data");
    }
    if reader.durable > end {
        quoin_types::mark!("recovery.durable_records_lost");
        return Err(Error::DurableLost { end, durable: reader.durable });
    }
    Ok(end)
}

fn latest_outside(gaps: &[Gap], last: Lsn) -> Lsn {
    let mut end = last;
    while let Some(gap) = gaps.iter().find(|gap| gap.from <= end && gap.until.is_none_or(|until| end < until))
    {
        end = Lsn(gap.from.0 - 1);
    }
    end
}

impl Tail {
    fn add(&mut self, record: &Record) {
        let lsn = record.lsn;
        for change in record.body.changes() {
            let Cell::Entry(Entry { slot: Some(slot), checksums, .. }) = change.cell else { continue };
            if change.written_mask() != 0 {
                self.journaled.push_back((lsn, slot, change.written_mask()));
            }
            if change.placed_mask != 0 {
                self.placed.push_back(Placed { lsn, slot, mask: change.placed_mask, checksums });
            }
        }
    }

    /// Forgets the records up to here, which are durable.
    fn forget(&mut self, durable: Lsn) {
        while self.placed.pop_front_if(|placed| placed.lsn <= durable).is_some() {}
        while self.journaled.pop_front_if(|(lsn, ..)| *lsn <= durable).is_some() {}
    }

    fn gaps(&self, dir: &dyn Dir, data: &dyn File) -> Result<Vec<Gap>, Error> {
        let mut gaps = Vec::new();
        for placed in &self.placed {
            let wrong = placed.wrong_blocks(dir, data)?;
            for block in (0..16).filter(|block| wrong >> block & 1 == 1) {
                let brings = |(lsn, slot, mask): &&(Lsn, Slot, u16)| {
                    *lsn > placed.lsn && *slot == placed.slot && mask >> block & 1 == 1
                };
                let until = self.journaled.iter().find(brings).map(|(lsn, ..)| *lsn);
                gaps.push(Gap { from: placed.lsn, until });
            }
        }
        Ok(gaps)
    }
}

impl Placed {
    /// The blocks whose content on the device does not match the record.
    fn wrong_blocks(&self, dir: &dyn Dir, data: &dyn File) -> Result<u16, Error> {
        let start = self.slot.byte_offset();
        data.drop_cached(start, EXTENT_BYTES).map_err(Error::io("reading data"))?;
        let mut wrong = 0;
        let mut buffer = [0; BLOCK];
        for block in (0..16).filter(|block| self.mask >> block & 1 == 1) {
            let right = match read_around_bad_sectors(dir, data, &mut buffer, start + (block * BLOCK) as u64)
            {
                // A bad sector is left to repair, because the record and later ones may have been flushed.
                Ok(bad) => !bad.is_empty() || crc32fast::hash(&buffer) == self.checksums[block],
                // The file's length was not durable.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => false,
                Err(error) => return Err(Error::io("reading data")(error)),
            };
            wrong |= u16::from(!right) << block;
        }
        Ok(wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_lies_in_no_gap() {
        let gap = |from, until: Option<u64>| Gap { from: Lsn(from), until: until.map(Lsn) };
        for (gaps, expected) in [
            (vec![], 9),
            (vec![gap(5, None)], 4),
            (vec![gap(5, Some(7))], 9),
            (vec![gap(5, Some(7)), gap(7, None)], 4),
            (vec![gap(7, None), gap(2, Some(5)), gap(4, Some(9))], 1),
            (vec![gap(9, None), gap(3, Some(9))], 2),
        ] {
            assert_eq!(latest_outside(&gaps, Lsn(9)), Lsn(expected));
        }
    }
}
