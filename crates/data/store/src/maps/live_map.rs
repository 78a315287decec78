//! The extent map of one replica: its file, and what the engine's owner knows about its chunks.
//!
//! An entry is applied only when the record that explains it is durable (E1). Until then it is in the overlay. If a loss
//! of power tears a store, the entry is in the last checkpoint or in the journal, which replaces it (E3).

use crate::Engine;
use crate::Error;
use crate::bitmap::Bitmap;
use crate::format::checkpoint::{ChunkEntries, ReplicaState};
use crate::format::entry::Entry;
use crate::format::{FORMAT_VERSION, Salt, check_map_version};
use crate::maps::digests::Digests;
use crate::maps::entry_file::EntryFile;
use crate::maps::map_file::{
    CHUNK_BYTES, CHUNK_ENTRIES, HEADER_BYTES, MapFile, PREFETCH_CHUNKS, bytes_of, chunk_offset, chunks_of,
    extents_of, has_chunk,
};
use crate::maps::uncached::MapRead;
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version};
use std::ops::Range;
use std::sync::MutexGuard;

const MAGIC: &[u8; 8] = b"QUOINMAP";

/// The name of a replica's map file.
pub(crate) fn file_name(replica: ReplicaId) -> String {
    format!("map.{replica}")
}

/// A map, and what its owner keeps in memory about it.
pub(crate) struct ExtentMap {
    file: MapFile,
    /// Per chunk: whether it was ever prepared for an entry. Others are not read, and may have no blocks in the file.
    chunks: Vec<u64>,
    /// Per chunk: a version that no entry exceeds, neither stored nor in the overlay.
    version_bounds: Vec<Version>,
    /// Those that the summary lacks.
    changed_bounds: Bitmap,
    /// Per chunk: whether an extent may have data, or a damaged entry. Zeroing skips the others.
    with_data: Vec<std::cell::Cell<bool>>,
}

impl Drop for ExtentMap {
    fn drop(&mut self) {
        self.file.write_back.entries.remove_map(self.file.replica);
    }
}

impl ExtentMap {
    /// Creates a map. If a crash left a file of that name, it is used again, whatever it contains: the blocks of a file
    /// that is removed may go to others, and then there would be no room to replay the journal.
    pub(crate) fn create(engine: &Engine, id: ReplicaId, segment_bytes: u64) -> Result<Self, Error> {
        let this = Self::prepare(engine, &ReplicaState { id, segment_bytes, ..ReplicaState::default() })?;
        this.store_header(segment_bytes)?;
        Ok(this)
    }

    /// Opens a map as a checkpoint describes it.
    pub(crate) fn open(engine: &Engine, state: &ReplicaState) -> Result<Self, Error> {
        let mut this = Self::prepare(engine, state)?;
        for entries in &state.deferred {
            quoin_types::mark!("recovery.deferred_entries");
            let first = entries[0].0;
            // The chunk got its blocks before the checkpoint, but a copy of the file may have left them out. Some
            // filesystems refuse to allocate when they are full, even if there is nothing to do.
            match this.prepare_store(first, 1) {
                Err(Error::NoSpace) => this.set_in_use(first.0 / CHUNK_ENTRIES),
                prepared => prepared?,
            }
        }
        Ok(this)
    }

    fn prepare(engine: &Engine, state: &ReplicaState) -> Result<Self, Error> {
        let extents = state.segment_bytes.div_ceil(EXTENT_BYTES) as u32;
        let chunk_count = extents.div_ceil(CHUNK_ENTRIES) as usize;
        let map = EntryFile::open(&engine.device, file_name(state.id))?;
        map.grow(chunk_offset(chunk_count as u32))?;
        let mut chunks = state.chunks.clone();
        chunks.resize(chunk_count.div_ceil(64), 0);
        let version_bounds = vec![Seq::ZERO; chunk_count];
        let with_data = vec![std::cell::Cell::new(false); chunk_count];
        let write_back = engine.write_back.clone();
        write_back.entries.add_map(state.id, map.clone(), chunks.clone(), &state.deferred);
        let file = MapFile { map, write_back, replica: state.id, salt: engine.salt, extents };
        Ok(Self { file, chunks, version_bounds, changed_bounds: Bitmap::default(), with_data })
    }

    /// Refuses a file of an unknown version, and rewrites a damaged header.
    pub(crate) fn check_header(&self, segment_bytes: u64) -> Result<(), Error> {
        let MapFile { map, replica, salt, .. } = &self.file;
        let mut found = [0; 40];
        map.load(0, &mut found);
        check_map_version(&file_name(*replica), &found, *MAGIC, *salt)?;
        if found == header(*salt, *replica, segment_bytes) {
            return Ok(());
        }
        tracing::error!(%replica, "the header of an extent map is damaged; rewriting it");
        match self.store_header(segment_bytes) {
            // Every entry has its own checksum. The header only adds the version.
            Err(Error::NoSpace) => Ok(()),
            stored => stored,
        }
    }

    /// Adds the header, if it is not cached.
    pub(crate) fn add_uncached_header(&self, read: &mut MapRead) {
        read.add(&self.file.map, 0..HEADER_BYTES);
    }

    fn store_header(&self, segment_bytes: u64) -> Result<(), Error> {
        let mut block = header(self.file.salt, self.file.replica, segment_bytes).to_vec();
        block.resize(HEADER_BYTES as usize, 0);
        self.file.write_back.entries.set_dirty(self.file.replica);
        self.file.map.initialize(0, &block)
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

    /// What a checkpoint says about it: the chunks that the file has, and the entries that it lacks.
    pub(crate) fn state(&self) -> (Vec<u64>, Vec<ChunkEntries>) {
        self.file.write_back.entries.of_map(self.file.replica)
    }

    fn chunk_in_use(&self, chunk: u32) -> bool {
        has_chunk(&self.chunks, chunk)
    }

    fn set_in_use(&mut self, chunk: u32) {
        self.chunks[(chunk / 64) as usize] |= 1 << (chunk % 64);
    }

    /// Ensures that storing the entries of these extents cannot fail for lack of space.
    pub(crate) fn prepare_store(&mut self, first: ExtentIndex, count: u32) -> Result<(), Error> {
        for chunk in chunks_of(&(first.0..first.0 + count)) {
            if !self.chunk_in_use(chunk) {
                // The next checkpoint makes the allocation durable.
                self.file.write_back.entries.set_dirty(self.file.replica);
                self.file.map.allocate(chunk_offset(chunk), CHUNK_BYTES)?;
                self.set_in_use(chunk);
            }
        }
        Ok(())
    }

    /// Notes which version the extent has or will have, and whether it may have data.
    pub(crate) fn note(&mut self, extent: ExtentIndex, version: Version, has_data: bool) {
        let chunk = (extent.0 / CHUNK_ENTRIES) as usize;
        self.version_bounds[chunk] = self.version_bounds[chunk].max(version);
        self.changed_bounds.insert(chunk as u64);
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
            self.changed_bounds.insert((*chunk).into());
            if extents_of(*chunk, extents) == all {
                self.with_data[*chunk as usize].set(false);
            }
        }
    }

    /// The version bounds that have changed since the last call, or `all`, each with its chunk.
    pub(crate) fn take_bounds(&mut self, all: bool) -> Vec<(u32, Version)> {
        let changed = std::mem::take(&mut self.changed_bounds);
        let chunks = match all {
            true => self.chunks_in_use(&(0..self.extents())),
            false => changed.iter().map(|chunk| chunk as u32).collect(),
        };
        chunks.into_iter().map(|chunk| (chunk, self.bound(chunk))).collect()
    }

    pub(crate) fn bound(&self, chunk: u32) -> Version {
        self.version_bounds[chunk as usize]
    }

    /// Takes a bound from the summary, before any replay.
    pub(crate) fn restore_bound(&mut self, chunk: u32, version: Version) {
        if let Some(bound) = self.version_bounds.get_mut(chunk as usize) {
            *bound = version;
        }
    }

    pub(crate) fn digests(&self) -> MutexGuard<'_, Digests> {
        self.file.map.digests()
    }

    /// Until a chunk has been read, it may have data.
    pub(crate) fn assume_data(&mut self) {
        self.chunks_in_use(&(0..self.extents()))
            .into_iter()
            .for_each(|chunk| self.with_data[chunk as usize].set(true));
    }

    /// Replaces what is known about a chunk by what was just read. The overlay must have nothing for it.
    pub(crate) fn correct(&mut self, chunk: u32, newest: Version, has_data: bool) {
        if std::mem::replace(&mut self.version_bounds[chunk as usize], newest) != newest {
            self.changed_bounds.insert(chunk.into());
        }
        self.with_data[chunk as usize].set(has_data);
    }

    /// The chunks in which extents of this range may have data.
    pub(crate) fn chunks_with_data(&self, extents: &Range<u32>) -> Vec<u32> {
        chunks_of(extents).filter(|chunk| self.with_data[*chunk as usize].get()).collect()
    }

    /// The applied entry; an error if it is damaged.
    pub(crate) fn load(&self, extent: ExtentIndex) -> Result<Entry, Error> {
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

    /// Visits the applied entries of touched extents from `from` on, in order, in chunks that may hold a version above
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
        if self.file.is_filled(extents.start / CHUNK_ENTRIES) {
            read.add(&self.file.map, bytes_of(extents));
        }
    }

    /// The same for the first chunks that a scan from this extent reads.
    pub(crate) fn add_uncached_ahead(&self, from: ExtentIndex, read: &mut MapRead) {
        for chunk in self.chunks_to_scan(from, None).take(2 * PREFETCH_CHUNKS) {
            self.add_uncached(chunk * CHUNK_ENTRIES..(chunk + 1) * CHUNK_ENTRIES, read);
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
