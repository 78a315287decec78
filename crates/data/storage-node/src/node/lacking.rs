//! Tells the cluster managers which blocks the replicas lack. Those that all replicas of a segment lack are lost (rule L5).

use super::Node;
use super::damage::Site;
use super::snapshots::view;
use quoin_api::v1::LackingBlocks;
use quoin_store::View;
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, ReplicaId};

/// The most ranges in a heartbeat. The damaged replicas get equal parts of that, and at least one each. Each part is the
/// beginning of a replica's damage, so the parts of all copies have the first lost block in common.
const RANGES_MAX: usize = 1024;
const RANGES_PER_REPLICA_MAX: usize = 64;
/// How many extents are looked at for each range, each in all its snapshots.
const EXTENTS_PER_RANGE: usize = 4;

impl Node {
    /// The damaged and lost blocks, in the order of replicas, views and blocks, and whether there are more.
    pub fn lacking_blocks(&self) -> (Vec<LackingBlocks>, bool) {
        let damaged = Vec::from_iter(self.damages.lacking().filter(|damage| self.matters(*damage)));
        let replicas = Vec::from_iter(damaged.chunk_by(|(one, _), (next, _)| one.replica == next.replica));
        let ranges_max = (RANGES_MAX / replicas.len().max(1)).clamp(1, RANGES_PER_REPLICA_MAX);
        let extents_max = ranges_max * EXTENTS_PER_RANGE;
        let (mut all, mut lacks_more) = (Vec::new(), replicas.len() > RANGES_MAX);
        for extents in replicas.into_iter().take(RANGES_MAX) {
            let mut ranges = Vec::new();
            extents
                .iter()
                .take(extents_max)
                .for_each(|(site, blocks)| self.add_ranges(*site, *blocks, &mut ranges));
            lacks_more |= extents.len() > extents_max || ranges.len() > ranges_max;
            all.extend(ranges.into_iter().take(ranges_max));
        }
        (all, lacks_more)
    }

    fn add_ranges(&self, site: Site, blocks: u16, ranges: &mut Vec<LackingBlocks>) {
        let views = self.engine.sharing(site.replica, view(site.snapshot), site.extent).unwrap_or_default();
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
            match ranges.last_mut().filter(continues) {
                Some(last) => last.blocks += 1,
                None => ranges.push(LackingBlocks { first_block: block, blocks: 1, ..same }),
            }
        }
    }

    /// The damaged extents that are reported.
    pub(super) fn damage_within_volumes(&self) -> impl Iterator<Item = Site> {
        self.damages.certain().filter(|damage| self.matters(*damage)).map(|(site, _)| site)
    }

    /// Whether the first of these blocks of an extent lies within its volume. Without any, the extent's first block counts.
    fn matters(&self, (site, blocks): (Site, u16)) -> bool {
        let first = u64::from(blocks.trailing_zeros() % BLOCKS_PER_EXTENT);
        self.is_within_volume(site.replica, site.extent.byte_offset() + first * BLOCK_BYTES)
    }

    /// A damaged part of a map can describe blocks beyond the volume's end. Nobody needs those or can overwrite them, so
    /// they are only reported once the volume has grown.
    pub(super) fn is_within_volume(&self, replica: ReplicaId, offset: u64) -> bool {
        let is_within = self.ends.get(&replica).is_none_or(|end| offset < *end);
        if !is_within {
            quoin_types::mark!("damage.beyond_the_end_of_a_volume");
        }
        is_within
    }
}
