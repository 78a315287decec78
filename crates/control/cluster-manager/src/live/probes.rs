//! Has gateways connect to every storage node now and then, to find those whose address leads nowhere.
//!
//! Gateways only know the nodes of their own volumes, and a node cannot tell whether others reach it. One gateway may be
//! at fault itself, so its word counts only while it reaches another node, and others are asked for theirs. Any success
//! clears a node.

use super::faults::Fault;
use super::{Live, Presence};
use quoin_api::v1;
use quoin_cluster::{Node, State};
use quoin_types::random::Random;
use quoin_types::{GatewayId, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many heartbeats pass between two probes of a node that was reached.
const PROBE_EVERY: u32 = 10;
/// How many gateways must fail to reach a node, if there are so many.
const WITNESSES: usize = 3;
/// The most nodes that one gateway probes at once.
const AT_ONCE: usize = 64;
/// The longest error that is kept.
const ERROR_CHARS_MAX: usize = 200;

/// What is known about the addresses of the nodes.
#[derive(Debug, Default)]
pub(super) struct Probes {
    nodes: BTreeMap<NodeId, Probed>,
    /// What each gateway is told in the answer to its next heartbeat.
    to_ask: BTreeMap<GatewayId, Vec<v1::NodeAddress>>,
    /// Gateways take turns.
    turn: usize,
}

#[derive(Debug)]
struct Probed {
    address: String,
    due: Moment,
    was_reached: bool,
    /// The failures since the last success.
    failing: Option<Failing>,
}

#[derive(Debug)]
struct Failing {
    first: Moment,
    last: Moment,
    /// Some of the gateways that have failed.
    gateways: BTreeSet<GatewayId>,
    error: String,
    /// Whether enough gateways have failed, while the node went on reporting.
    is_certain: bool,
}

impl Probes {
    /// The fault of a node that gateways cannot reach, and for how long they have tried.
    pub(super) fn fault_of(&self, node: &Node) -> Option<(Fault, Duration)> {
        let probed = self.of(node)?;
        let Failing { first, last, error, .. } =
            probed.failing.as_ref().filter(|failing| failing.is_certain)?;
        Some((
            Fault::Unreachable { address: probed.address.clone(), error: error.clone() },
            last.since(*first),
        ))
    }

    /// Whether the last probe of a node has failed.
    pub(super) fn has_failed(&self, node: &Node) -> bool {
        self.of(node).is_some_and(|probed| probed.failing.is_some())
    }

    /// Whether a gateway has reached a node at its present address.
    pub(super) fn was_reached(&self, node: &Node) -> bool {
        self.of(node).is_some_and(|probed| probed.was_reached)
    }

    /// Adds a node that is known to work to each list that lacks one, to show whether the gateway reaches anybody.
    fn add_controls(&mut self) {
        let works = |probed: &Probed| probed.was_reached && probed.failing.is_none();
        let good: Vec<(&NodeId, &Probed)> = self.nodes.iter().filter(|(_, probed)| works(probed)).collect();
        for list in self.to_ask.values_mut() {
            let is_good = |asked: &v1::NodeAddress| self.nodes.get(&NodeId(asked.node)).is_some_and(works);
            if list.len() > 1 && list.iter().any(is_good) {
                continue;
            }
            self.turn += 1;
            let others = good.iter().cycle().skip(self.turn % good.len().max(1)).take(good.len());
            let mut others = others.filter(|(id, _)| list.iter().all(|asked| asked.node != id.0));
            let control = others.next().map(|(id, probed)| to_probe(**id, probed));
            list.extend(control);
        }
    }

    fn of(&self, node: &Node) -> Option<&Probed> {
        self.nodes.get(&node.id).filter(|probed| probed.address == node.data_address)
    }
}

impl Live {
    /// Takes the results in a gateway's heartbeat.
    pub(crate) fn probed(&mut self, gateway: &GatewayId, results: &[v1::ProbeResult], now: Moment) {
        let reaches_others = results.iter().any(|result| result.error.is_empty());
        for result in results {
            let probed = self.probes.nodes.get_mut(&NodeId(result.node));
            let Some(probed) = probed.filter(|probed| probed.address == result.address) else { continue };
            if result.error.is_empty() {
                (probed.was_reached, probed.failing) = (true, None);
                continue;
            }
            probed.due = now;
            if reaches_others {
                let (gateways, error) = (BTreeSet::new(), String::new());
                let failing = probed.failing.get_or_insert(Failing {
                    first: now,
                    last: now,
                    gateways,
                    error,
                    is_certain: false,
                });
                failing.last = now;
                failing.error = result.error.chars().take(ERROR_CHARS_MAX).collect();
                failing.gateways.extend((failing.gateways.len() < WITNESSES).then(|| gateway.clone()));
            }
        }
    }

    /// Takes the nodes that a gateway probes next.
    pub(crate) fn take_probes(&mut self, gateway: &GatewayId) -> Vec<v1::NodeAddress> {
        self.probes.to_ask.remove(gateway).unwrap_or_default()
    }

    /// Whether a node has just come, and a gateway is about to tell whether it can be reached.
    pub(super) fn awaits_probe(&self, node: &Node, now: Moment) -> bool {
        let is_new = self.heard_of(node).is_some_and(|heard| now.since(heard.since) <= self.patience());
        is_new
            && !self.probes.was_reached(node)
            && !self.probes.has_failed(node)
            && self.probers(now).next().is_some()
    }

    /// The gateways that can probe, with their machines.
    fn probers(&self, now: Moment) -> impl Iterator<Item = (&GatewayId, &str)> {
        let able = self.gateways.iter().filter(|(_, report)| report.probes);
        let online = able.filter(move |(id, _)| self.gateway_presence(id, now) == Presence::Online);
        online.map(|(id, report)| (id, report.machine.as_str()))
    }

    /// Judges the failures so far, and hands out the probes that are due.
    pub(super) fn plan_probes(&mut self, state: &State, now: Moment) {
        let mut probes = std::mem::take(&mut self.probes);
        let probers: Vec<(&GatewayId, &str)> = self.probers(now).collect();
        probes.to_ask.retain(|gateway, _| self.gateway_presence(gateway, now) == Presence::Online);
        // Of course a node cannot be reached while it is away, and without gateways nobody would notice a cure.
        let is_there =
            |node: &&Node| !probers.is_empty() && self.node_presence(node, now) == Presence::Online;
        let mut known = std::mem::take(&mut probes.nodes);
        for node in state.nodes().values().filter(is_there) {
            let probed = known.remove(&node.id).filter(|probed| probed.address == node.data_address);
            let address = || node.data_address.clone();
            let mut probed = probed.unwrap_or_else(|| Probed {
                address: address(),
                due: now,
                was_reached: false,
                failing: None,
            });
            if probed.due <= now {
                probes.turn += 1;
                let mut witnesses = witnesses(&probers, node, probes.turn);
                if let Some(failing) = &mut probed.failing {
                    let still_reports = self.heard_of(node).is_some_and(|heard| heard.at > failing.first);
                    let are_enough = failing.gateways.len() >= WITNESSES.min(witnesses.len());
                    failing.is_certain |= still_reports && are_enough && failing.last > failing.first;
                    witnesses.sort_by_key(|id| failing.gateways.contains(*id));
                }
                let list = probes.to_ask.entry(witnesses[0].clone()).or_default();
                if list.len() < AT_ONCE {
                    list.push(to_probe(node.id, &probed));
                    probed.due = now + self.interval * PROBE_EVERY;
                }
            }
            probes.nodes.insert(node.id, probed);
        }
        probes.add_controls();
        self.probes = probes;
    }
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

fn to_probe(node: NodeId, probed: &Probed) -> v1::NodeAddress {
    v1::NodeAddress { node: node.0, name: String::new(), data_address: probed.address.clone() }
}
