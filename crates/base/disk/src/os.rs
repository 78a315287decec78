//! Real files.

use crate::direct::{Direct, has_whole_pages};
use crate::filesystem::{self, Filesystem};
use crate::lock::{Lock, LockedFile, lock_file};
use crate::os_map::Maps;
use crate::write_out::{start_write_out, write_out};
use crate::{DIRECT_BYTES, Dir, File, OpenMode, Queueing};
use quoin_os::landing::Landing;
use quoin_os::run_queue::RunQueue;
use quoin_types::Moment;
use rustix::fs::{Advice as FileAdvice, FallocateFlags, SeekFrom, fadvise, fallocate, seek};
use rustix::io::{Errno, ReadWriteFlags, preadv2, pwritev};
use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::{NonZeroU32, NonZeroU64};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// The most slices that one `pwritev` takes (Linux `UIO_MAXIOV`).
pub(crate) const SLICES_MAX: usize = 1024;

const LOCK: &str = "lock";

/// A directory of a real filesystem.
pub struct OsDir {
    path: PathBuf,
    landing: Arc<Landing>,
    /// How many maps may keep their file open.
    map_files_max: usize,
    maps: OnceLock<Arc<Maps>>,
    is_read_only: bool,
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
        Ok(Self {
            path,
            landing: Arc::default(),
            map_files_max: usize::MAX,
            maps: OnceLock::new(),
            is_read_only: false,
        })
    }

    /// Opens its files only for reading, so that nothing can change them, and the filesystem may be mounted read-only.
    #[must_use]
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// Lets only so many maps keep their file open. The others open it for each use, which is slower.
    #[must_use]
    pub fn with_map_files_max(self, files: usize) -> Self {
        Self { map_files_max: files, ..self }
    }

    /// The memory in which its files align data for direct writes.
    pub fn landing(&self) -> &Arc<Landing> {
        &self.landing
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Describes the filesystem that it is on. The directory must have been locked once, because only a file can tell.
    pub fn filesystem(&self) -> io::Result<Filesystem> {
        self.filesystem_of(LOCK)
    }

    /// Describes the filesystem as it treats one of the files.
    pub fn filesystem_of(&self, name: &str) -> io::Result<Filesystem> {
        Filesystem::of(&fs::File::open(self.path.join(name))?)
    }

    /// Has the files that are created from now on overwritten in place, if the filesystem would not do so by itself.
    pub fn avoid_copy_on_write(&self) -> io::Result<()> {
        filesystem::avoid_copy_on_write(&self.path)
    }

    fn open_file(&self, name: &str, mode: OpenMode) -> io::Result<fs::File> {
        let mut options = fs::File::options();
        options.read(true).write(!self.is_read_only).mode(0o600);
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
        Ok(Arc::new(OsFile::new(self.open_file(name, mode)?, self.landing.clone())))
    }

    fn open_map(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.open_file(name, OpenMode::OpenOrCreate)?;
        let maps = self.maps.get_or_init(|| Maps::new(self.map_files_max, self.landing.clone()));
        Ok(maps.open(file, self.path.join(name)))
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

    fn queueing(&self) -> Queueing {
        // Others may block in spite of the queue, or fail to drop a page that is read during a direct write.
        if self.filesystem().is_ok_and(|filesystem| filesystem.is_always_in_place()) {
            Queueing::Kernel
        } else {
            Queueing::Unsupported
        }
    }

    fn lock(&self) -> io::Result<Lock> {
        if !self.is_read_only {
            return Ok(Lock::outlasting_queues(lock_file(&self.path.join(LOCK))?));
        }
        match self.open_file(LOCK, OpenMode::Existing) {
            // Whoever uses the directory creates this file first.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Lock::new(())),
            file => Ok(Lock::new(LockedFile::new(file?)?)),
        }
    }

    fn mount_id(&self) -> Option<NonZeroU32> {
        filesystem::mount_id(&self.path)
    }
}

pub(crate) struct OsFile {
    pub(crate) file: fs::File,
    page_bytes: u64,
    knows_cache: AtomicBool,
    /// The same file, opened again for the first direct read or write; `None` if the filesystem does not support them.
    direct: OnceLock<Option<Direct>>,
    /// The same for durable writes, each of which takes one for itself. Linux may take them through the page cache after
    /// all, and reports a failed write-back only once for each open file.
    durable: Mutex<Vec<Direct>>,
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
                // The filesystem or an emulator lacks RWF_NOWAIT. The caller then reads on another thread, which always works.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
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

    fn direct_descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.direct()?.descriptor()
    }

    fn prefetch(&self, range: Range<u64>) {
        /// The kernel shortens longer advice to the device's readahead, of which this is the default, unless the device takes
        /// larger requests. Cloud disks take twice as much, so every other advice includes the next piece.
        const PIECE_BYTES: u64 = 128 << 10;
        for (start, pieces) in range.clone().step_by(PIECE_BYTES as usize).zip([2, 1].into_iter().cycle()) {
            let length = NonZeroU64::new((pieces * PIECE_BYTES).min(range.end - start));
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
        let direct = self.direct().filter(|_| has_whole_pages(slices, offset, self.page_bytes));
        if !direct.map_or(Ok(false), |direct| direct.write(slices, offset, ReadWriteFlags::empty()))? {
            self.write_vectored_at(slices, offset)?;
        }
        Ok(())
    }

    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if !has_whole_pages(slices, offset, self.page_bytes) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let unused = || self.durable.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = unused().pop();
        let direct = opened
            .or_else(|| Direct::reopen(&self.file, self.landing.clone()))
            .ok_or(io::ErrorKind::Unsupported)?;
        let written = direct.write(slices, offset, ReadWriteFlags::DSYNC);
        unused().push(direct);
        if written? { Ok(()) } else { Err(io::ErrorKind::Unsupported.into()) }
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

    fn now(&self) -> Moment {
        quoin_os::clock::now()
    }

    fn processor_wait(&self) -> Duration {
        Duration::from_micros(RunQueue::read().map_or(0, |queue| queue.waited_us))
    }

    #[expect(clippy::disallowed_methods, reason = "the pause is the purpose")]
    fn rest(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        if length == 0 {
            return Ok(());
        }
        Ok(retry(|| fallocate(&self.file, FallocateFlags::empty(), offset, length))?)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        if_supported(retry(|| fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, length)))
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if_supported(retry(|| fallocate(&self.file, flags, offset, length)))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        crate::extents::next_block(&self.file, offset).or_else(|_| {
            match seek(&self.file, SeekFrom::Data(offset)) {
                Err(Errno::NXIO) => Ok(None),
                found => Ok(Some(found?)),
            }
        })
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
        // The kernel drops only whole pages, so whole blocks must take their neighbours in a larger page along.
        let has_whole_blocks =
            length > 0 && offset.is_multiple_of(DIRECT_BYTES) && length.is_multiple_of(DIRECT_BYTES);
        let unit = if has_whole_blocks { self.page_bytes } else { 1 };
        let start = offset - offset % unit;
        let length = (offset + length).next_multiple_of(unit) - start;
        Ok(fadvise(&self.file, start, NonZeroU64::new(length), FileAdvice::DontNeed)?)
    }
}

impl OsFile {
    pub(crate) fn new(file: fs::File, landing: Arc<Landing>) -> Self {
        Self {
            file,
            page_bytes: quoin_os::processor::page_bytes(),
            knows_cache: true.into(),
            direct: OnceLock::new(),
            durable: Mutex::default(),
            landing,
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 64 << 10;

    #[test]
    fn a_durable_write_to_a_part_of_a_large_page_is_left_to_the_page_cache() {
        // A temporary directory may be in memory.
        let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let file = OsFile { page_bytes: PAGE as u64, ..OsFile::new(file, Arc::default()) };
        let results = [(0, 4096), (4096, PAGE), (PAGE, PAGE)].map(|(offset, bytes)| {
            file.write_durably_at(&[IoSlice::new(&vec![1; bytes])], offset as u64)
                .map_err(|error| error.kind())
        });
        assert_eq!(results, [Err(io::ErrorKind::Unsupported), Err(io::ErrorKind::Unsupported), Ok(())]);
    }
}
