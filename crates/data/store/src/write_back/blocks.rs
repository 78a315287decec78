//! Holds applied blocks in memory until a checkpoint writes them to the data file.
//!
//! The page cache could hold them, too. But then every sync of the data file would write all of them at once, while
//! clients wait, and a checkpoint could not leave out those that are applied after it has begun.

use crate::format::BLOCK;
use bytes::Bytes;
use quoin_disk::File;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A block's offset in the data file, and its content.
pub(super) type Block = (u64, Bytes);

/// The neighbours among blocks that are in order. One request writes each run.
pub(super) fn runs(blocks: &[Block]) -> impl Iterator<Item = &[Block]> {
    blocks.chunk_by(|a, b| a.0 + BLOCK_BYTES == b.0)
}

/// The data file as it is with all applied records. Any thread may use it.
pub(crate) struct Blocks {
    file: Arc<dyn File>,
    buffered: Mutex<Buffered>,
}

#[derive(Default)]
struct Buffered {
    /// What the checkpoint in flight has yet to write.
    writing: BTreeMap<u64, Bytes>,
    /// What the next one will write.
    newer: BTreeMap<u64, Bytes>,
    /// In how many slots these are.
    newer_slots: usize,
}

impl Blocks {
    pub(crate) fn new(file: Arc<dyn File>) -> Self {
        Self { file, buffered: Mutex::default() }
    }

    /// The file itself, without the blocks in memory.
    pub(crate) fn file(&self) -> &dyn File {
        &*self.file
    }

    /// Takes whole blocks of a durable record (E1). They are copied, so that they do not keep a larger buffer alive.
    pub(crate) fn put(&self, offset: u64, data: &[u8]) {
        for (offset, block) in (offset..).step_by(BLOCK).zip(data.chunks(BLOCK)) {
            self.keep(offset, &Bytes::copy_from_slice(block));
        }
    }

    /// The same without a copy.
    pub(crate) fn keep(&self, offset: u64, data: &Bytes) {
        let slot = offset - offset % EXTENT_BYTES;
        assert!(offset.is_multiple_of(BLOCK_BYTES) && data.len().is_multiple_of(BLOCK), "a part of a block");
        assert!(offset + data.len() as u64 <= slot + EXTENT_BYTES, "the blocks at {offset} leave their slot");
        let buffered = &mut *self.buffered();
        buffered.newer_slots += usize::from(buffered.newer.range(slot..slot + EXTENT_BYTES).next().is_none());
        for start in (0..data.len()).step_by(BLOCK) {
            buffered.newer.insert(offset + start as u64, data.slice(start..start + BLOCK));
        }
    }

    /// The file itself, for a read that a queue makes.
    pub(crate) fn file_to_read(&self) -> Arc<dyn File> {
        self.file.clone()
    }

    /// As [`File::read_at`], for whole blocks.
    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read(buffer, offset, |part, offset| self.file.read_at(part, offset).map(|()| true)).map(drop)
    }

    /// As [`File::read_direct_at`], for whole blocks.
    pub(crate) fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let from_file = |part: &mut [u8], offset| self.file.read_direct_at(part, offset).map(|()| true);
        self.read(buffer, offset, from_file).map(drop)
    }

    /// Whether the file has the present version of every block of the range.
    pub(crate) fn is_in_file(&self, offset: u64, length: u64) -> bool {
        self.find(offset, length).is_empty()
    }

    /// As [`File::read_cached_at`], for whole blocks.
    pub(crate) fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        self.read(buffer, offset, |part, offset| self.file.read_cached_at(part, offset))
    }

    /// Looks in memory first: a block leaves it only when the file has it.
    fn read(
        &self,
        buffer: &mut [u8],
        offset: u64,
        from_file: impl Fn(&mut [u8], u64) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let mut done = 0;
        for (at, block) in self.find(offset, buffer.len() as u64) {
            let start = (at - offset) as usize;
            if done < start && !from_file(&mut buffer[done..start], offset + done as u64)? {
                return Ok(false);
            }
            done = start + BLOCK;
            buffer[start..done].copy_from_slice(&block);
        }
        Ok(done == buffer.len() || from_file(&mut buffer[done..], offset + done as u64)?)
    }

    /// The newest version of each block of the range that is in memory.
    fn find(&self, offset: u64, length: u64) -> BTreeMap<u64, Bytes> {
        let (buffered, mut found) = (self.buffered(), BTreeMap::new());
        for blocks in [&buffered.writing, &buffered.newer] {
            found.extend(blocks.range(offset..offset + length).map(|(at, block)| (*at, block.clone())));
        }
        found
    }

    /// How many slots the next checkpoint has to write to, and how many bytes.
    pub(super) fn waiting(&self) -> (usize, u64) {
        let buffered = self.buffered();
        (buffered.newer_slots, buffered.newer.len() as u64 * BLOCK_BYTES)
    }

    /// Gives all blocks to a checkpoint, and returns in how many slots they are.
    pub(super) fn begin_writing(&self) -> usize {
        let buffered = &mut *self.buffered();
        buffered.writing.append(&mut buffered.newer);
        std::mem::take(&mut buffered.newer_slots)
    }

    /// The checkpoint's blocks from an offset on, by slot and in order: those of this many slots, or about this many bytes.
    pub(super) fn next_to_write(&self, from: u64, slots_max: usize, bytes_max: u64) -> Vec<Vec<Block>> {
        let mut slots: Vec<Vec<Block>> = Vec::new();
        for (count, (offset, block)) in self.buffered().writing.range(from..).enumerate() {
            let is_full = slots.len() == slots_max || count as u64 * BLOCK_BYTES >= bytes_max;
            match slots.last_mut() {
                Some(slot) if slot[0].0 / EXTENT_BYTES == offset / EXTENT_BYTES => {
                    slot.push((*offset, block.clone()));
                }
                _ if is_full => break,
                _ => slots.push(vec![(*offset, block.clone())]),
            }
        }
        slots
    }

    /// The file has the checkpoint's blocks before this offset.
    pub(super) fn written_before(&self, offset: u64) {
        let mut buffered = self.buffered();
        buffered.writing = buffered.writing.split_off(&offset);
    }

    fn buffered(&self) -> MutexGuard<'_, Buffered> {
        self.buffered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
