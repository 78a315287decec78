//! A directory whose maps have a page cache that the test empties.

use quoin_disk::{Dir, File, Lock, Map, MemDir, OpenMode};
use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};

const PAGE_BYTES: u64 = 4096;

/// Clones are the same directory.
#[derive(Clone)]
pub(crate) struct CachedDir {
    inner: MemDir,
    cache: Arc<Mutex<Cache>>,
}

struct Cache {
    pages: HashSet<(String, u64)>,
    /// The thread that made the directory.
    owner: ThreadId,
    /// The pages for which that thread had to wait.
    waited_for: Vec<(String, u64)>,
}

impl CachedDir {
    pub(crate) fn new() -> Self {
        let cache = Cache { pages: HashSet::new(), owner: thread::current().id(), waited_for: Vec::new() };
        Self { inner: MemDir::new(), cache: Arc::new(Mutex::new(cache)) }
    }

    /// Empties the cache, and forgets who waited.
    pub(crate) fn evict(&self) {
        let mut cache = self.cache.lock().unwrap();
        cache.pages.clear();
        cache.waited_for.clear();
    }

    /// The pages that this thread has read from the device since.
    pub(crate) fn waited_for(&self) -> Vec<(String, u64)> {
        self.cache.lock().unwrap().waited_for.clone()
    }
}

impl Dir for CachedDir {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        self.inner.open(name, mode)
    }

    fn open_map(&self, name: &str) -> io::Result<Arc<dyn Map>> {
        let inner = self.inner.open_map(name)?;
        Ok(Arc::new(CachedMap { name: name.into(), inner, cache: self.cache.clone() }))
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

struct CachedMap {
    name: String,
    inner: Arc<dyn Map>,
    cache: Arc<Mutex<Cache>>,
}

impl CachedMap {
    fn pages(&self, bytes: Range<u64>) -> impl Iterator<Item = (String, u64)> {
        (bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES)).map(|page| (self.name.clone(), page))
    }
}

impl Map for CachedMap {
    fn load(&self, offset: u64, buffer: &mut [u8]) {
        self.read_in(offset..offset + buffer.len() as u64);
        self.inner.load(offset, buffer);
    }

    fn prefetch(&self, _offset: u64, _length: u64) {}

    fn is_cached(&self, range: Range<u64>) -> bool {
        let cache = self.cache.lock().unwrap();
        self.pages(range).all(|page| cache.pages.contains(&page))
    }

    fn read_in(&self, range: Range<u64>) {
        let mut cache = self.cache.lock().unwrap();
        for page in self.pages(range) {
            if cache.pages.insert(page.clone()) && thread::current().id() == cache.owner {
                cache.waited_for.push(page);
            }
        }
    }

    fn store(&self, offset: u64, data: &[u8]) {
        self.cache.lock().unwrap().pages.extend(self.pages(offset..offset + data.len() as u64));
        self.inner.store(offset, data);
    }

    fn flush(&self) -> io::Result<()> {
        self.inner.flush()
    }

    fn fill_gaps(&self, range: Range<u64>) {
        self.read_in(range);
    }

    fn len(&self) -> u64 {
        self.inner.len()
    }

    fn grow(&self, new_length: u64) -> io::Result<()> {
        self.inner.grow(new_length)
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.allocate(offset, length)
    }
}
