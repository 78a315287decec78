//! Every repair ends, and the cluster comes to rest: while a spare node exists, copies on nodes that report but do not
//! work are replaced, and then nothing is moved any more. Checked while those defects last.

use crate::world::{Defect, World};
use quoin_cluster::{Replica, Segment};
use quoin_types::Generation;

/// Whether every segment has all its copies, none of them on a useless node, and no change is in progress.
pub(crate) fn is_repaired(world: &World) -> bool {
    let is_useless = |replica: &Replica| {
        let process = world.nodes.iter().find(|process| process.id() == replica.node);
        process.and_then(|process| process.defect).is_some_and(Defect::makes_copies_useless)
    };
    let is_whole = |segment: &Segment, replicas: u32| {
        segment.change.is_none()
            && segment.voters().count() == replicas as usize
            && !segment.voters().any(is_useless)
    };
    // A deleted volume stays in the state until the defective node has dropped its copies, too.
    let mut living = world.managers.volumes().filter(|volume| !volume.deleting);
    living.all(|volume| volume.segments.iter().all(|segment| is_whole(segment, volume.settings.replicas)))
}

/// The numbers of all configurations, which rise with every step of a change.
pub(crate) fn generations(world: &World) -> Vec<Generation> {
    world.managers.segments().map(|segment| segment.generation).collect()
}
