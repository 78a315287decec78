//! A directory whose maps, and perhaps its data file, have a page cache that the test empties.

use quoin_disk::{Dir, FaultyDir, File, Lock, MemDir, OpenMode};
use std::collections::HashSet;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

const PAGE_BYTES: u64 = 4096;

/// Clones are the same directory.
#[derive(Clone)]
pub(crate) struct CachedDir {
    inner: FaultyDir,
    caches_data: bool,
    cache: Arc<Mutex<Cache>>,
}

struct Cache {
    pages: HashSet<(String, u64)>,
    /// The thread that made the directory.
    owner: ThreadId,
    /// The pages for which that thread had to wait.
    waited_for: Vec<(String, u64)>,
    data_pages: HashSet<u64>,
    unannounced_reads: u64,
}

impl CachedDir {
    pub(crate) fn new() -> Self {
        let cache = Cache {
            pages: HashSet::new(),
            owner: thread::current().id(),
            waited_for: Vec::new(),
            data_pages: HashSet::new(),
            unannounced_reads: 0,
        };
        Self {
            inner: super::without_deferring(MemDir::new()),
            caches_data: false,
            cache: Arc::new(Mutex::new(cache)),
        }
    }

    pub(crate) fn with_cached_data() -> Self {
        Self { caches_data: true, ..Self::new() }
    }

    /// How many reads of the data file needed pages that nobody had requested before, and how many bytes are cached.
    pub(crate) fn data_reads(&self) -> (u64, u64) {
        let cache = self.cache.lock().unwrap();
        (cache.unannounced_reads, cache.data_pages.len() as u64 * PAGE_BYTES)
    }

    /// Empties the cache, and forgets who waited.
    pub(crate) fn evict(&self) {
        let mut cache = self.cache.lock().unwrap();
        cache.pages.clear();
        cache.waited_for.clear();
        cache.data_pages.clear();
        cache.unannounced_reads = 0;
    }

    /// The pages that this thread has read from the device since.
    pub(crate) fn waited_for(&self) -> Vec<(String, u64)> {
        self.cache.lock().unwrap().waited_for.clone()
    }
}

impl Dir for CachedDir {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open(name, mode)?;
        let is_cached = self.caches_data && name == "data";
        Ok(if is_cached {
            Arc::new(CachedFile { map: None, inner, cache: self.cache.clone() })
        } else {
            inner
        })
    }

    fn open_map(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open_map(name)?;
        Ok(Arc::new(CachedFile { map: Some(name.into()), inner, cache: self.cache.clone() }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn lock(&self) -> io::Result<Lock> {
        self.inner.lock()
    }
}

struct CachedFile {
    /// Its name, unless it is the data file.
    map: Option<String>,
    inner: Arc<dyn File>,
    cache: Arc<Mutex<Cache>>,
}

fn pages(offset: u64, length: usize) -> Range<u64> {
    offset / PAGE_BYTES..(offset + length as u64).div_ceil(PAGE_BYTES)
}

impl CachedFile {
    fn map_pages(&self, offset: u64, length: usize) -> impl Iterator<Item = (String, u64)> {
        pages(offset, length).map_while(|page| Some((self.map.clone()?, page)))
    }
}

impl File for CachedFile {
    fn is_cached(&self, range: Range<u64>) -> bool {
        let cache = self.cache.lock().unwrap();
        self.map_pages(range.start, (range.end - range.start) as usize)
            .all(|page| cache.pages.contains(&page))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        for page in self.map_pages(offset, buffer.len()) {
            let mut cache = self.cache.lock().unwrap();
            if cache.pages.insert(page.clone()) && thread::current().id() == cache.owner {
                cache.waited_for.push(page);
            }
        }
        if self.map.is_none() && !self.read_cached_at(buffer, offset)? {
            self.cache.lock().unwrap().unannounced_reads += 1;
            self.prefetch(offset..offset + buffer.len() as u64);
        }
        self.inner.read_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        let cache = self.cache.lock().unwrap();
        let is_cached = pages(offset, buffer.len()).all(|page| cache.data_pages.contains(&page));
        Ok(is_cached && self.inner.read_cached_at(buffer, offset)?)
    }

    fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_at(buffer, offset)
    }

    fn prefetch(&self, range: Range<u64>) {
        if self.map.is_some() {
            return;
        }
        let mut cache = self.cache.lock().unwrap();
        assert_ne!(thread::current().id(), cache.owner, "the node's own thread may not wait for the device");
        cache.data_pages.extend(pages(range.start, (range.end - range.start) as usize));
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.cache.lock().unwrap().pages.extend(self.map_pages(offset, data.len()));
        self.inner.write_at(data, offset)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.inner.write_vectored_at(slices, offset)
    }

    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.inner.write_direct_at(slices, offset)
    }

    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.inner.write_durably_at(slices, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.allocate(offset, length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.inner.reserve(length)
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.punch(offset, length)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.inner.set_len(length)
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        self.inner.expect_random_reads()
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.drop_cached(offset, length)
    }
}
