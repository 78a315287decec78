//! What goes with the machines and zones that somebody has named.

use crate::machines::{Machine, Machines};
use crate::refused::Refused;
use crate::view::{View, excluded::first_few};
use quoin_cluster::majority::Tally;
use quoin_cluster::{Node, Process, RefusalKind, State};
use quoin_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

const NAMES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 1000;

/// Some machines that fail together.
pub(super) struct Loss<'a> {
    pub(super) machines: BTreeMap<&'a str, &'a Machine>,
    pub(super) processes: BTreeSet<&'a Process>,
    /// Their storage nodes, and those that are away or faulty already.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The managers that are left.
    pub(super) managers: Tally,
}

impl<'a> Loss<'a> {
    /// `voters` are the managers' member ids, each with whether it answers.
    pub(super) fn of(
        view: &View<'_>,
        all: &'a Machines,
        names: &[String],
        voters: &[(u64, bool)],
    ) -> Result<Self, Refused> {
        if !(1..=NAMES_MAX).contains(&names.len()) {
            return Err(Refused::invalid(&format!("name between 1 and {NAMES_MAX} machines or zones")));
        }
        let mut machines = BTreeMap::new();
        for name in BTreeSet::from_iter(names) {
            machines.extend(resolve(view.state, all, name)?.into_iter().map(|one| (one.name.as_str(), one)));
        }
        let processes: BTreeSet<&Process> = machines.values().flat_map(|one| &one.processes).collect();
        let mut nodes: BTreeSet<NodeId> = machines.values().flat_map(|one| one.nodes()).collect();
        // Unlike maintenance, a forecast believes an operator who has given a manager a machine of its own.
        let goes = |address: &str| {
            let manager = Process::Manager(address.to_owned());
            let is_certain = all.of(&manager).is_some_and(|machine| machine.is_named);
            processes.contains(&manager) || (!is_certain && all.may_stop_with(address, &nodes))
        };
        let managers = Tally::of(voters, |(id, answers)| {
            *answers && view.state.managers().get(id).is_some_and(|manager| !goes(&manager.address))
        });
        nodes.extend(view.state.nodes().values().filter(|node| view.has_failed(node)).map(|node| node.id));
        Ok(Self { machines, processes, nodes, managers })
    }

    pub(super) fn stops(&self, process: &Process) -> bool {
        self.processes.contains(process) || matches!(process, Process::Node(id) if self.nodes.contains(id))
    }
}

/// The machines that one name stands for.
fn resolve<'a>(state: &State, all: &'a Machines, name: &str) -> Result<Vec<&'a Machine>, Refused> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(Refused::invalid(&format!(
            "the name of a machine or zone has 1 to {NAME_BYTES_MAX} bytes"
        )));
    }
    let of_node = |node: &Node| all.of(&Process::Node(node.id));
    let machine = name.strip_prefix("machine=").unwrap_or(name);
    let machine = all.called(machine).or_else(|| of_node(state.node_named(machine)?));
    let zone = name.strip_prefix("zone=").unwrap_or(name);
    let in_zone = state.nodes().values().filter(|node| node.zone == zone && !zone.is_empty());
    let in_zone: Vec<&Machine> = in_zone.filter_map(of_node).collect();
    match machine {
        Some(machine) if in_zone.iter().all(|other| other.id == machine.id) => Ok(vec![machine]),
        Some(_) => Err(Refused::new(
            RefusalKind::Invalid,
            "machine_ambiguous",
            format!("`{name}` is both a machine and a zone"),
            &format!("write `machine={name}` or `zone={name}`"),
        )),
        None if in_zone.is_empty() => Err(unknown(state, all, name)),
        None => Ok(in_zone),
    }
}

fn unknown(state: &State, all: &Machines, name: &str) -> Refused {
    let mut machines: Vec<String> = all.all().iter().map(|machine| machine.name.clone()).collect();
    machines.sort_by_key(|known| !known.contains(name));
    let mut hint = format!("the machines are {}", first_few(&machines));
    let zones: BTreeSet<&String> = state.nodes().values().map(|node| &node.zone).collect();
    let zones: Vec<String> = zones.into_iter().filter(|zone| !zone.is_empty()).cloned().collect();
    if !zones.is_empty() {
        hint += &format!("; the zones are {}", first_few(&zones));
    }
    hint += "; a name from `quoin node list` stands for that node's machine";
    Refused::not_found("machine_unknown", format!("there is no machine or zone `{name}`"), &hint)
}
