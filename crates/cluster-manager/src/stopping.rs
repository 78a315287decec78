//! What would happen if storage nodes stopped now.

use crate::problems::{Triage, voters};
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_types::{NodeId, VolumeId, quorum};
use std::collections::BTreeSet;

/// The volumes that work now, and whose clients would have to wait while these nodes of one machine are away.
pub(crate) fn would_wait(view: &View<'_>, nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let here = nodes.iter().flat_map(|node| view.state.needed_on(*node));
    let volumes: BTreeSet<VolumeId> = here.map(|(id, ..)| id.volume).collect();
    let volumes = volumes.iter().filter_map(|id| view.state.volumes().get(id));
    let triage = Triage::new(view);
    let has_spare = |volume: &Volume| volume.replicas >= 3 && !volume.is_changing() && triage.is_well(volume);
    volumes
        .filter(|volume| !has_spare(volume) && waits(view, volume, nodes))
        .map(|volume| volume.name.clone())
        .collect()
}

fn waits(view: &View<'_>, volume: &Volume, nodes: &BTreeSet<NodeId>) -> bool {
    let message = view.volume(volume);
    let mut halves =
        message.segments.iter().flat_map(|segment| [voters(segment, false), voters(segment, true)]);
    halves.any(|half| {
        let needed = if volume.may_shrink() && half.len() == 2 { 1 } else { quorum::majority(half.len()) };
        let good: Vec<&&v1::Replica> = half.iter().filter(|replica| is_good(replica)).collect();
        let left = good.iter().filter(|replica| !nodes.contains(&NodeId(replica.node))).count();
        left < needed && needed <= good.len()
    })
}

/// If no gateway has the volume, nothing is known against a copy whose node is there.
fn is_good(replica: &v1::Replica) -> bool {
    matches!(replica.health(), v1::ReplicaHealth::InSync | v1::ReplicaHealth::Unknown)
}
