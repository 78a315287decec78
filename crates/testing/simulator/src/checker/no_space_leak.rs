//! Once everything is trimmed and a checkpoint has passed, no disk uses any space or has a replica that it should not
//! have.

use crate::world::World;
use quoin_cluster::Replica;
use quoin_store::{Engine, View};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId};
use std::collections::BTreeSet;

/// Checks all storage nodes, after the trims.
pub(crate) fn check(world: &World) -> Result<(), String> {
    for process in &world.nodes {
        let Some(node) = &process.node else { continue };
        let is_here = |replica: &&Replica| replica.node == process.id();
        let replicas =
            world.managers.volumes().flat_map(|volume| volume.replicas().map(|(.., replica)| replica));
        let wanted: BTreeSet<ReplicaId> = replicas.filter(is_here).map(|replica| replica.id).collect();
        let is_orphan = |id: &ReplicaId| !wanted.contains(id) && !world.is_left_out(*id);
        if let Some(id) = node.engine().replicas().map(|(id, _)| id).find(is_orphan) {
            return Err(format!("node {} has replica {id}, which nobody wants", process.index));
        }
        let (engine, index) = (node.engine(), process.index);
        let space = engine.space();
        let is_lost = || space.used_bytes <= lost_beyond_ends(world, engine) * EXTENT_BYTES;
        if space.used_bytes > 0 && !super::exempt!("space_lost_beyond_a_volume", is_lost()) {
            let snapshots: Vec<_> = engine.replicas().map(|(id, _)| (id, engine.snapshots(id))).collect();
            return Err(format!(
                "everything is trimmed, but node {index} uses {} bytes, of which {} are being freed; snapshots {snapshots:?}",
                space.used_bytes, space.freeing_bytes
            ));
        }
    }
    Ok(())
}

/// L5: how many extents on a disk are lost beyond the ends of their volumes, where nobody can trim them.
fn lost_beyond_ends(world: &World, engine: &Engine) -> u64 {
    let mut count = 0;
    for volume in world.managers.volumes() {
        for (segment, _, replica) in volume.replicas() {
            let within = volume.size_bytes.saturating_sub(u64::from(segment.index) * volume.segment_bytes);
            let is_lost = |extent: &u64| {
                let info = engine.extent_info(replica.id, View::Live, ExtentIndex(*extent as u32));
                info.is_ok_and(|info| info.is_none_or(|info| info.loss.is_some()))
            };
            count += (within / EXTENT_BYTES..volume.segment_bytes / EXTENT_BYTES).filter(is_lost).count();
        }
    }
    count as u64
}
