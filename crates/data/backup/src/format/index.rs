//! The index of a backup: the manifest lists directories, a directory lists pages, and a page lists extents.

use super::keys::Hash;
use super::names::PackId;
use super::seal::{HEADER_BYTES, OVERHEAD_BYTES};
use super::{Kind, PACK_BYTES_MAX};
use bytes::{Buf, BufMut};
use quoin_types::EXTENT_BYTES;
use std::ops::Range;

/// The entries in a page or a directory, which are the *nodes* of the index.
pub(crate) const FANOUT: u32 = 256;
pub(crate) const ENTRY_BYTES: usize = PackId::BYTES + 4 + 4 + 16;
pub(crate) const NODE_BYTES: usize = FANOUT as usize * ENTRY_BYTES;

const _: () = assert!(ENTRY_BYTES == 52);
const _: () = assert!(quoin_types::limits::VOLUME_BYTES_MAX / EXTENT_BYTES < u32::MAX as u64);

/// The numbers are those in a pack's list of contents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Level {
    Extent = 0,
    Page = 1,
    Directory = 2,
}

impl Level {
    pub(crate) const fn extents(self) -> u32 {
        FANOUT.pow(self as u32)
    }

    pub(crate) const fn kind(self) -> Kind {
        if matches!(self, Self::Extent) { Kind::Data } else { Kind::Index }
    }

    pub(crate) const fn below(self) -> Self {
        if matches!(self, Self::Directory) { Self::Page } else { Self::Extent }
    }
}

/// An extent, a page or a directory of a volume. Each level is numbered from the volume's beginning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Place {
    pub(crate) level: Level,
    pub(crate) number: u32,
}

impl Place {
    /// The place on this level that contains an extent.
    pub(crate) const fn of(level: Level, extent: u32) -> Self {
        Self { level, number: extent / level.extents() }
    }

    pub(crate) const fn extents(self) -> Range<u32> {
        self.number * self.level.extents()..(self.number + 1) * self.level.extents()
    }

    pub(crate) fn bytes(self) -> Range<u64> {
        let Range { start, end } = self.extents();
        u64::from(start) * EXTENT_BYTES..u64::from(end) * EXTENT_BYTES
    }

    /// Its position in the node above it.
    pub(crate) const fn slot(self) -> usize {
        (self.number % FANOUT) as usize
    }

    pub(crate) const fn child(self, slot: usize) -> Self {
        Self { level: self.level.below(), number: self.number * FANOUT + slot as u32 }
    }
}

/// The extents that these bytes touch.
pub(crate) fn extents_of(bytes: &Range<u64>) -> Range<u32> {
    (bytes.start / EXTENT_BYTES) as u32..bytes.end.div_ceil(EXTENT_BYTES) as u32
}

/// Where a piece is, and the hash of its content. A place without an entry has only zeros.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Entry {
    pub(crate) pack: PackId,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    pub(crate) hash: Hash,
}

impl Entry {
    pub(crate) const fn end(&self) -> u32 {
        self.offset + self.length
    }

    fn is_possible(&self, level: Level) -> bool {
        (OVERHEAD_BYTES..=level.kind().content_bytes_max() + OVERHEAD_BYTES).contains(&(self.length as usize))
            && (HEADER_BYTES as u32..=PACK_BYTES_MAX - self.length).contains(&self.offset)
    }
}

/// The entries of a node or a manifest.
pub(crate) type Entries = Vec<Option<Entry>>;

pub(crate) fn empty_node() -> Entries {
    vec![None; FANOUT as usize]
}

pub(crate) fn encode(entries: &[Option<Entry>], out: &mut Vec<u8>) {
    for entry in entries {
        let Some(entry) = entry else {
            out.put_bytes(0, ENTRY_BYTES);
            continue;
        };
        entry.pack.put(out);
        out.put_u32_le(entry.offset);
        out.put_u32_le(entry.length);
        out.put_slice(&entry.hash);
    }
}

/// Decodes exactly `count` entries for pieces of this level.
pub(crate) fn decode(bytes: &[u8], count: usize, level: Level) -> Option<Entries> {
    let entry = |mut input: &[u8]| {
        if quoin_types::block::is_zeros(input) {
            return Some(None);
        }
        let pack = PackId::get(&mut input);
        let mut entry = Entry { pack, offset: input.get_u32_le(), length: input.get_u32_le(), hash: [0; 16] };
        input.copy_to_slice(&mut entry.hash);
        entry.is_possible(level).then_some(Some(entry))
    };
    (bytes.len() == count * ENTRY_BYTES).then(|| bytes.chunks(ENTRY_BYTES).map(entry).collect())?
}

/// The children that a node has entries for.
pub(crate) fn children(node: Place, entries: &[Option<Entry>]) -> impl Iterator<Item = (Place, Entry)> {
    entries.iter().enumerate().filter_map(move |(slot, entry)| Some((node.child(slot), (*entry)?)))
}
