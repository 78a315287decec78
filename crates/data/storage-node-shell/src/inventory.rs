//! The inventory of a disk whose storage node is not running, and the file that carries it to `quoin manager rebuild`.

pub use quoin_rpc::sealed::Unreadable;

use crate::cataloguer;
use quoin_api::v1::Inventory;
use quoin_disk::Dir;
use quoin_rpc::{known_file, sealed};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"QUOININV";

/// Takes the inventory of a disk, without changing it. The node's name is empty if no catalog has it.
///
/// # Errors
/// The directory is in use, damaged, or not a disk.
pub fn take(dir: &Arc<dyn Dir>, unix_ms: u64) -> Result<Inventory, quoin_store::Error> {
    let found = quoin_storage_node::inventory::take(dir, unix_ms)?;
    let catalog = cataloguer::load(&**dir);
    let mut nodes = catalog.iter().flat_map(|catalog| &catalog.roster).flat_map(|roster| &roster.nodes);
    let name = nodes.find(|node| node.disk == found.disk).map(|node| node.name.clone()).unwrap_or_default();
    let own =
        known_file::load(&**dir).histories.into_iter().find(|known| known.cluster_id == found.cluster_id);
    Ok(Inventory { name, catalog, history_rank: own.map_or(0, |history| history.rank), ..found })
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
