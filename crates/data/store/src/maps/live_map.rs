//! The extent map of one replica: a memory-mapped array of entries.
//!
//! An entry is stored only when the record that explains it is durable (E1). Until then it is in the overlay. If a loss
//! of power tears a store, replay repairs it by storing every entry since the last checkpoint again (E3).

use crate::Error;
use crate::format::entry::{Cell, ENTRY_BYTES, Entry, EntryBytes, MapId};
use crate::format::{BLOCK, FORMAT_VERSION, Salt, check_version};
use crate::maps::pool::empty_chunk;
use crate::maps::uncached::MapRead;
use crate::space::slots::Slot;
use crate::write_back::WriteBack;
use quoin_disk::{Dir, File, Map};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version};
use std::ops::Range;
use std::sync::Arc;

/// The number of entries in a chunk: 64 MiB of a segment. A chunk gets its blocks at once, and scans skip it as a
/// whole.
pub(crate) const CHUNK_ENTRIES: u32 = 1024;
const CHUNK_BYTES: usize = CHUNK_ENTRIES as usize * ENTRY_BYTES;
/// How many chunks a scan prefetches while it reads as many others: 1.5 MiB.
const PREFETCH_CHUNKS: usize = 16;
const HEADER_BYTES: u64 = BLOCK as u64;
const MAGIC: &[u8; 8] = b"QUOINMAP";

const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK));

/// The name of a replica's map file.
pub(crate) fn file_name(replica: ReplicaId) -> String {
    format!("map.{replica}")
}

/// The file of a map. Any thread may use it.
#[derive(Clone)]
pub(crate) struct MapFile {
    map: Arc<dyn Map>,
    replica: ReplicaId,
    salt: Salt,
    extents: u32,
}

/// A map, and what its owner keeps in memory about it.
pub(crate) struct ExtentMap {
    file: MapFile,
    /// Per chunk: whether it was ever given an entry. Others are not read, and may have no blocks in the file.
    chunks: Vec<u64>,
    /// Per chunk: a version that no entry exceeds, neither stored nor in the overlay.
    version_bounds: Vec<Version>,
    /// Per chunk: whether an extent may have data, or a damaged entry. Zeroing skips the others.
    with_data: Vec<std::cell::Cell<bool>>,
    /// Whether something was stored since the last flush began.
    dirty: bool,
}

impl ExtentMap {
    /// Creates a map. If a crash left a file of that name, it is used again, whatever it contains: the blocks of a file
    /// that is removed may go to others, and then there would be no room to replay the journal.
    pub(crate) fn create(
        dir: &dyn Dir,
        salt: Salt,
        replica: ReplicaId,
        segment_bytes: u64,
    ) -> Result<Self, Error> {
        let mut this = Self::prepare(dir, salt, replica, segment_bytes, Vec::new())?;
        this.allocate(0, HEADER_BYTES)?;
        this.file.map.store(0, &header(salt, replica, segment_bytes));
        this.dirty = true;
        Ok(this)
    }

    /// Opens a map, with the chunks that are in use according to a checkpoint.
    pub(crate) fn open(
        dir: &dyn Dir,
        salt: Salt,
        replica: ReplicaId,
        segment_bytes: u64,
        chunks: Vec<u64>,
    ) -> Result<Self, Error> {
        let mut this = Self::prepare(dir, salt, replica, segment_bytes, chunks)?;
        let expected = header(salt, replica, segment_bytes);
        let mut found = [0; 40];
        this.file.map.load(0, &mut found);
        if &found[..8] == MAGIC {
            check_version(
                &file_name(replica),
                u32::from_le_bytes([found[8], found[9], found[10], found[11]]),
            )?;
        }
        if found != expected {
            // Every entry has its own checksum. The header only adds the version.
            tracing::error!(%replica, "the header of an extent map is damaged; rewriting it");
            this.allocate(0, HEADER_BYTES)?;
            this.file.map.store(0, &expected);
            this.dirty = true;
        }
        Ok(this)
    }

    fn prepare(
        dir: &dyn Dir,
        salt: Salt,
        replica: ReplicaId,
        segment_bytes: u64,
        mut chunks: Vec<u64>,
    ) -> Result<Self, Error> {
        let extents = segment_bytes.div_ceil(EXTENT_BYTES) as u32;
        let chunk_count = extents.div_ceil(CHUNK_ENTRIES) as usize;
        let name = file_name(replica);
        let map = dir.open_map(&name).map_err(Error::io(&*name))?;
        map.grow(HEADER_BYTES + (chunk_count * CHUNK_BYTES) as u64).map_err(Error::io(&*name))?;
        chunks.resize(chunk_count.div_ceil(64), 0);
        let version_bounds = vec![Seq::ZERO; chunk_count];
        let with_data = vec![std::cell::Cell::new(false); chunk_count];
        let file = MapFile { map, replica, salt, extents };
        Ok(Self { file, chunks, version_bounds, with_data, dirty: false })
    }

    pub(crate) fn extents(&self) -> u32 {
        self.file.extents
    }

    pub(crate) fn file(&self) -> &MapFile {
        &self.file
    }

    pub(crate) fn chunks(&self) -> &[u64] {
        &self.chunks
    }

    /// The file, if it must be flushed; from now on it counts as flushed.
    pub(crate) fn take_dirty(&mut self) -> Option<Arc<dyn Map>> {
        std::mem::take(&mut self.dirty).then(|| self.file.map.clone())
    }

    fn allocate(&self, offset: u64, length: u64) -> Result<(), Error> {
        self.file.map.allocate(offset, length).map_err(|error| no_space_or(error, "allocating an extent map"))
    }

    fn chunk_in_use(&self, chunk: u32) -> bool {
        self.chunks[(chunk / 64) as usize] >> (chunk % 64) & 1 == 1
    }

    /// Ensures that storing the entries of these extents cannot fail for lack of space. All entries of a new chunk are
    /// stored as empty, which is not the same as zeros. So a lost page is not mistaken for extents that were never
    /// touched.
    pub(crate) fn prepare_store(&mut self, first: ExtentIndex, count: u32) -> Result<(), Error> {
        for chunk in chunks_of(&(first.0..first.0 + count)) {
            if !self.chunk_in_use(chunk) {
                let (offset, first) = (chunk_offset(chunk), ExtentIndex(chunk * CHUNK_ENTRIES));
                self.allocate(offset, CHUNK_BYTES as u64)?;
                let id = MapId::live(self.file.replica);
                self.file.map.store(offset, &empty_chunk(self.file.salt, id, first, CHUNK_ENTRIES));
                self.chunks[(chunk / 64) as usize] |= 1 << (chunk % 64);
                self.dirty = true;
            }
        }
        Ok(())
    }

    /// Notes which version the extent has or will have, and whether it may have data.
    pub(crate) fn note(&mut self, extent: ExtentIndex, version: Version, has_data: bool) {
        let chunk = (extent.0 / CHUNK_ENTRIES) as usize;
        self.version_bounds[chunk] = self.version_bounds[chunk].max(version);
        if has_data {
            self.with_data[chunk].set(true);
        }
    }

    /// As [`ExtentMap::note`], for an extent with a damaged entry. It must be in every list of changes.
    pub(crate) fn note_damaged(&mut self, extent: ExtentIndex) {
        self.note(extent, Seq(u64::MAX), true);
    }

    /// Notes that this version zeroes all data of these extents, which is in these chunks.
    pub(crate) fn note_zeroed(&mut self, chunks: &[u32], extents: &Range<u32>, version: Version) {
        for chunk in chunks {
            let all = extents_of(*chunk, &(0..self.file.extents));
            let bound = &mut self.version_bounds[*chunk as usize];
            *bound = (*bound).max(version);
            if extents_of(*chunk, extents) == all {
                self.with_data[*chunk as usize].set(false);
            }
        }
    }

    /// The chunks in which extents of this range may have data.
    pub(crate) fn chunks_with_data(&self, extents: &Range<u32>) -> Vec<u32> {
        chunks_of(extents).filter(|chunk| self.with_data[*chunk as usize].get()).collect()
    }

    /// Notes that entries were stored to the file.
    pub(crate) fn set_dirty(&mut self) {
        self.dirty = true;
    }

    /// The stored entry; an error if it is damaged.
    pub(crate) fn load(&self, extent: ExtentIndex) -> Result<Entry, Error> {
        if !self.chunk_in_use(extent.0 / CHUNK_ENTRIES) {
            return Ok(Entry::UNTOUCHED);
        }
        self.file.load(extent).ok_or_else(|| self.damaged(extent))
    }

    /// The error for a damaged entry, which names it. Also notes that zeroing must not skip the entry, because that
    /// repairs it.
    fn damaged(&self, extent: ExtentIndex) -> Error {
        self.with_data[(extent.0 / CHUNK_ENTRIES) as usize].set(true);
        Error::corrupt(
            format!("the map entry of extent {extent} of copy {}", self.file.replica),
            "its checksum is wrong",
        )
    }

    /// Visits the stored entries of touched extents from `from` on, in order, in chunks that may hold a version above
    /// `since`. A damaged entry is passed as `None`. The visitor returns whether to continue.
    pub(crate) fn scan(
        &self,
        from: ExtentIndex,
        since: Option<Version>,
        visit: impl FnMut(ExtentIndex, Option<Entry>) -> bool,
    ) {
        self.file.scan(self.chunks_to_scan(from, since), from, visit);
    }

    /// Whether an extent in the same chunk may have a version above `since`, according to this map.
    pub(crate) fn may_exceed(&self, extent: ExtentIndex, since: Version) -> bool {
        let chunk = extent.0 / CHUNK_ENTRIES;
        self.chunk_in_use(chunk) && self.version_bounds[chunk as usize] > since
    }

    /// Adds the entries of these extents, which are in one chunk, if they are stored and not cached.
    pub(crate) fn add_uncached(&self, extents: Range<u32>, read: &mut MapRead) {
        if self.chunk_in_use(extents.start / CHUNK_ENTRIES) {
            read.add(&self.file.map, MapFile::bytes_of(extents));
        }
    }

    /// The same for the first chunks that a scan from this extent reads.
    pub(crate) fn add_uncached_ahead(&self, from: ExtentIndex, read: &mut MapRead) {
        for chunk in self.chunks_to_scan(from, None).take(2 * PREFETCH_CHUNKS) {
            read.add(&self.file.map, chunk_offset(chunk)..chunk_offset(chunk + 1));
        }
    }

    /// The chunks that may hold entries of these extents.
    pub(crate) fn chunks_in_use(&self, extents: &Range<u32>) -> Vec<u32> {
        chunks_of(extents).filter(|chunk| self.chunk_in_use(*chunk)).collect()
    }

    /// The chunks in use with extents from `from` on that may hold versions above `since`; for `None`, all of them.
    fn chunks_to_scan(&self, from: ExtentIndex, since: Option<Version>) -> impl Iterator<Item = u32> {
        (from.0 / CHUNK_ENTRIES..self.version_bounds.len() as u32).filter(move |chunk| {
            self.chunk_in_use(*chunk)
                && since.is_none_or(|since| self.version_bounds[*chunk as usize] > since)
        })
    }
}

impl MapFile {
    /// Stores an entry whose record is durable (E1), in a chunk that was prepared before.
    pub(crate) fn store(&self, extent: ExtentIndex, entry: &EntryBytes) {
        self.map.store(Self::offset(extent), entry);
    }

    /// Zeroes all of these extents ([`Entry::after_zero`]), which are in these chunks. Returns how many entries that
    /// changes, and adds their former slots.
    pub(crate) fn zero(
        &self,
        chunks: &[u32],
        extents: &Range<u32>,
        version: Version,
        slots: &mut Vec<Slot>,
    ) -> u64 {
        let mut count = 0;
        for chunk in chunks {
            let within = extents_of(*chunk, extents);
            let first = within.start;
            let mut entries = vec![0; within.len() * ENTRY_BYTES];
            self.map.load(Self::offset(ExtentIndex(first)), &mut entries);
            let mut changed: Option<Range<usize>> = None;
            for (index, bytes) in entries.chunks_exact_mut(ENTRY_BYTES).enumerate() {
                let extent = ExtentIndex(first + index as u32);
                let stored = decode(bytes, self.salt, self.replica, extent);
                let now = Entry::after_zero(stored, version);
                if stored != Some(now) {
                    slots.extend(stored.and_then(|entry| entry.slot));
                    let cell = Cell::Entry(now);
                    bytes.copy_from_slice(&cell.encode(self.salt, MapId::live(self.replica), extent));
                    changed = Some(changed.map_or(index, |changed| changed.start)..index + 1);
                    count += 1;
                }
            }
            // One store for all of them. The entries in between are stored unchanged.
            if let Some(changed) = changed {
                let bytes = &entries[changed.start * ENTRY_BYTES..changed.end * ENTRY_BYTES];
                self.map.store(Self::offset(ExtentIndex(first + changed.start as u32)), bytes);
            }
        }
        count
    }

    /// The stored entry; `None` if it is damaged.
    fn load(&self, extent: ExtentIndex) -> Option<Entry> {
        let mut bytes = [0; ENTRY_BYTES];
        self.map.load(Self::offset(extent), &mut bytes);
        decode(&bytes, self.salt, self.replica, extent)
    }

    /// As [`ExtentMap::scan`], in these chunks.
    pub(crate) fn scan(
        &self,
        chunks: impl IntoIterator<Item = u32>,
        from: ExtentIndex,
        mut visit: impl FnMut(ExtentIndex, Option<Entry>) -> bool,
    ) {
        let mut buffer = vec![0; CHUNK_BYTES];
        let chunks: Vec<u32> = chunks.into_iter().collect();
        let mut ahead = chunks.iter();
        for (index, chunk) in chunks.iter().copied().enumerate() {
            if index.is_multiple_of(PREFETCH_CHUNKS) {
                let window = if index == 0 { 2 * PREFETCH_CHUNKS } else { PREFETCH_CHUNKS };
                ahead.by_ref().take(window).for_each(|chunk| {
                    self.map.prefetch(chunk_offset(*chunk), CHUNK_BYTES as u64);
                });
            }
            self.map.load(chunk_offset(chunk), &mut buffer);
            for (extent, bytes) in (chunk * CHUNK_ENTRIES..self.extents).zip(buffer.chunks_exact(ENTRY_BYTES))
            {
                let extent = ExtentIndex(extent);
                if extent < from {
                    continue;
                }
                let entry = decode(bytes, self.salt, self.replica, extent);
                if entry != Some(Entry::UNTOUCHED) && !visit(extent, entry) {
                    return;
                }
            }
        }
    }

    /// Tells write-back that the entries of these extents have changed.
    pub(crate) fn changed(&self, extents: Range<u32>, write_back: &WriteBack) {
        write_back.map_changed(Some(self.replica), &self.map, Self::bytes_of(extents));
    }

    fn bytes_of(extents: Range<u32>) -> Range<u64> {
        Self::offset(ExtentIndex(extents.start))..Self::offset(ExtentIndex(extents.end))
    }

    fn offset(extent: ExtentIndex) -> u64 {
        HEADER_BYTES + u64::from(extent.0) * ENTRY_BYTES as u64
    }
}

/// The chunks that hold these extents.
pub(crate) fn chunks_of(extents: &Range<u32>) -> Range<u32> {
    extents.start / CHUNK_ENTRIES..extents.end.div_ceil(CHUNK_ENTRIES)
}

/// The extents of the range that are in the chunk.
pub(crate) fn extents_of(chunk: u32, extents: &Range<u32>) -> Range<u32> {
    extents.start.max(chunk * CHUNK_ENTRIES)..extents.end.min((chunk + 1) * CHUNK_ENTRIES)
}

fn chunk_offset(chunk: u32) -> u64 {
    HEADER_BYTES + u64::from(chunk) * CHUNK_BYTES as u64
}

/// Reads an entry of a live map; `None` if it is damaged.
fn decode(bytes: &[u8], salt: Salt, replica: ReplicaId, extent: ExtentIndex) -> Option<Entry> {
    Cell::decode(bytes, salt, MapId::live(replica), extent)?.as_live()
}

/// Reads the entries of one chunk that are not empty, `None` for damaged ones. Neither maps nor changes the file.
pub(crate) fn read_chunk(
    file: &dyn File,
    salt: Salt,
    replica: ReplicaId,
    chunk: u32,
) -> std::io::Result<Vec<(ExtentIndex, Option<Cell>)>> {
    let mut buffer = vec![0; CHUNK_BYTES];
    file.read_at(&mut buffer, chunk_offset(chunk))?;
    let entries = (chunk * CHUNK_ENTRIES..).map(ExtentIndex).zip(buffer.chunks_exact(ENTRY_BYTES));
    let decode = |(extent, bytes): (ExtentIndex, &[u8])| {
        (extent, Cell::decode(bytes, salt, MapId::live(replica), extent))
    };
    Ok(entries.map(decode).filter(|(_, cell)| *cell != Some(Cell::Empty)).collect())
}

/// The error for a lack of space, or for another failure.
pub(crate) fn no_space_or(error: std::io::Error, context: &str) -> Error {
    if quoin_disk::is_lack_of_space(&error) { Error::NoSpace } else { Error::io(context)(error) }
}

/// Magic, format version, checksum, replica, bytes of the segment; the rest of the first block is zero.
pub(crate) fn header(salt: Salt, replica: ReplicaId, segment_bytes: u64) -> [u8; 40] {
    let mut bytes = [0; 40];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes[16..24].copy_from_slice(&replica.0.to_le_bytes());
    bytes[24..32].copy_from_slice(&segment_bytes.to_le_bytes());
    let checksum = salt.checksum(&[&bytes[..12], &bytes[16..]]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    bytes
}
