//! Once everything is trimmed and a checkpoint has passed, no disk uses any space or has a replica that it should not
//! have.

use crate::world::World;
use quoin_cluster::Replica;
use quoin_types::ReplicaId;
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
        if space.used_bytes > 0 {
            let snapshots: Vec<_> = engine.replicas().map(|(id, _)| (id, engine.snapshots(id))).collect();
            return Err(format!(
                "everything is trimmed, but node {index} uses {} bytes, of which {} are being freed; snapshots {snapshots:?}",
                space.used_bytes, space.freeing_bytes
            ));
        }
    }
    Ok(())
}
