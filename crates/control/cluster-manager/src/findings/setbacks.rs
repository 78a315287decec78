//! The storage nodes on which a copy has not worked.

use super::links::Links;
use super::troubles::Trouble;
use crate::live::Live;
use quoin_cluster::{ClusterTime, State};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeMap;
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
    /// Whether the volume's gateway was cut off from the node. That explains the setback, which then ends with the cut.
    is_for_cut: bool,
}

impl Setback {
    /// The volumes that are not tried on this node for now.
    pub(crate) fn paused(&self, now: ClusterTime) -> impl Iterator<Item = VolumeId> {
        self.pauses.iter().filter(move |(_, pause)| now < pause.until).map(|(volume, _)| *volume)
    }
}

impl Setbacks {
    pub(crate) fn forget_old(&mut self, state: &State, live: &Live, links: &Links, replace_after: Duration) {
        self.0.retain(|node, setback| {
            setback.pauses.retain(|_, pause| {
                let has_healed =
                    pause.is_for_cut && !links.cuts().contains_key(node) && live.now() >= pause.until;
                !has_healed && live.now().since(pause.until) < replace_after * REMEMBERED_FOR
            });
            // An operator who restarts a node may have fixed it.
            let was_restarted = live.restarted_cleanly_since(*node, setback.at);
            state.nodes().contains_key(node) && !setback.pauses.is_empty() && !was_restarted
        });
    }

    /// A node's last setback, unless that was long ago.
    pub(crate) fn on(&self, node: NodeId) -> Option<&Setback> {
        self.0.get(&node)
    }

    /// Whether a node's setback is so recent that some volume is still kept away from it.
    pub(crate) fn is_recent(&self, node: NodeId, now: ClusterTime) -> bool {
        self.on(node).is_some_and(|setback| setback.paused(now).next().is_some())
    }

    /// Returns whether a new pause begins. It does not for further copies of the volume that fail during a pause.
    pub(crate) fn add(
        &mut self,
        trouble: &Trouble,
        is_cut: bool,
        shortest: Duration,
        now: ClusterTime,
    ) -> bool {
        let (volume, cause) = (trouble.segment.volume, trouble.cause.clone());
        let mut pauses = self.0.remove(&trouble.node).map(|setback| setback.pauses).unwrap_or_default();
        let pause = pauses.entry(volume).or_default();
        let is_new = now >= pause.until;
        pause.is_for_cut = is_cut;
        if is_new {
            pause.doublings = DOUBLINGS_MAX.min(pause.doublings + 1);
            pause.until = now.after(shortest * (1 << pause.doublings));
        }
        self.0.insert(trouble.node, Setback { volume, cause, at: now, pauses });
        is_new
    }
}
