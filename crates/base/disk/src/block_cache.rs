//! Recently read blocks of a directory's maps, so that most lookups need no system call.
//!
//! Each block has one place where it can be, and replaces whatever is there. That needs no bookkeeping, and a miss is
//! cheap, because the page cache usually has the block. Nothing here is newer than the files.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) const BLOCK_BYTES: usize = 4096;

pub(crate) type Block = [u8; BLOCK_BYTES];

/// A block of an open file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) file: u64,
    pub(crate) block: u64,
}

/// Tells whether a block may have changed since it was missed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Changes(u64);

#[derive(Default)]
struct Place {
    content: Option<(Key, Box<Block>)>,
    changes: Changes,
}

pub(crate) struct BlockCache {
    places: Box<[Mutex<Place>]>,
}

impl BlockCache {
    pub(crate) fn new(places: usize) -> Self {
        assert!(places >= 2 && places.is_power_of_two());
        Self { places: (0..places).map(|_| Mutex::default()).collect() }
    }

    /// Copies a part of a block out. After a miss, read the block from its file and [`insert`](Self::insert) it.
    pub(crate) fn get(&self, key: Key, within: usize, buffer: &mut [u8]) -> Result<(), Changes> {
        let place = self.place(key);
        let (_, block) = place.content.as_ref().filter(|(found, _)| *found == key).ok_or(place.changes)?;
        buffer.copy_from_slice(&block[within..][..buffer.len()]);
        Ok(())
    }

    /// Keeps a block, unless another thread may have written to it while it was read.
    pub(crate) fn insert(&self, key: Key, block: Box<Block>, missed_at: Changes) {
        let mut place = self.place(key);
        if place.changes == missed_at {
            place.content = Some((key, block));
        }
    }

    /// Repeats a write that the file already has.
    pub(crate) fn update(&self, key: Key, within: usize, data: &[u8]) {
        let mut place = self.place(key);
        place.changes.0 += 1;
        if let Some((_, block)) = place.content.as_mut().filter(|(found, _)| *found == key) {
            block[within..][..data.len()].copy_from_slice(data);
        }
    }

    /// Removes the blocks that these bytes of a file touch.
    pub(crate) fn forget(&self, file: u64, bytes: Range<u64>) {
        let blocks = bytes.start / BLOCK_BYTES as u64..bytes.end.div_ceil(BLOCK_BYTES as u64);
        for block in blocks.clone().take(self.places.len()) {
            let mut place = self.place(Key { file, block });
            place.changes.0 += 1;
            place.content.take_if(|(found, _)| found.file == file && blocks.contains(&found.block));
        }
    }

    /// The blocks of one file follow each other, and the golden ratio spreads the beginnings of the files evenly.
    fn place(&self, key: Key) -> MutexGuard<'_, Place> {
        let first = key.file.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - self.places.len().ilog2());
        self.places[(first + key.block) as usize & (self.places.len() - 1)]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The blocks that `length` bytes at `offset` touch: each with the offset in it, and its part of those bytes.
pub(crate) fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let position = offset + done as u64;
        let within = (position % BLOCK_BYTES as u64) as usize;
        let part = done..length.min(done + BLOCK_BYTES - within);
        done = part.end;
        (!part.is_empty()).then_some((position / BLOCK_BYTES as u64, within, part))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_was_written_during_its_read_is_not_kept() {
        let cache = BlockCache::new(8);
        let key = Key { file: 1, block: 7 };
        let missed_at = cache.get(key, 0, &mut []).unwrap_err();
        cache.update(key, 0, &[2]);
        cache.insert(key, Box::new([1; BLOCK_BYTES]), missed_at);
        let missed_at = cache.get(key, 0, &mut []).unwrap_err();
        cache.insert(key, Box::new([2; BLOCK_BYTES]), missed_at);
        assert!(cache.get(key, 0, &mut []).is_ok());
        assert!(cache.get(Key { block: 7 + 8, ..key }, 0, &mut []).is_err());
    }
}
