//! Real files.

use crate::direct::Direct;
use crate::lock::{Lock, lock_file};
use crate::map_file::MapFile;
use crate::resident::{Resident, is_missing};
use crate::write_out::{start_write_out, write_out};
use crate::{Dir, File, Map, OpenMode};
use memmap2::{Advice, MmapOptions, MmapRaw};
use quoin_os::clock;
use quoin_os::landing::Landing;
use rustix::fs::{Advice as FileAdvice, FallocateFlags, fadvise, fallocate};
use rustix::io::{Errno, ReadWriteFlags, preadv2, pwritev};
use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

/// The most slices that one `pwritev` takes (Linux `UIO_MAXIOV`).
pub(crate) const SLICES_MAX: usize = 1024;

/// The page size for which the map's locks are made, and the number of locks.
const PAGE_BYTES: u64 = 4096;
const PAGE_LOCKS: usize = 16;

/// A directory of a real filesystem.
pub struct OsDir {
    path: PathBuf,
    landing: Arc<Landing>,
    /// How many more maps may keep their file open.
    map_files_left: Arc<AtomicUsize>,
}

impl OsDir {
    /// Opens the directory at `path`, which must exist.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        if !fs::metadata(&path)?.is_dir() {
            return Err(io::Error::new(
                io::ErrorKind::NotADirectory,
                format!("{} is not a directory", path.display()),
            ));
        }
        Ok(Self { path, landing: Arc::default(), map_files_left: Arc::new(usize::MAX.into()) })
    }

    /// Lets only so many maps keep their file open. The others open it for each use, which is slower.
    #[must_use]
    pub fn with_map_files_max(self, files: usize) -> Self {
        Self { map_files_left: Arc::new(files.into()), ..self }
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn open_file(&self, name: &str, mode: OpenMode) -> io::Result<fs::File> {
        let mut options = fs::File::options();
        options.read(true).write(true);
        match mode {
            OpenMode::Existing => {}
            OpenMode::CreateNew => {
                options.create_new(true);
            }
            OpenMode::OpenOrCreate => {
                options.create(true).truncate(false);
            }
        }
        options.open(self.path.join(name))
    }
}

impl Dir for OsDir {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = self.open_file(name, mode)?;
        Ok(Arc::new(OsFile {
            file,
            knows_cache: true.into(),
            direct: OnceLock::new(),
            landing: self.landing.clone(),
        }))
    }

    fn open_map(&self, name: &str) -> io::Result<Arc<dyn Map>> {
        let file = self.open_file(name, OpenMode::OpenOrCreate)?;
        let map = OsMap::map(&file, file.metadata()?.len())?;
        Ok(Arc::new(OsMap {
            file: MapFile::new(file, self.path.join(name), &self.map_files_left),
            map: RwLock::new(map),
            pages: std::array::from_fn(|_| RwLock::new(())),
            resident: Mutex::default(),
        }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn sync(&self) -> io::Result<()> {
        fs::File::open(&self.path)?.sync_all()
    }

    fn lock(&self) -> io::Result<Lock> {
        Ok(Lock::new(lock_file(&self.path.join("lock"))?))
    }
}

struct OsFile {
    file: fs::File,
    knows_cache: AtomicBool,
    /// The same file, opened again for the first direct read or write; `None` if the filesystem does not support them.
    direct: OnceLock<Option<Direct>>,
    /// Aligned memory for direct writes.
    landing: Arc<Landing>,
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        let mut done = 0;
        while done < buffer.len() {
            let slice = &mut [IoSliceMut::new(&mut buffer[done..])];
            match preadv2(&self.file, slice, offset + done as u64, ReadWriteFlags::NOWAIT) {
                // The end of the file or, on Linux 5.9 and 5.10, pages that are not in the cache.
                Ok(0) => return Ok(false),
                Ok(read) => done += read,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return Ok(false),
                // The filesystem does not support RWF_NOWAIT. The caller then reads on another thread, which always works.
                Err(Errno::OPNOTSUPP) => {
                    self.knows_cache.store(false, Ordering::Relaxed);
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    fn knows_cache(&self) -> bool {
        self.knows_cache.load(Ordering::Relaxed)
    }

    fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.direct().map_or(Ok(false), |direct| direct.read(buffer, offset))? {
            self.read_at(buffer, offset)?;
        }
        Ok(())
    }

    fn prefetch(&self, range: Range<u64>) {
        /// The kernel shortens longer advice to the device's readahead, and this is its default.
        const PIECE_BYTES: u64 = 128 << 10;
        for start in range.clone().step_by(PIECE_BYTES as usize) {
            let length = NonZeroU64::new(PIECE_BYTES.min(range.end - start));
            // If the kernel refuses the advice, that only costs time.
            let _ = fadvise(&self.file, start, length, FileAdvice::WillNeed);
        }
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(data, offset)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut position = offset;
        for group in slices.chunks(SLICES_MAX) {
            position = self.write_group(group, position)?;
        }
        Ok(())
    }

    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if !self.write_around_cache(slices, offset, ReadWriteFlags::empty())? {
            self.write_vectored_at(slices, offset)?;
        }
        Ok(())
    }

    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if !self.write_around_cache(slices, offset, ReadWriteFlags::DSYNC)? {
            self.write_vectored_at(slices, offset)?;
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        write_out(&self.file, range)
    }

    fn start_write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        start_write_out(&self.file, range)
    }

    #[expect(clippy::disallowed_methods, reason = "the pause is the purpose")]
    fn rest(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        allocate(&self.file, offset, length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        if_supported(retry(|| fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, length)))
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if_supported(retry(|| fallocate(&self.file, flags, offset, length)))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        Ok(fadvise(&self.file, 0, None, FileAdvice::Random)?)
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        Ok(fadvise(&self.file, offset, NonZeroU64::new(length), FileAdvice::DontNeed)?)
    }
}

impl OsFile {
    /// Writes around the page cache. `false`, perhaps with a part written, if the data must go through it.
    fn write_around_cache(
        &self,
        slices: &[IoSlice<'_>],
        offset: u64,
        flags: ReadWriteFlags,
    ) -> io::Result<bool> {
        self.direct().map_or(Ok(false), |direct| direct.write(slices, offset, flags))
    }

    fn direct(&self) -> Option<&Direct> {
        self.direct.get_or_init(|| Direct::reopen(&self.file, self.landing.clone())).as_ref()
    }

    /// Writes at most [`SLICES_MAX`] slices and returns the position after them.
    fn write_group(&self, group: &[IoSlice<'_>], mut position: u64) -> io::Result<u64> {
        let total: u64 = group.iter().map(|slice| slice.len() as u64).sum();
        let mut written = retry(|| pwritev(&self.file, group, position))?;
        if written as u64 == total {
            return Ok(position + total);
        }
        // After a short write (a signal, a full device), write the rest slice by slice.
        for slice in group {
            let done = written.min(slice.len());
            written -= done;
            self.file.write_all_at(&slice[done..], position + done as u64)?;
            position += slice.len() as u64;
        }
        Ok(position)
    }
}

pub(crate) fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    loop {
        match call() {
            Err(Errno::INTR) => {}
            other => return other,
        }
    }
}

/// The result of something that the filesystem need not support.
fn if_supported(result: rustix::io::Result<()>) -> io::Result<()> {
    match result {
        Err(Errno::OPNOTSUPP) => Ok(()),
        result => Ok(result?),
    }
}

fn allocate(file: &fs::File, offset: u64, length: u64) -> io::Result<()> {
    if length == 0 {
        return Ok(());
    }
    Ok(retry(|| fallocate(file, FallocateFlags::empty(), offset, length))?)
}

struct OsMap {
    file: MapFile,
    /// `None` while the file is empty. `grow` replaces the whole map, so a flush need not hold the lock.
    map: RwLock<Option<Arc<MmapRaw>>>,
    /// The pages share these locks: page n uses lock n modulo [`PAGE_LOCKS`]. So a store that waits for its page blocks
    /// only a few loads. Taken in ascending order.
    pages: [RwLock<()>; PAGE_LOCKS],
    resident: Mutex<Resident>,
}

impl OsMap {
    fn map(file: &fs::File, length: u64) -> io::Result<Option<Arc<MmapRaw>>> {
        if length == 0 {
            return Ok(None);
        }
        let length = usize::try_from(length).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
        let map = MmapOptions::new().len(length).map_raw(file)?;
        // Otherwise the first access to a page also reads its neighbours: megabytes of a sparse file that nobody needs.
        // If the kernel refuses the advice, that only costs time.
        let _ = map.advise(Advice::Random);
        Ok(Some(Arc::new(map)))
    }

    fn read_guard(&self) -> RwLockReadGuard<'_, Option<Arc<MmapRaw>>> {
        self.map.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// If the kernel refuses the advice, that only costs time.
    fn advise(&self, advice: Advice, offset: u64, length: u64) {
        // The kernel may wait for the device, so this must not hold the lock.
        let map = self.read_guard().clone();
        if let (Some(map), Ok(offset), Ok(length)) = (map, usize::try_from(offset), usize::try_from(length)) {
            let _ = map.advise_range(advice, offset, length);
        }
    }
}

/// Whether the range has a page that uses this lock.
fn needs_lock(lock: usize, offset: u64, length: usize) -> bool {
    let (first, last) = (offset / PAGE_BYTES, (offset + length.max(1) as u64 - 1) / PAGE_BYTES);
    let locks = PAGE_LOCKS as u64;
    (lock as u64 + locks - first % locks) % locks <= last - first
}

/// A pointer to `length` bytes at `offset`. Panics unless they lie within the map.
fn range_start(map: Option<&Arc<MmapRaw>>, offset: u64, length: usize) -> *mut u8 {
    if length == 0 {
        return std::ptr::NonNull::dangling().as_ptr();
    }
    let map = map.expect("an access to an empty map");
    let offset = usize::try_from(offset).expect("an offset within the address space");
    assert!(
        offset.checked_add(length).is_some_and(|end| end <= map.len()),
        "an access past the end of a map"
    );
    // SAFETY: offset < map.len(), so the pointer stays within the one mapping it was derived from.
    unsafe { map.as_mut_ptr().add(offset) }
}

impl Map for OsMap {
    fn load(&self, offset: u64, buffer: &mut [u8]) {
        let map = self.read_guard();
        let from = range_start(map.as_ref(), offset, buffer.len());
        let _held: [_; PAGE_LOCKS] = std::array::from_fn(|lock| {
            let lock = needs_lock(lock, offset, buffer.len()).then(|| self.pages[lock].read());
            lock.map(|guard| guard.unwrap_or_else(PoisonError::into_inner))
        });
        // SAFETY: `from` is valid for reads of `buffer.len()` bytes (range_start), and `buffer` is ordinary memory that
        // cannot overlap it. No store to its pages runs at the same time, because stores hold their locks for writing.
        // Nobody else changes the file: the directory is locked to this process, and the file has only this map.
        unsafe { std::ptr::copy_nonoverlapping(from, buffer.as_mut_ptr(), buffer.len()) };
    }

    fn prefetch(&self, offset: u64, length: u64) {
        self.advise(Advice::WillNeed, offset, length);
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        let range = range.start..range.end.min(self.len());
        let ask = || !self.file.with(|file| Ok(is_missing(file, range.clone()))).unwrap_or(false);
        self.resident.lock().unwrap_or_else(PoisonError::into_inner).has(&range, clock::now(), ask)
    }

    /// A failure is left to the load that follows.
    fn read_in(&self, range: Range<u64>) {
        let mut buffer = vec![0; (range.end - range.start) as usize];
        let _ = self.file.with(|file| file.read_exact_at(&mut buffer, range.start));
    }

    fn store(&self, offset: u64, data: &[u8]) {
        let map = self.read_guard();
        let to = range_start(map.as_ref(), offset, data.len());
        let _held: [_; PAGE_LOCKS] = std::array::from_fn(|lock| {
            let lock = needs_lock(lock, offset, data.len()).then(|| self.pages[lock].write());
            lock.map(|guard| guard.unwrap_or_else(PoisonError::into_inner))
        });
        // SAFETY: as in `load`. The pages' locks are held for writing, so no load and no other store of these pages
        // runs.
        unsafe { std::ptr::copy_nonoverlapping(data.as_ptr(), to, data.len()) };
    }

    fn flush(&self) -> io::Result<()> {
        // Here the kernel reads the pages, not this program, so stores may continue.
        let map = self.read_guard().clone();
        if let Some(map) = map {
            map.flush()?;
        }
        self.file.with(fs::File::sync_data)
    }

    /// Since Linux 5.14. Unlike a store, this cannot undo another thread's, and it fails instead of killing the
    /// process.
    fn fill_gaps(&self, range: Range<u64>) {
        for advice in [Advice::WillNeed, Advice::PopulateWrite] {
            self.advise(advice, range.start, range.end - range.start);
        }
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.file.with(|file| write_out(file, range))
    }

    fn len(&self) -> u64 {
        self.read_guard().as_ref().map_or(0, |map| map.len() as u64)
    }

    fn grow(&self, new_length: u64) -> io::Result<()> {
        let mut map = self.map.write().unwrap_or_else(PoisonError::into_inner);
        if new_length > map.as_ref().map_or(0, |map| map.len() as u64) {
            let grown =
                self.file.with(|file| file.set_len(new_length).and_then(|()| Self::map(file, new_length)))?;
            *map = Some(grown.ok_or(io::ErrorKind::NotFound)?);
        }
        Ok(())
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.file.with(|file| allocate(file, offset, length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The directory is beside this program, because a temporary one may be in memory, where nothing is evicted.
    fn dir() -> (tempfile::TempDir, OsDir) {
        let path = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let dir = OsDir::open(path.path()).unwrap();
        (path, dir)
    }

    #[test]
    fn maps_beyond_the_limit_work_without_keeping_their_files_open() {
        let (path, dir) = dir();
        let dir = dir.with_map_files_max(2);
        let open_files = || {
            let targets = fs::read_dir("/proc/self/fd").unwrap().flat_map(|fd| fs::read_link(fd?.path()));
            targets.filter(|target| target.starts_with(path.path())).count()
        };
        let maps: Vec<_> = (0..5).map(|number| dir.open_map(&number.to_string()).unwrap()).collect();
        for (number, map) in (0..).zip(&maps) {
            map.grow(8192).unwrap();
            map.allocate(4096, 4096).unwrap();
            map.store(5000, &[number]);
            map.write_out(0..8192).unwrap();
            map.flush().unwrap();
            assert_eq!(fs::read(path.path().join(number.to_string())).unwrap()[5000], number);
        }
        assert_eq!(open_files(), 2);
        dir.remove("4").unwrap();
        maps[4].flush().unwrap();
        drop(maps);
        let _again = dir.open_map("3").unwrap();
        assert_eq!(open_files(), 1);
    }

    #[test]
    fn filling_gaps_changes_no_byte() {
        let (_path, dir) = dir();
        let file = dir.open_file("map", OpenMode::CreateNew).unwrap();
        let mut expected: Vec<u8> = (0..16 * PAGE_BYTES).map(|at| (at % 251) as u8).collect();
        file.write_all_at(&expected, 0).unwrap();
        let map = dir.open_map("map").unwrap();
        for at in [5000, 60_000] {
            map.store(at as u64, &[7; 96]);
            expected[at..at + 96].fill(7);
        }
        map.fill_gaps(5000..60_096);
        map.write_out(5000..60_096).unwrap();
        map.flush().unwrap();
        let mut found = vec![0; expected.len()];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found == expected);
    }

    /// Asking may fetch what is asked about, so each answer is about other pages, and too many to arrive meanwhile.
    #[test]
    fn a_map_knows_which_pages_are_cached() {
        const PLACE: u64 = 4 << 20;
        let (_path, dir) = dir();
        let file = dir.open_file("map", OpenMode::CreateNew).unwrap();
        file.write_all_at(&vec![7; 3 * PLACE as usize], 0).unwrap();
        file.sync_all().unwrap();
        let map = dir.open_map("map").unwrap();
        fadvise(&file, 0, None, FileAdvice::DontNeed).unwrap();
        map.read_in(PLACE..2 * PLACE);
        // Where the filesystem does not say, as in some containers, everything counts as cached.
        let is_silent =
            preadv2(&file, &mut [IoSliceMut::new(&mut [0])], PLACE, ReadWriteFlags::NOWAIT).is_err();
        assert_eq!(map.is_cached(0..PLACE), is_silent);
        assert!(map.is_cached(PLACE..2 * PLACE));
        assert_eq!(map.is_cached(PLACE..3 * PLACE), is_silent);
        assert!(map.is_cached(3 * PLACE..4 * PLACE), "nothing is read past the end");
    }

    #[test]
    fn a_range_needs_the_locks_of_its_pages() {
        for first in 0..40u64 {
            for pages in 1..20 {
                let needs = |lock: &usize| needs_lock(*lock, first * PAGE_BYTES + 7, pages * 4096 - 7);
                let found: Vec<usize> = (0..PAGE_LOCKS).filter(needs).collect();
                let mut expected: Vec<usize> =
                    (first..first + pages as u64).map(|p| (p % 16) as usize).collect();
                expected.sort_unstable();
                expected.dedup();
                assert_eq!(found, expected);
            }
        }
    }
}
