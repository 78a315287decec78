//! Maintenance that this leader has proposed, and that the state does not have yet. Without this, two simultaneous
//! requests would both find that no other machine is in maintenance. The next leader applies all proposals before it
//! decides anything.

use super::Live;
use quoin_cluster::{ClusterTime, Process, State};

impl Live {
    /// Must be called before maintenance is proposed. If the outcome never arrives, the maintenance counts until its end.
    pub(crate) fn proposing_maintenance(&mut self, processes: &[Process], until: ClusterTime) {
        self.proposed_maintenance.extend(processes.iter().map(|process| (process.clone(), until)));
    }

    /// The proposal for these processes was carried out or refused.
    pub(crate) fn maintenance_decided(&mut self, processes: &[Process]) {
        self.proposed_maintenance.retain(|process, _| !processes.contains(process));
    }

    /// The owner of the maintenance that a machine's processes are in. It is empty unless they have just one.
    pub(crate) fn maintenance_owner(&self, state: &State, processes: &[Process]) -> String {
        let away = processes.iter().filter(|process| self.now() < state.maintenance_until(process));
        let mut owners = away.map(|process| state.maintenance_owner(process));
        let owner = owners.next().filter(|first| owners.all(|other| other == *first));
        owner.unwrap_or_default().to_owned()
    }

    /// Whether maintenance is announced or proposed for a process.
    pub(crate) fn is_in_maintenance(&self, state: &State, process: &Process) -> bool {
        self.now() < state.maintenance_until(process)
            || self.proposed_maintenance.get(process).is_some_and(|until| self.now() < *until)
    }
}
