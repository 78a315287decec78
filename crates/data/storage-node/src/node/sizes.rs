//! The sizes of the node's copies, for the managers. They need them to find room for new copies.

use super::Node;
use quoin_api::v1::CopySize;
use quoin_types::Moment;
use quoin_types::limits::{COPY_SIZES_MAX, EXTENT_BYTES};
use quoin_types::random::Random;

impl Node {
    /// What copies take of the disk, for a heartbeat. If they are too many, each heartbeat has others.
    pub fn copy_sizes(&self, now: Moment) -> Vec<CopySize> {
        let count = self.replicas.len();
        let first = Random::new(now.since(Moment::ZERO).as_millis() as u64).index(count.max(1));
        let chosen = self.replicas.iter().cycle().skip(first).take(count.min(COPY_SIZES_MAX));
        let sizes = chosen.filter_map(|(id, replica)| {
            let (segment, extents) = (replica.meta().segment, self.engine.replica(*id)?.extents_allocated);
            Some(CopySize {
                volume: segment.volume.0,
                segment: segment.index,
                replica: id.0,
                bytes: extents * EXTENT_BYTES,
            })
        });
        sizes.collect()
    }
}
