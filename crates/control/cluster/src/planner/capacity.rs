//! How large a volume can be, and how many snapshots a node has.

use super::placement::NodeLoad;
use super::sizes::Sizes;
use crate::state::State;
use crate::volume::Volume;
use quoin_types::NodeId;
use quoin_types::limits::SEGMENT_BYTES_DEFAULT;
use std::collections::BTreeMap;

/// The most bytes of which this many copies fit on different machines, or on different nodes if there are too few
/// machines.
pub fn largest_volume(loads: &[NodeLoad], replicas: usize) -> u64 {
    let room =
        |load: &NodeLoad| load.free_bytes.min(load.replicas_left.saturating_mul(SEGMENT_BYTES_DEFAULT));
    let mut machines: BTreeMap<_, u64> = BTreeMap::new();
    for load in loads {
        let free = machines.entry((&load.machine, load.machine.is_empty().then_some(load.node))).or_default();
        *free = free.saturating_add(room(load));
    }
    if machines.len() >= replicas {
        shared_out(machines.into_values().collect(), replicas)
    } else {
        shared_out(loads.iter().map(room).collect(), replicas)
    }
}

/// The size that a volume can reach: that of a new one, if its own copies took no space. A copy whose size is not
/// known counts as full. A volume that lacks nodes can still grow, because it works without them.
pub fn largest_growth(loads: Vec<NodeLoad>, volume: &Volume, sizes: &Sizes<'_>) -> u64 {
    let mut loads: BTreeMap<_, _> = loads.into_iter().map(|load| (load.node, load)).collect();
    for (segment, _, replica) in volume.replicas() {
        let Some(load) = loads.get_mut(&replica.node) else { continue };
        let start = u64::from(segment.index) * volume.segment_bytes;
        let full = volume.segment_bytes.min(volume.size_bytes.saturating_sub(start));
        let taken = sizes.of(segment, replica).map_or(full, |bytes| bytes.min(full));
        load.free_bytes = load.free_bytes.saturating_add(taken);
        load.replicas_left = load.replicas_left.saturating_add(1);
    }
    let loads: Vec<_> = loads.into_values().collect();
    largest_volume(&loads, loads.len().min(volume.settings.replicas as usize))
}

/// How many snapshots all replicas on a node have together.
pub fn snapshots_on(state: &State, node: NodeId) -> u64 {
    let snapshots = |id| state.volumes().get(id).map_or(0, |volume| volume.snapshots.len() as u64);
    state.parts_on(node).map(|(id, part)| u64::from(part.needed) * snapshots(id)).sum()
}

/// How many snapshots all replicas on a node have together, once each of these volumes has another one.
pub fn snapshots_with_another(state: &State, node: NodeId, volumes: &[&Volume]) -> u64 {
    let parts = state.parts_on(node).filter(|(id, _)| volumes.iter().any(|volume| volume.id == **id));
    snapshots_on(state, node) + parts.map(|(_, part)| u64::from(part.needed)).sum::<u64>()
}

/// The most bytes of which so many copies fit into these places. A place takes at most one copy. So if the k largest take
/// one each, the others must hold the remaining copies.
pub fn shared_out(mut free: Vec<u64>, replicas: usize) -> u64 {
    free.sort_unstable();
    let others = |k| free.iter().rev().skip(k).copied().fold(0, u64::saturating_add);
    (0..replicas).map(|k| others(k) / (replicas - k) as u64).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_disk_does_not_make_up_for_small_ones() {
        assert_eq!(shared_out(vec![1000, 10, 20], 3), 10);
        assert_eq!(shared_out(vec![1000, 10, 20], 2), 30);
        assert_eq!(shared_out(vec![30; 4], 3), 40);
        assert_eq!(shared_out(vec![30; 2], 3), 0);
    }
}
