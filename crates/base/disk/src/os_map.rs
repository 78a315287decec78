//! A [map](crate::Dir::open_map) on a real filesystem.
//!
//! Small reads go through the directory's [`MapCache`]. The file stays open while descriptors are plentiful, and is
//! otherwise opened for each use. So a disk can be opened even if it has more maps than the process may have open files.

use crate::memory::concatenated;
use crate::os::OsFile;
use crate::resident::{Resident, is_missing};
use crate::write_out::take_write_error;
use crate::{File, MapCache, is_lack_of_space};
use quoin_os::clock;
use quoin_os::landing::Landing;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// 32 MiB, which are the entries for 21 GiB of data.
const CACHED_BLOCKS: usize = 8192;

/// What the maps of a directory share.
pub(crate) struct Maps {
    cache: Arc<MapCache>,
    descriptors_left: AtomicUsize,
    landing: Arc<Landing>,
}

impl Maps {
    pub(crate) fn new(descriptors: usize, landing: Arc<Landing>) -> Arc<Self> {
        Arc::new(Self { cache: MapCache::new(CACHED_BLOCKS), descriptors_left: descriptors.into(), landing })
    }

    pub(crate) fn open(self: &Arc<Self>, file: fs::File, path: PathBuf) -> Arc<dyn File> {
        self.cache.wrap(OsMap::new(file, path, self.clone()))
    }

    /// Reads should neither fetch their neighbours, nor wait for the filesystem's journal to record the time of access. If
    /// the kernel refuses either, that only costs time.
    fn prepare(&self, file: fs::File) -> OsFile {
        let _ = fadvise(&file, 0, None, Advice::Random);
        let _ = fcntl_getfl(&file).and_then(|flags| fcntl_setfl(&file, flags | OFlags::NOATIME));
        OsFile::new(file, self.landing.clone())
    }
}

struct OsMap {
    maps: Arc<Maps>,
    path: PathBuf,
    /// `None` if no descriptor was left.
    file: Option<OsFile>,
    resident: Mutex<Resident>,
    /// How many writes there were, and how many of them are synced.
    writes: AtomicU64,
    synced: AtomicU64,
    /// Whether a write-back has failed. Linux says so only once.
    has_lost_writes: Mutex<bool>,
}

impl OsMap {
    fn new(file: fs::File, path: PathBuf, maps: Arc<Maps>) -> Self {
        let stays_open =
            maps.descriptors_left.fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
        Self {
            file: stays_open.then(|| maps.prepare(file)),
            maps,
            path,
            resident: Mutex::default(),
            writes: 0.into(),
            synced: 0.into(),
            has_lost_writes: false.into(),
        }
    }

    fn with<T: Default>(&self, work: impl FnOnce(&OsFile) -> io::Result<T>) -> io::Result<T> {
        match &self.file {
            Some(file) => work(file),
            None => self.with_reopened(work),
        }
    }

    /// If the file was removed meanwhile, there is nothing left to do.
    fn with_reopened<T: Default>(&self, work: impl FnOnce(&OsFile) -> io::Result<T>) -> io::Result<T> {
        match fs::File::options().read(true).write(true).open(&self.path) {
            Ok(file) => work(&self.maps.prepare(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            Err(error) => Err(error),
        }
    }

    /// Fills the buffer, and returns `false` if `from_file` does.
    fn read(&self, from_file: impl FnOnce(&OsFile) -> io::Result<bool>) -> io::Result<bool> {
        self.with(|file| Ok(from_file(file)? && self.check_current(file).map(|()| true)?))
    }

    /// Fails if what was just read may be outdated. The kernel may have failed to write a page back and then evicted it,
    /// and old entries have right checksums.
    fn check_current(&self, file: &OsFile) -> io::Result<()> {
        if self.writes.load(SeqCst) == self.synced.load(SeqCst) {
            return Ok(());
        }
        self.note_write_back(|| take_write_error(&file.file))
    }

    /// Takes the result of a call that Linux may tell of a failed write-back, and fails if any such call has.
    fn note_write_back<T>(&self, result: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut has_lost_writes = self.has_lost_writes.lock().unwrap_or_else(PoisonError::into_inner);
        if *has_lost_writes {
            return Err(io::Error::other("the device has failed an earlier write to this file"));
        }
        result().inspect_err(|_| *has_lost_writes = true)
    }

    fn wait_for_write_back<T>(
        &self,
        file: &OsFile,
        call: impl FnOnce(&OsFile) -> io::Result<T>,
    ) -> io::Result<T> {
        let result = call(file);
        self.note_write_back(|| result)
    }
}

impl Drop for OsMap {
    fn drop(&mut self) {
        self.maps.descriptors_left.fetch_add(self.file.is_some().into(), SeqCst);
    }
}

impl File for OsMap {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read(|file| file.read_at(buffer, offset).map(|()| true)).map(drop)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        self.read(|file| file.read_cached_at(buffer, offset))
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        let ask = || !self.with(|file| Ok(is_missing(&file.file, range.clone()))).unwrap_or(false);
        self.resident.lock().unwrap_or_else(PoisonError::into_inner).has(&range, clock::now(), ask)
    }

    fn knows_cache(&self) -> bool {
        self.file.as_ref().is_none_or(OsFile::knows_cache)
    }

    /// This is rare, so it is not worth a second descriptor that stays open.
    fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let read = self.with_reopened(|file| file.read_direct_at(buffer, offset));
        self.with(|file| self.check_current(file)).and(read)
    }

    fn prefetch(&self, range: Range<u64>) {
        let _ = self.with(|file| {
            file.prefetch(range);
            Ok(())
        });
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let bytes = offset..offset + data.len() as u64;
        let written = self.with(|file| {
            file.write_at(data, offset)?;
            if self.file.is_none() {
                // The kernel may forget a failed write-back of a file that nobody has open.
                self.wait_for_write_back(file, |file| file.write_out(bytes.clone()))?;
            }
            Ok(())
        });
        self.writes.fetch_add(1, SeqCst);
        written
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
        let writes = self.writes.load(SeqCst);
        self.with(|file| self.wait_for_write_back(file, OsFile::sync))?;
        self.synced.fetch_max(writes, SeqCst);
        Ok(())
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.with(|file| self.wait_for_write_back(file, |file| file.write_out(range)))
    }

    /// A full XFS refuses to allocate even a range that has its blocks, which would keep a start from replaying the
    /// journal. Writing the range again shows whether it has them, so no other thread may write there meanwhile.
    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        match self.with(|file| file.allocate(offset, length)) {
            Err(error) if is_lack_of_space(&error) => {
                let mut content = vec![0; length as usize];
                self.read_at(&mut content, offset).map_err(|_| error)?;
                self.write_at(&content, offset)
            }
            allocated => allocated,
        }
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.with(|file| file.reserve(length))
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.with(|file| file.punch(offset, length))
    }

    fn len(&self) -> io::Result<u64> {
        self.with(OsFile::len)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.with(|file| file.set_len(length))
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        Ok(())
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        self.with(|file| file.drop_cached(offset, length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Dir, OpenMode, OsDir};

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
            map.allocate(4096, 4096).unwrap();
            map.write_at(&[number], 5000).unwrap();
            map.write_out(0..8192).unwrap();
            map.sync().unwrap();
            map.read_direct_at(&mut [0; 4096], 4096).unwrap();
            assert_eq!(fs::read(path.path().join(number.to_string())).unwrap()[5000], number);
        }
        assert_eq!(open_files(), 2);
        dir.remove("4").unwrap();
        maps[4].sync().unwrap();
        drop(maps);
        let _again = dir.open_map("3").unwrap();
        assert_eq!(open_files(), 1);
    }

    #[test]
    fn a_map_knows_which_pages_are_cached() {
        const PLACE: u64 = 4 << 20;
        const TRIES: usize = 50;
        let (_path, dir) = dir();
        let file = dir.open("map", OpenMode::CreateNew).unwrap();
        file.write_at(&vec![7; 3 * PLACE as usize], 0).unwrap();
        file.sync().unwrap();
        let only_the_middle_cached = || {
            file.drop_cached(0, 3 * PLACE).unwrap();
            let map = dir.open_map("map").unwrap();
            map.read_at(&mut vec![0; PLACE as usize], PLACE).unwrap();
            assert!(map.is_cached(PLACE..PLACE + 96) && map.is_cached(PLACE..2 * PLACE));
            map
        };
        // Where the filesystem does not say, as in some containers, everything counts as cached.
        let knows_cache = only_the_middle_cached().knows_cache();
        for range in [0..PLACE, PLACE..3 * PLACE] {
            // Asking fetches the pages. If the processor is emulated, all of them may arrive before the answer.
            let is_missed = (0..TRIES).any(|_| !only_the_middle_cached().is_cached(range.clone()));
            assert_eq!(is_missed, knows_cache, "{range:?}");
        }
    }
}
