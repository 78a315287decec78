//! The cluster managers' list for a storage node.

use quoin_storage_node::node::{Assignment, KeptSnapshots, Wanted};
use quoin_types::{EXTENT_BYTES, Generation, ReplicaId, SegmentId, VolumeId};

/// Asks for a new replica of a segment with this many extents: the first of the volume with the replica's number.
pub(crate) fn assignment(replica: ReplicaId, extents: u64) -> Assignment {
    Assignment {
        epoch: quoin_types::Epoch::ZERO,
        replica,
        segment: SegmentId { volume: VolumeId(replica.0), index: 0 },
        generation: Generation(1),
        segment_bytes: extents * EXTENT_BYTES,
        volume_bytes: None,
        wanted: Wanted::Created,
        snapshots: KeptSnapshots::default(),
    }
}
