//! A simulated disk: a `MemDir` with switches for failures, losses of power and a full filesystem.

use crate::filesystem::Filesystem;
use quoin_disk::{Dir, File, Lock, MapCache, MemDir, OpenMode, Queueing, device_error};
use quoin_types::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Which calls fail with `EIO`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failing {
    Everything,
    /// Now and then.
    AnyCall,
    Syncs,
    /// One sync of a file whose name begins like this.
    NextSyncOf(&'static str),
}

const ANY_CALL_PERMILLE: u64 = 10;
/// How often, in a thousand, the kernel gives a process no queue.
const NO_QUEUE_PERMILLE: u64 = 200;
/// How often a durable write has to go through the page cache.
const NOT_DIRECT_PERMILLE: u64 = 50;

/// The current faults of a disk.
#[derive(Debug)]
struct Switches {
    random: Random,
    /// How many of a thousand reads miss the page cache.
    uncached_permille: u64,
    failing: Option<Failing>,
    has_failed: bool,
    /// The files that have lost writes, and whose next sync has to say so.
    unreported: BTreeSet<String>,
    mount: NonZeroU32,
    /// Only reads of data fail.
    reads_fail: bool,
    /// Syncs and durable writes only write: power is lost before the device has everything.
    losing_power: bool,
    filesystem: Filesystem,
    /// How many writes the disk can do in a second, if that is limited.
    writes_per_second: Option<u64>,
    /// The pages of each file that were written and not synced, if the rate is limited.
    unsynced: BTreeMap<String, BTreeSet<u64>>,
}

const PAGE_BYTES: u64 = 4096;
/// The most pages that the device takes in one write.
const WRITE_PAGES_MAX: u64 = 16;

/// How often, in a thousand, other users of a full filesystem take the blocks that a file frees.
const TAKEN_PERMILLE: u64 = 200;

/// A disk with switches. Clones are the same disk.
#[derive(Clone)]
pub(crate) struct SimDisk {
    dir: MemDir,
    switches: Arc<Mutex<Switches>>,
    map_cache: Option<Arc<MapCache>>,
}

/// The pages that a range touches. It is not empty.
fn pages_of(range: Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

/// How many writes the device needs for these pages, in ascending order. Neighbours share one.
fn writes_for(pages: impl Iterator<Item = u64>) -> u64 {
    Vec::from_iter(pages).chunk_by(|a, b| a + 1 == *b && !b.is_multiple_of(WRITE_PAGES_MAX)).count() as u64
}

impl SimDisk {
    /// `filesystem_bytes` is the size of the filesystem, if it is limited.
    pub(crate) fn new(
        random: Random,
        uncached_permille: u64,
        filesystem_bytes: Option<u64>,
        writes_per_second: Option<u64>,
    ) -> Self {
        let switches = Switches {
            random,
            uncached_permille,
            failing: None,
            has_failed: false,
            unreported: BTreeSet::new(),
            mount: NonZeroU32::MIN,
            reads_fail: false,
            losing_power: false,
            filesystem: Filesystem::new(filesystem_bytes),
            writes_per_second,
            unsynced: BTreeMap::new(),
        };
        Self { dir: MemDir::new(), switches: Arc::new(Mutex::new(switches)), map_cache: None }
    }

    /// The same disk with a cache for maps. It is so small that blocks often replace each other.
    #[must_use]
    pub(crate) fn with_map_cache(self) -> Self {
        Self { map_cache: Some(MapCache::new(4)), ..self }
    }

    fn with<T>(&self, look: impl FnOnce(&mut Switches) -> T) -> T {
        look(&mut self.switches.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_dir(&self, dir: MemDir) -> Self {
        Self { dir, ..self.clone() }
    }

    /// The disk after a crash of the process, which loses nothing.
    #[must_use]
    pub(crate) fn process_crash(&self) -> Self {
        self.with_dir(self.dir.process_crash())
    }

    /// Does work during which power is lost, so that the device may have any part of it afterwards.
    pub(crate) fn while_losing_power<T>(&self, work: impl FnOnce() -> T) -> T {
        self.with(|switches| switches.losing_power = true);
        let outcome = work();
        self.with(|switches| switches.losing_power = false);
        outcome
    }

    /// The disk after a loss of power.
    #[must_use]
    pub(crate) fn power_loss(&self, seed: u64) -> Self {
        self.with_dir(self.dir.crash(seed))
    }

    /// A new file that a loss of power has taken has no blocks any more.
    pub(crate) fn free_lost_files(&self) {
        let names = self.dir.list().expect("memory does not fail");
        self.with(|switches| switches.filesystem.keep_only(&names));
    }

    /// An empty disk that replaces this one.
    #[must_use]
    pub(crate) fn wiped(&self) -> Self {
        self.with(|switches| switches.filesystem.wipe());
        self.with_dir(MemDir::new())
    }

    /// Makes I/O fail, or work again.
    pub(crate) fn set_failing(&self, failing: Option<Failing>) {
        self.with(|switches| switches.failing = failing);
    }

    /// Whether a call has failed with `EIO` since the last process ended.
    pub(crate) fn has_failed(&self) -> bool {
        self.with(|switches| switches.has_failed)
    }

    /// The process has ended. Writes that failed syncs have lost may leave the cache before the next one starts.
    pub(crate) fn process_ended(&self) {
        self.with(|switches| switches.unreported.clear());
        if self.with(|switches| std::mem::take(&mut switches.has_failed) && switches.random.permille(500)) {
            for name in self.dir.list().unwrap_or_default() {
                let evict = |file: Arc<dyn File>| file.drop_cached(0, file.len()?);
                self.dir.open(&name, OpenMode::Existing).and_then(evict).expect("a file in memory");
            }
        }
    }

    /// The filesystem is unmounted and mounted again.
    pub(crate) fn remount(&self) {
        self.with(|switches| switches.mount = switches.mount.saturating_add(1));
    }

    /// Makes reads of data fail, or work again.
    pub(crate) fn set_reads_fail(&self, fail: bool) {
        self.with(|switches| switches.reads_fail = fail);
    }

    /// Lets other users fill the filesystem, or free what they took.
    pub(crate) fn set_full(&self, full: bool) {
        self.with(|switches| switches.filesystem.set_filling(full));
    }

    /// Makes the filesystem large enough for everything.
    pub(crate) fn grow_filesystem(&self) {
        self.with(|switches| switches.filesystem.grow());
    }

    /// Allocates the blocks of a range of a file.
    fn take_blocks(&self, name: &str, offset: u64, length: u64) -> io::Result<()> {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        self.check(name, false)?;
        self.with(|switches| {
            let taken = switches.filesystem.take(name, offset, length);
            taken.map_err(|_| switches.random.pick(&[StorageFull, QuotaExceeded, FileTooLarge]).into())
        })
    }

    /// Frees the blocks of a range of a file.
    fn give_blocks(&self, name: &str, offset: u64, length: u64) {
        self.with(|switches| {
            let is_taken = switches.filesystem.is_filling() && switches.random.permille(TAKEN_PERMILLE);
            switches.filesystem.give(name, offset, length, is_taken);
        });
    }

    /// Notes that a part of a file has to go to the device, if that takes any time.
    fn note_written(&self, name: &str, offset: u64, length: u64) {
        if length > 0 && !name.starts_with("journal") {
            self.with(|switches| {
                if switches.writes_per_second.is_some() {
                    let pages = pages_of(offset..offset + length);
                    switches.unsynced.entry(name.into()).or_default().extend(pages);
                }
            });
        }
    }

    /// Gives the device the written pages of this range, and returns how long it needs.
    fn write_out(&self, name: &str, range: Range<u64>) -> Duration {
        self.with(|switches| {
            let (Some(rate), Some(pages)) = (switches.writes_per_second, switches.unsynced.get_mut(name))
            else {
                return Duration::ZERO;
            };
            let writes = writes_for(pages.extract_if(pages_of(range), |_| true));
            Duration::from_secs_f64(writes as f64 / rate as f64)
        })
    }

    fn note_synced(&self, name: &str) {
        self.with(|switches| switches.unsynced.remove(name));
    }

    /// How many writes the device needs for the data and maps that are not synced.
    pub(crate) fn unsynced_writes(&self) -> u64 {
        self.with(|switches| switches.unsynced.values().map(|pages| writes_for(pages.iter().copied())).sum())
    }

    /// Allocates the blocks that a write needs.
    fn take_for(&self, name: &str, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.take_blocks(name, offset, slices.iter().map(|slice| slice.len() as u64).sum())
    }

    /// The files, without the faults.
    pub(crate) fn files(&self) -> &MemDir {
        &self.dir
    }

    /// Fails a call for this file, if that is due. A failed sync loses writes, as on Linux.
    fn check(&self, name: &str, is_sync: bool) -> io::Result<()> {
        self.with(|switches| {
            let fails = match switches.failing {
                None => false,
                Some(Failing::Everything) => true,
                Some(Failing::AnyCall) => switches.random.permille(ANY_CALL_PERMILLE),
                Some(Failing::Syncs) => is_sync,
                Some(Failing::NextSyncOf(prefix)) => {
                    switches.failing.take_if(|_| is_sync && name.starts_with(prefix)).is_some()
                }
            };
            if !fails {
                return Ok(());
            }
            switches.has_failed = true;
            if is_sync {
                let lost_permille = switches.random.pick(&[500, 1000]);
                self.dir.fail_write_back(name, || switches.random.permille(lost_permille));
            }
            Err(device_error())
        })
    }

    /// Linux fails a call that needs only an inode in memory after the filesystem has shut down, and that lasts until it
    /// is mounted again.
    fn check_metadata(&self, name: &str) -> io::Result<()> {
        self.check(name, false).inspect_err(|_| self.remount())
    }

    fn is_losing_power(&self) -> bool {
        self.with(|switches| switches.losing_power)
    }

    fn is_cached(&self) -> bool {
        self.with(|switches| {
            let chance = switches.uncached_permille;
            !switches.random.permille(chance)
        })
    }

    fn open_file(&self, name: &str, mode: OpenMode) -> io::Result<SimFile> {
        self.check_metadata(name)?;
        let is_new = mode != OpenMode::Existing && self.dir.open(name, OpenMode::Existing).is_err();
        // XFS needs free blocks to create a file.
        if is_new && self.with(|switches| switches.filesystem.free() == 0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(SimFile { name: name.into(), inner: self.dir.open(name, mode)?, disk: self.clone() })
    }
}

impl Dir for SimDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(self.open_file(name, mode)?))
    }

    fn open_map(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.open_file(name, OpenMode::OpenOrCreate)?;
        Ok(match &self.map_cache {
            Some(cache) => cache.wrap(file),
            None => Arc::new(file),
        })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.dir.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_metadata(name)?;
        self.dir.remove(name)?;
        self.give_blocks(name, 0, u64::MAX);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_metadata(from)?;
        self.dir.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        self.check("", true)?;
        self.dir.sync()
    }

    fn queueing(&self) -> Queueing {
        self.with(|switches| {
            if switches.random.permille(NO_QUEUE_PERMILLE) {
                Queueing::Unsupported
            } else {
                Queueing::Model { seed: switches.random.below(1 << 32) }
            }
        })
    }

    fn lock(&self) -> io::Result<Lock> {
        self.dir.lock()
    }

    fn mount_id(&self) -> Option<NonZeroU32> {
        Some(self.with(|switches| switches.mount))
    }
}

struct SimFile {
    name: String,
    inner: Arc<dyn File>,
    disk: SimDisk,
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.check(&self.name, false)?;
        if self.name == "data" && self.disk.with(|switches| switches.reads_fail) {
            return Err(device_error());
        }
        self.inner.read_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        if !self.disk.is_cached() {
            return Ok(false);
        }
        self.disk.check(&self.name, false)?;
        self.inner.read_cached_at(buffer, offset)
    }

    /// Only asked of maps. They are much smaller than the data, so they miss the cache less often.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        self.disk.with(|switches| !switches.random.permille(switches.uncached_permille / 10))
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.disk.take_blocks(&self.name, offset, data.len() as u64)?;
        self.disk.note_written(&self.name, offset, data.len() as u64);
        self.inner.write_at(data, offset)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.disk.take_for(&self.name, slices, offset)?;
        self.disk.note_written(&self.name, offset, slices.iter().map(|slice| slice.len() as u64).sum());
        self.inner.write_vectored_at(slices, offset)
    }

    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.disk.take_for(&self.name, slices, offset)?;
        self.inner.write_direct_at(slices, offset)
    }

    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if self.disk.with(|switches| switches.random.permille(NOT_DIRECT_PERMILLE)) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // It has a descriptor of its own, and Linux reports lost writes to each descriptor of the file.
        self.disk.check(&self.name, true).inspect_err(|_| {
            self.disk.with(|switches| switches.unreported.insert(self.name.clone()));
        })?;
        self.disk.take_for(&self.name, slices, offset)?;
        if self.disk.is_losing_power() {
            return self.inner.write_direct_at(slices, offset);
        }
        self.inner.write_durably_at(slices, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.check(&self.name, true)?;
        if self.disk.with(|switches| switches.unreported.remove(&self.name)) {
            return Err(device_error());
        }
        if self.disk.is_losing_power() {
            return Ok(());
        }
        self.disk.note_synced(&self.name);
        self.inner.sync()
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.disk.check(&self.name, true)?;
        Ok(self.disk.write_out(&self.name, range))
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.disk.take_blocks(&self.name, offset, length)?;
        self.inner.allocate(offset, length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.disk.take_blocks(&self.name, 0, length)?;
        self.inner.reserve(length)
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.disk.check(&self.name, false)?;
        self.disk.give_blocks(&self.name, offset, length);
        self.inner.punch(offset, length)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.disk.check(&self.name, false)?;
        self.inner.next_data(offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.disk.check_metadata(&self.name)?;
        self.disk.give_blocks(&self.name, length, u64::MAX);
        self.inner.set_len(length)
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        self.inner.expect_random_reads()
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.drop_cached(offset, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_a_loss_of_power_has_taken_can_be_made_again_on_a_full_filesystem() {
        let create = |disk: &SimDisk| disk.open("new", OpenMode::OpenOrCreate)?.allocate(0, 4096);
        let disk = SimDisk::new(Random::new(0), 0, Some(4096), None);
        create(&disk).unwrap();
        let disk =
            (0..100).map(|seed| disk.power_loss(seed)).find(|disk| disk.list().unwrap().is_empty()).unwrap();
        assert!(create(&disk).is_err());
        disk.free_lost_files();
        create(&disk).unwrap();
    }

    #[test]
    fn a_failed_durable_write_is_reported_to_the_next_sync_of_its_file() {
        let disk = SimDisk::new(Random::new(0), 0, None, None);
        let file = disk.open("journal", OpenMode::OpenOrCreate).unwrap();
        disk.set_failing(Some(Failing::NextSyncOf("journal")));
        while !disk.has_failed() {
            file.write_durably_at(&[IoSlice::new(&[1; 4096])], 0).unwrap_err();
        }
        assert!(file.sync().is_err());
        file.sync().unwrap();
    }
}
