//! Reads one piece of a replica's maps, and compares it with what the summary has said.

use super::ledger::Ledger;
use crate::Error;
use crate::format::Salt;
use crate::format::entry::{Cell, Layer, MapId};
use crate::maps::layer::{LayerChunk, LayerMap};
use crate::maps::map_file::extents_of;
use crate::maps::pool::Pool;
use crate::maps::replica::Replica;
use crate::maps::uncached::MapRead;
use crate::space::slots::Slots;
use quoin_types::{ExtentIndex, ReplicaId, Seq};

/// A chunk of a live map is eight times as large as a layer's, but also takes only one request.
const LIVE_COST: u64 = 4;

/// What is read at once.
#[derive(Clone, Copy)]
pub(super) enum Piece {
    Header(ReplicaId),
    Live(ReplicaId, u32),
    Kept(LayerChunk),
}

impl Piece {
    /// Later pieces need no reading, because all their entries come from records since the start.
    pub(super) fn all_of(replica: &Replica) -> impl Iterator<Item = Self> {
        let live = replica.map.chunks_in_use(&(0..replica.map.extents())).into_iter();
        let kept = replica.layer_maps.values().flat_map(LayerMap::chunks).map(Self::Kept);
        [Self::Header(replica.id)]
            .into_iter()
            .chain(live.map(|chunk| Self::Live(replica.id, chunk)))
            .chain(kept)
    }

    pub(super) fn replica(self) -> ReplicaId {
        match self {
            Self::Header(id) | Self::Live(id, _) => id,
            Self::Kept(chunk) => chunk.map.replica,
        }
    }

    pub(super) fn cost(self) -> u64 {
        if matches!(self, Self::Live(..)) { LIVE_COST } else { 1 }
    }

    pub(super) fn add_uncached(self, replica: &Replica, pool: &Pool, read: &mut MapRead) {
        match self {
            Self::Header(_) => replica.map.add_uncached_header(read),
            Self::Live(_, chunk) => {
                replica.map.add_uncached(extents_of(chunk, &(0..replica.map.extents())), read);
            }
            Self::Kept(chunk) => read.add(pool.file(), chunk.place.bytes()),
        }
    }
}

/// The parts of the engine that the reading of a piece needs.
pub(super) struct Reading<'a> {
    pub(super) replica: &'a mut Replica,
    pub(super) pool: &'a mut Pool,
    pub(super) slots: &'a Slots,
    pub(super) salt: Salt,
    pub(super) ledger: &'a mut Ledger,
    pub(super) damaged: &'a mut Vec<(ReplicaId, ExtentIndex)>,
}

impl Reading<'_> {
    /// Skips entries that unapplied records replace. Those records name the slots that they move or free.
    pub(super) fn read(self, piece: Piece) -> Result<(), Error> {
        match piece {
            Piece::Header(_) => self.replica.map.check_header(self.replica.segment_bytes),
            Piece::Live(_, chunk) => self.read_live(chunk),
            Piece::Kept(chunk) => self.read_kept(chunk),
        }
    }

    fn read_live(self, chunk: u32) -> Result<(), Error> {
        let Self { replica, ledger, slots, damaged, .. } = self;
        let mut entries = Vec::new();
        replica.map.file().scan([chunk], ExtentIndex::ZERO, |extent, entry| {
            entries.extend((!replica.overlay.has(extent)).then_some((extent, entry)));
            true
        });
        let bound = replica.map.bound(chunk);
        if !extents_of(chunk, &(0..replica.map.extents()))
            .any(|extent| replica.overlay.has(ExtentIndex(extent)))
        {
            let whole = || entries.iter().filter_map(|(_, entry)| entry.as_ref());
            let newest = whole().map(|entry| entry.version).max().unwrap_or(Seq::ZERO);
            replica.map.correct(chunk, newest, whole().any(|entry| entry.slot.is_some()));
        }
        for (extent, entry) in entries {
            let Some(entry) = entry else {
                replica.map.note_damaged(extent);
                damaged.push((replica.id, extent));
                continue;
            };
            damaged.extend(entry.loss.is_some().then_some((replica.id, extent)));
            if entry.version > bound || !ledger.in_map(replica, &Cell::Entry(entry), slots) {
                return Err(mismatch(MapId::live(replica.id), extent));
            }
        }
        Ok(())
    }

    fn read_kept(self, chunk: LayerChunk) -> Result<(), Error> {
        let Self { replica, pool, ledger, slots, salt, .. } = self;
        let layer = chunk.map.layer;
        let is_folded = replica.layer_maps.get(&layer).is_none_or(|map| map.present_in(chunk.number) == 0);
        if is_folded {
            return Ok(());
        }
        let cells = chunk.cells(pool.file(), salt);
        let map = &replica.layer_maps[&layer];
        for extent in map.extents_of(chunk.number) {
            if !map.is_pending(extent) && cells.binary_search_by_key(&extent, |(of, _)| *of).is_err() {
                // If it stayed empty, a start without the summary would show newer data in the snapshot.
                tracing::error!(replica = %replica.id, %extent, "the device has lost a snapshot's map entry");
                pool.mend(chunk.place, chunk.map, extent, Cell::Lost)?;
            }
        }
        for (extent, cell) in cells {
            let map = &replica.layer_maps[&layer];
            match cell {
                _ if map.is_pending(extent) => {}
                Some(Cell::Lost) if map.holds(extent) => {}
                Some(cell) => {
                    if !map.agrees_with(extent, &cell) || !ledger.in_map(replica, &cell, slots) {
                        return Err(mismatch(chunk.map, extent));
                    }
                }
                None if map.holds(extent) => {
                    tracing::error!(replica = %replica.id, %extent, "a snapshot's map entry is damaged");
                }
                // Only the summary knows that it was empty, so no peer would ever be asked for it.
                None => pool.mend(chunk.place, chunk.map, extent, Cell::Empty)?,
            }
        }
        Ok(())
    }
}

fn mismatch(MapId { replica, layer: Layer(layer) }: MapId, extent: ExtentIndex) -> Error {
    let detail = format!(
        "it does not match extent {extent} in layer {layer} of copy {replica}, so the device has probably lost a write; the next start reads all maps"
    );
    Error::corrupt("the summary of the maps", detail)
}
