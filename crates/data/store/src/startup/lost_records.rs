//! What a start does if the last records of the journal have rotted, and the maps have them already.
//!
//! The live state needs nothing: its extents have versions beyond the replica's position, so a resync replaces them. But
//! a layer's chunk is forgotten with the record that took it, and the snapshot would then show the newer extent.

use crate::format::entry::{Cell, MapId};
use crate::{Engine, Error};
use quoin_types::ExtentIndex;

impl Engine {
    /// Makes the start's checkpoint flush all maps. The summary will describe what they show now, and replay has not stored
    /// that again, so a loss of power could undo it.
    pub(super) fn flush_maps_with_checkpoint(&mut self) {
        self.replicas.values().for_each(|replica| self.write_back.entries.set_dirty(replica.id));
        self.pool.set_dirty();
    }

    /// Records a loss for each extent that has changed after a snapshot, but that no layer keeps. All layers must have been
    /// read. Other starts must not ask this: up to version 0.4.0, a snapshot could be made of extents with later versions.
    pub(super) fn mark_unkept_extents(&mut self) -> Result<(), Error> {
        for replica in self.replicas.values_mut() {
            let mut unkept = Vec::new();
            replica.map.scan(ExtentIndex::ZERO, None, |extent, entry| {
                let keeper = entry.and_then(|entry| replica.keeper(extent, entry.version));
                unkept.extend(keeper.map(|layer| (layer, extent)));
                true
            });
            for (layer, extent) in unkept {
                replica.prepare_store(&mut self.pool, layer, extent, 1)?;
                let Some(map) = replica.layer_maps.get_mut(&layer) else { continue };
                let Some(chunk) = map.place_of(extent) else { continue };
                quoin_types::mark!("recovery.kept_extent_lost_with_its_record");
                tracing::error!(replica = %replica.id, %extent, "the journal has lost a snapshot's map entry");
                let id = MapId { replica: replica.id, layer };
                self.pool.mend(chunk, id, extent, Cell::Lost)?;
                map.found(extent, &Cell::Lost);
                replica.layer_index.add(layer, extent);
                self.losses.push((id, extent));
            }
        }
        self.ensure_healthy()
    }

    /// Removes the evidence of the lost records, whose numbers are about to be used again. It has to stay until a checkpoint
    /// has the losses, in case the process crashes before.
    pub(super) fn forget_lost_records(&mut self) -> Result<(), Error> {
        self.summaries.discard();
        self.checkpoint_now()
    }
}
