//! The members of the cluster managers' group. Raft's own log entries decide who they are; the state follows, so that
//! everybody can look up their addresses.

use crate::command::Outcome;
use crate::managers::{Format, Manager};
use crate::refusal::Refusal;
use crate::rules;
use crate::state::State;
use quoin_types::{DirectoryId, HistoryId};
use std::collections::{BTreeMap, BTreeSet};

/// Adds a manager that raft has taken in.
pub fn put_manager(state: &mut State, id: u64, manager: Manager) {
    state.revision += 1;
    state.counters.manager = state.counters.manager.max(id);
    let (number, address) = (manager.number.to_string(), manager.address.clone());
    if state.managers.insert(id, manager).is_none() {
        state.record("manager_joins", &number, format!("manager {number} at {address} joins the others"));
    }
}

/// Removes all managers but these.
pub fn keep_managers(state: &mut State, members: &BTreeSet<u64>) {
    state.revision += 1;
    let gone: Vec<u64> = state.managers.keys().copied().filter(|id| !members.contains(id)).collect();
    for manager in gone.iter().filter_map(|id| state.managers.remove(id)).collect::<Vec<_>>() {
        let (number, address) = (manager.number.to_string(), manager.address);
        let text = format!("manager {number} at {address} is no longer one of the managers");
        state.record("manager_gone", &number, text);
    }
}

/// Switches to format 5. Every member has said that it knows it, and which directory it has.
pub(super) fn upgrade(
    state: &mut State,
    history: HistoryId,
    directories: &BTreeMap<u64, DirectoryId>,
) -> Result<Outcome, Refusal> {
    if state.format >= Format::V5 {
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

/// Switches to a format after 5. Every member has said that it knows it.
pub(super) fn raise_format(
    state: &mut State,
    format: Format,
    members: &BTreeSet<u64>,
) -> Result<Outcome, Refusal> {
    if state.format < Format::V5 || !state.managers.keys().eq(members) {
        return Err(Refusal::OtherManagers);
    }
    state.format = state.format.max(format);
    Ok(Outcome::Done)
}

/// Changes a manager's address.
pub(super) fn relocate(state: &mut State, id: u64, address: &str) -> Result<Outcome, Refusal> {
    rules::check_text(address, "address")?;
    let manager = state.managers.get_mut(&id).ok_or(Refusal::OtherManagers)?;
    address.clone_into(&mut manager.address);
    Ok(Outcome::Done)
}
