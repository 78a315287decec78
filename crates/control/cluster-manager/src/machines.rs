//! Which processes share a machine, and what people call it.
//!
//! Storage nodes are grouped exactly as placement groups them. Another process belongs to the machine whose id it
//! reports. That is not always enough: it may lack the setting that the nodes beside it have, or not have started since
//! the last boot. Then its host name or address decides, if just one machine with storage
//! nodes has it. Where a doubt remains, [`Machines::may_stop_with`] assumes the worst.
//!
//! The status, maintenance, shutdowns, forecasts and gateways all ask here, and drills read the answer in the status.

use crate::live::Live;
use quoin_cluster::machine::host_of;
use quoin_cluster::{Host, Process, State};
use quoin_types::{BootId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Processes that stop together.
#[derive(Debug)]
pub(crate) struct Machine {
    /// For people, and unique.
    pub(crate) name: String,
    pub(crate) id: String,
    /// Whether an operator has chosen that id.
    pub(crate) is_named: bool,
    /// The host names that its processes report. In containers, each may have its own.
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) processes: Vec<Process>,
}

impl Machine {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.processes.iter().filter_map(Process::node)
    }

    /// The addresses of its managers.
    pub(crate) fn managers(&self) -> BTreeSet<String> {
        let managers = self.processes.iter().filter_map(|process| match process {
            Process::Manager(address) => Some(address.clone()),
            _ => None,
        });
        managers.collect()
    }
}

/// All machines of a cluster.
pub(crate) struct Machines {
    /// By name.
    all: Vec<Machine>,
    index: BTreeMap<Process, usize>,
    /// The storage nodes by the hosts in their addresses, and by the ids of their machines.
    nodes_at: BTreeMap<String, BTreeSet<NodeId>>,
}

impl Machines {
    /// As far as the state alone tells, which every manager has.
    pub(crate) fn recorded(state: &State) -> Self {
        Self::from_reports(state, &Live::default())
    }

    pub(crate) fn from_reports(state: &State, live: &Live) -> Self {
        let clues: Vec<Clues> =
            live.processes(state).into_iter().map(|process| Clues::of(state, live, process)).collect();
        Self::from_clues(&clues)
    }

    fn from_clues(clues: &[Clues]) -> Self {
        let all = name_all(&group(clues));
        let mut index = BTreeMap::new();
        for (at, machine) in all.iter().enumerate() {
            index.extend(machine.processes.iter().map(|process| (process.clone(), at)));
        }
        let mut nodes_at: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
        for one in clues {
            let Process::Node(id) = one.process else { continue };
            for alias in [&one.address, &one.host.machine] {
                nodes_at.entry(alias.clone()).or_default().insert(id);
            }
        }
        Self { all, index, nodes_at }
    }

    pub(crate) fn all(&self) -> &[Machine] {
        &self.all
    }

    pub(crate) fn of(&self, process: &Process) -> Option<&Machine> {
        self.index.get(process).map(|at| &self.all[*at])
    }

    /// The machine with this id or name, or else the only one with this host name.
    pub(crate) fn called(&self, name: &str) -> Option<&Machine> {
        let all = || self.all.iter();
        let mut hosts = all().filter(|machine| machine.hosts.contains(name));
        let exact =
            all().find(|machine| machine.id == name).or_else(|| all().find(|machine| machine.name == name));
        exact.or_else(|| hosts.next().filter(|_| hosts.next().is_none()))
    }

    /// Whether the manager with this address shares a machine with one of these nodes, or might.
    pub(crate) fn may_stop_with(&self, manager: &str, nodes: &BTreeSet<NodeId>) -> bool {
        match self.of(&Process::Manager(manager.to_owned())) {
            Some(machine) if machine.nodes().next().is_some() => {
                machine.nodes().any(|node| nodes.contains(&node))
            }
            // Its address may belong to several machines, or its setting may differ from that of the nodes beside it.
            _ => self.nodes_at.get(host_of(manager)).is_some_and(|near| !near.is_disjoint(nodes)),
        }
    }

    /// The name of a process's machine; empty if the process is unknown.
    pub(crate) fn name_of(&self, process: &Process) -> &str {
        self.of(process).map_or("", |machine| machine.name.as_str())
    }
}

/// The number of the manager with this address.
pub(crate) fn manager_number(state: &State, address: &str) -> u64 {
    state.managers().values().find(|manager| manager.address == address).map_or(0, |manager| manager.number)
}

/// A process's role and name, such as `gateway host-1`.
pub(crate) fn title(state: &State, process: &Process) -> String {
    match process {
        Process::Node(id) => format!("storage node {}", state.nodes()[id].name),
        Process::Manager(address) => format!("manager {}", manager_number(state, address)),
        Process::Gateway(id) => format!("gateway {id}"),
        Process::Mover(name) => format!("mover {name}"),
    }
}

/// What tells where a process runs. What is not known is empty.
struct Clues {
    process: Process,
    title: String,
    host: Host,
    /// The host in its address. For gateways and movers, their name, which often is that of their host.
    address: String,
}

impl Clues {
    fn of(state: &State, live: &Live, process: Process) -> Self {
        let recorded = || state.hosts().get(&process).cloned();
        let mut host = live.reported_host(state, &process).or_else(recorded).unwrap_or_default();
        let address = match &process {
            Process::Node(id) => {
                let node = &state.nodes()[id];
                node.machine().clone_into(&mut host.machine);
                host_of(&node.data_address).to_owned()
            }
            Process::Manager(address) => host_of(address).to_owned(),
            Process::Gateway(id) => id.0.clone(),
            Process::Mover(name) => name.clone(),
        };
        Self { title: title(state, &process), process, host, address }
    }

    /// The id of its machine, unless it belongs to that of some storage nodes.
    fn id(&self) -> &str {
        [&self.host.machine, &self.address]
            .into_iter()
            .find(|id| !id.is_empty())
            .unwrap_or(&self.title)
            .as_str()
    }

    /// Whether an operator has named its machine. That overrules all other clues.
    fn is_named(&self) -> bool {
        !self.host.machine.is_empty() && self.host.machine.parse::<BootId>().is_err()
    }

    /// What its machine may be known as, the most reliable first.
    fn aliases(&self) -> impl Iterator<Item = &str> {
        [&self.host.machine, &self.host.name, &self.address]
            .into_iter()
            .map(String::as_str)
            .filter(|alias| !alias.is_empty())
    }
}

/// The processes by the ids of their machines, storage nodes first.
fn group(all: &[Clues]) -> BTreeMap<&str, Vec<&Clues>> {
    let (nodes, others): (Vec<&Clues>, Vec<&Clues>) =
        all.iter().partition(|one| matches!(one.process, Process::Node(_)));
    let mut groups: BTreeMap<&str, Vec<&Clues>> = BTreeMap::new();
    let mut known_as: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for node in nodes {
        groups.entry(node.id()).or_default().push(node);
        for alias in node.aliases() {
            known_as.entry(alias).or_default().insert(node.id());
        }
    }
    for other in others {
        let mut aliases = other.aliases().take(if other.is_named() { 1 } else { usize::MAX });
        let guess =
            aliases.find_map(|alias| known_as.get(alias).filter(|ids| ids.len() == 1)?.first().copied());
        let id = guess.filter(|_| !groups.contains_key(other.id())).unwrap_or(other.id());
        groups.entry(id).or_default().push(other);
    }
    groups
}

/// The machines, by name. Copies of one image may have the same host name, and are told apart by what they run.
fn name_all(groups: &BTreeMap<&str, Vec<&Clues>>) -> Vec<Machine> {
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for members in groups.values() {
        *uses.entry(best_name(members)).or_default() += 1;
    }
    let mut all = Vec::new();
    for (&id, members) in groups {
        let name = best_name(members);
        let is_clear = uses[name] == 1 || name == id;
        all.push(Machine {
            name: if is_clear { name.to_owned() } else { format!("{name} ({})", members[0].title) },
            id: id.to_owned(),
            is_named: members.iter().any(|member| member.is_named()),
            hosts: members
                .iter()
                .map(|member| member.host.name.clone())
                .filter(|name| !name.is_empty())
                .collect(),
            processes: members.iter().map(|member| member.process.clone()).collect(),
        });
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

fn best_name<'a>(members: &[&'a Clues]) -> &'a str {
    let all = members.iter().copied();
    let given = all.clone().filter(|member| member.is_named()).map(|member| member.host.machine.as_str());
    let hosts = all.clone().map(|member| member.host.name.as_str());
    let addresses = all.map(|member| member.address.as_str());
    given.chain(hosts).chain(addresses).find(|name| !name.is_empty()).unwrap_or(members[0].id())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(number: u8) -> String {
        BootId([number; 16]).to_string()
    }

    fn node(number: u64, machine: &str, host: &str) -> Clues {
        Clues {
            process: Process::Node(NodeId(number)),
            title: format!("storage node {number}"),
            host: Host::reported(machine, host),
            address: format!("192.0.2.{number}"),
        }
    }

    /// The name of a manager's machine, and the storage nodes there.
    fn place(machine: &str, host: &str, address: &str) -> (String, Vec<u64>) {
        let process = Process::Manager(format!("{address}:7400"));
        let clues = [
            node(1, &boot(1), "host-1"),
            node(2, "shelf-2", "host-2"),
            node(3, &boot(3), "debian"),
            node(4, &boot(4), "debian"),
            Clues {
                process: process.clone(),
                title: "manager 1".into(),
                host: Host::reported(machine, host),
                address: address.into(),
            },
        ];
        let machines = name_all(&group(&clues));
        let found = machines.iter().find(|machine| machine.processes.contains(&process)).unwrap();
        (found.name.clone(), found.nodes().map(|node| node.0).collect())
    }

    #[test]
    fn the_id_of_a_machine_counts_whatever_the_address_is() {
        assert_eq!(place(&boot(1), "pod", "manager.example"), ("host-1".to_owned(), vec![1]));
        assert_eq!(place("shelf-2", "pod", "192.0.2.1"), ("shelf-2".to_owned(), vec![2]));
        assert_eq!(place("shelf-9", "host-1", "192.0.2.1"), ("shelf-9".to_owned(), vec![]));
    }

    #[test]
    fn without_a_known_id_the_host_name_or_the_address_counts() {
        assert_eq!(place(&boot(9), "host-1", "manager.example").1, [1], "it has not started since the boot");
        assert_eq!(place(&boot(2), "host-2", "manager.example").1, [2], "only the node has the setting");
        assert_eq!(place("", "", "192.0.2.3").1, [3], "it has not reported");
    }

    #[test]
    fn a_manager_may_stop_with_the_nodes_at_its_address_unless_it_is_known_to_be_elsewhere() {
        let stops_with = |machine: &str| {
            let manager =
                Clues { process: Process::Manager("192.0.2.1:7400".into()), ..node(1, machine, "") };
            let machines = Machines::from_clues(&[node(1, "shelf-1", ""), node(2, "shelf-2", ""), manager]);
            [1, 2].map(|node| machines.may_stop_with("192.0.2.1:7400", &[NodeId(node)].into()))
        };
        assert_eq!(stops_with("shelf-9"), [true, false]);
        assert_eq!(stops_with("shelf-2"), [false, true]);
    }

    #[test]
    fn a_host_name_only_stands_for_a_machine_if_no_other_has_it() {
        let machines =
            Machines::from_clues(&[node(1, "a", "one"), node(2, "b", "debian"), node(3, "c", "debian")]);
        let found = ["b", "one", "debian", ""].map(|name| machines.called(name).map(|it| it.id.as_str()));
        assert_eq!(found, [Some("b"), Some("a"), None, None]);
    }

    #[test]
    fn machines_with_the_same_host_name_stay_apart() {
        assert_eq!(
            place(&boot(4), "debian", "manager.example"),
            ("debian (storage node 4)".to_owned(), vec![4])
        );
        assert_eq!(place(&boot(9), "debian", "manager.example"), ("debian (manager 1)".to_owned(), vec![]));
    }
}
