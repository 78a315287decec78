//! The entries of a live map as they are with all applied records: those in its file, and those that
//! [write-back](crate::write_back) still holds. Records that are not applied yet are in the overlay.

use crate::format::checkpoint::ListedEntry;
use crate::format::entry::{Cell, ENTRY_BYTES, Entry, MapId};
use crate::format::{BLOCK, Salt};
use crate::maps::digests::Digests;
use crate::maps::entry_file::EntryFile;
use crate::space::slots::Slot;
use crate::write_back::WriteBack;
use quoin_disk::File;
use quoin_types::{ExtentIndex, ReplicaId, Version};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The number of entries in a chunk: 64 MiB of a segment. A chunk gets its blocks at once, and scans skip it as a
/// whole.
pub(crate) const CHUNK_ENTRIES: u32 = 1024;
pub(crate) const CHUNK_BYTES: u64 = CHUNK_ENTRIES as u64 * ENTRY_BYTES as u64;
pub(crate) const HEADER_BYTES: u64 = BLOCK as u64;
/// How many chunks a scan prefetches while it reads as many others: 1.5 MiB.
pub(super) const PREFETCH_CHUNKS: usize = 16;

const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK as u64));

/// The applied entries of a live map. Any thread may use it.
#[derive(Clone)]
pub(crate) struct MapFile {
    pub(super) map: Arc<EntryFile>,
    pub(super) write_back: Arc<WriteBack>,
    pub(super) replica: ReplicaId,
    pub(super) salt: Salt,
    pub(super) extents: u32,
}

impl MapFile {
    /// Takes entries whose record is durable (E1), in chunks that were prepared before.
    pub(crate) fn put(&self, entries: &[ListedEntry]) -> io::Result<()> {
        for of_chunk in entries.chunk_by(|a, b| a.0.0 / CHUNK_ENTRIES == b.0.0 / CHUNK_ENTRIES) {
            self.write_back.put_entries(self.replica, of_chunk)?;
        }
        Ok(())
    }

    /// Zeroes all of these extents ([`Entry::after_zero`]), which are in these chunks. Returns how many entries that
    /// changes, and adds their former slots.
    pub(crate) fn zero(
        &self,
        chunks: &[u32],
        extents: &Range<u32>,
        version: Version,
        slots: &mut Vec<Slot>,
    ) -> io::Result<u64> {
        let mut count = 0;
        for chunk in chunks {
            let mut changed = Vec::new();
            self.visit(extents_of(*chunk, extents), |extent, stored| {
                let now = Entry::after_zero(stored, version);
                // E3: replay may find what the last process has stored, and that may never have reached the device.
                if stored != Some(now) || now.version == version {
                    slots.extend(stored.and_then(|entry| entry.slot));
                    let entry = Cell::Entry(now).encode(self.salt, MapId::live(self.replica), extent);
                    changed.push((extent, entry));
                }
                true
            });
            self.put(&changed)?;
            count += changed.len() as u64;
        }
        Ok(count)
    }

    /// An extent's entry; `None` if it is damaged.
    pub(super) fn load(&self, extent: ExtentIndex) -> Option<Entry> {
        let (is_filled, deferred) = self.write_back.entries.of_chunk(self.replica, extent.0 / CHUNK_ENTRIES);
        let mut bytes = [0; ENTRY_BYTES];
        match deferred.as_deref().unwrap_or_default().iter().find(|(of, _)| *of == extent) {
            Some((_, entry)) => bytes = *entry,
            None if is_filled => self.map.load(bytes_of(extent.0..extent.0 + 1).start, &mut bytes),
            None => return Some(Entry::UNTOUCHED),
        }
        self.decode(&bytes, extent)
    }

    /// Whether some entries of the chunk must be read from the file.
    pub(super) fn is_filled(&self, chunk: u32) -> bool {
        self.write_back.entries.is_filled(self.replica, chunk)
    }

    /// As [`ExtentMap::scan`](super::live_map::ExtentMap::scan), in these chunks.
    pub(crate) fn scan(
        &self,
        chunks: impl IntoIterator<Item = u32>,
        from: ExtentIndex,
        mut visit: impl FnMut(ExtentIndex, Option<Entry>) -> bool,
    ) {
        let chunks: Vec<u32> = chunks.into_iter().collect();
        let mut ahead = chunks.iter();
        for (index, chunk) in chunks.iter().copied().enumerate() {
            if index.is_multiple_of(PREFETCH_CHUNKS) {
                let window = if index == 0 { 2 * PREFETCH_CHUNKS } else { PREFETCH_CHUNKS };
                for chunk in ahead.by_ref().take(window).filter(|chunk| self.is_filled(**chunk)) {
                    self.map.prefetch(chunk_offset(*chunk)..chunk_offset(chunk + 1));
                }
            }
            if !self.visit(extents_of(chunk, &(from.0..self.extents)), &mut visit) {
                return;
            }
        }
    }

    /// Visits those of these extents of one chunk that were touched. Returns whether the visitor wants more.
    fn visit(&self, extents: Range<u32>, mut visit: impl FnMut(ExtentIndex, Option<Entry>) -> bool) -> bool {
        if extents.is_empty() {
            return true;
        }
        let (is_filled, deferred) =
            self.write_back.entries.of_chunk(self.replica, extents.start / CHUNK_ENTRIES);
        let deferred = deferred.as_deref().unwrap_or_default();
        let mut each = |extent, entry| entry == Some(Entry::UNTOUCHED) || visit(extent, entry);
        if !is_filled {
            let mut within = deferred.iter().filter(|(extent, _)| extents.contains(&extent.0));
            return within.all(|(extent, bytes)| each(*extent, self.decode(bytes, *extent)));
        }
        let offset = bytes_of(extents.clone()).start;
        let mut stored = vec![[0; ENTRY_BYTES]; extents.len()];
        self.map.load(offset, stored.as_flattened_mut());
        let entries = self.map.decode(offset, &stored, |index, stored| {
            let extent = ExtentIndex(extents.start + index as u32);
            let newer = deferred.binary_search_by_key(&extent, |(of, _)| *of);
            self.decode(newer.map_or(stored, |at| &deferred[at].1), extent)
        });
        extents.clone().zip(entries).all(|(extent, entry)| each(ExtentIndex(extent), entry))
    }

    fn decode(&self, bytes: &[u8], extent: ExtentIndex) -> Option<Entry> {
        Cell::decode(bytes, self.salt, MapId::live(self.replica), extent)?.as_live()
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

/// Whether a bitmap of chunks has this one.
pub(crate) fn has_chunk(bitmap: &[u64], chunk: u32) -> bool {
    bitmap.get((chunk / 64) as usize).is_some_and(|word| word >> (chunk % 64) & 1 == 1)
}

/// Where the entries of these extents are in the file.
pub(crate) fn bytes_of(extents: Range<u32>) -> Range<u64> {
    let offset = |extent| HEADER_BYTES + u64::from(extent) * ENTRY_BYTES as u64;
    offset(extents.start)..offset(extents.end)
}

pub(super) fn chunk_offset(chunk: u32) -> u64 {
    HEADER_BYTES + u64::from(chunk) * CHUNK_BYTES
}

/// Reads the entries of one chunk that are not empty, `None` for damaged ones. Does not change the file.
pub(crate) fn read_chunk(
    file: &dyn File,
    digests: &Digests,
    salt: Salt,
    replica: ReplicaId,
    chunk: u32,
) -> io::Result<Vec<(ExtentIndex, Option<Cell>)>> {
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    file.read_at(&mut buffer, chunk_offset(chunk))?;
    digests.enforce(chunk_offset(chunk), &mut buffer);
    let entries = (chunk * CHUNK_ENTRIES..).map(ExtentIndex).zip(buffer.chunks_exact(ENTRY_BYTES));
    let decode = |(extent, bytes): (ExtentIndex, &[u8])| {
        (extent, Cell::decode(bytes, salt, MapId::live(replica), extent))
    };
    Ok(entries.map(decode).filter(|(_, cell)| *cell != Some(Cell::Empty)).collect())
}
