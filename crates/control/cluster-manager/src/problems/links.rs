//! H3: says in one line which gateways cannot reach which storage nodes.

use super::{Finding, Rank, Subject};
use crate::findings::links::{FAILING_MAX, probers};
use crate::machines::Machines;
use crate::remark::Remark;
use crate::view::{View, excluded::first_few};
use quoin_cluster::{Node, Process};
use quoin_types::GatewayId;
use std::collections::{BTreeMap, BTreeSet};

/// A cut link, and its last error.
type Cut<'a> = (&'a GatewayId, &'a Node, &'a str);

/// Nodes with a fault of their own have their line already.
pub(super) fn find(view: &View<'_>, machines: &Machines) -> Option<Finding> {
    let mut cuts: Vec<Cut<'_>> = Vec::new();
    let mut nodes: Vec<&Node> = Vec::new();
    for (id, gateways) in view.duties.links.cuts() {
        if let Some(node) = view.state.nodes().get(id).filter(|node| !view.has_failed(node)) {
            cuts.extend(gateways.iter().map(|(gateway, error)| (gateway, node, error.as_str())));
            nodes.push(node);
        }
    }
    let (gateway, node, error) = cuts.first()?;
    let ports: BTreeSet<&str> =
        nodes.iter().filter_map(|node| Some(node.data_address.rsplit_once(':')?.1)).collect();
    let advice = format!(
        "check the network that carries the data, the `advertise` settings, and that the firewalls let in TCP {}; gateway {gateway} has tried {} ({error})",
        named("port", ports),
        node.data_address
    );
    let remark = Remark::from(advice).as_advice_for(describe(view, machines, &cuts));
    Some(Subject::Links(nodes.iter().map(|node| node.id).collect()).has((Rank::Endangered, remark)))
}

fn describe(view: &View<'_>, machines: &Machines, cuts: &[Cut<'_>]) -> String {
    let ends = |(gateway, node, _): &Cut<'_>| {
        [Process::Gateway((*gateway).clone()), Process::Node(node.id)].map(|end| machines.name_of(&end))
    };
    let ways: BTreeSet<[&str; 2]> = cuts.iter().map(ends).collect();
    if let Some(&[one, other]) = ways.first()
        && ways.len() == 2
        && one != other
        && ways.contains(&[other, one])
    {
        return format!("machines {one} and {other} cannot reach each other's storage nodes");
    }
    let gateways: BTreeSet<&str> = cuts.iter().map(|(gateway, ..)| gateway.0.as_str()).collect();
    let nodes: BTreeSet<&str> = cuts.iter().map(|(_, node, _)| node.name.as_str()).collect();
    if nodes.len() > 1 && are_all_cut(view, cuts) {
        return "the storage nodes cannot be reached from other machines, which looks like a firewall on each".to_owned();
    }
    let some = if cuts.len() < gateways.len() * nodes.len() { "some of " } else { "" };
    format!("{} cannot reach {some}{}", named("gateway", gateways), named("storage node", nodes))
}

/// Whether no gateway reaches another machine, as far as their links are followed.
fn are_all_cut(view: &View<'_>, cuts: &[Cut<'_>]) -> bool {
    let mut counts: BTreeMap<&GatewayId, usize> = BTreeMap::new();
    cuts.iter().for_each(|(gateway, ..)| *counts.entry(gateway).or_default() += 1);
    probers(view.live).all(|(gateway, machine)| {
        let others =
            view.state.nodes().values().filter(|node| node.health.is_online() && node.machine() != machine);
        counts.get(gateway).is_some_and(|count| *count >= others.take(FAILING_MAX).count())
    })
}

/// `gateway a`, or `gateways a, b`.
fn named(noun: &str, names: BTreeSet<&str>) -> String {
    let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    format!("{noun}{} {}", if names.len() == 1 { "" } else { "s" }, first_few(&names))
}
