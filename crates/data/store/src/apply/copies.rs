//! Hands the blocks of records to write-back: those that they bring, and those that they have copied from other slots.

use crate::device::read_again;
use crate::format::BLOCK;
use crate::format::record::{Copy, ExtentChange, Record};
use crate::space::slots::Slot;
use crate::write_back::Blocks;
use quoin_disk::Dir;
use quoin_types::block::runs_of;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::io;
use std::ops::Range;

/// Writes of up to this size arrive in memory of their own, so write-back can keep that. Larger ones and pulled extents
/// would hold on to a whole buffer of their connection.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// Puts the blocks in the order of the records, because a copy may read or replace what an earlier one has brought.
/// Returns the number of bytes.
pub(super) fn put_blocks(dir: &dyn Dir, data: &Blocks, records: &[Record]) -> io::Result<u64> {
    let copies = needed_copies(records);
    let mut buffer = vec![0; if copies.is_empty() { 0 } else { EXTENT_BYTES as usize }];
    for (_, copy) in &copies {
        // The device works on all of them while this thread waits for the first.
        let (start, span) = (copy.from.byte_offset(), span_of(copy.mask));
        data.file().prefetch(start + span.start as u64..start + span.end as u64);
    }
    let (mut copies, mut bytes) = (copies.into_iter().peekable(), 0);
    for (index, record) in records.iter().enumerate() {
        while let Some((_, copy)) = copies.next_if(|(of, _)| *of == index) {
            copy_blocks(dir, data, copy, &mut buffer)?;
            bytes += u64::from(copy.mask.count_ones()) * BLOCK_BYTES;
        }
        let is_small_write = record.position.is_some() && record.body.data_bytes() <= KEPT_BYTES_MAX;
        for run in record.body.runs() {
            if is_small_write {
                data.keep(run.byte_offset(), &run.data);
            } else {
                data.put(run.byte_offset(), &run.data);
            }
            bytes += run.data.len() as u64;
        }
    }
    Ok(bytes)
}

/// The copies, each with the index of its record, without the blocks that later records bring anyway.
fn needed_copies(records: &[Record]) -> Vec<(usize, Copy)> {
    let copies_of = |index: usize| records[index].body.changes().iter().filter_map(ExtentChange::copy);
    let mut brought: HashMap<Slot, u16> =
        (0..records.len()).flat_map(copies_of).map(|copy| (copy.to, 0)).collect();
    if brought.is_empty() {
        return Vec::new();
    }
    let mut needed = Vec::new();
    for (index, record) in records.iter().enumerate().rev() {
        for run in record.body.runs() {
            brought.entry(run.slot).and_modify(|mask| *mask |= run.mask());
        }
        let rest = copies_of(index).map(|copy| Copy { mask: copy.mask & !brought[&copy.to], ..copy });
        needed.extend(rest.filter(|copy| copy.mask != 0).map(|copy| (index, copy)));
    }
    needed.reverse();
    needed
}

/// The bytes of a slot from the first of these blocks to the last.
fn span_of(mask: u16) -> Range<usize> {
    bytes_of(mask.trailing_zeros()..mask.ilog2() + 1)
}

fn bytes_of(blocks: Range<u32>) -> Range<usize> {
    blocks.start as usize * BLOCK..blocks.end as usize * BLOCK
}

/// Reads the blocks in one piece, with those between them. A new slot gets these, too, so that one request writes all.
/// `buffer` is as large as a slot.
fn copy_blocks(dir: &dyn Dir, data: &Blocks, copy: Copy, buffer: &mut [u8]) -> io::Result<()> {
    let Copy { from, to, mask, is_to_new_slot, .. } = copy;
    let span = span_of(mask);
    let is_read = data.read_at(&mut buffer[span.clone()], from.byte_offset() + span.start as u64).is_ok();
    if !is_read {
        for bytes in runs_of(mask).map(bytes_of) {
            read_one_by_one(dir, data, from.byte_offset() + bytes.start as u64, &mut buffer[bytes])?;
        }
    }
    keep_intact_targets(data, &copy, buffer);
    let put = |bytes: Range<usize>| data.put(to.byte_offset() + bytes.start as u64, &buffer[bytes]);
    if is_read && is_to_new_slot {
        put(span);
    } else {
        runs_of(mask).map(bytes_of).for_each(put);
    }
    Ok(())
}

/// Replaces wrong blocks in `buffer` by those of the target, where these are right. Replay may repeat a copy whose source
/// has rotted since, or was freed by a checkpoint that has.
fn keep_intact_targets(data: &Blocks, copy: &Copy, buffer: &mut [u8]) {
    for index in runs_of(copy.mask).flatten() {
        let is_right = |block: &[u8]| crc32fast::hash(block) == copy.checksums[index as usize];
        let source = &mut buffer[bytes_of(index..index + 1)];
        if is_right(source) {
            continue;
        }
        let mut target = [0; BLOCK];
        let offset = copy.to.byte_offset() + u64::from(index) * BLOCK_BYTES;
        if data.read_at(&mut target, offset).is_ok() && is_right(&target) {
            source.copy_from_slice(&target);
        }
    }
}

/// Reads the blocks one by one, so that a bad sector affects only its own block. That becomes zeros, which do not match
/// its checksum, so it is as damaged as before. Fails if the whole device does, because the source may be intact.
fn read_one_by_one(dir: &dyn Dir, data: &Blocks, start: u64, buffer: &mut [u8]) -> io::Result<()> {
    for (offset, block) in (start..).step_by(BLOCK).zip(buffer.chunks_mut(BLOCK)) {
        if data.read_at(block, offset).is_err() && !read_again(dir, data.file(), block, offset)? {
            tracing::error!(offset, "a block that is shared with a snapshot has a bad sector");
            block.fill(0);
        }
    }
    Ok(())
}
