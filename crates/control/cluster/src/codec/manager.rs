//! Cluster managers, as encoded in commands and snapshots.

use super::{CodecError, directory};
use crate::managers::Manager;
use quoin_api::v1::StateManager;

/// A manager of format 4 has only an id and an address, and so does its message.
pub(super) fn to_message(id: u64, manager: &Manager) -> StateManager {
    let known = manager.directory.map(|directory| directory.0.to_vec());
    StateManager {
        id,
        address: manager.address.clone(),
        number: if known.is_some() { manager.number } else { 0 },
        directory: known.unwrap_or_default(),
    }
}

pub(super) fn from_message(m: StateManager) -> Result<(u64, Manager), CodecError> {
    if m.directory.is_empty() {
        return Ok((m.id, Manager::numbered(m.id, m.address)));
    }
    let directory = Some(directory(&m.directory)?);
    Ok((m.id, Manager { number: m.number, address: m.address, directory }))
}
