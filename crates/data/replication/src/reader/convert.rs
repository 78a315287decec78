//! Converts the cluster managers' answers about where a snapshot is.

use super::{Holder, Level, Location, SizedSnapshot};
use quoin_api::v1;
use quoin_types::collections::HashMap;
use quoin_types::{NodeId, ReplicaId, SnapshotId};

/// The managers' answer to `Locate`. `None` if the message is invalid.
pub fn location(location: &v1::Location) -> Option<Location> {
    let addresses: HashMap<u64, &str> =
        location.nodes.iter().map(|node| (node.node, &*node.data_address)).collect();
    // A copy on a node that has been removed is of no use, but the others are.
    let holder = |copy: &v1::LocatedReplica| {
        let address = (*addresses.get(&copy.node)?).to_owned();
        Some(Holder { replica: ReplicaId(copy.replica), node: NodeId(copy.node), address })
    };
    let sized = |id, size_bytes| SizedSnapshot { id: SnapshotId(id), size_bytes };
    let level = |level: &v1::SnapshotLevel| Level {
        snapshot: SnapshotId(level.snapshot),
        size_bytes: level.size_bytes,
        segment_bytes: level.segment_bytes,
        segments: level.segments.iter().map(|one| one.replicas.iter().filter_map(holder).collect()).collect(),
    };
    let levels = location.levels.iter().map(level).collect();
    let earlier = location.earlier.iter().map(|earlier| sized(earlier.id, earlier.size_bytes)).collect();
    Some(Location { levels, earlier, grant: location.grant.clone().into() }).filter(Location::is_valid)
}

/// Whether a refusal of `Locate` with this code proves that the snapshot is deleted. The managers of another cluster do
/// not find it either, so the kind of refusal is not enough.
pub fn means_deleted(code: &str) -> bool {
    matches!(code, "snapshot_gone" | "volume_gone")
}
