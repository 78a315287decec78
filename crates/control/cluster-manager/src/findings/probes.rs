//! Has gateways connect to every storage node now and then, to find those whose address leads nowhere.
//!
//! Gateways only know the nodes of their own volumes, and a node cannot tell whether others reach it. A gateway may be
//! at fault itself, or cut off, so its failure counts only if it reaches a node on another machine than its own, and other
//! gateways must confirm it. All other failures are left to `links`. Any success clears a node. A probe that was ordered
//! before a restart may have found the node down, so its failure says nothing about the address.

use super::Fault;
use crate::live::{Live, Presence};
use quoin_api::v1;
use quoin_cluster::{ClusterTime, Node, State};
use quoin_types::random::Random;
use quoin_types::{GatewayId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats pass between two probes of a node that was reached.
pub(super) const PROBE_EVERY: u32 = 10;
/// How many gateways must fail to reach a node, if there are that many.
const WITNESSES: usize = 3;
/// The most nodes that one gateway probes at once.
const AT_ONCE: usize = 64;
/// The longest error that is kept.
pub(super) const ERROR_CHARS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct Probes {
    nodes: BTreeMap<NodeId, Target>,
    /// The nodes that each gateway is told to probe, in the answer to its next heartbeat.
    assigned: BTreeMap<GatewayId, Vec<v1::Probe>>,
    /// Gateways take turns.
    turn: usize,
}

/// What is known about a node's address.
#[derive(Debug)]
struct Target {
    address: String,
    machine: String,
    /// The gateways whose results are awaited.
    asked: BTreeSet<GatewayId>,
    start_count: u64,
    due: ClusterTime,
    was_reached: bool,
    /// The failures since the last success.
    failing: Option<Failing>,
}

#[derive(Debug, Default)]
struct Failing {
    first: ClusterTime,
    last: ClusterTime,
    /// Some of the gateways that have failed.
    gateways: BTreeSet<GatewayId>,
    error: String,
    /// Whether enough gateways have failed while the node kept reporting.
    is_certain: bool,
}

impl Probes {
    /// Judges the failures so far, and assigns the probes that are due.
    pub(crate) fn examine(&mut self, state: &State, live: &Live) {
        let probers: Vec<(&GatewayId, &str)> = probers(live).collect();
        self.assigned.retain(|gateway, _| live.gateway_presence(gateway) == Presence::Online);
        // An absent node cannot be reached anyway, and without gateways nobody would notice that a fault has ended.
        let is_probed = |node: &&Node| !probers.is_empty() && live.node_presence(node) == Presence::Online;
        let mut known = std::mem::take(&mut self.nodes);
        for node in state.nodes().values().filter(is_probed) {
            let target = known.remove(&node.id).filter(|target| target.address == node.data_address);
            let mut target = target.unwrap_or_else(|| Target {
                address: node.data_address.clone(),
                machine: String::new(),
                asked: BTreeSet::new(),
                start_count: node.start_count,
                due: live.now(),
                was_reached: false,
                failing: None,
            });
            node.machine().clone_into(&mut target.machine);
            if target.start_count != node.start_count {
                // A reboot may have brought back a firewall.
                target.was_reached = false;
                target.due = live.now();
                target.start_count = node.start_count;
                target.failing.take_if(|failing| !failing.is_certain);
            }
            if target.due <= live.now() {
                self.assign(live, &probers, node, &mut target);
            }
            self.nodes.insert(node.id, target);
        }
        self.add_controls(live);
    }

    /// Takes the results in a gateway's heartbeat.
    pub(crate) fn record(
        &mut self,
        gateway: &GatewayId,
        machine: &str,
        results: &[v1::ProbeResult],
        now: ClusterTime,
    ) {
        let reached = || results.iter().filter(|result| result.error.is_empty());
        let reaches_any = reached().next().is_some();
        let reaches_other_machine = reached()
            .filter_map(|result| self.nodes.get(&NodeId(result.node)))
            .any(|it| it.machine != machine);
        for result in results {
            let target = self.nodes.get_mut(&NodeId(result.node));
            let Some(target) = target.filter(|target| target.address == result.address) else { continue };
            if result.error.is_empty() {
                target.was_reached |= result.start_count == target.start_count;
                target.failing = None;
                target.asked.clear();
                continue;
            }
            // A few gateways that keep trying their cut links are no fair choice of witnesses.
            let was_asked = target.asked.remove(gateway);
            if was_asked || target.asked.is_empty() {
                target.due = now;
            }
            let is_credible = reaches_other_machine || (reaches_any && target.machine == machine);
            if was_asked && is_credible && result.start_count == target.start_count {
                let failing = target.failing.get_or_insert(Failing { first: now, ..Failing::default() });
                failing.last = now;
                failing.error = result.error.chars().take(ERROR_CHARS_MAX).collect();
                failing.gateways.extend((failing.gateways.len() < WITNESSES).then(|| gateway.clone()));
            }
        }
    }

    /// Takes the nodes that a gateway should probe next.
    pub(crate) fn take_assigned(&mut self, gateway: &GatewayId) -> Vec<v1::Probe> {
        self.assigned.remove(gateway).unwrap_or_default()
    }

    /// The fault of a node that gateways cannot reach, and for how long they have tried.
    pub(crate) fn fault_of(&self, node: &Node) -> Option<(Fault, Duration)> {
        let Target { address, failing, .. } = self.target(node)?;
        let Failing { first, last, error, .. } = failing.as_ref().filter(|failing| failing.is_certain)?;
        Some((Fault::Unreachable { address: address.clone(), error: error.clone() }, last.since(*first)))
    }

    /// Whether the last probe of a node's current start has failed.
    pub(crate) fn has_failed(&self, node: &Node) -> bool {
        self.target(node)
            .is_some_and(|target| target.start_count == node.start_count && target.failing.is_some())
    }

    /// Whether a node has just started, and a gateway is about to report whether it can be reached.
    pub(crate) fn is_pending(&self, live: &Live, node: &Node) -> bool {
        live.node_known_for(node).is_some_and(|time| time <= live.patience())
            && self.target(node).is_none_or(|target| !target.was_reached && target.failing.is_none())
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

    /// Chooses the gateway that probes a node next: if possible, one that has not failed to reach it yet.
    fn assign(&mut self, live: &Live, probers: &[(&GatewayId, &str)], node: &Node, target: &mut Target) {
        self.turn += 1;
        let mut witnesses = witnesses(probers, node, self.turn);
        if let Some(failing) = &mut target.failing {
            let still_reports = live.has_reported_since(node, failing.first);
            let are_enough = failing.gateways.len() >= WITNESSES.min(witnesses.len());
            failing.is_certain |= still_reports && are_enough && failing.last > failing.first;
            witnesses.sort_by_key(|id| failing.gateways.contains(*id));
        }
        let list = self.assigned.entry(witnesses[0].clone()).or_default();
        if list.len() < AT_ONCE {
            list.push(probe_of(node.id, target));
            target.asked.retain(|gateway| live.gateway_presence(gateway) == Presence::Online);
            target.asked.insert(witnesses[0].clone());
            let pause = if target.was_reached { live.interval() * PROBE_EVERY } else { live.patience() };
            target.due = live.now().after(pause);
        }
    }

    /// Adds a node that is known to work to each list that lacks one, to show whether the gateway reaches anybody.
    fn add_controls(&mut self, live: &Live) {
        let works = |target: &Target| target.was_reached && target.failing.is_none();
        let good: Vec<(&NodeId, &Target)> = self.nodes.iter().filter(|(_, target)| works(target)).collect();
        for (gateway, list) in &mut self.assigned {
            let machine = &live.gateways()[gateway].machine;
            let is_all_local = self.nodes.values().all(|target| target.machine == *machine);
            let is_control = |target: &Target| works(target) && (is_all_local || target.machine != *machine);
            let is_good = |listed: &v1::Probe| self.nodes.get(&NodeId(listed.node)).is_some_and(is_control);
            if list.len() > 1 && list.iter().any(is_good) {
                continue;
            }
            self.turn += 1;
            let others = good.iter().cycle().skip(self.turn % good.len().max(1)).take(good.len());
            let mut others = others
                .filter(|(id, target)| is_control(target) && list.iter().all(|listed| listed.node != id.0));
            let control = others.next().map(|(id, target)| probe_of(**id, target));
            list.extend(control);
        }
    }
}

/// The gateways that can probe, with their machines.
pub(crate) fn probers(live: &Live) -> impl Iterator<Item = (&GatewayId, &str)> {
    let able = live.online_gateways().filter(|(_, report)| report.probes);
    able.map(|(id, report)| (id, report.machine.as_str()))
}

/// The gateways that may probe a node, in turn. An address such as 127.0.0.1 works only on the node's own machine, so
/// gateways there are the last resort.
fn witnesses<'a>(probers: &[(&'a GatewayId, &str)], node: &Node, turn: usize) -> Vec<&'a GatewayId> {
    let is_elsewhere = |machine: &str| machine != node.machine();
    let any_elsewhere = probers.iter().any(|(_, machine)| is_elsewhere(machine));
    let chosen = probers.iter().filter(|(_, machine)| is_elsewhere(machine) == any_elsewhere);
    let mut chosen: Vec<&GatewayId> = chosen.map(|(id, _)| *id).collect();
    let first = Random::new(turn as u64).index(chosen.len());
    chosen.rotate_left(first);
    chosen
}

fn probe_of(node: NodeId, target: &Target) -> v1::Probe {
    v1::Probe { node: node.0, address: target.address.clone(), start_count: target.start_count }
}
