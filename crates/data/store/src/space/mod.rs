//! Ensures that there is room for what clients are promised (rule W5).
//!
//! Others use the filesystem, too, and may fill it at any moment. So clients are promised only space that already has
//! its blocks: free slots, less what maps may need to grow. A map gets its blocks when it grows. If the filesystem has
//! none left then, free slots give up some of theirs.

pub(crate) mod slots;

use crate::Error;
use crate::engine::Engine;
use crate::format::BLOCK;
use crate::format::entry::ENTRY_BYTES;
use crate::maps::live_map::{CHUNK_ENTRIES, no_space_or};
use crate::maps::pool;
use crate::space::slots::SlotRun;
use quoin_disk::File;
use quoin_types::EXTENT_BYTES;

/// How many slots beyond the promised ones get blocks in advance: 64 MiB.
const AHEAD: u64 = 1024;
/// How many free slots on top of that may keep their blocks. The others give them back to the filesystem. 384 MiB,
/// which is more than the 256 MiB of freed slots that are worth a checkpoint.
const SURPLUS: u64 = 6144;

/// How many blocks of 4 KiB are allocated for a slot, for a part of a live map, and for a part of a layer's map.
const SLOT_BLOCKS: u64 = EXTENT_BYTES / BLOCK as u64;
const MAP_BLOCKS: u64 = CHUNK_ENTRIES as u64 * ENTRY_BYTES as u64 / BLOCK as u64;
const LAYER_BLOCKS: u64 = pool::CHUNK_ENTRIES as u64 * ENTRY_BYTES as u64 / BLOCK as u64;

/// How many slots give up their blocks in the first attempt, and how many attempts there are. Each takes twice as many
/// slots, because whoever fills the filesystem may be quicker to take the blocks.
const PUNCHED_FIRST: u64 = 2;
const PUNCH_ATTEMPTS: u32 = 6;

/// How much the maps may still grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Growth {
    /// The number of parts of live maps that have no blocks yet.
    pub(crate) map_parts: u64,
    /// Whether writes may make the maps of layers grow.
    has_layers: bool,
}

impl Growth {
    /// The blocks for one extent, without those for its part of a live map.
    fn extent_blocks(self) -> u64 {
        SLOT_BLOCKS + if self.has_layers { LAYER_BLOCKS } else { 0 }
    }

    /// How many blocks are enough for this many extents, wherever they are.
    fn blocks_for(self, extents: u64) -> u64 {
        extents * self.extent_blocks() + extents.min(self.map_parts) * MAP_BLOCKS
    }

    /// The most extents for which this many blocks are enough, wherever they are.
    fn extents_in(self, blocks: u64) -> u64 {
        let each_in_a_new_part = blocks / (self.extent_blocks() + MAP_BLOCKS);
        if each_in_a_new_part < self.map_parts {
            return each_in_a_new_part;
        }
        (blocks - self.map_parts * MAP_BLOCKS) / self.extent_blocks()
    }
}

/// The result of allocating blocks for slots.
pub(crate) struct Allocated {
    /// The slots that have blocks now.
    pub(crate) run: SlotRun,
    /// Whether the filesystem had no blocks for the rest.
    pub(crate) lacks_space: bool,
}

/// Allocates blocks for slots: for all of them, or for as many of the first ones as the filesystem has blocks for.
pub(crate) fn allocate_some(data: &dyn File, mut run: SlotRun) -> Allocated {
    let mut lacks_space = false;
    while run.count > 0 {
        let result = data.allocate(run.byte_offset(), run.bytes());
        match result.map_err(|error| no_space_or(error, "allocating slots")) {
            Ok(()) => break,
            Err(Error::NoSpace) => {
                lacks_space = true;
                run.count /= 2;
            }
            // Writes to these slots will report the problem.
            Err(_) => run.count = 0,
        }
    }
    Allocated { run, lacks_space }
}

impl Engine {
    /// How many extents clients can be promised in total. This many writes find room on this disk, wherever they go,
    /// and whatever others do to the filesystem. The reserve is not included.
    pub fn promisable(&self) -> u64 {
        let ready = self.slots.ready();
        // The reserve is at most an eighth of the slots that have blocks.
        let blocks = (ready - self.reserve_slots.min(ready / 8)) * SLOT_BLOCKS;
        self.slots.free().saturating_sub(self.reserve_slots).min(self.growth.extents_in(blocks))
    }

    /// Whether more slots will have blocks soon.
    pub fn expects_blocks(&self) -> bool {
        !self.filesystem_full && self.slots.ready() < self.slots.free()
    }

    /// Sets how many extents clients have been promised in total. The engine gets blocks for these in advance. Whatever
    /// can do without new space, or can wait, does not use them.
    pub fn promise(&mut self, extents: u64) {
        self.promised = extents;
    }

    /// Updates how much the maps may grow.
    pub(crate) fn measure_growth(&mut self) {
        let parts = |extents: u32| u64::from(extents.div_ceil(CHUNK_ENTRIES));
        let mut growth = Growth::default();
        for replica in self.replicas.values().filter(|replica| replica.dropped.is_none()) {
            let in_use: u64 = replica.map.chunks().iter().map(|word| u64::from(word.count_ones())).sum();
            growth.map_parts += parts(replica.map.extents()).saturating_sub(in_use);
            growth.has_layers |= !replica.live.layers.is_empty();
        }
        self.growth = growth;
    }

    /// If fewer free slots than this have blocks, more get some.
    pub(crate) fn ready_low(&self) -> u64 {
        let wanted = self.growth.blocks_for(self.promised + AHEAD).div_ceil(SLOT_BLOCKS);
        wanted + self.reserve_slots.min(wanted / 7)
    }

    /// If more free slots than this have blocks, the others give theirs back.
    pub(crate) fn ready_high(&self) -> u64 {
        self.ready_low() + SURPLUS.min(self.slots.count() / 8)
    }

    /// Whether this many slots can be taken for something that can wait or do without them. What clients are promised
    /// stays untouched, and so does this much of the reserve.
    pub(crate) fn has_to_spare(&self, slots: u64, reserve: u64) -> bool {
        let (free, ready) = (self.slots.free(), self.slots.ready());
        let promised = self.growth.blocks_for(self.promised).div_ceil(SLOT_BLOCKS);
        free >= slots + self.promised + reserve
            && (!self.filesystem_full || ready >= slots + promised + reserve.min(ready / 8))
    }

    /// Allocates blocks for free slots before anybody asks. On a full filesystem, this finds the first ones for which
    /// the data file has blocks from an earlier start.
    pub(crate) fn find_first_blocks(&mut self) {
        self.measure_growth();
        while !self.filesystem_full {
            let wanted = self.ready_low().saturating_sub(self.slots.ready());
            let Some(run) = self.slots.unbacked_run(wanted) else { return };
            let Allocated { run, lacks_space } = allocate_some(&*self.data, run);
            self.slots.set_backed(run, true);
            self.filesystem_full = lacks_space;
            if run.count == 0 {
                return;
            }
        }
    }

    /// On a full filesystem, the data file may have blocks from an earlier start that lie behind a free slot without
    /// any. Gives them back and allocates them again, so that it is known which slots have some. E2: only after a
    /// checkpoint that covers everything recovered, or while the slots that replayed records name count as used.
    pub(crate) fn find_hidden_blocks(&mut self) {
        if !self.filesystem_full {
            return;
        }
        for run in self.slots.unbacked_runs() {
            // If this fails, those blocks are just not found.
            let _ = self.data.punch(run.byte_offset(), run.bytes());
        }
        self.filesystem_full = false;
        self.find_first_blocks();
    }

    /// Makes a change for which a map or another file may need blocks. If the filesystem has none, free slots give up
    /// some of theirs, and the change is tried again.
    pub fn with_blocks<T>(
        &mut self,
        mut change: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut outcome = change(self);
        for time in 0..PUNCH_ATTEMPTS {
            if !matches!(outcome, Err(Error::NoSpace)) || !self.punch_free_slots(PUNCHED_FIRST << time) {
                break;
            }
            outcome = change(self);
        }
        outcome
    }

    /// Gives blocks of free slots back to the filesystem. Returns whether there were any.
    fn punch_free_slots(&mut self, slots: u64) -> bool {
        (self.filesystem_full, self.has_punched) = (true, true);
        let runs = self.slots.take_surplus(slots);
        let mut given = false;
        for run in runs {
            let punched = self.data.punch(run.byte_offset(), run.bytes());
            if punched.is_ok() {
                self.slots.set_backed(run, false);
                self.statistics.slots_punched += run.count;
                given = true;
            }
            run.slots().for_each(|slot| self.slots.release(slot));
        }
        given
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
