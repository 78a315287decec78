//! Reads the data of a disk that no engine has open, as its next start would find it. The journal is replayed in memory.

use crate::format::BLOCK;
use crate::format::checkpoint::LayerState;
use crate::format::entry::{Cell, Entry, Layer};
use crate::format::record::{ExtentChange, Record};
use crate::maps::{live_map, map_file};
use crate::offline::Offline;
use crate::offline::contents::StoredReplica;
use crate::offline::dry_run::{Piece, Replayed, ReplayedDisk};
use crate::space::slots::Slot;
use crate::{Error, Identity, Report, View};
use bytes::Bytes;
use quoin_disk::{Dir, OpenMode};
use quoin_types::block::runs_of;
use quoin_types::collections::HashMap;
use quoin_types::extent::ExtentInfo;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Where a block is that the journal's records write to a slot.
#[derive(Clone)]
enum Origin {
    Journal(Bytes),
    /// At the same place in this slot.
    Slot(Slot),
}

/// A disk that is locked and only read.
pub struct StoppedDisk {
    offline: Offline,
    replayed: ReplayedDisk,
    /// By slot and block.
    unapplied: HashMap<(Slot, u32), Origin>,
    pieces: BTreeMap<ReplicaId, BTreeSet<Piece>>,
}

/// What a view has in an extent. If its map entry is damaged, all blocks are lost and its version is the highest.
#[derive(Clone, Copy, Debug)]
pub struct StoredExtent(Entry);

impl StoredExtent {
    const UNKNOWN: Self = Self(Entry { version: Seq(u64::MAX), ..Entry::UNKNOWN });

    /// Its version, and which blocks are zeros or lost.
    pub fn info(&self) -> ExtentInfo {
        self.0.info()
    }

    /// F6: the blocks that a clone reads from its source.
    pub fn inherited(&self) -> u16 {
        self.0.inherited()
    }
}

/// The extents of a view within some range. Those that are missing were never written.
#[derive(Debug, Default)]
pub struct StoredMap {
    /// The range.
    pub covers: Range<u32>,
    /// The extents.
    pub extents: BTreeMap<ExtentIndex, StoredExtent>,
}

impl StoppedDisk {
    /// Locks a disk, and reads its checkpoint and its journal.
    pub fn open(dir: &Arc<dyn Dir>) -> Result<Self, Error> {
        let mut report = Report::default();
        let offline = Offline::open(dir, &mut report).map_err(|error| match report.problems.pop() {
            Some(problem) => Error::corrupt("the disk", problem.message),
            None => error,
        })?;
        let mut unapplied = HashMap::default();
        let replayed = offline.replay_with(&mut report, &mut |record| note_blocks(&mut unapplied, record))?;
        let pieces = replayed.replicas.iter().map(|(id, found)| (*id, found.pieces())).collect();
        Ok(Self { offline, replayed, unapplied, pieces })
    }

    /// Who the disk is.
    pub fn identity(&self) -> &Identity {
        &self.offline.identity
    }

    /// Its replicas, by id.
    pub fn replicas(&self) -> impl Iterator<Item = StoredReplica> {
        self.replayed.replicas.values().map(|found| StoredReplica::of(&found.state))
    }

    /// The seq at which a replica took a snapshot, if it has that.
    pub fn snapshot_seq(&self, id: ReplicaId, snapshot: SnapshotId) -> Option<Seq> {
        Some(layers_from(self.replayed.replicas.get(&id)?, snapshot)?[0].seq)
    }

    /// The part of a view's map that has this extent.
    pub fn map(&self, id: ReplicaId, view: View, extent: ExtentIndex) -> Result<StoredMap, Error> {
        let found = self.replayed.replicas.get(&id).ok_or(Error::UnknownReplica(id))?;
        let layers = match view {
            View::Live => &[],
            View::Snapshot(snapshot) => {
                layers_from(found, snapshot).ok_or(Error::UnknownSnapshot { replica: id, snapshot })?
            }
        };
        let first = extent.0 - extent.0 % map_file::CHUNK_ENTRIES;
        let covers = first..first + map_file::CHUNK_ENTRIES;
        let mut cells = BTreeMap::new();
        // The oldest layer that has an extent counts, so it comes last.
        for layer in [Layer::LIVE].into_iter().chain(layers.iter().rev().map(|state| state.layer)) {
            let pieces = Piece::of(layer, ExtentIndex(first))..Piece::of(layer, ExtentIndex(covers.end));
            for piece in self.pieces[&id].range(pieces) {
                cells.extend(
                    self.cells(found, *piece).into_iter().filter(|(_, cell)| *cell != Some(Cell::Empty)),
                );
            }
        }
        // If the journal has lost records, an extent may have changed without a layer keeping it.
        let newest = layers.first().filter(|_| self.replayed.has_lost_records).map(|state| state.seq);
        let stored = |(extent, cell)| match cell {
            Some(Cell::Entry(entry)) if newest.is_none_or(|seq| entry.version <= seq) => {
                Some((extent, StoredExtent(entry)))
            }
            Some(Cell::Empty | Cell::Unwritten) => None,
            Some(Cell::Entry(_) | Cell::Lost) | None => Some((extent, StoredExtent::UNKNOWN)),
        };
        Ok(StoredMap { covers, extents: cells.into_iter().filter_map(stored).collect() })
    }

    /// If a piece cannot be read, all its entries count as damaged.
    fn cells(&self, found: &Replayed, piece: Piece) -> BTreeMap<ExtentIndex, Option<Cell>> {
        // The file's header does not matter, because each entry proves which replica it belongs to.
        let open = || self.offline.dir.open(&live_map::file_name(found.state.id), OpenMode::Existing);
        let live = (piece.layer == Layer::LIVE && !found.is_new).then(open).transpose().ok();
        let read = live.and_then(|live| {
            found.cells(&self.offline, &self.replayed.pool_digests, live.as_deref(), piece).ok()
        });
        read.unwrap_or_else(|| {
            (piece.first().0..piece.end().0).map(|extent| (ExtentIndex(extent), None)).collect()
        })
    }

    /// Has the device begin to read an extent.
    pub fn prefetch(&self, StoredExtent(entry): &StoredExtent) {
        for (slot, _) in entry.sources() {
            self.offline.data.prefetch(slot.byte_offset()..slot.byte_offset() + EXTENT_BYTES);
        }
    }

    /// Reads those of the `wanted` blocks that are not zeros into their places in `buffer`, which is as long as an extent.
    /// Returns those that it has read and found intact.
    pub fn read(&self, StoredExtent(entry): &StoredExtent, wanted: u16, buffer: &mut [u8]) -> u16 {
        let mut intact = 0;
        for (slot, mask) in entry.sources() {
            for run in runs_of(mask & wanted & !entry.loss.blocks) {
                let bytes = &mut buffer[run.start as usize * BLOCK..run.end as usize * BLOCK];
                let is_read = self.read_slot(slot, run.start, bytes);
                for (block, bytes) in run.zip(bytes.chunks_mut(BLOCK)) {
                    let is_right = |bytes: &[u8]| crc32fast::hash(bytes) == entry.checksums[block as usize];
                    // A bad sector fails the whole run. And the last process may have made a copy whose source is gone.
                    let is_intact = match self.unapplied.get(&(slot, block)) {
                        None if is_read => is_right(bytes),
                        Some(Origin::Journal(data)) => {
                            bytes.copy_from_slice(data);
                            is_right(bytes)
                        }
                        Some(Origin::Slot(from))
                            if self.read_slot(*from, block, bytes) && is_right(bytes) =>
                        {
                            true
                        }
                        None | Some(Origin::Slot(_)) => self.read_slot(slot, block, bytes) && is_right(bytes),
                    };
                    intact |= u16::from(is_intact) << block;
                }
            }
        }
        intact
    }

    fn read_slot(&self, slot: Slot, first_block: u32, bytes: &mut [u8]) -> bool {
        self.offline.data.read_at(bytes, slot.byte_offset() + u64::from(first_block) * BLOCK_BYTES).is_ok()
    }
}

/// A snapshot's layer and the newer ones.
fn layers_from(found: &Replayed, snapshot: SnapshotId) -> Option<&[LayerState]> {
    let layers = &found.state.layers;
    Some(&layers[layers.iter().position(|state| state.snapshot == snapshot && !state.deleted)?..])
}

/// Does in memory what applying a record does to the slots.
fn note_blocks(unapplied: &mut HashMap<(Slot, u32), Origin>, record: &Record) {
    for copy in record.body.changes().iter().filter_map(ExtentChange::copy) {
        for block in runs_of(copy.mask).flatten() {
            let origin = unapplied.get(&(copy.from, block)).cloned().unwrap_or(Origin::Slot(copy.from));
            unapplied.insert((copy.to, block), origin);
        }
    }
    for run in record.body.runs() {
        for (block, start) in (run.first_block..).zip((0..run.data.len()).step_by(BLOCK)) {
            unapplied.insert((run.slot, block), Origin::Journal(run.data.slice(start..start + BLOCK)));
        }
    }
}
