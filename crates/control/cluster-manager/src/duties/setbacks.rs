//! Remembers the storage nodes on which a copy has not worked, so that other nodes are tried first.

use super::troubles::steady_after;
use super::{Duty, Trouble, note_about};
use crate::view::View;
use quoin_cluster::{ClusterTime, Command};
use quoin_types::{NodeId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause after a setback doubles at most this many times.
const DOUBLINGS_MAX: u32 = 6;
/// A setback is remembered for this many times `replace_after`: a day, by default.
const REMEMBERED_FOR: u32 = 144;

#[derive(Debug, Default)]
pub(crate) struct Setbacks(BTreeMap<NodeId, Setback>);

/// The last copy that did not work on a node.
#[derive(Debug)]
pub(crate) struct Setback {
    pub(crate) volume: VolumeId,
    pub(crate) cause: String,
    at: ClusterTime,
    /// Only the volumes whose copies did not work are kept away, because the cause may be their gateway or their data.
    pauses: BTreeMap<VolumeId, Pause>,
}

/// The time in which a volume is not tried on a node again.
#[derive(Debug, Default)]
struct Pause {
    doublings: u32,
    until: ClusterTime,
}

impl Setback {
    /// The volumes that are not tried on this node for now.
    pub(super) fn paused(&self, now: ClusterTime) -> impl Iterator<Item = VolumeId> {
        self.pauses.iter().filter(move |(_, pause)| now < pause.until).map(|(volume, _)| *volume)
    }
}

impl Duty for Setbacks {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (View { state, live, duties }, now) = (view, view.now());
        self.0.retain(|node, setback| {
            setback
                .pauses
                .retain(|_, pause| now.since(pause.until) < duties.replace_after() * REMEMBERED_FOR);
            // An operator who restarts a node may have fixed it.
            let was_restarted = live.restarted_cleanly_since(*node, setback.at);
            state.nodes().contains_key(node) && !setback.pauses.is_empty() && !was_restarted
        });
        let new =
            duties.troubles.newly_overdue().filter(|trouble| self.add(trouble, steady_after(view), now));
        let nodes: BTreeSet<NodeId> = new.map(|trouble| trouble.node).collect();
        let event = |id: NodeId| {
            let Setback { volume, cause, .. } = self.on(id)?;
            let what =
                format!("has an unusable copy of volume {}: {cause}", state.volumes().get(volume)?.name);
            note_about(state, state.nodes().get(&id)?, "copy_useless", &what)
        };
        nodes.into_iter().filter_map(event).collect()
    }
}

impl Setbacks {
    /// A node's last setback, unless that was long ago.
    pub(crate) fn on(&self, node: NodeId) -> Option<&Setback> {
        self.0.get(&node)
    }

    /// Whether a node's setback is so recent that some volume is still kept away from it.
    pub(crate) fn is_recent(&self, node: NodeId, now: ClusterTime) -> bool {
        self.on(node).is_some_and(|setback| setback.paused(now).next().is_some())
    }

    /// Returns whether a new pause begins. It does not for further copies of the volume that fail during a pause.
    fn add(&mut self, trouble: &Trouble, shortest: Duration, now: ClusterTime) -> bool {
        let (volume, cause) = (trouble.segment.volume, trouble.cause.clone());
        let mut pauses = self.0.remove(&trouble.node).map(|setback| setback.pauses).unwrap_or_default();
        let pause = pauses.entry(volume).or_default();
        let is_new = now >= pause.until;
        if is_new {
            pause.doublings = DOUBLINGS_MAX.min(pause.doublings + 1);
            pause.until = now.after(shortest * (1 << pause.doublings));
        }
        self.0.insert(trouble.node, Setback { volume, cause, at: now, pauses });
        is_new
    }
}
