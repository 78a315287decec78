//! L1–L5, V2, C8: damage costs at most the damaged blocks, and nothing but a faulty disk raises an alarm.
//!
//! - A request fails only if it touches a block that was damaged on some copy, or a whole disk has failed.
//! - A block is lost only if all copies had damage there, or a resync or a fill found no good copy of it in reach.
//! - Copies are found to differ only if a disk has dropped a write.
//! - A volume is stopped for lacking durable writes only if a disk was set back.

use super::exempt;
use crate::queue::Nanos;
use quoin_cluster::Volume;
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES, ReplicaId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What has been done to the disks.
#[derive(Default)]
pub(crate) struct Harm {
    /// The copies on which each block was ever damaged.
    blocks: BTreeMap<(VolumeId, u64), BTreeSet<ReplicaId>>,
    /// The volumes in which a resync or a fill went on without what its source lacks.
    pub(super) gave_up: BTreeSet<VolumeId>,
    /// When the last damage was done.
    pub(crate) last_at: Nanos,
    /// The copies that have dropped a write to their maps.
    pub(crate) outdated_maps: BTreeSet<ReplicaId>,
    /// Whether a disk has failed reads of any block.
    pub(crate) reads_have_failed: bool,
    /// Whether a disk may lack what it has called durable.
    pub(crate) may_be_set_back: bool,
}

fn blocks(bytes: Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)
}

impl Harm {
    pub(crate) fn damaged(&mut self, volume: VolumeId, bytes: Range<u64>, replica: ReplicaId) {
        blocks(bytes).for_each(|block| _ = self.blocks.entry((volume, block)).or_default().insert(replica));
    }

    pub(crate) fn is_any(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// Whether a block was damaged in this volume, or else in any from which it may have inherited.
    fn is_hit(&self, volume: Option<VolumeId>, block: u64) -> bool {
        self.blocks.keys().any(|(id, other)| *other == block && volume.is_none_or(|volume| volume == *id))
    }

    /// Checks a request that has failed with an I/O error. A change of an inherited extent needs all of it, unless the rest is
    /// known to be lost (rule F9).
    pub(crate) fn failed(
        &self,
        volume: VolumeId,
        bytes: Range<u64>,
        is_read: bool,
        may_inherit: bool,
    ) -> Result<(), String> {
        let is_hit = |bytes| blocks(bytes).any(|block| self.is_hit((!may_inherit).then_some(volume), block));
        let extents = bytes.start / EXTENT_BYTES * EXTENT_BYTES..bytes.end.next_multiple_of(EXTENT_BYTES);
        if is_hit(bytes.clone())
            || exempt!("change_beside_inherited_damage", may_inherit && !is_read && is_hit(extents))
            || exempt!("error_after_a_disk_has_failed", self.reads_have_failed)
        {
            return Ok(());
        }
        Err(format!(
            "a request for the bytes {bytes:?} of volume {volume} fails, but none of them was damaged"
        ))
    }

    /// F9: a fill records these blocks of the extent at `offset` as lost.
    pub(super) fn recorded_as_lost(
        &mut self,
        volume: VolumeId,
        offset: u64,
        lost: u16,
    ) -> Result<(), String> {
        self.gave_up.insert(volume);
        let lost = (0..u64::from(BLOCKS_PER_EXTENT)).filter(|block| lost >> block & 1 == 1);
        match lost.map(|block| offset / BLOCK_BYTES + block).find(|block| !self.is_hit(None, *block)) {
            Some(block) => {
                Err(format!("a fill gives up block {block} of volume {volume}, which was never damaged"))
            }
            None => Ok(()),
        }
    }

    /// Checks a range that the managers call lost. A block of a clone may have been damaged along with its equal in the source.
    pub(crate) fn lost(&self, volume: &Volume, bytes: Range<u64>, has_clones: bool) -> Result<(), String> {
        let voters = volume.segments[(bytes.start / volume.segment_bytes) as usize].voters().count();
        // A clone's losses may be those of its source.
        let has_given_up = self.gave_up.iter().any(|id| has_clones || *id == volume.id);
        let hits = |block: &u64| -> usize {
            let same = self
                .blocks
                .iter()
                .filter(|((id, other), _)| other == block && (has_clones || *id == volume.id));
            same.map(|(_, copies)| copies.len()).sum()
        };
        let is_explained =
            |hits| hits >= voters || exempt!("block_given_up_without_all_copies", has_given_up && hits > 0);
        match blocks(bytes).find(|block| !is_explained(hits(block))) {
            Some(block) => Err(format!(
                "block {block} of volume {} is lost, but only {} copies had damage there",
                volume.id,
                hits(&block)
            )),
            None => Ok(()),
        }
    }

    pub(super) fn distrusted(&self, replica: ReplicaId) -> Result<(), String> {
        if self.outdated_maps.contains(&replica)
            || exempt!("copy_distrusted_after_a_setback", self.may_be_set_back)
        {
            return Ok(());
        }
        Err(format!("replica {replica} is told that it is wrong, but has dropped no write"))
    }

    pub(super) fn volume_is(&self, volume: &Volume) -> Result<(), String> {
        let differs = volume.comparison.as_ref().is_some_and(|last| !last.undecided.is_empty());
        if self.may_be_set_back {
            Ok(())
        } else if differs && self.outdated_maps.is_empty() {
            Err(format!("the copies of volume {} are said to differ, but no write was dropped", volume.id))
        } else if volume.has_been_set_back() {
            Err(format!("volume {} is stopped, but no disk was set back: {:?}", volume.id, volume.reached))
        } else {
            Ok(())
        }
    }
}
