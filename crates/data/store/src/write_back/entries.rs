//! Holds applied entries of live maps in memory, until storing them in their file is worth a write to the device.
//!
//! Scattered writes to a large volume rarely change the same part of a map twice between two checkpoints, so each would
//! cost a second write. Instead their entries are *deferred*: every checkpoint lists them, which is one sequential
//! write, until their chunk has gathered enough. A new chunk is not even filled with empty entries before that.
//!
//! E3: an applied entry is always deferred, or in a file that is flushed or marked as dirty. Only the apply job stores
//! entries. It holds no lock meanwhile, because it may wait for the device.

use super::WriteBack;
use crate::format::Salt;
use crate::format::checkpoint::{ChunkEntries, ListedEntry};
use crate::format::entry::{ENTRY_BYTES, MapId};
use crate::maps::entry_file::EntryFile;
use crate::maps::map_file::{CHUNK_ENTRIES, bytes_of, has_chunk};
use crate::maps::pool::empty_chunk;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, ExtentIndex, ReplicaId};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A chunk is stored when it has gathered this many entries.
const GATHERED: usize = 16;
/// After each checkpoint, one in so many chunks is stored anyway. Otherwise the entries of volumes that have become
/// quiet would be in every checkpoint for ever.
const SWEPT_ONE_IN: usize = 128;

/// A chunk of a replica's live map.
type ChunkId = (ReplicaId, u32);

/// What the files of the live maps have, and what they lack. Any thread may use it.
pub(crate) struct Entries {
    salt: Salt,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: HashMap<ReplicaId, FileState>,
    /// They replace the entries in the files. A checkpoint shares them, so a change makes a new list.
    deferred: BTreeMap<ChunkId, ChunkEntries>,
    /// How many entries these are, and beyond how many no more are deferred.
    count: usize,
    limit: usize,
    /// Chunks that must go early take turns, so that each has had the most time to gather entries. This one is next.
    turn: ChunkId,
    /// How many of them the last checkpoint has made due.
    due: usize,
}

struct FileState {
    map: Arc<EntryFile>,
    /// Per chunk: whether the file has its entries. Otherwise it may contain anything there.
    filled: Vec<u64>,
    /// Whether it has changed since the last flush began.
    is_dirty: bool,
}

impl Entries {
    pub(super) fn new(salt: Salt) -> Self {
        Self { salt, state: Mutex::default() }
    }

    /// Adds a map, with what a checkpoint says about it.
    pub(crate) fn add_map(
        &self,
        id: ReplicaId,
        map: Arc<EntryFile>,
        filled: Vec<u64>,
        listed: &[ChunkEntries],
    ) {
        let mut state = self.state();
        state.files.insert(id, FileState { map, filled, is_dirty: false });
        for entries in listed {
            state.count += entries.len();
            state.deferred.insert(chunk_of(id, entries), entries.clone());
        }
    }

    pub(crate) fn remove_map(&self, id: ReplicaId) {
        let mut state = self.state();
        state.files.remove(&id);
        let chunks: Vec<ChunkId> = state.deferred_in(id).map(|(chunk, _)| *chunk).collect();
        chunks.into_iter().for_each(|chunk| state.forget(chunk));
    }

    /// Makes the next checkpoint flush the file.
    pub(crate) fn set_dirty(&self, id: ReplicaId) {
        self.state().files.entry(id).and_modify(|file| file.is_dirty = true);
    }

    /// Whether the file has a chunk.
    pub(crate) fn is_filled(&self, id: ReplicaId, chunk: u32) -> bool {
        self.state().is_filled(id, chunk)
    }

    /// Whether the file has a chunk, and the entries that it lacks there. Ask before reading the file: an entry leaves
    /// memory only when the file has it.
    pub(crate) fn of_chunk(&self, id: ReplicaId, chunk: u32) -> (bool, Option<ChunkEntries>) {
        let state = self.state();
        (state.is_filled(id, chunk), state.deferred.get(&(id, chunk)).cloned())
    }

    /// The same for all chunks, for a checkpoint.
    pub(crate) fn of_map(&self, id: ReplicaId) -> (Vec<u64>, Vec<ChunkEntries>) {
        let state = self.state();
        let filled = state.files.get(&id).map(|file| file.filled.clone()).unwrap_or_default();
        (filled, state.deferred_in(id).map(|(_, entries)| entries.clone()).collect())
    }

    /// Returns the files that a checkpoint must flush. E3: call it after [`Entries::of_map`], so that they include
    /// whatever a job has stored in between.
    pub(crate) fn begin_checkpoint(&self) -> Vec<Arc<EntryFile>> {
        let mut state = self.state();
        state.due = state.deferred.len().div_ceil(SWEPT_ONE_IN);
        let files = state.files.values_mut();
        files.filter_map(|file| std::mem::take(&mut file.is_dirty).then(|| file.map.clone())).collect()
    }

    /// How many may be.
    pub(crate) fn limit(&self) -> usize {
        self.state().limit
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.state().limit = limit;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn is_filled(&self, id: ReplicaId, chunk: u32) -> bool {
        self.files.get(&id).is_some_and(|file| has_chunk(&file.filled, chunk))
    }

    fn deferred_in(&self, id: ReplicaId) -> impl Iterator<Item = (&ChunkId, &ChunkEntries)> {
        self.deferred.range((id, 0)..=(id, u32::MAX))
    }

    fn forget(&mut self, chunk: ChunkId) {
        self.count -= self.deferred.remove(&chunk).map_or(0, |entries| entries.len());
    }

    /// The deferred entries of the chunk whose turn it is.
    fn take_turn(&mut self) -> Option<(ReplicaId, ChunkEntries)> {
        let (&(id, chunk), entries) = self.deferred.range(self.turn..).chain(&self.deferred).next()?;
        self.turn = (id, chunk + 1);
        Some((id, entries.clone()))
    }
}

impl WriteBack {
    /// Takes entries of one chunk of a live map. Their records are durable (E1), and the chunk has its blocks.
    pub(crate) fn put_entries(&self, id: ReplicaId, new: &[ListedEntry]) -> io::Result<()> {
        let chunk = chunk_of(id, new);
        debug_assert!(new.iter().all(|(extent, _)| extent.0 / CHUNK_ENTRIES == chunk.1), "several chunks");
        let mut state = self.entries.state();
        // After the limit was lowered, the excess is left to the sweeps. Storing it here would take very long.
        let before = state.count;
        loop {
            let old = state.deferred.get(&chunk).map_or(&[][..], |entries| entries);
            let all = merged(old, new);
            let count = state.count + all.len() - old.len();
            if all.len() >= GATHERED || all.len() > state.limit {
                drop(state);
                return self.store(id, &all);
            }
            if count <= state.limit.max(before) {
                state.deferred.insert(chunk, all.into());
                state.count = count;
                return Ok(());
            }
            drop(state);
            self.store_next_in_turn()?;
            state = self.entries.state();
        }
    }

    /// Stores the chunks that the last checkpoint has made due, but leaves most of the next round to clients' writes.
    pub(crate) fn sweep_entries(&self) -> io::Result<()> {
        let due = std::mem::take(&mut self.entries.state().due);
        (0..due.min(self.speed().round_size().div_ceil(8))).try_for_each(|_| self.store_next_in_turn())
    }

    fn store_next_in_turn(&self) -> io::Result<()> {
        let next = self.entries.state().take_turn();
        if let Some((id, entries)) = next {
            quoin_types::mark!("maps.deferred_entries_stored_early");
            self.store(id, &entries)?;
        }
        Ok(())
    }

    /// Stores entries of one chunk in the file. They are in order, and replace all that are deferred there.
    fn store(&self, id: ReplicaId, entries: &[ListedEntry]) -> io::Result<()> {
        let (_, chunk) = chunk_of(id, entries);
        let found = |file: &FileState| (file.map.clone(), has_chunk(&file.filled, chunk));
        let file = self.entries.state().files.get(&id).map(found);
        if let Some((map, is_filled)) = file {
            let changed = if is_filled { update(&map, entries) } else { self.fill(id, &map, chunk, entries) };
            self.map_changed(Some(id), &map, changed?);
        }
        let mut state = self.entries.state();
        state.forget((id, chunk));
        if let Some(file) = state.files.get_mut(&id) {
            file.filled[(chunk / 64) as usize] |= 1 << (chunk % 64);
            file.is_dirty = true;
        }
        Ok(())
    }

    /// Stores a whole chunk, and returns its bytes. All other entries are stored as empty, which is not the same as
    /// zeros. So a lost page is not mistaken for extents that were never touched.
    fn fill(
        &self,
        id: ReplicaId,
        map: &EntryFile,
        chunk: u32,
        entries: &[ListedEntry],
    ) -> io::Result<Range<u64>> {
        let first = chunk * CHUNK_ENTRIES;
        let mut content = empty_chunk(self.entries.salt, MapId::live(id), ExtentIndex(first), CHUNK_ENTRIES);
        for (extent, entry) in entries {
            content[(extent.0 - first) as usize * ENTRY_BYTES..][..ENTRY_BYTES].copy_from_slice(entry);
        }
        let bytes = bytes_of(first..first + CHUNK_ENTRIES);
        map.overwrite(bytes.start, &content)?;
        Ok(bytes)
    }
}

/// Stores entries in a chunk that is filled, close ones together. Returns the bytes from the first to the last.
fn update(map: &EntryFile, entries: &[ListedEntry]) -> io::Result<Range<u64>> {
    let span = |entries: &[ListedEntry]| bytes_of(entries[0].0.0..entries[entries.len() - 1].0.0 + 1);
    let all = span(entries);
    if all.end - all.start > (entries.len() * ENTRY_BYTES) as u64 {
        // Their pages may have left the cache while they gathered, and would be read one after another.
        map.prefetch(all.clone());
    }
    let bytes = |entry: &ListedEntry| span(std::slice::from_ref(entry));
    // One call for these changes no more blocks than one for each.
    let are_close =
        |a: &ListedEntry, b: &ListedEntry| bytes(b).start / BLOCK_BYTES <= bytes(a).end.div_ceil(BLOCK_BYTES);
    for close in entries.chunk_by(are_close) {
        map.store(span(close), close.iter().map(|entry| (bytes(entry).start, &entry.1)))?;
    }
    Ok(all)
}

/// The chunk of these entries, of which there is at least one.
fn chunk_of(id: ReplicaId, entries: &[ListedEntry]) -> ChunkId {
    (id, entries[0].0.0 / CHUNK_ENTRIES)
}

/// The latest entry of each extent, in order. The old ones are in order, too.
fn merged(old: &[ListedEntry], new: &[ListedEntry]) -> Vec<ListedEntry> {
    let mut all = Vec::with_capacity(old.len() + new.len());
    all.extend_from_slice(old);
    for entry in new {
        match all.binary_search_by_key(&entry.0, |(extent, _)| *extent) {
            Ok(index) => all[index] = *entry,
            Err(index) => all.insert(index, *entry),
        }
    }
    all
}
