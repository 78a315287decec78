//! The replicas as the next start would find them: as in the checkpoint, with the journal's records applied. Nothing on
//! the disk is changed.

use crate::Error;
use crate::format::Salt;
use crate::format::checkpoint::{LayerState, ReplicaState};
use crate::format::entry::{Cell, ENTRY_BYTES, Entry, Layer, MapId};
use crate::format::record::{Body, Record};
use crate::format::validate::{LAYER_MAX, is_segment};
use crate::maps::digests::{Digests, SavedDigests};
use crate::maps::pool;
use crate::maps::{live_map, map_file};
use crate::offline::Offline;
use crate::space::slots::Slot;
use bytes::Bytes;
use quoin_disk::File;
use quoin_types::limits::LAYERS_MAX;
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, SnapshotId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A replica after the replay.
pub(crate) struct Replayed {
    pub(crate) state: ReplicaState,
    /// Whether it was created after the checkpoint. Its map file then says nothing.
    pub(crate) is_new: bool,
    is_dropped: bool,
    /// Entries that the checkpoint lists as deferred, or that the journal changes.
    changes: BTreeMap<(Layer, ExtentIndex), Cell>,
    /// Ranges of the live map that the journal zeroes as a whole, and the versions. They concern entries that are not
    /// in `changes`.
    zeroed: Vec<(Range<u32>, Version)>,
    /// Those of the live map.
    digests: Digests,
}

/// A piece of a map that is checked at once: a chunk of the live map or of a layer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Piece {
    pub(crate) layer: Layer,
    number: u32,
}

impl Piece {
    pub(crate) fn of(layer: Layer, extent: ExtentIndex) -> Self {
        Self { layer, number: extent.0 / Self::entries(layer) }
    }

    fn entries(layer: Layer) -> u32 {
        if layer == Layer::LIVE { map_file::CHUNK_ENTRIES } else { pool::CHUNK_ENTRIES }
    }

    pub(crate) fn first(self) -> ExtentIndex {
        ExtentIndex(self.number * Self::entries(self.layer))
    }

    pub(crate) fn end(self) -> ExtentIndex {
        ExtentIndex(self.first().0.saturating_add(Self::entries(self.layer)))
    }
}

/// All replicas of a disk.
pub(crate) struct ReplayedDisk {
    pub(crate) replicas: BTreeMap<ReplicaId, Replayed>,
    /// Blocks that are not in their slots yet, because the journal still brings them or has them copied.
    unapplied: BTreeMap<Slot, u16>,
    /// How many slots the disk has.
    slots: u64,
    pub(crate) pool_digests: Digests,
    /// Whether the maps may have changes that the journal has lost.
    pub(crate) has_lost_records: bool,
}

impl ReplayedDisk {
    /// The replicas of a checkpoint, on a disk with this many slots.
    pub(crate) fn of(states: &[ReplicaState], salt: Salt, slots: u64) -> Self {
        let replicas = states.iter().map(|state| (state.id, Replayed::of(state, salt))).collect();
        Self {
            replicas,
            unapplied: BTreeMap::new(),
            slots,
            pool_digests: Digests::default(),
            has_lost_records: false,
        }
    }

    /// Applies a record; `None` if it does not fit the replicas.
    pub(crate) fn replay(&mut self, record: &Record) -> Option<()> {
        let id = record.replica;
        if let Body::Create { segment_bytes, .. } = record.body {
            if self.replicas.contains_key(&id) || !is_segment(segment_bytes) {
                return None;
            }
            let state = ReplicaState { id, segment_bytes, ..ReplicaState::default() };
            self.replicas.insert(id, Replayed::new(state, true));
        }
        let found = self.replicas.get_mut(&id)?;
        if let Some(position) = record.position {
            found.state.position = position;
        }
        found.replay(&record.body)?;
        for change in record.body.changes() {
            if change.slots().any(|slot| slot.0 >= self.slots) {
                return None;
            }
            if let Some(slot) = change.cell.slot() {
                *self.unapplied.entry(slot).or_default() |= change.written_mask();
            }
        }
        Some(())
    }

    /// The blocks of the slot that are not there yet.
    pub(crate) fn unapplied(&self, slot: Slot) -> u16 {
        self.unapplied.get(&slot).copied().unwrap_or(0)
    }

    /// E11: takes the summary's digests, as a start does.
    pub(crate) fn restore_digests(&mut self, mut saved: SavedDigests, has_replayed: bool) {
        self.pool_digests = saved.pool;
        for (id, found) in &mut self.replicas {
            found.digests = saved.live.remove(id).unwrap_or_default();
            if has_replayed {
                found.forget_changed_blocks(&mut self.pool_digests);
            }
        }
    }

    /// Removes replicas that were dropped.
    pub(crate) fn forget_dropped(&mut self) {
        self.replicas.retain(|_, found| !found.is_dropped);
    }
}

impl Replayed {
    fn new(state: ReplicaState, is_new: bool) -> Self {
        Self {
            state,
            is_new,
            is_dropped: false,
            changes: BTreeMap::new(),
            zeroed: Vec::new(),
            digests: Digests::default(),
        }
    }

    /// A replica of a checkpoint.
    fn of(state: &ReplicaState, salt: Salt) -> Self {
        let changes = state.entries().map(|(extent, bytes)| {
            let entry = Cell::decode(bytes, salt, MapId::live(state.id), *extent).and_then(Cell::as_live);
            ((Layer::LIVE, *extent), entry.map_or(Cell::Lost, Cell::live))
        });
        Self { changes: changes.collect(), ..Self::new(state.clone(), false) }
    }

    fn extents(&self) -> u32 {
        self.state.segment_bytes.div_ceil(EXTENT_BYTES) as u32
    }

    fn replay(&mut self, body: &Body) -> Option<()> {
        let extents = self.extents();
        for change in body.changes() {
            if change.extent.0 >= extents || !self.has_layer(change.layer) {
                return None;
            }
            self.changes.insert((change.layer, change.extent), change.cell);
        }
        match body {
            Body::Zero { first, count, version, keep_in } => {
                let end = first.0.checked_add(*count).filter(|end| *end <= extents)?;
                keep_in.is_none_or(|layer| self.has_layer(layer)).then_some(())?;
                let live = |extent| (Layer::LIVE, ExtentIndex(extent));
                for (_, cell) in self.changes.range_mut(live(first.0)..live(end)) {
                    *cell = Cell::live(Entry::after_zero(cell.as_live(), *version));
                }
                self.zeroed.push((first.0..end, *version));
                for extent in (first.0..end).map(ExtentIndex) {
                    keep_in.map(|layer| self.changes.insert((layer, extent), Cell::Unwritten));
                }
            }
            Body::Drop => self.is_dropped = true,
            Body::Snapshot { layer, snapshot } => {
                let (layer, snapshot, seq) = (*layer, *snapshot, self.state.position);
                let is_next = layer > self.state.last_layer && layer <= LAYER_MAX;
                (is_next && self.state.layers.len() < LAYERS_MAX).then_some(())?;
                self.state.last_layer = layer;
                self.state.layers.push(LayerState { layer, snapshot, seq, ..LayerState::default() });
            }
            Body::Delete { layer } => self.layer_mut(*layer)?.deleted = true,
            Body::Fold { layer, through: Some(through), .. } => {
                let folded = ExtentIndex(through.0 + 1);
                self.changes.retain(|(of, extent), _| of != layer || *extent >= folded);
                self.layer_mut(*layer)?.folded = folded;
            }
            Body::Fold { layer, through: None, .. } => {
                self.layer_mut(*layer)?;
                self.changes.retain(|(of, _), _| of != layer);
                self.state.layers.retain(|state| state.layer != *layer);
            }
            Body::Create { meta, .. } | Body::Meta(meta) => self.state.meta = Bytes::copy_from_slice(meta),
            Body::Extents { .. } => {}
        }
        Some(())
    }

    /// Drops the digests of blocks that the last process may have written after its checkpoint.
    fn forget_changed_blocks(&mut self, pool_digests: &mut Digests) {
        let changed = |layer| {
            let all = self.changes.range((layer, ExtentIndex::ZERO)..=(layer, ExtentIndex(u32::MAX)));
            all.map(|((_, extent), _)| *extent)
        };
        let zeroed = self.zeroed.iter().map(|(extents, _)| extents.clone());
        for extents in changed(Layer::LIVE).map(|extent| extent.0..extent.0 + 1).chain(zeroed) {
            self.digests.forget(map_file::bytes_of(extents));
        }
        for state in &self.state.layers {
            let places = BTreeMap::from_iter(state.chunks.iter().copied());
            // Changes to extents that were folded later are not listed.
            let last_folded = state.folded.0.checked_sub(1).map(ExtentIndex);
            for extent in changed(state.layer).chain(last_folded) {
                if let Some(place) = places.get(&(extent.0 / pool::CHUNK_ENTRIES)) {
                    let offset = place.entry_offset(extent);
                    pool_digests.forget(offset..offset + ENTRY_BYTES as u64);
                }
            }
        }
    }

    fn has_layer(&self, layer: Layer) -> bool {
        layer == Layer::LIVE || self.state.layers.iter().any(|state| state.layer == layer)
    }

    fn layer_mut(&mut self, layer: Layer) -> Option<&mut LayerState> {
        self.state.layers.iter_mut().find(|state| state.layer == layer)
    }

    /// The snapshot of a layer; `None` for the live map.
    pub(crate) fn snapshot_of(&self, layer: Layer) -> Option<SnapshotId> {
        self.state.layers.iter().find(|state| state.layer == layer).map(|state| state.snapshot)
    }

    /// Whether the live map may have entries in this chunk.
    fn has_stored(&self, chunk: u32) -> bool {
        map_file::has_chunk(&self.state.chunks, chunk)
    }

    /// The pieces of maps that have entries, stored or in the journal.
    pub(crate) fn pieces(&self) -> BTreeSet<Piece> {
        let chunks = self.extents().div_ceil(map_file::CHUNK_ENTRIES);
        let live = (0..chunks).filter(|chunk| self.has_stored(*chunk));
        let live = live.map(|number| Piece { layer: Layer::LIVE, number });
        let of_layer = |state: &LayerState| {
            let layer = state.layer;
            state.chunks.iter().map(move |(number, _)| Piece { layer, number: *number }).collect::<Vec<_>>()
        };
        let changed = self.changes.keys().map(|(layer, extent)| Piece::of(*layer, *extent));
        live.chain(self.state.layers.iter().flat_map(of_layer)).chain(changed).collect()
    }

    /// The entries of a piece, in order, without stored empty ones; `None` for damaged ones. `live` is the file of the
    /// live map.
    pub(crate) fn cells(
        &self,
        disk: &Offline,
        pool_digests: &Digests,
        live: Option<&dyn File>,
        piece: Piece,
    ) -> Result<BTreeMap<ExtentIndex, Option<Cell>>, Error> {
        let mut cells = BTreeMap::new();
        let id = MapId { replica: self.state.id, layer: piece.layer };
        if piece.layer != Layer::LIVE {
            cells.extend(self.layer_cells(disk, pool_digests, id, piece)?);
        } else if let Some(file) = live.filter(|_| self.has_stored(piece.number)) {
            let read = map_file::read_chunk(file, &self.digests, disk.salt, id.replica, piece.number);
            cells.extend(read.map_err(Error::io(live_map::file_name(id.replica)))?);
        }
        if piece.layer == Layer::LIVE {
            self.zero(piece, &mut cells);
        }
        let changed = self.changes.range((piece.layer, piece.first())..(piece.layer, piece.end()));
        cells.extend(changed.map(|((_, extent), cell)| (*extent, Some(*cell))));
        Ok(cells)
    }

    /// Applies the journal's zeroing of whole extents to entries that the live map has stored.
    fn zero(&self, piece: Piece, cells: &mut BTreeMap<ExtentIndex, Option<Cell>>) {
        for (extents, version) in &self.zeroed {
            let within = map_file::extents_of(piece.number, extents);
            if within.is_empty() {
                continue;
            }
            for (_, cell) in cells.range_mut(ExtentIndex(within.start)..ExtentIndex(within.end)) {
                let stored = cell.and_then(Cell::as_live);
                *cell = Some(Cell::live(Entry::after_zero(stored, *version)));
            }
        }
    }

    fn layer_cells(
        &self,
        disk: &Offline,
        digests: &Digests,
        id: MapId,
        piece: Piece,
    ) -> Result<Vec<(ExtentIndex, Option<Cell>)>, Error> {
        let state = self.state.layers.iter().find(|state| state.layer == piece.layer);
        let place = state.and_then(|state| state.chunks.iter().find(|(number, _)| *number == piece.number));
        let (Some(state), Some((number, place))) = (state, place) else { return Ok(Vec::new()) };
        let read = pool::read_chunk(&*disk.layers_file()?, digests, disk.salt, id, *number, *place);
        let read = read.map_err(Error::io(pool::NAME))?;
        Ok(read.into_iter().filter(|(extent, _)| *extent >= state.folded).collect())
    }
}
