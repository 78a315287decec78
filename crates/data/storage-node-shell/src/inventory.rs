//! The inventory of a disk whose storage node is not running, and the file that carries it to `quoin manager rebuild`.

pub use quoin_rpc::sealed::Unreadable;

use crate::cataloguer;
use quoin_api::v1::{Catalog, Inventory};
use quoin_disk::Dir;
use quoin_rpc::{known_file, sealed};
use quoin_store::{Damage, Problem, StoppedDisk};
use std::collections::HashMap;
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

/// Opens a disk for an [export](quoin_storage_node::export), with its catalog if that can be read.
///
/// # Errors
/// The directory is in use, damaged, or not a disk.
pub fn open_stopped(dir: &Arc<dyn Dir>) -> Result<(StoppedDisk, Option<Catalog>), quoin_store::Error> {
    Ok((StoppedDisk::open(dir)?, cataloguer::load(&**dir)))
}

/// Removes the damage from a check's problems that lies beyond the end of its volume, where nobody can read or overwrite
/// it (rule L5). Returns how many extents that is. Only the disk's catalog has the volumes' sizes, so without it all stay.
pub fn drop_unused(dir: &Arc<dyn Dir>, problems: &mut Vec<Problem>) -> usize {
    let has_damage = problems.iter().any(|problem| problem.damage.is_some());
    let Some(Ok(Inventory { replicas, catalog: Some(catalog), .. })) = has_damage.then(|| take(dir, 0))
    else {
        return 0;
    };
    let sizes = HashMap::<u64, u64>::from_iter(catalog.descriptions().map(|(_, it)| (it.id, it.size_bytes)));
    let ends = replicas.iter().filter_map(|copy| {
        Some((copy.id, sizes.get(&copy.volume)?.saturating_sub(u64::from(copy.segment) * copy.segment_bytes)))
    });
    let ends = HashMap::<u64, u64>::from_iter(ends);
    let is_unused =
        |damage: Damage| ends.get(&damage.replica.0).is_some_and(|end| damage.byte_offset() >= *end);
    problems.extract_if(.., |problem| problem.damage.is_some_and(is_unused)).count()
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
