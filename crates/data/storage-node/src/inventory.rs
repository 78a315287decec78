//! Describes the disk of a storage node that is not running, so that the cluster managers can be rebuilt.

use quoin_api::v1::{FoundReplica, Inventory};
use quoin_disk::Dir;
use quoin_replication::end_point;
use quoin_replication::replica::ReplicaMeta;
use quoin_store::{Contents, Error, StoredReplica};
use quoin_types::{ReplicaId, SnapshotId};
use quoin_wire::Point;
use std::sync::Arc;

/// Takes the inventory of a disk's engine, without changing the disk. The shell adds what its own files say.
///
/// # Errors
/// The disk is in use, damaged, or no disk.
pub fn take(dir: &Arc<dyn Dir>, unix_ms: u64) -> Result<Inventory, Error> {
    let Contents { identity, start_count, replicas } = quoin_store::contents(dir)?;
    Ok(Inventory {
        cluster_id: identity.cluster.0.to_vec(),
        disk: identity.disk.0.to_vec(),
        start_count,
        capacity_bytes: identity.capacity_bytes,
        unix_ms,
        replicas: replicas.iter().map(found).collect::<Result<_, _>>()?,
        ..Inventory::default()
    })
}

pub(crate) fn found(stored: &StoredReplica) -> Result<FoundReplica, Error> {
    let meta = ReplicaMeta::decode(&stored.meta)
        .map_err(|error| Error::Corrupt { what: format!("copy {}", stored.id), detail: error.to_string() })?;
    let point = meta.mixed.unwrap_or_else(|| end_point(&meta.history, stored.position));
    Ok(describe(stored.id, &meta, point, stored.segment_bytes, stored.snapshots.iter().copied()))
}

pub(crate) fn describe(
    id: ReplicaId,
    meta: &ReplicaMeta,
    point: Point,
    segment_bytes: u64,
    snapshots: impl Iterator<Item = SnapshotId>,
) -> FoundReplica {
    FoundReplica {
        id: id.0,
        volume: meta.segment.volume.0,
        segment: meta.segment.index,
        segment_bytes,
        generation: meta.generation.0,
        promised_epoch: meta.promise.epoch.0,
        epoch: point.epoch.0,
        seq: point.seq.0,
        mixed: meta.mixed.is_some(),
        snapshots: snapshots.map(|id| id.0).collect(),
    }
}
