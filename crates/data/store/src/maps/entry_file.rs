//! A file of map entries, on a device that may have bad sectors (E9) or drop writes (E11).
//!
//! A block that cannot be read is replaced by zeros at once, which makes the device use a spare sector. Its entries are
//! then damaged like rotten ones, and get repaired. If it were left alone, every use would wait for the device to give up,
//! and a lucky read could bring back entries whose slots others have got by then. For that last reason, outdated entries are
//! made invalid in the file, too.

use crate::Error;
use crate::device::{Device, read_again, read_around_bad_sectors};
use crate::format::BLOCK;
use crate::format::digest::Digest;
use crate::format::entry::{ENTRY_BYTES, EntryBytes};
use crate::maps::digests::Digests;
use crate::shared_sync::SharedSync;
use quoin_disk::File;
use quoin_types::BLOCK_BYTES;
use quoin_types::block::is_zeros;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How many entries of one read get a second chance. More than that are not a flipped bit.
const REREADS_MAX: usize = 8;

type Block = [u8; BLOCK];

/// Any thread may use it.
pub(crate) struct EntryFile {
    name: String,
    file: Arc<dyn File>,
    sync: Arc<SharedSync>,
    device: Arc<Device>,
    /// Held for every change, because some read a block and write it again.
    changing: Mutex<()>,
    /// Never held while the device works. They follow a write, so they are only sure to match under `changing`.
    digests: Mutex<Digests>,
}

impl EntryFile {
    /// Opens the file, or creates an empty one.
    pub(super) fn open(device: &Arc<Device>, name: String) -> Result<Arc<Self>, Error> {
        let file = device.dir.open_map(&name).map_err(Error::no_space_or(&*name))?;
        let sync = SharedSync::new(file.clone(), device.clone());
        Ok(Arc::new(Self {
            name,
            file,
            sync,
            device: device.clone(),
            changing: Mutex::default(),
            digests: Mutex::default(),
        }))
    }

    /// Reads entries. Those that cannot be read are zeros, which counts as damage. Unless a bad sector is the cause, that
    /// also ends the engine, so nothing that follows from such damage reaches the disk.
    pub(crate) fn load(&self, offset: u64, buffer: &mut [u8]) {
        let bytes = whole_blocks(offset..offset + buffer.len() as u64);
        // Nearly all lookups need one block.
        let blocks: &mut [Block] = match block_count(&bytes) {
            1 => &mut [[0; BLOCK]],
            count => &mut vec![[0; BLOCK]; count],
        };
        if !self.try_read(bytes.start, blocks) {
            let _changing = self.lock();
            if let Err(error) = self.read_checked(bytes.start, blocks) {
                self.fail(&error);
                blocks.fill([0; BLOCK]);
            }
        }
        buffer.copy_from_slice(&blocks.as_flattened()[(offset - bytes.start) as usize..][..buffer.len()]);
    }

    fn fail(&self, error: &io::Error) {
        self.device.fail(format!("reading {}: {error}", self.name));
    }

    /// Returns whether the blocks can be read, and match their digests.
    fn try_read(&self, start: u64, blocks: &mut [Block]) -> bool {
        // An entry may span two blocks, and reads of one usually need no system call.
        let at_once = if blocks.len() <= 2 { BLOCK } else { blocks.len() * BLOCK };
        let mut pieces = (start..).step_by(at_once).zip(blocks.as_flattened_mut().chunks_mut(at_once));
        pieces.all(|(offset, piece)| self.file.read_at(piece, offset).is_ok())
            && (start..)
                .step_by(BLOCK)
                .zip(blocks)
                .all(|(offset, block)| self.missed_digest(offset, block).is_none())
    }

    /// The digest that the block should have, if it has another.
    fn missed_digest(&self, offset: u64, block: &Block) -> Option<Digest> {
        let expected = self.digests().get(offset)?;
        (expected != Digest::of(block, offset)).then_some(expected)
    }

    /// Reads blocks under the lock, and replaces those that are bad or outdated.
    fn read_checked(&self, start: u64, blocks: &mut [Block]) -> io::Result<()> {
        blocks.copy_from_slice(&self.read_blocks(start..start + blocks.len() as u64 * BLOCK_BYTES)?);
        for (offset, block) in (start..).step_by(BLOCK).zip(blocks) {
            let Some(expected) = self.missed_digest(offset, block) else { continue };
            quoin_types::mark!("maps.block_differs_from_its_digest");
            tracing::error!(
                file = self.name,
                offset,
                "a block of a map is not what was last written there; the device may have dropped a write"
            );
            // Perhaps only the cache is wrong.
            read_again(&*self.device.dir, &*self.file, block, offset)?;
            expected.enforce(block, offset);
            self.replace(offset, block)?;
        }
        Ok(())
    }

    /// Reads whole blocks under the lock, and replaces bad ones.
    fn read_blocks(&self, bytes: Range<u64>) -> io::Result<Vec<Block>> {
        self.device.check()?;
        let mut blocks = vec![[0; BLOCK]; block_count(&bytes)];
        for offset in
            read_around_bad_sectors(&*self.device.dir, &*self.file, blocks.as_flattened_mut(), bytes.start)?
        {
            quoin_types::mark!("maps.bad_sector");
            tracing::error!(
                file = self.name,
                offset,
                "a map has a bad sector; its entries need repair from other copies"
            );
            self.replace(offset, &[0; BLOCK])?;
        }
        Ok(blocks)
    }

    fn replace(&self, offset: u64, block: &Block) -> io::Result<()> {
        self.write(offset, std::slice::from_ref(block))?;
        self.sync.sync()
    }

    /// Writes entries, each at its offset, with one call for the blocks that have these bytes. Their other entries are
    /// checked first, because the new digests vouch for those, too.
    pub(crate) fn store<'a>(
        &self,
        bytes: Range<u64>,
        entries: impl IntoIterator<Item = (u64, &'a EntryBytes)>,
    ) -> io::Result<()> {
        let bytes = whole_blocks(bytes);
        let mut blocks = vec![[0; BLOCK]; block_count(&bytes)];
        let _changing = self.lock();
        if !self.try_read(bytes.start, &mut blocks) {
            self.read_checked(bytes.start, &mut blocks)?;
        }
        for (offset, entry) in entries {
            blocks.as_flattened_mut()[(offset - bytes.start) as usize..][..ENTRY_BYTES]
                .copy_from_slice(entry);
        }
        self.write(bytes.start, &blocks)
    }

    /// Writes whole blocks, whatever they have now.
    pub(crate) fn overwrite(&self, offset: u64, content: &[u8]) -> io::Result<()> {
        let (blocks, rest) = content.as_chunks();
        assert!(offset.is_multiple_of(BLOCK_BYTES) && rest.is_empty(), "a part of a block");
        let _changing = self.lock();
        self.write(offset, blocks)
    }

    fn write(&self, offset: u64, blocks: &[Block]) -> io::Result<()> {
        self.device.check()?;
        self.file.write_at(blocks.as_flattened(), offset)?;
        self.digests().written(offset, blocks);
        Ok(())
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
        let mut offset = bytes.start;
        for run in self.read_blocks(bytes)?.chunk_by(|a, b| is_zeros(a) == is_zeros(b)) {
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

    /// Waits until the range is cached. It may be out of use by now, so it is not compared with its digests.
    pub(super) fn read_in(&self, bytes: Range<u64>) {
        if self.file.read_at(&mut vec![0; (bytes.end - bytes.start) as usize], bytes.start).is_err() {
            let _changing = self.lock();
            if let Err(error) = self.read_blocks(whole_blocks(bytes)) {
                self.fail(&error);
            }
        }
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
                // A store that has read such a copy would bring the entry back after the second read.
                let changing = is_reread.then(|| self.lock());
                self.file
                    .drop_cached(dropped.start, dropped.end - dropped.start)
                    .ok()
                    .filter(|()| is_reread)?;
                drop(changing);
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
        self.overwrite(offset, content).map_err(Error::no_space_or(&*self.name))
    }

    /// Gives the blocks of an unused range back to the filesystem.
    pub(crate) fn punch(&self, bytes: Range<u64>) -> io::Result<()> {
        let _changing = self.lock();
        self.digests().forget(bytes.clone());
        self.file.punch(bytes.start, bytes.end - bytes.start)
    }

    pub(crate) fn digests(&self) -> MutexGuard<'_, Digests> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn block_count(bytes: &Range<u64>) -> usize {
    ((bytes.end - bytes.start) / BLOCK_BYTES) as usize
}

fn whole_blocks(bytes: Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES * BLOCK_BYTES..bytes.end.next_multiple_of(BLOCK_BYTES)
}
