//! The maps of all layers of all replicas: chunks of entries in one file. A layer has chunks only where
//! something was overwritten after its snapshot, so a new snapshot takes no space here.
//!
//! The checkpoint says which layer each chunk belongs to, and replay adds later changes. Like a slot (E2), a chunk is
//! not used again before a checkpoint past the record that freed it. Then it also gives its blocks back.

use crate::device::Device;
use crate::format::entry::{Cell, ENTRY_BYTES, EntryBytes, MapId};
use crate::format::{BLOCK, FORMAT_VERSION, Salt, check_map_version};
use crate::maps::digests::Digests;
use crate::maps::entry_file::EntryFile;
use crate::maps::uncached::MapRead;
use crate::write_back::WriteBack;
use crate::{Error, Lsn};
use quoin_disk::File;
use quoin_types::ExtentIndex;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The number of entries in a chunk: 8 MiB of a segment.
pub(crate) const CHUNK_ENTRIES: u32 = 128;
const CHUNK_BYTES: usize = CHUNK_ENTRIES as usize * ENTRY_BYTES;
const HEADER_BYTES: u64 = BLOCK as u64;
const MAGIC: &[u8; 8] = b"QUOINLYR";
/// The file grows by at least this many chunks (192 KiB), or else by half of its size.
const GROW_CHUNKS_MIN: usize = 16;
/// How many chunks give their blocks back in one job: 6 MiB.
const PUNCHED_AT_ONCE: usize = 512;
/// The name of the file.
pub(crate) const NAME: &str = "layers";

const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK));

/// The extent's bit in a mask of its chunk.
pub(crate) fn bit(extent: ExtentIndex) -> u128 {
    1 << (extent.0 % CHUNK_ENTRIES)
}

/// The place of a chunk in the pool, counted in chunks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct PoolChunk(pub(crate) u32);

impl PoolChunk {
    /// The offset in the file of an entry in this chunk.
    pub(crate) fn entry_offset(self, extent: ExtentIndex) -> u64 {
        self.byte_offset() + u64::from(extent.0 % CHUNK_ENTRIES) * ENTRY_BYTES as u64
    }

    /// Where it is in the file.
    pub(crate) fn bytes(self) -> Range<u64> {
        self.byte_offset()..self.byte_offset() + CHUNK_BYTES as u64
    }

    fn byte_offset(self) -> u64 {
        HEADER_BYTES + u64::from(self.0) * CHUNK_BYTES as u64
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Invariants: it belongs to one layer, or is retired.
    Used,
    /// Free, but it may still have its blocks.
    Unpunched,
    /// A job is giving them back.
    Punching,
    Free,
}

/// The file and which of its chunks are used.
pub(crate) struct Pool {
    map: Arc<EntryFile>,
    salt: Salt,
    chunks: Vec<State>,
    used_count: u64,
    /// E2: chunks that wait for a checkpoint past the record that freed them, in order.
    retired: VecDeque<(Lsn, PoolChunk)>,
    /// No chunk before these can be taken, or needs punching.
    free_hint: usize,
    punch_hint: usize,
    is_recovering: bool,
    dirty: bool,
    /// Whether entries were mended since the last checkpoint began.
    has_mended: bool,
    /// The chunks that were taken since the last checkpoint began.
    new: Vec<PoolChunk>,
}

impl Pool {
    /// Opens the pool, with no chunk in use yet. An empty or missing file is a pool without chunks.
    pub(crate) fn open(device: &Arc<Device>, salt: Salt) -> Result<Self, Error> {
        let map = EntryFile::open(device, NAME.to_owned())?;
        let length = map.len()?;
        let mut found = [0; 16];
        if length >= HEADER_BYTES {
            map.load(0, &mut found);
        }
        check_header(&found, salt)?;
        let count = length.saturating_sub(HEADER_BYTES) / CHUNK_BYTES as u64;
        Ok(Self {
            map,
            salt,
            chunks: vec![State::Unpunched; count as usize],
            used_count: 0,
            retired: VecDeque::new(),
            free_hint: 0,
            punch_hint: 0,
            is_recovering: true,
            dirty: false,
            has_mended: false,
            new: Vec::new(),
        })
    }

    pub(crate) fn end_recovery(&mut self) {
        self.is_recovering = false;
        self.free_hint = 0;
    }

    /// How many chunks the file has room for.
    pub(crate) fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// What the used chunks take of the filesystem.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_count * CHUNK_BYTES as u64
    }

    /// The file. Any thread may store entries whose record is durable (E1).
    pub(crate) fn file(&self) -> &Arc<EntryFile> {
        &self.map
    }

    /// The file, if it must be flushed; from now on it counts as flushed.
    pub(crate) fn take_dirty(&mut self) -> Option<Arc<EntryFile>> {
        self.has_mended = false;
        std::mem::take(&mut self.dirty).then(|| self.map.clone())
    }

    /// E11: mended entries have no record, so after a crash their block would not match the digest in the summary, and
    /// would need another repair. Only a checkpoint ends that.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.has_mended
    }

    /// Tells write-back of new chunks, so that the checkpoint that begins writes them at its pace. Any earlier, they
    /// could take all its room from the records that it waits for.
    pub(crate) fn report_new_chunks(&mut self, write_back: &WriteBack) {
        for chunk in std::mem::take(&mut self.new) {
            write_back.map_changed(None, &self.map, chunk.bytes());
        }
    }

    /// Notes that entries were stored to the file.
    pub(crate) fn set_dirty(&mut self) {
        self.dirty = true;
    }

    /// Marks a chunk that a checkpoint names. `false` if there is no such chunk, or it is used already.
    pub(crate) fn mark_used(&mut self, chunk: PoolChunk) -> bool {
        let Some(state @ (State::Unpunched | State::Free)) = self.chunks.get_mut(chunk.0 as usize) else {
            return false;
        };
        *state = State::Used;
        self.used_count += 1;
        true
    }

    /// Takes a chunk for these extents of a layer and makes all its entries empty.
    pub(crate) fn take(&mut self, map: MapId, first: ExtentIndex) -> Result<PoolChunk, Error> {
        let content = empty_chunk(self.salt, map, first, CHUNK_ENTRIES);
        let chunk = loop {
            let is_free = |state: &State| matches!(state, State::Unpunched | State::Free);
            let found = self.chunks[self.free_hint..].iter().position(is_free);
            self.free_hint = match found {
                Some(ahead) => self.free_hint + ahead,
                None => self.grow()?,
            };
            let chunk = PoolChunk(self.free_hint as u32);
            match self.map.initialize(chunk.byte_offset(), &content) {
                // The last process got blocks for this record, but perhaps in another chunk.
                Err(Error::NoSpace) if self.is_recovering && self.free_hint + 1 < self.chunks.len() => {
                    self.free_hint += 1;
                }
                initialized => break initialized.map(|()| chunk)?,
            }
        };
        self.mark_used(chunk);
        self.new.push(chunk);
        self.dirty = true;
        Ok(chunk)
    }

    /// Makes room for more chunks, and returns the first of them.
    fn grow(&mut self) -> Result<usize, Error> {
        let first = self.chunks.len();
        let count = first + GROW_CHUNKS_MIN.max(first / 2);
        self.map.grow(PoolChunk(count as u32).byte_offset())?;
        if first == 0 {
            self.map.initialize(0, &header(self.salt))?;
        }
        self.chunks.resize(count, State::Free);
        Ok(first)
    }

    /// Takes some free chunks, in order, whose blocks a job is to give back with [`punch`].
    pub(crate) fn begin_punch(&mut self) -> Vec<PoolChunk> {
        let mut taken = Vec::new();
        while taken.len() < PUNCHED_AT_ONCE
            && let Some(state) = self.chunks.get_mut(self.punch_hint)
        {
            if *state == State::Unpunched {
                *state = State::Punching;
                taken.push(PoolChunk(self.punch_hint as u32));
            }
            self.punch_hint += 1;
        }
        taken
    }

    pub(crate) fn end_punch(&mut self, chunks: &[PoolChunk]) {
        for chunk in chunks {
            self.chunks[chunk.0 as usize] = State::Free;
            self.free_hint = self.free_hint.min(chunk.0 as usize);
        }
    }

    /// E2: frees chunks after a checkpoint past the record `lsn`.
    pub(crate) fn retire(&mut self, lsn: Lsn, chunks: Vec<PoolChunk>) {
        self.retired.extend(chunks.into_iter().map(|chunk| (lsn, chunk)));
    }

    /// A checkpoint at `lsn` is durable.
    pub(crate) fn checkpointed(&mut self, lsn: Lsn) {
        while let Some((_, chunk)) = self.retired.pop_front_if(|(freed_by, _)| *freed_by <= lsn) {
            self.release(chunk);
        }
    }

    /// `owned`: how many chunks the layers have.
    pub(crate) fn check_invariants(&self, owned: usize, checkpoint: Lsn) {
        let used = self.chunks.iter().filter(|state| **state == State::Used).count();
        assert_eq!(used as u64, self.used_count, "the count of used chunks");
        assert_eq!(used, owned + self.retired.len(), "E2: used chunks are owned or retired");
        assert!(
            self.retired.front().is_none_or(|(lsn, _)| *lsn > checkpoint),
            "a chunk is retired for too long"
        );
    }

    /// Frees a chunk. The caller has ensured E2.
    pub(crate) fn release(&mut self, chunk: PoolChunk) {
        let index = chunk.0 as usize;
        debug_assert_eq!(self.chunks[index], State::Used, "chunk {chunk:?} was free already");
        self.chunks[index] = State::Unpunched;
        self.used_count -= 1;
        self.free_hint = self.free_hint.min(index);
        self.punch_hint = self.punch_hint.min(index);
    }

    /// Replaces a wrong entry, which no unapplied record changes.
    pub(crate) fn mend(
        &mut self,
        chunk: PoolChunk,
        map: MapId,
        extent: ExtentIndex,
        cell: Cell,
    ) -> Result<(), Error> {
        self.dirty = true;
        self.has_mended = true;
        let offset = chunk.entry_offset(extent);
        self.map
            .store(offset..offset + ENTRY_BYTES as u64, [(offset, &cell.encode(self.salt, map, extent))])
            .map_err(Error::io(NAME))
    }

    /// The stored entry; `None` if it is damaged.
    pub(crate) fn load(&self, chunk: PoolChunk, map: MapId, extent: ExtentIndex) -> Option<Cell> {
        let mut bytes = [0; ENTRY_BYTES];
        self.map.load(chunk.entry_offset(extent), &mut bytes);
        Cell::decode(&bytes, self.salt, map, extent)
    }
}

/// Gives the blocks of free chunks back. If that fails, they keep them until they are used again, or until the next
/// start.
pub(crate) fn punch(file: &EntryFile, chunks: &[PoolChunk]) {
    if let Err(error) = spans(chunks).try_for_each(|bytes| file.punch(bytes)) {
        tracing::warn!(%error, "cannot give the space of deleted snapshots' maps back to the filesystem");
    }
}

/// Where these chunks are in the file, neighbours together.
pub(crate) fn spans(chunks: &[PoolChunk]) -> impl Iterator<Item = Range<u64>> {
    chunks.chunk_by(|a, b| a.0 + 1 == b.0).map(|run| run[0].bytes().start..run[run.len() - 1].bytes().end)
}

/// The entries of a chunk that are not empty, `None` for damaged ones.
pub(crate) fn load_chunk(
    file: &EntryFile,
    salt: Salt,
    map: MapId,
    number: u32,
    place: PoolChunk,
) -> Vec<(ExtentIndex, Option<Cell>)> {
    let mut entries = [[0; ENTRY_BYTES]; CHUNK_ENTRIES as usize];
    file.load(place.byte_offset(), entries.as_flattened_mut());
    let extent = |index: usize| ExtentIndex(number * CHUNK_ENTRIES + index as u32);
    let cells = file
        .decode(place.byte_offset(), &entries, |index, bytes| Cell::decode(bytes, salt, map, extent(index)));
    (0..).map(extent).zip(cells).filter(|(_, cell)| *cell != Some(Cell::Empty)).collect()
}

/// As [`load_chunk`], without ever changing the file.
pub(crate) fn read_chunk(
    file: &dyn File,
    digests: &Digests,
    salt: Salt,
    map: MapId,
    number: u32,
    place: PoolChunk,
) -> io::Result<Vec<(ExtentIndex, Option<Cell>)>> {
    let mut buffer = vec![0; CHUNK_BYTES];
    file.read_at(&mut buffer, place.byte_offset())?;
    digests.enforce(place.byte_offset(), &mut buffer);
    let extents = (number * CHUNK_ENTRIES..).map(ExtentIndex).zip(buffer.chunks_exact(ENTRY_BYTES));
    let cells = extents.map(|(extent, bytes)| (extent, Cell::decode(bytes, salt, map, extent)));
    Ok(cells.filter(|(_, cell)| *cell != Some(Cell::Empty)).collect())
}

/// Stores entries whose records are durable (E1), in order, in chunks that were taken before. Each comes with its offset.
pub(crate) fn store(
    file: &Arc<EntryFile>,
    entries: &[(u64, EntryBytes)],
    write_back: &WriteBack,
) -> io::Result<()> {
    let runs = || {
        entries.chunk_by(|a, b| {
            a.0 + ENTRY_BYTES as u64 == b.0 && !(b.0 - HEADER_BYTES).is_multiple_of(CHUNK_BYTES as u64)
        })
    };
    let bytes_of = |run: &[(u64, EntryBytes)]| run[0].0..run[0].0 + (run.len() * ENTRY_BYTES) as u64;
    // Otherwise the blocks would be read one after another, with the file locked against the engine's owner meanwhile.
    let mut read = MapRead::default();
    runs().for_each(|run| read.add(file, bytes_of(run)));
    read.run();
    for run in runs() {
        file.store(bytes_of(run), run.iter().map(|(offset, entry)| (*offset, entry)))?;
        write_back.map_changed(None, file, bytes_of(run));
    }
    Ok(())
}

/// A chunk of empty entries, beginning with this extent. They are not zeros, so that a lost page is not mistaken for
/// empty entries.
pub(crate) fn empty_chunk(salt: Salt, map: MapId, first: ExtentIndex, entries: u32) -> Vec<u8> {
    let extents = (first.0..first.0 + entries).map(ExtentIndex);
    extents.flat_map(|extent| Cell::Empty.encode(salt, map, extent)).collect()
}

/// Refuses a file of an unknown version.
pub(crate) fn check_header(header: &[u8; 16], salt: Salt) -> Result<(), Error> {
    check_map_version(NAME, header, *MAGIC, salt)
}

/// Magic, format version, checksum; the rest of the first block is zero.
fn header(salt: Salt) -> [u8; BLOCK] {
    let mut bytes = [0; BLOCK];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    let checksum = salt.checksum(&[&bytes[..12]]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    bytes
}
