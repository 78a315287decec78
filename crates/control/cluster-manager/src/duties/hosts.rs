//! Records in the state where each process runs, so that the next leader knows what has failed together.

use super::Duty;
use crate::machines::{Machine, Machines};
use crate::view::View;
use quoin_cluster::commands::RecordHosts;
use quoin_cluster::{ClusterTime, Command, HostRecord};
use quoin_types::quorum::majority;

/// The most records in one command.
const AT_ONCE: usize = 256;
/// How many heartbeats pass between two looks at the managers' machines, which seldom change.
const EXAMINE_EVERY: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Hosts {
    /// Whether the managers have no majority without some machine that has storage nodes, and when that is examined again.
    pub(crate) need_a_server: bool,
    examine_at: ClusterTime,
}

impl Duty for Hosts {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let View { state, live, .. } = view;
        if self.need_a_server || live.is_leader_new() || live.now() >= self.examine_at {
            self.examine_at = live.now().after(live.interval() * EXAMINE_EVERY);
            self.need_a_server = need_a_server(view);
        }
        if live.surroundings().are_managers_full {
            return Vec::new();
        }
        let processes = live.processes(state);
        let moved = processes.iter().filter_map(|process| {
            let host = live.reported_host(state, process).filter(|host| !host.name.is_empty())?;
            let is_new = state.hosts().get(process) != Some(&host);
            is_new.then(|| HostRecord { process: process.clone(), host: Some(host) })
        });
        // Gateways and movers may still be looking for a new leader.
        let gone =
            state.hosts().keys().filter(|process| !live.is_leader_new() && !processes.contains(*process));
        let gone = gone.map(|process| HostRecord { process: process.clone(), host: None });
        let records: Vec<HostRecord> = moved.chain(gone).take(AT_ONCE).collect();
        if records.is_empty() { Vec::new() } else { vec![RecordHosts { records }.into()] }
    }
}

/// Fewer than three managers need no examination.
fn need_a_server(view: View<'_>) -> bool {
    let all = view.state.managers().len();
    let is_needed = |machine: &Machine| {
        machine.nodes().next().is_some() && all - machine.managers().len() < majority(all)
    };
    all >= 3 && Machines::from_reports(view.state, view.live).all().iter().any(is_needed)
}
