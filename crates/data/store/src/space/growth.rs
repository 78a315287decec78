//! How many blocks of the filesystem a number of new extents may need, including those for their maps.

use crate::format::BLOCK;
use crate::format::entry::ENTRY_BYTES;
use crate::maps::map_file::CHUNK_ENTRIES;
use crate::maps::pool;
use crate::maps::replica::Replica;
use quoin_types::EXTENT_BYTES;

/// How many blocks of 4 KiB are allocated for a slot, for a part of a live map, and for a part of a layer's map.
pub(super) const SLOT_BLOCKS: u64 = EXTENT_BYTES / BLOCK as u64;
const MAP_BLOCKS: u64 = CHUNK_ENTRIES as u64 * ENTRY_BYTES as u64 / BLOCK as u64;
const LAYER_BLOCKS: u64 = pool::CHUNK_ENTRIES as u64 * ENTRY_BYTES as u64 / BLOCK as u64;

/// How much the maps may still grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Growth {
    /// The number of parts of live maps that have no blocks yet.
    map_parts: u64,
    /// Whether writes may make the maps of layers grow.
    has_layers: bool,
}

impl Growth {
    /// Adds what the maps of this replica may need.
    pub(super) fn add(&mut self, replica: &Replica) {
        let parts = u64::from(replica.map.extents().div_ceil(CHUNK_ENTRIES));
        let in_use: u64 = replica.map.chunks().iter().map(|word| u64::from(word.count_ones())).sum();
        self.map_parts += parts.saturating_sub(in_use);
        self.has_layers |= !replica.live.layers.is_empty();
    }

    /// The blocks for one extent, without those for its part of a live map.
    fn extent_blocks(self) -> u64 {
        SLOT_BLOCKS + if self.has_layers { LAYER_BLOCKS } else { 0 }
    }

    /// How many blocks are enough for this many extents, wherever they are.
    pub(super) fn blocks_for(self, extents: u64) -> u64 {
        extents * self.extent_blocks() + extents.min(self.map_parts) * MAP_BLOCKS
    }

    /// The most extents for which this many blocks are enough, wherever they are.
    pub(super) fn extents_in(self, blocks: u64) -> u64 {
        let each_in_a_new_part = blocks / (self.extent_blocks() + MAP_BLOCKS);
        if each_in_a_new_part < self.map_parts {
            return each_in_a_new_part;
        }
        (blocks - self.map_parts * MAP_BLOCKS) / self.extent_blocks()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// There is room for the extents wherever they are, and one more would be too many.
    #[test]
    fn as_much_is_promised_as_there_are_blocks_for() {
        for has_layers in [false, true] {
            for map_parts in [0, 1, 7, 100, 100_000] {
                let growth = Growth { map_parts, has_layers };
                for blocks in (0..5000).step_by(7) {
                    let extents = growth.extents_in(blocks);
                    assert!(growth.blocks_for(extents) <= blocks, "{growth:?}: {extents} in {blocks}");
                    assert!(growth.blocks_for(extents + 1) > blocks, "{growth:?}: {extents} in {blocks}");
                }
            }
        }
    }
}
