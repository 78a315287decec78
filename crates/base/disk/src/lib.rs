//! Files, directories and locks for the disk engine.
//!
//! Three implementations stand behind the same traits: [`OsDir`] (real files), [`MemDir`] (memory, with a model of what
//! a loss of power leaves behind) and [`FaultyDir`] (a wrapper that makes the n-th read, write or sync fail). This
//! crate does not know what the bytes mean. It never retries a failed write or sync, but returns the error.
//!
//! No file is mapped into memory, because a bad sector or a full filesystem would then kill the process with `SIGBUS`.

#![allow(
    unsafe_code,
    reason = "`sync_file_range`, `FIEMAP` and AIO need it; outside of this crate and `quoin_os` it is denied"
)]

mod aio;
mod aligned;
mod block_cache;
mod cached_map;
mod direct;
pub mod draft;
mod extents;
mod faulty;
mod filesystem;
mod lock;
mod memory;
mod os;
mod os_map;
mod queue;
mod resident;
mod write_out;

pub use aligned::aligned_copy;
pub use cached_map::MapCache;
pub use faulty::{Effect, Fault, FaultyDir, Operation};
pub use filesystem::{ALWAYS_COPYING, Filesystem};
pub use lock::{Lock, LockedFile, lock_file};
pub use memory::MemDir;
pub use os::OsDir;
pub use queue::{IfBusy, Outcome, Queue, Queueing};

use quoin_types::Moment;
use std::io::{self, IoSlice};
use std::num::NonZeroU32;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

/// Whether an operation failed for lack of space: the filesystem is full, a quota is used up, or the file is as large as
/// it can be.
pub fn is_lack_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

/// Whether a read failed in the device. Through the page cache that is always `EIO`. A direct read also tells a bad
/// medium and wrong protection data apart (`blk_errors` in Linux's `block/blk-core.c`).
pub fn is_device_error(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::ENODATA | libc::EILSEQ))
}

/// The error of a device that has failed a request, for models of one.
pub fn device_error() -> io::Error {
    io::Error::from_raw_os_error(libc::EIO)
}

/// Whether an operation failed because the process or the machine may have no more open files or memory.
pub fn is_lack_of_resources(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// The unit of offsets and lengths in [`File::write_direct_at`].
pub const DIRECT_BYTES: u64 = 4096;

/// What [`Dir::open`] does if the file exists, or does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Fails with `NotFound` unless the file exists.
    Existing,
    /// Fails with `AlreadyExists` if the file exists.
    CreateNew,
    /// Creates the file, empty, if it does not exist.
    OpenOrCreate,
}

/// A flat directory of files, which the engine uses as a disk. File names contain no slash.
pub trait Dir: Send + Sync {
    /// Opens a file for reading and writing. A created file is durable only after [`Dir::sync`].
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>>;

    /// Opens or creates a map: one of perhaps thousands of files that consist of whole blocks and get many tiny reads.
    /// The process may keep some of their blocks in memory, so nobody else may write to the file while it is open.
    fn open_map(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open(name, OpenMode::OpenOrCreate)
    }

    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Removes a file. Handles that are open stay usable.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Renames a file, replacing one that already has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Makes creations, removals and renames durable.
    fn sync(&self) -> io::Result<()>;

    /// Locks the directory against all other processes, until the lock is dropped. `WouldBlock` if it is already
    /// locked.
    fn lock(&self) -> io::Result<Lock>;

    /// What a [`Queue`] for its files is made with.
    fn queueing(&self) -> Queueing {
        Queueing::Unsupported
    }

    /// A number that changes if the filesystem is unmounted and mounted again without a reboot; `None` if unknown.
    fn mount_id(&self) -> Option<NonZeroU32> {
        None
    }
}

/// A file, read and written by position.
pub trait File: Send + Sync {
    /// Fills `buffer` from `offset`. `UnexpectedEof` if the file ends first.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Fills `buffer` only if that needs no wait for the device. Otherwise, or if that is unknown, returns `Ok(false)`
    /// and leaves the buffer's content undefined. It also does so at the end of the file; [`File::read_at`] tells the
    /// difference.
    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool>;

    /// Whether the range can be read without waiting for the device; `true` if that is unknown. The answer may be a
    /// second old.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        true
    }

    /// Whether a miss of [`File::read_cached_at`] says anything about the cache, as far as earlier calls have shown.
    fn knows_cache(&self) -> bool {
        true
    }

    /// As [`File::read_at`], but around the page cache if the filesystem and the buffer's alignment allow it. What was
    /// written through the cache is seen, too.
    fn read_direct_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_at(buffer, offset)
    }

    /// The descriptor with which a [`Queue`] bypasses the page cache; `None` if there is none.
    fn direct_descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Has the device begin to read the range into the page cache, and does not wait for it. If that fails, the reads
    /// that follow report it.
    fn prefetch(&self, _range: Range<u64>) {}

    /// Writes all of `data` at `offset`, extending the file as needed.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;

    /// Writes any number of slices, one after the other, at `offset`.
    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// As [`File::write_vectored_at`], but bypasses the page cache if the filesystem supports that: for large data that
    /// is not read again soon. Later reads see the data, because the range's cached pages are dropped. Offset and
    /// length must be multiples of [`DIRECT_BYTES`]. While it runs, or if it fails, any sectors of the range may have
    /// been written. Like any write, it is durable only after [`File::sync`].
    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// As [`File::write_direct_at`], and durable when it returns. That takes less CPU time than a write through the
    /// page cache and a sync. It makes no other write durable. Several threads may call it at once, and each is told of
    /// its own failure. `Unsupported`, perhaps with a part written, if the data must go through the page cache.
    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Makes every write that has returned durable (`fdatasync`). After an error, any write since the last successful
    /// sync may be lost, even if a later sync succeeds. Reads still see such a write until it leaves the page cache, also
    /// in another process.
    fn sync(&self) -> io::Result<()>;

    /// Writes the range's dirty pages to the device, and returns how long that took. They are not durable yet, but the
    /// next [`File::sync`] has less left to write. An error means the same as a failed sync.
    fn write_out(&self, _range: Range<u64>) -> io::Result<Duration> {
        Ok(Duration::ZERO)
    }

    /// Begins what [`File::write_out`] waits for, and returns how long that took.
    fn start_write_out(&self, _range: Range<u64>) -> io::Result<Duration> {
        Ok(Duration::ZERO)
    }

    /// The clock by which to time the requests of a [`Queue`]. It stands still in memory.
    fn now(&self) -> Moment {
        Moment::ZERO
    }

    /// How long the calling thread has waited for a processor so far, which is not the device's fault. Zero in memory, or
    /// if that is unknown.
    fn processor_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Waits, so that others can use the device. Does nothing in memory.
    fn rest(&self, _time: Duration) {}

    /// Allocates blocks on the device for the range, extending the file as needed, so that writing to it cannot run out
    /// of space. Existing content does not change; new bytes read as zeros.
    fn allocate(&self, offset: u64, length: u64) -> io::Result<()>;

    /// Allocates blocks for the first `length` bytes, but leaves the file as long as it is. [`File::set_len`] to a
    /// shorter length gives the blocks after it back. Does nothing if the filesystem does not support it.
    fn reserve(&self, length: u64) -> io::Result<()>;

    /// Gives the range's blocks back to the filesystem; the range then reads as zeros. The file's length does not
    /// change. Does nothing if the filesystem does not support it.
    fn punch(&self, offset: u64, length: u64) -> io::Result<()>;

    /// The first place from `offset` on where the file may have data; `None` if only holes follow. Blocks that were
    /// allocated but never written count as data, if the filesystem tells of them.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        Ok((offset < self.len()?).then_some(offset))
    }

    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Truncates the file, or extends it sparsely.
    fn set_len(&self, length: u64) -> io::Result<()>;

    /// Turns off readahead, so that reads bring only the requested pages into the page cache. Readahead gathers pages
    /// into large ones, of up to megabytes, and each small write to such a page then costs ten times as much.
    fn expect_random_reads(&self) -> io::Result<()>;

    /// Drops the range from the page cache, so that later reads come from the device. Dirty pages stay, so call
    /// [`File::sync`] first.
    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()>;
}
