//! The sizes of the node's copies, for the managers. They need them to find room for new copies, and
//! show them to people.

use super::Node;
use quoin_api::v1::{CopySize, SnapshotSpace, VolumeSpace};
use quoin_types::limits::{COPY_SIZES_MAX, EXTENT_BYTES};
use quoin_types::random::Random;
use quoin_types::{Moment, ReplicaId, VolumeId};
use std::collections::BTreeMap;

impl Node {
    /// The copies of each volume.
    pub(crate) fn copies_by_volume(&self) -> BTreeMap<VolumeId, Vec<ReplicaId>> {
        let mut volumes = BTreeMap::<VolumeId, Vec<ReplicaId>>::new();
        for (id, replica) in &self.replicas {
            volumes.entry(replica.meta().segment.volume).or_default().push(*id);
        }
        volumes
    }

    /// Adds what these copies of a volume take to what others do.
    pub(crate) fn add_space(&self, mut all: VolumeSpace, copies: &[ReplicaId]) -> VolumeSpace {
        let mut snapshots: BTreeMap<_, _> = all.snapshots.drain(..).map(|sum| (sum.id, sum)).collect();
        for copy in copies.iter().filter_map(|id| self.engine.replica_space(*id).ok()) {
            all.used_bytes += copy.used * EXTENT_BYTES;
            all.snapshot_bytes += copy.kept * EXTENT_BYTES;
            for snapshot in copy.snapshots {
                let id = snapshot.id.0;
                let sum = snapshots.entry(id).or_insert(SnapshotSpace { id, ..SnapshotSpace::default() });
                sum.freed_bytes += snapshot.freed * EXTENT_BYTES;
                sum.changed_bytes += snapshot.changed * EXTENT_BYTES;
            }
        }
        VolumeSpace { snapshots: snapshots.into_values().collect(), ..all }
    }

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
