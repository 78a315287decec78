//! Tells a failure of the network or the power from lost machines.

use crate::health::ClusterTime;
use crate::state::State;
use quoin_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Fewer silent machines are never an outage.
const OUTAGE_MIN: usize = 3;

/// So many machines are silent at once that the network or the power must have failed. Nothing is rebuilt then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outage {
    /// How many machines are silent.
    pub silent: usize,
    /// How many there are.
    pub of: usize,
    /// The zone, if all machines of one are silent.
    pub zone: Option<String>,
}

impl Outage {
    /// Looks for an outage: a third of all machines, or a whole zone of several. Machines of absent nodes do not count
    /// if nobody needs them, if their maintenance was announced, or if operators have written them off.
    pub(super) fn find(state: &State, now: ClusterTime) -> Option<Self> {
        Self::without(state, now, &BTreeSet::new())
    }

    /// The same if these nodes were silent, too.
    pub(super) fn without(state: &State, now: ClusterTime, gone: &BTreeSet<NodeId>) -> Option<Self> {
        let mut machines: BTreeMap<(&str, &str), bool> = BTreeMap::new();
        for node in state.nodes().values() {
            let is_online = node.health.is_online() && !gone.contains(&node.id);
            let is_missed = !node.is_drained() && node.maintenance_until <= now;
            if is_online || (is_missed && state.needed_count_on(node.id) > 0) {
                let machine = if node.machine().is_empty() { node.name.as_str() } else { node.machine() };
                *machines.entry((node.zone.as_str(), machine)).or_default() |= is_online;
            }
        }
        let mut zones: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
        machines.iter().for_each(|((zone, _), is_online)| zones.entry(zone).or_default().push(*is_online));
        let silent = machines.values().filter(|is_online| !**is_online).count();
        let zone = zones
            .iter()
            .find(|(_, online)| online.len() > 1 && !online.contains(&true))
            .map(|(zone, _)| *zone);
        let is_outage = zone.is_some() || (silent >= OUTAGE_MIN && 3 * silent >= machines.len());
        is_outage.then(|| Self { silent, of: machines.len(), zone: zone.map(str::to_owned) })
    }
}
