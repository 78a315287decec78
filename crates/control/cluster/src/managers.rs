//! The cluster managers, as the state lists them.
//!
//! A manager is its data, not its number (rule C5). Its *number* is its `id` in the configuration, given by an
//! operator. Its *member id* is what raft knows it by: it belongs to one data directory and is never reused. Raft's own
//! log entries decide who votes; the state follows them ([`crate::commands::put_manager`]).

use crate::format::Format;
use crate::naming::Naming;
use crate::state::State;
use quoin_types::{ClusterId, DirectoryId, HistoryId};
use std::collections::BTreeMap;

/// A cluster manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manager {
    /// Its `id` in the configuration. A manager and its replacement share it until the old one leaves.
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
    /// The first state of a new cluster. The first managers' member ids are their numbers. Some of them may not
    /// know the newest format, so it begins in [`Format::BASE`].
    pub fn found(
        cluster_id: ClusterId,
        history: HistoryId,
        managers: BTreeMap<u64, Manager>,
        naming: Naming,
    ) -> Self {
        let mut state =
            Self { format: Format::BASE, has_snapshot_reserve: true, revision: 1, naming, ..Self::default() };
        state.cluster_id = Some(cluster_id);
        state.history = Some(history);
        state.counters.manager = managers.keys().max().copied().unwrap_or_default();
        state.managers = managers;
        state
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
