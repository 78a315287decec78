//! The cluster managers, as the state lists them.
//!
//! A manager is its data, not its number (rule C5). Its *number* is its place in the configuration, given by an
//! operator. Its *member id* is what raft knows it by: it belongs to one data directory and is never reused. Raft's own
//! log entries decide who votes; the state follows them ([`crate::apply::put_manager`]).

use crate::naming::Naming;
use crate::state::State;
use quoin_types::{ClusterId, DirectoryId, HistoryId};
use std::collections::BTreeMap;

/// What the state may contain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Format {
    /// Managers have a member id and an address.
    #[default]
    V4 = 4,
    /// Managers also have a number and a directory.
    V5 = 5,
    /// Copies outlive their disks and their votes until others have replaced them.
    V6 = 6,
}

impl Format {
    /// The newest format that this version knows.
    pub const NEWEST: Self = Self::V6;

    /// The format with this number, if this version knows it. Formats 1 to 3 are read as format 4.
    pub fn numbered(number: u32) -> Option<Self> {
        match number {
            1..=4 => Some(Self::V4),
            5 => Some(Self::V5),
            6 => Some(Self::V6),
            _ => None,
        }
    }
}

/// A cluster manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manager {
    /// Its place in the configuration. A manager and its replacement share it until the old one leaves.
    pub number: u64,
    /// Its address: `host:port`.
    pub address: String,
    /// Its data directory; `None` before format 5.
    pub directory: Option<DirectoryId>,
}

impl Manager {
    /// A manager of a cluster of format 4, where member ids are numbers.
    pub(crate) fn numbered(id: u64, address: String) -> Self {
        Self { number: id, address, directory: None }
    }
}

impl State {
    /// The first state of a new cluster. The first managers' member ids are their numbers. They may run different
    /// versions, so the first leader raises the format.
    pub fn found(
        cluster_id: ClusterId,
        history: HistoryId,
        managers: BTreeMap<u64, Manager>,
        naming: Naming,
    ) -> Self {
        let mut state = Self { format: Format::V5, revision: 1, naming, ..Self::default() };
        state.cluster_id = Some(cluster_id);
        state.history = Some(history);
        state.counters.manager = managers.keys().max().copied().unwrap_or_default();
        state.managers = managers;
        state
    }

    /// Whether every manager knows what this format adds.
    pub fn has_format(&self, format: Format) -> bool {
        self.format >= format
    }

    /// The manager whose data is in this directory, with its member id.
    pub fn manager_in(&self, directory: DirectoryId) -> Option<(u64, &Manager)> {
        let mut managers = self.managers.iter();
        managers.find(|(_, manager)| manager.directory == Some(directory)).map(|(id, manager)| (*id, manager))
    }

    /// The member id that the next manager gets.
    pub fn next_manager(&self) -> u64 {
        self.counters.manager + 1
    }
}
