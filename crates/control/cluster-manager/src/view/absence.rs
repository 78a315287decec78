//! Which processes the leader does not hear from, since when, and what that makes of their machines.

use super::{View, millis};
use crate::live::Presence;
use crate::machines::{Machine, Machines, manager_number};
use quoin_api::v1;
use quoin_cluster::events::GatewayEvent;
use quoin_cluster::planner::repair::Outlook;
use quoin_cluster::{Cause, Node, Process};
use quoin_types::GatewayId;
use std::collections::BTreeMap;
use std::time::Duration;

/// An absence is long after `replace_after`, and at the latest after this time.
const LONG_MAX: Duration = Duration::from_secs(3600);

/// The absence of a process.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Absence {
    /// It said that it was stopping.
    pub(crate) was_stopped: bool,
    pub(crate) is_maintenance: bool,
    /// 0 if it is not known.
    pub(crate) since_unix_ms: u64,
}

pub(crate) type Absences = BTreeMap<Process, Absence>;

impl View<'_> {
    /// Whether a node has been away for so long that it may not come back. Until then, nobody is advised to give up its
    /// copies: most absences are restarts, and a node that is shut out only needs a token.
    pub(crate) fn is_long_gone(&self, node: &Node) -> bool {
        !node.health.is_online()
            && self.maintenance(node).is_none()
            && self.node_shut_out(node).is_none()
            && self.is_long(self.live.node_silence(node))
    }

    /// What happens to the copies of a node that is absent or does not work, if that is known. One of them may have got
    /// its vote since the last plan was made.
    pub(crate) fn repair_outlook(&self, node: &Node) -> Option<Outlook> {
        let is_needed = self.state.needed_count_on(node.id) > 0;
        self.duties.repair.outlook(node.id).filter(|outlook| *outlook != Outlook::Empty || !is_needed)
    }

    pub(super) fn is_long(&self, time: Duration) -> bool {
        time >= self.duties.replace_after.min(LONG_MAX)
    }

    /// The absent processes of these machines.
    pub(crate) fn absences(&self, machines: &Machines, managers: &[v1::Manager]) -> Absences {
        // Events have the time of day. Cluster time would be off by the time without a leader.
        let mut nodes: BTreeMap<&str, u64> = BTreeMap::new();
        let mut gateways: BTreeMap<&str, u64> = BTreeMap::new();
        for event in self.state.events().after(0) {
            let subject = event.subject.as_str();
            match (event.kind.as_str(), GatewayEvent::of(&event.kind)) {
                ("node_silent" | "node_stopped", _) => nodes.insert(subject, event.unix_ms),
                (_, Some(GatewayEvent::Online)) => gateways.remove(subject),
                (_, Some(_)) => gateways.insert(subject, event.unix_ms),
                (_, None) => None,
            };
        }
        let of = |process: &Process| match process {
            Process::Node(id) => self.node_absence(&self.state.nodes()[id], &nodes),
            Process::Manager(address) => self.manager_absence(address, managers),
            Process::Gateway(id) => self.gateway_absence(id, &gateways),
            Process::Mover(name) => self.mover_absence(name),
        };
        let all = machines.all().iter().flat_map(|machine| &machine.processes);
        all.filter_map(|process| of(process).map(|absence| (process.clone(), absence))).collect()
    }

    /// A node that is refused does not count, because it runs.
    fn node_absence(&self, node: &Node, noticed: &BTreeMap<&str, u64>) -> Option<Absence> {
        let cause = node.health.cause()?;
        let estimate = self.unix_ms_before(self.live.node_silence(node));
        (self.node(node).health() == v1::NodeHealth::Unreachable).then(|| Absence {
            was_stopped: cause == Cause::Left,
            is_maintenance: self.maintenance(node).is_some(),
            since_unix_ms: noticed.get(node.name.as_str()).copied().unwrap_or(estimate),
        })
    }

    fn manager_absence(&self, address: &str, managers: &[v1::Manager]) -> Option<Absence> {
        let mut members = managers.iter().filter(|manager| manager.role() != v1::ManagerRole::Waiting);
        let silent = members.find(|manager| manager.address == address && !manager.reachable)?;
        let silence = Duration::from_millis(silent.silent_ms);
        // Followers do not hear from each other, so a silence from before this term means nothing.
        let since_unix_ms = if silence < self.live.led_for() { self.unix_ms_before(silence) } else { 0 };
        Some(Absence { since_unix_ms, ..Absence::default() })
    }

    fn gateway_absence(&self, id: &GatewayId, noticed: &BTreeMap<&str, u64>) -> Option<Absence> {
        (self.live.gateway_presence(id) == Presence::Unreachable).then(|| Absence {
            was_stopped: !self.is_silent(id),
            is_maintenance: false,
            since_unix_ms: noticed.get(id.0.as_str()).copied().unwrap_or(0),
        })
    }

    fn mover_absence(&self, name: &str) -> Option<Absence> {
        let named = self.live.movers().values().filter(|report| report.name == name && !report.left);
        let last =
            named.max_by_key(|report| report.at).filter(|report| !self.live.is_mover_online(report))?;
        Some(Absence { since_unix_ms: self.unix_ms_before(self.now().since(last.at)), ..Absence::default() })
    }

    fn unix_ms_before(&self, time: Duration) -> u64 {
        self.live.surroundings().unix_ms.saturating_sub(millis(time))
    }

    /// A machine with its state.
    pub(crate) fn machine(&self, machine: &Machine, absences: &Absences) -> v1::Machine {
        let mut message = v1::Machine {
            name: machine.name.clone(),
            id: machine.id.clone(),
            hosts: machine.hosts.iter().cloned().collect(),
            ..v1::Machine::default()
        };
        for process in &machine.processes {
            let left = self.state.maintenance_until(process).since(self.now());
            message.maintenance_ms = message.maintenance_ms.max(millis(left));
            match process {
                Process::Node(id) => message.nodes.push(self.node_name(*id)),
                Process::Manager(address) => message.managers.push(manager_number(self.state, address)),
                Process::Gateway(id) => message.gateways.push(id.0.clone()),
                Process::Mover(name) => message.movers.push(name.clone()),
            }
        }
        message.maintenance_owner = Some(self.live.maintenance_owner(self.state, &machine.processes));
        let mut nodes = machine.nodes().map(|id| &self.state.nodes()[&id]);
        let nodes_work = nodes.all(|node| !self.has_failed(node) && !self.has_cut_link(node.id));
        message.set_state(
            match machine.processes.iter().filter(|process| absences.contains_key(*process)).count() {
                0 if nodes_work => v1::MachineState::Up,
                absent if absent == machine.processes.len() => v1::MachineState::Down,
                _ => v1::MachineState::Degraded,
            },
        );
        message
    }
}
