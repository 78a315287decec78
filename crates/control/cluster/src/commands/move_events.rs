//! Events about moves of copies. A move has one event, however many segments it covers. Rebuilds and drains have their
//! own events, about the storage node.

use super::SegmentChange;
use crate::{Feature, Reason, Segment, State, Volume};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeSet;

/// How many nodes an event names.
const NAMED_MAX: usize = 4;

/// Records that changes have begun. `replicas` is the new number of copies, if that changes.
pub(super) fn begun(state: &mut State, id: VolumeId, replicas: Option<u32>, changes: &[SegmentChange]) {
    if !state.supports(Feature::MoreEvents) {
        return;
    }
    let (volume, name) = (&state.volumes[&id], state.volumes[&id].name.clone());
    // An operator's move has this other reason if an outage has forced its place.
    let kind = |reason| if reason == Reason::Degraded { Reason::Requested } else { reason };
    let with = |reason| changes.iter().filter(move |change| kind(change.reason) == reason);
    let sources = |reason| with(reason).flat_map(|change| leaving(volume, change)).collect::<BTreeSet<_>>();
    let (requested, crowded) = (sources(Reason::Requested), sources(Reason::Balance));
    if let Some(copies) = replicas {
        state.record(
            "copies_changed",
            &name,
            format!("the number of copies of volume {name} was set to {copies}"),
        );
    } else if !requested.is_empty() {
        let to = names(state, with(Reason::Requested).flat_map(|change| &change.add).copied().collect());
        let text =
            format!("copies of volume {name} are being moved from {} to {to}", names(state, requested));
        state.record("move_begun", &name, text);
    } else if with(Reason::Local).next().is_some() {
        let text = format!("a copy of volume {name} is being moved to the machine of its clients");
        state.record_once("move_begun", &name, text);
    } else if with(Reason::Spread).next().is_some() {
        let text = format!("copies of volume {name} that share a machine or zone are being moved apart");
        state.record_once("spread_begun", &name, text);
    }
    for node in crowded {
        let node = names(state, [node].into());
        let text = format!("copies are being moved from storage node {node} to emptier disks");
        state.record_once("rebalance_begun", &node, text);
    }
}

/// Whether the change of this segment is a move that has events of its own.
pub(super) fn is_announced(segment: &Segment) -> bool {
    let Some(change) = segment.change.as_ref().filter(|change| change.add.len() == change.remove.len())
    else {
        return false;
    };
    let mut added = segment.replicas.iter().filter(|replica| change.add.contains(&replica.id));
    added.any(|replica| matches!(replica.reason, Reason::Requested | Reason::Degraded | Reason::Local))
}

/// Records the end of an [announced](is_announced) move, once its last segment has finished or was aborted.
pub(super) fn ended(state: &mut State, id: VolumeId, is_complete: bool) {
    let volume = &state.volumes[&id];
    if state.supports(Feature::MoreEvents) && !volume.segments.iter().any(is_announced) {
        let (kind, what) =
            if is_complete { ("move_done", "is complete") } else { ("move_cancelled", "was cancelled") };
        let name = volume.name.clone();
        state.record(kind, &name, format!("the move of copies of volume {name} {what}"));
    }
}

fn leaving(volume: &Volume, change: &SegmentChange) -> impl Iterator<Item = NodeId> {
    let replicas = volume.segments[change.at.index as usize].replicas.iter();
    replicas.filter(|replica| change.remove.contains(&replica.id)).map(|replica| replica.node)
}

fn names(state: &State, nodes: BTreeSet<NodeId>) -> String {
    if nodes.len() > NAMED_MAX {
        return format!("{} storage nodes", nodes.len());
    }
    let known = nodes.into_iter().filter_map(|node| state.nodes.get(&node));
    known.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}
