//! Tells the cluster managers which blocks the replicas lack. Those that all replicas of a segment lack are lost (rule L5).

use super::Node;
use super::damage::Site;
use super::snapshots::view;
use quoin_api::v1::LackingBlocks;
use quoin_store::View;
use quoin_types::{BLOCKS_PER_EXTENT, ExtentIndex, ReplicaId};
use std::collections::BTreeMap;

/// The most ranges in a heartbeat. All nodes cut their lists at the same places, so that the beginnings can be compared.
const RANGES_MAX: usize = 512;
const RANGES_PER_REPLICA_MAX: usize = 64;
/// The most extents that are looked at, each in all its snapshots.
const EXTENTS_MAX: usize = 1024;
const EXTENTS_PER_REPLICA_MAX: usize = 256;

impl Node {
    /// The damaged and lost blocks, in the order of replicas, views and blocks, and whether there are more.
    pub fn lacking_blocks(&self) -> (Vec<LackingBlocks>, bool) {
        let mut all: BTreeMap<ReplicaId, (Vec<LackingBlocks>, usize)> = BTreeMap::new();
        let (mut count, mut examined, mut lacks_more) = (0, 0, false);
        for (site, blocks) in
            self.damages.lacking().filter(|(site, _)| self.is_within_volume(site.replica, site.extent))
        {
            let (ranges, extents) = all.entry(site.replica).or_default();
            let is_full = count >= RANGES_MAX || examined >= EXTENTS_MAX;
            if is_full || ranges.len() >= RANGES_PER_REPLICA_MAX || *extents >= EXTENTS_PER_REPLICA_MAX {
                lacks_more = true;
                continue;
            }
            (*extents, examined) = (*extents + 1, examined + 1);
            let views =
                self.engine.sharing(site.replica, view(site.snapshot), site.extent).unwrap_or_default();
            let id = |view: &View| if let View::Snapshot(id) = view { Some(id.0) } else { None };
            let same = LackingBlocks {
                replica: site.replica.0,
                live: views.contains(&View::Live),
                first_snapshot: views.iter().find_map(id).unwrap_or_default(),
                last_snapshot: views.iter().rev().find_map(id).unwrap_or_default(),
                first_block: 0,
                blocks: 0,
            };
            for block in (0..BLOCKS_PER_EXTENT).filter(|block| blocks >> block & 1 == 1) {
                let block = site.extent.first_block().0 + block;
                let continues = |last: &&mut LackingBlocks| {
                    last.first_block + last.blocks == block
                        && LackingBlocks { first_block: 0, blocks: 0, ..**last } == same
                };
                if let Some(last) = ranges.last_mut().filter(continues) {
                    last.blocks += 1;
                } else {
                    ranges.push(LackingBlocks { first_block: block, blocks: 1, ..same });
                    count += 1;
                }
            }
        }
        (all.into_values().flat_map(|(ranges, _)| ranges).collect(), lacks_more)
    }

    /// The damaged extents that are reported.
    pub(super) fn damage_within_volumes(&self) -> impl Iterator<Item = Site> {
        self.damages.certain().filter(|site| self.is_within_volume(site.replica, site.extent))
    }

    /// A damaged block of a map can have entries beyond the volume's end. Nobody needs those or can overwrite them, so
    /// they are only reported once the volume has grown.
    pub(super) fn is_within_volume(&self, replica: ReplicaId, extent: ExtentIndex) -> bool {
        let is_within = self.ends.get(&replica).is_none_or(|end| extent.byte_offset() < *end);
        if !is_within {
            quoin_types::mark!("damage.beyond_the_end_of_a_volume");
        }
        is_within
    }
}
