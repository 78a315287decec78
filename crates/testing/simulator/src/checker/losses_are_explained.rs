//! L1–L5, V2, C8: damage costs at most the damaged blocks, and nothing but a faulty disk raises an alarm.
//!
//! - A request fails only if it touches a block that was damaged on some copy, or a whole disk has failed.
//! - A block is lost only if all copies had damage there, or a resync found no good copy of it in reach.
//! - Copies are found to differ only if a disk has dropped a write.
//! - A volume is stopped for lacking durable writes only if a disk was set back.

use quoin_cluster::Volume;
use quoin_types::{BLOCK_BYTES, ReplicaId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What has been done to the disks.
#[derive(Default)]
pub(crate) struct Harm {
    /// The copies on which each block was ever damaged.
    blocks: BTreeMap<(VolumeId, u64), BTreeSet<ReplicaId>>,
    /// The volumes in which a resync was told to go on without what its source lacks.
    pub(super) resyncs_gave_up: BTreeSet<VolumeId>,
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

    /// Checks a request that has failed with an I/O error. A clone inherits whole extents from other volumes.
    pub(crate) fn failed(
        &self,
        volume: VolumeId,
        bytes: Range<u64>,
        may_inherit: bool,
    ) -> Result<(), String> {
        let is_hit = blocks(bytes.clone()).any(|block| self.blocks.contains_key(&(volume, block)));
        if is_hit || self.reads_have_failed || (may_inherit && self.is_any()) {
            return Ok(());
        }
        Err(format!(
            "a request for the bytes {bytes:?} of volume {volume} fails, but none of them was damaged"
        ))
    }

    /// Checks a range that the managers call lost. A block of a clone may have been damaged along with its equal in the source.
    pub(crate) fn lost(&self, volume: &Volume, bytes: Range<u64>, has_clones: bool) -> Result<(), String> {
        let voters = volume.segments[(bytes.start / volume.segment_bytes) as usize].voters().count();
        let needed = if self.resyncs_gave_up.contains(&volume.id) { 1 } else { voters };
        let hits = |block: &u64| -> usize {
            let same = self
                .blocks
                .iter()
                .filter(|((id, other), _)| other == block && (has_clones || *id == volume.id));
            same.map(|(_, copies)| copies.len()).sum()
        };
        match blocks(bytes).find(|block| hits(block) < needed) {
            Some(block) => Err(format!(
                "block {block} of volume {} is lost, but only {} copies had damage there",
                volume.id,
                hits(&block)
            )),
            None => Ok(()),
        }
    }

    pub(super) fn distrusted(&self, replica: ReplicaId) -> Result<(), String> {
        if self.outdated_maps.contains(&replica) || self.may_be_set_back {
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
