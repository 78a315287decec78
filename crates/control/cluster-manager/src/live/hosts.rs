//! Which processes belong to the cluster, and where they have told this leader that they run.

use super::Live;
use quoin_cluster::{Host, Process, State};
use std::collections::{BTreeMap, BTreeSet};

impl Live {
    pub(crate) fn set_manager_hosts(&mut self, hosts: &BTreeMap<String, Host>) {
        self.manager_hosts.clone_from(hosts);
    }

    /// All processes that run or are missed.
    pub(crate) fn processes(&self, state: &State) -> BTreeSet<Process> {
        let nodes = state.nodes().keys().copied().map(Process::Node);
        let managers = state.managers().values().map(|manager| Process::Manager(manager.address.clone()));
        let running = self.gateways.iter().filter(|(_, report)| !report.left).map(|(id, _)| id);
        let gateways =
            running.chain(state.attached_processes().map(|(id, _)| id)).chain(state.stranded().keys());
        let movers = self.movers.values().filter(|report| self.is_mover_shown(report));
        nodes
            .chain(managers)
            .chain(gateways.cloned().map(Process::Gateway))
            .chain(movers.map(|report| Process::Mover(report.name.clone())))
            .collect()
    }

    pub(crate) fn reported_host(&self, state: &State, process: &Process) -> Option<Host> {
        match process {
            // A storage node's machine is part of its registration.
            Process::Node(id) => Some(Host::reported("", &self.node_report(state.nodes().get(id)?)?.host)),
            Process::Manager(address) => self.manager_hosts.get(address).cloned(),
            Process::Gateway(id) => {
                self.gateways.get(id).map(|report| Host::reported(&report.machine, &report.host))
            }
            // Running movers may share a name. The choice among them must not change with each heartbeat.
            Process::Mover(name) => self
                .movers
                .values()
                .find(|report| report.name == *name && self.is_mover_shown(report))?
                .host
                .clone(),
        }
    }
}
