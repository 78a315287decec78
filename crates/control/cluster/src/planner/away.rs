//! What placement does about storage nodes that are away (rule C9). `repair` makes up for it when they are back.

use super::placement::NodeLoad;
use crate::crowding::Domain;
use crate::{Feature, Mode, Node, Placement, State, VolumeSettings};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// The nodes that a volume may use, but that cannot take a copy at the moment.
pub struct Away<'a> {
    state: &'a State,
    /// Those that are absent, faulty or full.
    nodes: Vec<&'a Node>,
    /// How many machines can take a copy now.
    machines_there: u32,
    /// How many others are expected back.
    machines_away: u32,
}

impl<'a> Away<'a> {
    /// `loads` are the nodes that placement may choose from.
    pub fn new(state: &'a State, loads: &[NodeLoad], wanted: &Placement) -> Self {
        let usable: BTreeSet<NodeId> =
            loads.iter().filter(|load| !load.is_full).map(|load| load.node).collect();
        let all = state.nodes().values().filter(|_| state.supports(Feature::Outages));
        let nodes: Vec<&Node> = all
            .filter(|node| !usable.contains(&node.id) && wanted.allows(node) && is_expected(state, node))
            .collect();
        let there: BTreeSet<_> =
            loads.iter().map(|load| Domain::Machine.of(&state.nodes()[&load.node])).collect();
        let away: BTreeSet<_> = nodes.iter().map(|node| Domain::Machine.of(node)).collect();
        let machines_away = away.difference(&there).count() as u32;
        Self { state, nodes, machines_there: there.len() as u32, machines_away }
    }

    /// How many copies a new segment begins with. Rather than share a machine, a copy waits for one that is away.
    pub fn first_copies(&self, settings: &VolumeSettings) -> u32 {
        let later = settings.replicas.saturating_sub(self.machines_there).min(self.machines_away);
        (settings.replicas - later).max(settings.fewest_replicas()).min(settings.replicas)
    }

    /// Whether copies on these nodes share a machine or zone only because others are away.
    pub fn is_compromise(&self, placed: &[NodeId]) -> bool {
        Domain::ALL.into_iter().any(|domain| {
            let used: BTreeSet<_> = placed.iter().map(|id| domain.of(&self.state.nodes()[id])).collect();
            used.len() < placed.len() && self.nodes.iter().any(|node| !used.contains(&domain.of(node)))
        })
    }
}

/// Whether a node, or one in its place, is going to take copies. One that was drained and stopped has left for good.
pub fn is_expected(state: &State, node: &Node) -> bool {
    match node.mode {
        Mode::Open => true,
        Mode::Cordoned => !node.health.is_online(),
        Mode::Draining => !node.health.is_online() && state.replica_count_on(node.id) > 0,
    }
}
