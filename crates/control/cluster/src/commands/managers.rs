//! The members of the cluster managers' group. Raft's own log entries decide who they are; the state follows, so that
//! everybody can look up their addresses.

use super::Outcome;
use crate::codec::codec;
use crate::{Feature, Format, Manager, Refusal, State, rules};
use quoin_api::v1;
use quoin_types::{ClusterId, DirectoryId, HistoryId};
use std::collections::{BTreeMap, BTreeSet};

/// Adds a manager that raft has added.
pub fn put_manager(state: &mut State, id: u64, manager: Manager) {
    state.revision += 1;
    state.counters.manager = state.counters.manager.max(id);
    let (number, address) = (manager.number.to_string(), manager.address.clone());
    if state.managers.insert(id, manager).is_none() {
        state.follow_manager(&address);
        state.record("manager_joins", &number, format!("manager {number} at {address} joins the others"));
    }
}

/// Removes all managers but these.
pub fn keep_managers(state: &mut State, members: &BTreeSet<u64>) {
    state.revision += 1;
    let gone: Vec<u64> = state.managers.keys().copied().filter(|id| !members.contains(id)).collect();
    for manager in gone.iter().filter_map(|id| state.managers.remove(id)).collect::<Vec<_>>() {
        let (number, address) = (manager.number.to_string(), manager.address);
        state.follow_manager(&address);
        let text = format!("manager {number} at {address} is no longer one of the managers");
        state.record("manager_gone", &number, text);
    }
}

/// Gives the cluster its id, once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitCluster {
    /// A random id.
    pub cluster_id: ClusterId,
    /// The first managers: raft id and address.
    pub managers: BTreeMap<u64, String>,
}

codec!(InitCluster <=> v1::InitClusterCommand { cluster_id, managers });

impl InitCluster {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        if let Some(known) = state.cluster_id {
            return Err(Refusal::ClusterExists(known));
        }
        state.cluster_id = Some(self.cluster_id);
        let numbered = |(id, address): (&u64, &String)| (*id, Manager::numbered(*id, address.clone()));
        state.managers = self.managers.iter().map(numbered).collect();
        Ok(Outcome::Done)
    }
}

/// Switches from format 4 to format 5.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upgrade {
    /// A random id.
    pub history: HistoryId,
    /// Each member's directory. Refused if the members are others by now.
    pub directories: BTreeMap<u64, DirectoryId>,
}

codec!(Upgrade <=> v1::UpgradeCommand { history; directories: managers });

impl Upgrade {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { history, ref directories } = *self;
        if state.supports(Feature::Directories) {
            return Ok(Outcome::Done);
        }
        if !state.managers.keys().eq(directories.keys()) {
            return Err(Refusal::OtherManagers);
        }
        state.format = Format::V5;
        state.history = Some(history);
        state.counters.manager = directories.keys().max().copied().unwrap_or_default();
        for (id, directory) in directories {
            if let Some(manager) = state.managers.get_mut(id) {
                manager.directory = Some(*directory);
            }
        }
        Ok(Outcome::Done)
    }
}

/// Switches from format 5 or later to a newer one, which every member knows by now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RaiseFormat {
    /// The new format.
    pub format: Format,
    /// The members that are taken to know it. Refused if the members are others by now.
    pub members: BTreeSet<u64>,
}

codec!(RaiseFormat <=> v1::RaiseFormatCommand { format, members });

impl RaiseFormat {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { format, ref members } = *self;
        if !state.supports(Feature::Directories) || !state.managers.keys().eq(members) {
            return Err(Refusal::OtherManagers);
        }
        state.raise_format(format);
        Ok(Outcome::Done)
    }
}

/// Changes a manager's address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RelocateManager {
    /// The member.
    pub id: u64,
    /// `host:port`.
    pub address: String,
}

codec!(RelocateManager <=> v1::RelocateManagerCommand { id, address });

impl RelocateManager {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { id, ref address } = *self;
        rules::check_text(address, "address")?;
        let manager = state.managers.get_mut(&id).ok_or(Refusal::OtherManagers)?;
        let machines = state.security.machines.values_mut();
        // While managers swap addresses, two have the same one. Formats before 8 go by that alone.
        let is_its = |number| if state.format < Format::V8 { number > 0 } else { number == manager.number };
        for machine in
            machines.filter(|known| is_its(known.manager) && known.manager_address == manager.address)
        {
            address.clone_into(&mut machine.manager_address);
        }
        address.clone_into(&mut manager.address);
        Ok(Outcome::Done)
    }
}
