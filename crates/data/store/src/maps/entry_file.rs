//! A file of map entries, on a device that may have bad sectors (E9).
//!
//! A block that cannot be read is replaced by zeros at once, which makes the device use a spare sector. Its entries are
//! then damaged like rotten ones, and get repaired. If it were left alone, every use would wait for the device to give up,
//! and a lucky read could bring back entries whose slots others have got by then.

use crate::Error;
use crate::device::{Device, read_around_bad_sectors};
use crate::format::BLOCK;
use crate::format::entry::{ENTRY_BYTES, EntryBytes};
use crate::shared_sync::SharedSync;
use quoin_disk::{File, is_device_error};
use quoin_types::BLOCK_BYTES;
use quoin_types::block::is_zeros;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How many entries of one read get a second chance. More than that are not a flipped bit.
const REREADS_MAX: usize = 8;

/// Any thread may use it.
pub(crate) struct EntryFile {
    name: String,
    file: Arc<dyn File>,
    sync: Arc<SharedSync>,
    device: Arc<Device>,
    /// Held for every change, because some read a block and write it again.
    changing: Mutex<()>,
}

impl EntryFile {
    /// Opens the file, or creates an empty one.
    pub(super) fn open(device: &Arc<Device>, name: String) -> Result<Arc<Self>, Error> {
        let file = device.dir.open_map(&name).map_err(Error::no_space_or(&*name))?;
        let sync = SharedSync::new(file.clone(), device.clone());
        Ok(Arc::new(Self { name, file, sync, device: device.clone(), changing: Mutex::default() }))
    }

    /// Reads entries. Those that cannot be read are zeros, which counts as damage. Unless a bad sector is the cause, that
    /// also ends the engine, so nothing that follows from such damage reaches the disk.
    pub(crate) fn load(&self, offset: u64, buffer: &mut [u8]) {
        if self.file.read_at(buffer, offset).is_ok() {
            return;
        }
        let _changing = self.lock();
        match self.read_blocks(offset, buffer.len()) {
            Ok((start, blocks)) => {
                buffer.copy_from_slice(&blocks[(offset - start) as usize..][..buffer.len()]);
            }
            Err(error) => {
                self.device.fail(format!("reading {}: {error}", self.name));
                buffer.fill(0);
            }
        }
    }

    /// The whole blocks around these bytes, and where they begin. Replaces bad ones.
    fn read_blocks(&self, offset: u64, length: usize) -> io::Result<(u64, Vec<u8>)> {
        self.device.check()?;
        let Range { start, end } = whole_blocks(offset..offset + length as u64);
        let mut blocks = vec![0; (end - start) as usize];
        for offset in read_around_bad_sectors(&*self.device.dir, &*self.file, &mut blocks, start)? {
            quoin_types::mark!("maps.bad_sector");
            tracing::error!(
                file = self.name,
                offset,
                "a map has a bad sector; its entries need repair from other copies"
            );
            self.file.write_at(&[0; BLOCK], offset)?;
            self.sync.sync()?;
        }
        Ok((start, blocks))
    }

    /// Writes entries.
    pub(crate) fn store(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let _changing = self.lock();
        self.store_while_locked(offset, data)
    }

    /// Writes these bytes in one call: the entries, each at its offset, and between them what is there. Returns `false`
    /// and does nothing unless that is cached.
    pub(crate) fn store_among_cached<'a>(
        &self,
        bytes: Range<u64>,
        entries: impl Iterator<Item = (u64, &'a EntryBytes)>,
    ) -> io::Result<bool> {
        let mut content = vec![0_u8; (bytes.end - bytes.start) as usize];
        let _changing = self.lock();
        // Reads of up to a block usually need no system call.
        for (offset, piece) in (bytes.start..).step_by(BLOCK).zip(content.chunks_mut(BLOCK)) {
            if !self.file.read_cached_at(piece, offset).unwrap_or(false) {
                return Ok(false);
            }
        }
        for (offset, entry) in entries {
            content[(offset - bytes.start) as usize..][..ENTRY_BYTES].copy_from_slice(entry);
        }
        self.store_while_locked(bytes.start, &content).map(|()| true)
    }

    fn store_while_locked(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.device.check()?;
        match self.file.write_at(data, offset) {
            // The kernel has to read the rest of a block that is written in part.
            Err(error) if is_device_error(&error) => {
                let (start, mut blocks) = self.read_blocks(offset, data.len())?;
                blocks[(offset - start) as usize..][..data.len()].copy_from_slice(data);
                self.file.write_at(&blocks, start)
            }
            written => written,
        }
    }

    /// Has all blocks of the range written with the changed ones, so that the device gets one request instead of several.
    /// No byte changes, and holes stay.
    pub(crate) fn fill_gaps(&self, bytes: Range<u64>) -> io::Result<()> {
        let bytes = whole_blocks(bytes);
        if bytes.end - bytes.start <= 2 * BLOCK_BYTES {
            return Ok(());
        }
        // Before the lock, because others may need that while the device works.
        self.read_in(bytes.clone());
        let _changing = self.lock();
        let (mut offset, blocks) = self.read_blocks(bytes.start, (bytes.end - bytes.start) as usize)?;
        for run in blocks.as_chunks::<BLOCK>().0.chunk_by(|a, b| is_zeros(a) == is_zeros(b)) {
            if !is_zeros(&run[0]) {
                self.file.write_at(run.as_flattened(), offset)?;
            }
            offset += run.len() as u64 * BLOCK_BYTES;
        }
        Ok(())
    }

    pub(crate) fn is_cached(&self, bytes: Range<u64>) -> bool {
        self.file.is_cached(bytes)
    }

    pub(crate) fn prefetch(&self, bytes: Range<u64>) {
        self.file.prefetch(bytes);
    }

    /// Waits until the range is cached.
    pub(super) fn read_in(&self, bytes: Range<u64>) {
        self.load(bytes.start, &mut vec![0; (bytes.end - bytes.start) as usize]);
    }

    /// Decodes entries that were loaded from this offset, each with its index. A few damaged ones are read from the device
    /// again: if only the transfer or the cache was wrong, they would come back after their slots were given away.
    pub(super) fn decode<T>(
        &self,
        offset: u64,
        entries: &[EntryBytes],
        decode: impl Fn(usize, &EntryBytes) -> Option<T>,
    ) -> impl Iterator<Item = Option<T>> {
        let mut rereads = 0..REREADS_MAX;
        entries.iter().enumerate().map(move |(index, bytes)| {
            decode(index, bytes).or_else(|| {
                let start = offset + (index * ENTRY_BYTES) as u64;
                let entry = start..start + ENTRY_BYTES as u64;
                let is_reread = !is_zeros(bytes) && rereads.next().is_some();
                // In any case, lookups must not find a copy from before the damage. The kernel drops only whole pages.
                let dropped = if is_reread { whole_blocks(entry) } else { entry };
                self.file
                    .drop_cached(dropped.start, dropped.end - dropped.start)
                    .ok()
                    .filter(|()| is_reread)?;
                let mut again = [0; ENTRY_BYTES];
                self.load(start, &mut again);
                decode(index, &again)
            })
        })
    }

    pub(crate) fn write_out(&self, bytes: Range<u64>) -> io::Result<Duration> {
        self.sync.watch(|file| file.write_out(bytes))
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        self.sync.sync()
    }

    pub(super) fn len(&self) -> Result<u64, Error> {
        self.file.len().map_err(Error::io(&*self.name))
    }

    /// Extends the file with a hole, unless it is long enough.
    pub(super) fn grow(&self, length: u64) -> Result<(), Error> {
        if self.len()? < length {
            self.file.set_len(length).map_err(Error::no_space_or(&*self.name))?;
        }
        Ok(())
    }

    /// Ensures that storing entries in this range cannot fail for lack of space. It must not be in use yet.
    pub(super) fn allocate(&self, offset: u64, length: u64) -> Result<(), Error> {
        self.file.allocate(offset, length).map_err(Error::no_space_or(&*self.name))
    }

    /// Gives an unused range its blocks and its content.
    pub(super) fn initialize(&self, offset: u64, content: &[u8]) -> Result<(), Error> {
        self.allocate(offset, content.len() as u64)?;
        self.store(offset, content).map_err(Error::no_space_or(&*self.name))
    }

    /// Gives the blocks of an unused range back to the filesystem.
    pub(crate) fn punch(&self, bytes: Range<u64>) -> io::Result<()> {
        let _changing = self.lock();
        self.file.punch(bytes.start, bytes.end - bytes.start)
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn whole_blocks(bytes: Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES * BLOCK_BYTES..bytes.end.next_multiple_of(BLOCK_BYTES)
}
