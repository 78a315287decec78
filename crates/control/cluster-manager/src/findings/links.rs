//! H3: has each gateway try the storage nodes of other machines in turn, and remembers which links are cut.
//!
//! `probes` blames a node only if gateways that reach others agree. That misses a cable between two machines, and a
//! firewall on all of them. A cut link blames neither end, so neither counts as failed. A copy that its
//! volume's gateway cannot use because of one is still replaced after `replace_after`, by `troubles`.

use super::probes::{ERROR_CHARS_MAX, PROBE_EVERY, probers};
use crate::live::{Live, Presence};
use quoin_api::v1;
use quoin_cluster::{ClusterTime, Node, State};
use quoin_types::random::Random;
use quoin_types::{GatewayId, NodeId};
use std::collections::BTreeMap;

/// How many nodes a gateway tries in one round.
const PER_ROUND: usize = 8;
/// With more gateways for each node, rounds become rarer, so that a node's work stays bounded.
const GATEWAYS_PER_NODE: usize = 2;
/// How many heartbeats pass before a link that has failed is tried again.
const RETRY_EVERY: u32 = 2;
/// The most failing links that are followed for one gateway.
pub(crate) const FAILING_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Links {
    gateways: BTreeMap<GatewayId, Reach>,
    /// The links that the last run found cut: for each node, the gateways and their errors.
    cuts: BTreeMap<NodeId, BTreeMap<GatewayId, String>>,
}

/// What is known about one gateway's links.
#[derive(Debug, Default)]
struct Reach {
    /// Where the next round begins in the list of nodes, and when.
    position: usize,
    round_due: ClusterTime,
    retry_due: ClusterTime,
    /// For the answer to its next heartbeat.
    assigned: BTreeMap<NodeId, v1::Probe>,
    failing: BTreeMap<NodeId, Failing>,
}

#[derive(Debug)]
struct Failing {
    since: ClusterTime,
    start_count: u64,
    error: String,
    /// Whether it has failed for long enough while the node kept reporting.
    is_cut: bool,
}

impl Links {
    pub(crate) fn examine(&mut self, state: &State, live: &Live) {
        let is_online = |node: &&Node| live.node_presence(node) == Presence::Online;
        let nodes: Vec<&Node> = state.nodes().values().filter(is_online).collect();
        let slowdown = probers(live).count().div_ceil(GATEWAYS_PER_NODE * nodes.len().max(1));
        let mut known = std::mem::take(self).gateways;
        for (number, (gateway, machine)) in (0..).zip(probers(live)) {
            // Otherwise all gateways would try the same nodes at once.
            let first =
                || Reach { position: Random::new(number).index(nodes.len().max(1)), ..Reach::default() };
            let mut reach = known.remove(gateway).unwrap_or_else(first);
            reach.failing.retain(|id, failing| {
                let node = state.nodes().get(id).filter(is_online);
                node.is_some_and(|node| failing.is_cut || failing.start_count == node.start_count)
            });
            if reach.round_due <= live.now() {
                reach.round_due = live.now().after(live.interval() * PROBE_EVERY * slowdown as u32);
                reach.begin_round(&nodes, machine);
            }
            if reach.retry_due <= live.now() {
                reach.retry_due = live.now().after(live.interval() * RETRY_EVERY);
                reach.assigned.extend(reach.failing.keys().map(|id| (*id, probe_of(&state.nodes()[id]))));
            }
            for (node, failing) in reach.failing.iter().filter(|(_, failing)| failing.is_cut) {
                self.cuts.entry(*node).or_default().insert(gateway.clone(), failing.error.clone());
            }
            self.gateways.insert(gateway.clone(), reach);
        }
    }
}

impl Reach {
    fn begin_round(&mut self, nodes: &[&Node], machine: &str) {
        let in_turn = (self.position..self.position + nodes.len()).map(|at| at % nodes.len());
        for at in in_turn.filter(|at| nodes[*at].machine() != machine).take(PER_ROUND) {
            self.assigned.insert(nodes[at].id, probe_of(nodes[at]));
            self.position = at + 1;
        }
    }
}

impl Links {
    /// Takes the results in a gateway's heartbeat, whoever has asked for them.
    pub(crate) fn record(
        &mut self,
        state: &State,
        live: &Live,
        gateway: &GatewayId,
        results: &[v1::ProbeResult],
    ) {
        let Some(reach) = self.gateways.get_mut(gateway) else { return };
        for result in results {
            let Some(node) = state.nodes().get(&NodeId(result.node)) else { continue };
            let has_room = reach.failing.len() < FAILING_MAX || reach.failing.contains_key(&node.id);
            if result.error.is_empty() {
                reach.failing.remove(&node.id);
            } else if result.start_count == node.start_count && has_room {
                let failing = reach.failing.entry(node.id).or_insert(Failing {
                    since: live.now(),
                    start_count: node.start_count,
                    error: String::new(),
                    is_cut: false,
                });
                failing.error = result.error.chars().take(ERROR_CHARS_MAX).collect();
                failing.is_cut |= live.has_reported_since(node, failing.since.after(live.patience()));
            }
        }
    }

    /// Adds the nodes that a gateway should try next to those that it probes anyway.
    pub(crate) fn add_assigned(&mut self, gateway: &GatewayId, probes: Vec<v1::Probe>) -> Vec<v1::Probe> {
        let own = self.gateways.get_mut(gateway).map(|reach| std::mem::take(&mut reach.assigned));
        let mut all = own.unwrap_or_default();
        all.extend(probes.into_iter().map(|probe| (NodeId(probe.node), probe)));
        all.into_values().collect()
    }

    /// For each node that some gateways cannot reach, those gateways and their errors.
    pub(crate) fn cuts(&self) -> &BTreeMap<NodeId, BTreeMap<GatewayId, String>> {
        &self.cuts
    }
}

fn probe_of(node: &Node) -> v1::Probe {
    v1::Probe { node: node.id.0, address: node.data_address.clone(), start_count: node.start_count }
}
