//! Describes the disk of a storage node that is not running, so that the cluster managers can be rebuilt.

pub use quoin_rpc::sealed::Unreadable;

use crate::catalog;
use quoin_api::v1::{FoundReplica, Inventory};
use quoin_disk::Dir;
use quoin_replication::end_point;
use quoin_replication::replica::ReplicaMeta;
use quoin_rpc::{known_file, sealed};
use quoin_store::{Contents, Error, StoredReplica};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"QUOININV";

/// Takes the inventory of a disk, without changing it. The node's name is empty if no catalog has it.
///
/// # Errors
/// The disk is in use, damaged, or no disk.
pub fn take(dir: &Arc<dyn Dir>, unix_ms: u64) -> Result<Inventory, Error> {
    let Contents { identity, start_count, replicas } = quoin_store::contents(dir)?;
    let (catalog, disk) = (catalog::load(&**dir), identity.disk.0.to_vec());
    let mut nodes = catalog.iter().flat_map(|catalog| &catalog.roster).flat_map(|roster| &roster.nodes);
    let own =
        known_file::load(&**dir).histories.into_iter().find(|known| known.cluster_id == identity.cluster.0);
    Ok(Inventory {
        cluster_id: identity.cluster.0.to_vec(),
        name: nodes.find(|node| node.disk == disk).map(|node| node.name.clone()).unwrap_or_default(),
        disk,
        start_count,
        capacity_bytes: identity.capacity_bytes,
        catalog,
        unix_ms,
        history_rank: own.map_or(0, |history| history.rank),
        replicas: replicas.iter().map(found).collect::<Result<_, _>>()?,
    })
}

fn found(stored: &StoredReplica) -> Result<FoundReplica, Error> {
    let meta = ReplicaMeta::decode(&stored.meta).map_err(|error| Error::Corrupt {
        what: format!("replica {}", stored.id),
        detail: error.to_string(),
    })?;
    let point = meta.mixed.unwrap_or_else(|| end_point(&meta.history, stored.position));
    Ok(FoundReplica {
        id: stored.id.0,
        volume: meta.segment.volume.0,
        segment: meta.segment.index,
        segment_bytes: stored.segment_bytes,
        generation: meta.generation.0,
        promised_epoch: meta.promise.epoch.0,
        epoch: point.epoch.0,
        seq: point.seq.0,
        mixed: meta.mixed.is_some(),
        snapshots: stored.snapshots.iter().map(|id| id.0).collect(),
    })
}

/// An inventory as a file.
pub fn encode(inventory: &Inventory) -> Vec<u8> {
    sealed::encode(MAGIC, inventory)
}

/// Reads such a file.
///
/// # Errors
/// It is no inventory, or has not arrived as it was written.
pub fn decode(bytes: &[u8]) -> Result<Inventory, Unreadable> {
    sealed::decode(MAGIC, bytes)
}
