//! Puts the cache of a directory's [maps](crate::Dir::open_map) in front of any file.

use crate::File;
use crate::block_cache::{BLOCK_BYTES, BlockCache, Key, parts};
use crate::memory::concatenated;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// Recently read blocks of some files that get many tiny reads.
pub struct MapCache {
    blocks: BlockCache,
    opened: AtomicU64,
}

impl MapCache {
    /// A cache for so many blocks of 4 KiB.
    ///
    /// # Panics
    /// The number is not a power of two above 1.
    pub fn new(blocks: usize) -> Arc<Self> {
        Arc::new(Self { blocks: BlockCache::new(blocks), opened: 0.into() })
    }

    /// The same file, with small reads going through the cache. Nobody else may write to it meanwhile.
    pub fn wrap(self: &Arc<Self>, file: impl File + 'static) -> Arc<dyn File> {
        let id = self.opened.fetch_add(1, SeqCst);
        Arc::new(CachedMap { file, cache: self.clone(), id, cached_end: 0.into() })
    }
}

struct CachedMap<F> {
    file: F,
    cache: Arc<MapCache>,
    /// Its number in the cache.
    id: u64,
    /// The cache has none of its bytes from here on.
    cached_end: AtomicU64,
}

impl<F> CachedMap<F> {
    /// Fills the buffer, and returns `false` if `fetch` does. Scans bypass the cache, so that they do not empty it.
    fn read(
        &self,
        buffer: &mut [u8],
        offset: u64,
        fetch: impl Fn(&mut [u8], u64) -> io::Result<bool>,
    ) -> io::Result<bool> {
        if buffer.len() > BLOCK_BYTES {
            return fetch(buffer, offset);
        }
        for (block, within, part) in parts(offset, buffer.len()) {
            let key = Key { file: self.id, block };
            let part = &mut buffer[part];
            let Err(missed_at) = self.cache.blocks.get(key, within, part) else { continue };
            let mut content = Box::new([0; BLOCK_BYTES]);
            if !fetch(&mut *content, block * BLOCK_BYTES as u64)? {
                return Ok(false);
            }
            part.copy_from_slice(&content[within..][..part.len()]);
            self.cached_end.fetch_max((block + 1) * BLOCK_BYTES as u64, SeqCst);
            self.cache.blocks.insert(key, content, missed_at);
        }
        Ok(true)
    }

    /// Passes on the result of a call after which these bytes must be read from the file again.
    fn changed(&self, bytes: Range<u64>, result: io::Result<()>) -> io::Result<()> {
        self.cache.blocks.forget(self.id, bytes);
        result
    }
}

impl<F> Drop for CachedMap<F> {
    fn drop(&mut self) {
        self.cache.blocks.forget(self.id, 0..*self.cached_end.get_mut());
    }
}

impl<F: File> File for CachedMap<F> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read(buffer, offset, |buffer, offset| self.file.read_at(buffer, offset).map(|()| true)).map(drop)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        self.read(buffer, offset, |buffer, offset| self.file.read_cached_at(buffer, offset))
    }

    /// A small range is brought into the cache, so that reading it needs no second system call.
    fn is_cached(&self, range: Range<u64>) -> bool {
        let length = (range.end - range.start) as usize;
        if length > BLOCK_BYTES {
            return self.file.is_cached(range);
        }
        let has = |block| self.read_cached_at(&mut [0], block * BLOCK_BYTES as u64).unwrap_or(false);
        parts(range.start, length).all(|(block, ..)| has(block)) || !self.knows_cache()
    }

    fn knows_cache(&self) -> bool {
        self.file.knows_cache()
    }

    fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_direct_at(buffer, offset)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.file.prefetch(range);
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let bytes = offset..offset + data.len() as u64;
        self.file.write_at(data, offset).inspect_err(|_| self.cache.blocks.forget(self.id, bytes))?;
        for (block, within, part) in parts(offset, data.len()) {
            self.cache.blocks.update(Key { file: self.id, block }, within, &data[part]);
        }
        Ok(())
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_at(&concatenated(slices), offset)
    }

    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_vectored_at(slices, offset)
    }

    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_vectored_at(slices, offset).and_then(|()| self.sync())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.file.write_out(range)
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.file.allocate(offset, length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.file.reserve(length)
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.changed(offset..offset + length, self.file.punch(offset, length))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.file.next_data(offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.changed(length..self.len()?, self.file.set_len(length))
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        self.file.expect_random_reads()
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        self.changed(offset..offset + length, self.file.drop_cached(offset, length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::OsFile;

    #[test]
    fn a_closed_map_leaves_nothing_in_the_cache() {
        let cache = MapCache::new(8);
        let map = cache.wrap(OsFile::new(tempfile::tempfile().unwrap(), Arc::default()));
        map.set_len(3 * 4096).unwrap();
        map.read_at(&mut [0], 2 * 4096).unwrap();
        let key = Key { file: 0, block: 2 };
        assert!(cache.blocks.get(key, 0, &mut []).is_ok());
        drop(map);
        assert!(cache.blocks.get(key, 0, &mut []).is_err());
    }
}
