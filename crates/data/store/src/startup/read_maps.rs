//! The end of recovery: reads the parts of maps that the summary does not describe, or all of them if there is none.

use crate::format::entry::Cell;
use crate::maps::layer::LayerChunk;
use crate::maps::pool;
use crate::maps::replica::Replica;
use crate::space::allocator::Allocator;
use crate::space::slots::Slot;
use crate::summary::KeptByPlace;
use crate::{Engine, Error, Opened};
use quoin_types::collections::HashMap;
use quoin_types::{ExtentIndex, ReplicaId, Seq};

/// How many chunks of layers the device reads while as many others are examined: 3 MiB.
const PREFETCH_CHUNKS: usize = 256;

/// Finds the used slots in the maps.
#[derive(Default)]
pub(super) struct Claims {
    /// Slots that entries borrow from, and whose owner has not been seen.
    borrowed: HashMap<Slot, ReplicaId>,
}

impl Claims {
    fn add(
        &mut self,
        space: &mut Allocator,
        replica: &mut Replica,
        extent: ExtentIndex,
        cell: &Cell,
    ) -> Result<(), Error> {
        let is_free = |slot: &Slot| slot.0 < space.slots().count() && !space.slots().is_used(*slot);
        self.borrowed.extend(cell.borrowed_slot().filter(is_free).map(|slot| (slot, replica.id)));
        let Some(slot) = cell.slot() else { return Ok(()) };
        if !space.claim(slot) {
            let what = format!("the map entry of extent {extent} of copy {}", replica.id);
            return Err(Error::corrupt(
                what,
                format!("slot {} is another extent's, or does not exist", slot.0),
            ));
        }
        self.borrowed.remove(&slot);
        replica.extents_allocated += 1;
        Ok(())
    }
}

impl Engine {
    /// Reads all maps to find the used slots and the damaged entries.
    pub(super) fn read_all_maps(&mut self, opened: &mut Opened) -> Result<(), Error> {
        let mut claims = Claims::default();
        self.restore_layers(&KeptByPlace::default(), Some(&mut claims))?;
        for id in self.replicas.sorted_ids() {
            let Some(replica) = self.replicas.get_mut(&id) else { continue };
            replica.map.check_header(replica.segment_bytes)?;
            let mut claimed = Ok(());
            let chunks = replica.map.chunks_in_use(&(0..replica.map.extents()));
            chunks.iter().for_each(|chunk| replica.map.correct(*chunk, Seq::ZERO, false));
            replica.map.file().clone().scan(chunks, ExtentIndex::ZERO, |extent, entry| {
                if let Some(entry) = entry {
                    replica.map.note(extent, entry.version, entry.slot.is_some());
                    opened.damaged.extend(entry.loss.is_some().then_some((id, extent)));
                    claimed = claims.add(&mut self.space, replica, extent, &Cell::Entry(entry));
                } else {
                    replica.map.note_damaged(extent);
                    opened.damaged.push((id, extent));
                }
                claimed.is_ok()
            });
            claimed.and_then(|()| self.ensure_healthy())?;
        }
        // E6: the entry that owned such a slot is damaged, but the blocks that others borrow are not. The first start
        // that finds no borrower frees it.
        for (slot, id) in claims.borrowed {
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.extents_allocated += u64::from(self.space.claim(slot));
            }
        }
        Ok(())
    }

    /// Finds out what each layer keeps. The chunks that are not `known` are read in the order of the file.
    pub(super) fn restore_layers(
        &mut self,
        known: &KeptByPlace,
        mut claims: Option<&mut Claims>,
    ) -> Result<(), Error> {
        let mut unknown = Vec::new();
        for Replica { live, layer_maps, layer_index, .. } in self.replicas.values_mut() {
            for info in &live.layers {
                let Some(map) = layer_maps.get_mut(&info.layer) else { continue };
                map.restore(info.folded, |place| known.get(place), &mut unknown);
                map.present().for_each(|(chunk, extents)| layer_index.add_all(info.layer, chunk, extents));
            }
        }
        unknown.sort_unstable_by_key(|chunk| chunk.place);
        let places: Vec<_> = unknown.iter().map(|chunk| chunk.place).collect();
        let mut ahead = places.chunks(PREFETCH_CHUNKS);
        for (index, window) in unknown.chunks(PREFETCH_CHUNKS).enumerate() {
            let windows = ahead.by_ref().take(if index == 0 { 2 } else { 1 });
            windows.flat_map(pool::spans).for_each(|bytes| self.pool.file().prefetch(bytes));
            window.iter().try_for_each(|chunk| self.read_layer_chunk(chunk, claims.as_deref_mut()))?;
        }
        // Counts all layers now, rather than later while clients wait.
        self.replicas.values().for_each(|replica| drop(replica.space()));
        Ok(())
    }

    fn read_layer_chunk(&mut self, chunk: &LayerChunk, mut claims: Option<&mut Claims>) -> Result<(), Error> {
        let cells = chunk.cells(self.pool.file(), self.salt);
        self.ensure_healthy()?;
        let Some(replica) = self.replicas.get_mut(&chunk.map.replica) else { return Ok(()) };
        for (extent, cell) in cells {
            let cell = cell.unwrap_or_else(|| {
                tracing::error!(replica = %replica.id, %extent, "a snapshot's map entry is damaged");
                Cell::Lost
            });
            replica.layer_maps.entry(chunk.map.layer).and_modify(|map| map.found(extent, &cell));
            replica.layer_index.add(chunk.map.layer, extent);
            if let Some(claims) = &mut claims {
                claims.add(&mut self.space, replica, extent, &cell)?;
            }
        }
        Ok(())
    }
}
