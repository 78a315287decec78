//! H3: has gateways connect to every storage node in turn, and remembers which of these links fail.
//!
//! Gateways only know the nodes of their own volumes, and a node cannot tell whether others reach it. A link that keeps
//! failing is *cut*, which blames neither end. The node is blamed only if nobody reaches it, and the gateways that say so
//! reach another machine. A probe that was ordered before a restart may have found the node down, so it says nothing.

use super::Fault;
use crate::live::{Live, Presence};
use quoin_api::v1;
use quoin_cluster::{ClusterTime, Node, State};
use quoin_types::random::Random;
use quoin_types::{GatewayId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats pass between two rounds for a node, and between two tries while anything is in doubt.
const ROUND_EVERY: u32 = 10;
const RETRY_EVERY: u32 = 2;
/// About how many nodes a gateway tries in a round, and how many gateways try one node at most.
const NODES_PER_GATEWAY: usize = 8;
const GATEWAYS_PER_NODE_MAX: usize = 16;
/// How many gateways must fail to reach a node, if there are that many.
const WITNESSES: usize = 3;
/// The most nodes that one gateway probes at once.
const AT_ONCE: usize = 64;
/// The most failing links that are followed for one gateway.
pub(crate) const FAILING_MAX: usize = 16;
/// The longest error that is kept.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct Links {
    nodes: BTreeMap<NodeId, Target>,
    /// The nodes that each gateway is told to probe, in the answer to its next heartbeat.
    assigned: BTreeMap<GatewayId, BTreeSet<NodeId>>,
    /// The links that the last run found cut: for each node, the gateways and their errors.
    cuts: BTreeMap<NodeId, BTreeMap<GatewayId, String>>,
}

/// What is known about the links to one node.
#[derive(Debug, Default)]
struct Target {
    address: String,
    machine: String,
    start_count: u64,
    was_reached: bool,
    /// The links whose last probe has failed.
    failing: BTreeMap<GatewayId, Failures>,
    /// Those of the gateways in `asked` that have failed since anybody reached it, and their failures together.
    witnesses: BTreeSet<GatewayId>,
    blame: Option<Failures>,
    /// The gateways whose turn it was last. The few that keep trying their cut links would be no fair witnesses.
    asked: BTreeSet<GatewayId>,
    /// Where the next turn begins in the list of gateways.
    position: usize,
    round_due: ClusterTime,
    retry_due: ClusterTime,
}

#[derive(Debug, Default)]
struct Failures {
    first: ClusterTime,
    last: ClusterTime,
    error: String,
    /// Whether they have gone on for long enough while the node kept reporting.
    is_certain: bool,
}

impl Failures {
    fn add(&mut self, error: &str, now: ClusterTime) {
        self.first = if self.error.is_empty() { now } else { self.first };
        self.last = now;
        self.error = error.chars().take(ERROR_CHARS_MAX).collect();
    }
}

impl Target {
    /// Forgets what no longer applies to a node.
    fn follow(&mut self, live: &Live, node: &Node) {
        if self.address != node.data_address {
            let position = Random::new(node.id.0).index(1 << 16);
            *self = Self { address: node.data_address.clone(), position, ..Self::default() };
        }
        node.machine().clone_into(&mut self.machine);
        // A reboot may have brought back a firewall.
        if std::mem::replace(&mut self.start_count, node.start_count) != node.start_count {
            self.was_reached = false;
            self.round_due = live.now();
            self.failing.retain(|_, failures| failures.is_certain);
            self.blame.take_if(|failures| !failures.is_certain);
            self.witnesses.clear();
        }
        self.failing.retain(|gateway, _| live.gateway_presence(gateway) == Presence::Online);
    }

    /// Chooses the gateways that probe it now: those whose links fail, and the next `count` others that have room.
    fn take_turn(&mut self, gateways: &[&GatewayId], count: usize, has_room: impl Fn(&GatewayId) -> bool) {
        let in_turn =
            (self.position..self.position + gateways.len()).map(|at| (at, gateways[at % gateways.len()]));
        let others = in_turn.filter(|(_, id)| !self.failing.contains_key(*id) && has_room(id));
        let others = Vec::from_iter(others.take(count));
        self.position = others.last().map_or(self.position, |(at, _)| at + 1);
        self.asked = others.into_iter().map(|(_, id)| id.clone()).collect();
        if gateways.iter().all(|id| self.failing.contains_key(*id)) {
            self.asked.extend(self.failing.keys().cloned());
        }
    }

    fn works(&self) -> bool {
        self.was_reached && self.blame.is_none()
    }
}

impl Links {
    /// Judges the failures so far, and assigns the probes that are due.
    pub(crate) fn examine(&mut self, state: &State, live: &Live) {
        let probers = Vec::from_iter(probers(live));
        self.assigned.retain(|gateway, _| live.gateway_presence(gateway) == Presence::Online);
        self.cuts.clear();
        // An absent node cannot be reached anyway, and without gateways nobody would notice that a fault has ended.
        let is_probed = |node: &&Node| !probers.is_empty() && live.node_presence(node) == Presence::Online;
        let nodes = Vec::from_iter(state.nodes().values().filter(is_probed));
        let per_round =
            (NODES_PER_GATEWAY * probers.len()).div_ceil(nodes.len().max(1)).min(GATEWAYS_PER_NODE_MAX);
        let mut known = std::mem::take(&mut self.nodes);
        for node in nodes {
            let mut target = known.remove(&node.id).unwrap_or_default();
            target.follow(live, node);
            if target.round_due <= live.now() {
                self.assign(live, &probers, node, &mut target, per_round);
                if !target.asked.is_empty() {
                    target.round_due = live.now().after(live.interval() * ROUND_EVERY);
                }
            } else if target.retry_due <= live.now() && !(target.works() && target.failing.is_empty()) {
                self.assign(live, &probers, node, &mut target, WITNESSES);
            }
            for (gateway, failures) in target.failing.iter().filter(|(_, failures)| failures.is_certain) {
                self.cuts.entry(node.id).or_default().insert(gateway.clone(), failures.error.clone());
            }
            self.nodes.insert(node.id, target);
        }
        self.add_controls(live);
    }

    fn assign(
        &mut self,
        live: &Live,
        probers: &[(&GatewayId, &str)],
        node: &Node,
        target: &mut Target,
        count: usize,
    ) {
        // An address such as 127.0.0.1 works only on the node's own machine, so gateways there are the last resort.
        let is_elsewhere = |machine: &str| machine != node.machine();
        let any_elsewhere = probers.iter().any(|(_, machine)| is_elsewhere(machine));
        let gateways = probers.iter().filter(|(_, machine)| is_elsewhere(machine) == any_elsewhere);
        let gateways = Vec::from_iter(gateways.map(|(id, _)| *id));
        if let Some(blame) = &mut target.blame {
            // Gateways that were asked together may simply be quicker than one that gets through.
            let has_lasted = blame.last.since(blame.first) >= live.interval()
                && live.has_reported_since(node, blame.first);
            blame.is_certain |= has_lasted && target.witnesses.len() >= WITNESSES.min(gateways.len());
        }
        target
            .take_turn(&gateways, count, |id| self.assigned.get(id).is_none_or(|list| list.len() < AT_ONCE));
        for gateway in target.asked.iter().chain(target.failing.keys()) {
            self.assigned.entry(gateway.clone()).or_default().insert(node.id);
        }
        target.retry_due = live.now().after(live.interval() * RETRY_EVERY);
    }

    /// Adds a node that is known to work to each list that lacks one, to show whether the gateway reaches anybody.
    fn add_controls(&mut self, live: &Live) {
        let mut random = Random::new(live.now().as_millis());
        for (gateway, list) in &mut self.assigned {
            let machine = &live.gateways()[gateway].machine;
            let is_all_local = self.nodes.values().all(|target| target.machine == *machine);
            let is_control = |target: &Target| {
                target.works()
                    && !target.failing.contains_key(gateway)
                    && (is_all_local || target.machine != *machine)
            };
            if list.len() == 1 || !list.iter().filter_map(|id| self.nodes.get(id)).any(is_control) {
                let others =
                    self.nodes.iter().filter(|(id, target)| !list.contains(id) && is_control(target));
                let others = Vec::from_iter(others.map(|(id, _)| *id));
                list.extend(others.get(random.index(others.len().max(1))));
            }
        }
    }

    /// Takes the nodes that a gateway should probe next.
    pub(crate) fn take_assigned(&mut self, gateway: &GatewayId) -> Vec<v1::Probe> {
        let probe = |id: NodeId| {
            let Target { address, start_count, .. } = self.nodes.get(&id)?;
            Some(v1::Probe { node: id.0, address: address.clone(), start_count: *start_count })
        };
        self.assigned.remove(gateway).into_iter().flatten().filter_map(probe).collect()
    }

    /// Takes the results in the heartbeat of a gateway on this machine.
    pub(crate) fn record(
        &mut self,
        state: &State,
        live: &Live,
        gateway: &GatewayId,
        machine: &str,
        results: &[v1::ProbeResult],
    ) {
        let reached = || results.iter().filter(|result| result.error.is_empty());
        let reaches_other_machine = reached()
            .filter_map(|result| self.nodes.get(&NodeId(result.node)))
            .any(|it| it.machine != machine);
        let mut followed = match reached().count() == results.len() {
            true => 0,
            false => self.nodes.values().filter(|target| target.failing.contains_key(gateway)).count(),
        };
        for result in results {
            let target =
                self.nodes.get_mut(&NodeId(result.node)).filter(|target| target.address == result.address);
            let Some((target, node)) = target.zip(state.nodes().get(&NodeId(result.node))) else { continue };
            let is_current = result.start_count == target.start_count;
            if result.error.is_empty() {
                target.was_reached |= is_current;
                target.failing.remove(gateway);
                target.blame = None;
                target.witnesses.clear();
                target.asked.clear();
                continue;
            }
            if is_current && (followed < FAILING_MAX || target.failing.contains_key(gateway)) {
                followed += usize::from(!target.failing.contains_key(gateway));
                let link = target.failing.entry(gateway.clone()).or_default();
                link.add(&result.error, live.now());
                link.is_certain |= live.has_reported_since(node, link.first.after(live.patience()));
            }
            let is_credible =
                reaches_other_machine || (reached().next().is_some() && target.machine == machine);
            if is_current && is_credible && target.asked.contains(gateway) {
                target.blame.get_or_insert_default().add(&result.error, live.now());
                target.witnesses.extend((target.witnesses.len() < WITNESSES).then(|| gateway.clone()));
            }
        }
    }

    /// For each node that some gateways cannot reach, those gateways and their errors.
    pub(crate) fn cuts(&self) -> &BTreeMap<NodeId, BTreeMap<GatewayId, String>> {
        &self.cuts
    }

    /// The fault of a node that gateways cannot reach, and for how long they have tried.
    pub(crate) fn fault_of(&self, node: &Node) -> Option<(Fault, Duration)> {
        let Target { address, blame, .. } = self.target(node)?;
        let Failures { first, last, error, .. } = blame.as_ref().filter(|blame| blame.is_certain)?;
        Some((Fault::Unreachable { address: address.clone(), error: error.clone() }, last.since(*first)))
    }

    /// Whether the last probe of a node's current start has failed.
    pub(crate) fn has_failed(&self, node: &Node) -> bool {
        self.target(node)
            .is_some_and(|target| target.start_count == node.start_count && target.blame.is_some())
    }

    /// Whether a node has just started, and a gateway is about to report whether it can be reached.
    pub(crate) fn is_pending(&self, live: &Live, node: &Node) -> bool {
        live.node_known_for(node).is_some_and(|time| time <= live.patience())
            && self.target(node).is_none_or(|target| !target.was_reached && target.blame.is_none())
            && probers(live).next().is_some()
    }

    /// Whether no gateway has reached a node's current start yet, although there are some that try.
    pub(crate) fn is_unreached(&self, live: &Live, node: &Node) -> bool {
        let is_reached = |target: &Target| target.was_reached && target.start_count == node.start_count;
        !self.target(node).is_some_and(is_reached) && probers(live).next().is_some()
    }

    fn target(&self, node: &Node) -> Option<&Target> {
        self.nodes.get(&node.id).filter(|target| target.address == node.data_address)
    }
}

/// The gateways that can probe, with their machines.
pub(crate) fn probers(live: &Live) -> impl Iterator<Item = (&GatewayId, &str)> {
    let able = live.online_gateways().filter(|(_, report)| report.probes);
    able.map(|(id, report)| (id, report.machine.as_str()))
}
