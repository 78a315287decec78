//! The cluster managers as people see them.

use super::membership::SILENT_TICKS;
use super::{Member, MemberConfig};
use crate::machines::Machines;
use crate::peers::Peers;
use crate::shared::{Newcomer, Shared};
use quoin_api::v1;
use quoin_cluster::{Manager, Process, State};
use quoin_types::Moment;
use std::collections::BTreeMap;

/// What is wrong with a member that lacks room.
const FULL: &str = "the filesystem of its data directory is full";

/// A member's address, by its member id. The configured one is used if the state has only that of the founding (before
/// format 5), or none yet because this member has just heard of its leader.
pub fn address_of(member: u64, state: &State, configured: &BTreeMap<u64, String>) -> Option<String> {
    let registered = state.managers().get(&member);
    let registered =
        registered.filter(|manager| manager.directory.is_some() || !configured.contains_key(&member));
    registered.map(|manager| &manager.address).or_else(|| configured.get(&member)).cloned()
}

/// What a member knows about the managers, besides the state.
pub(super) struct ManagerList<'a> {
    shared: &'a Shared,
    config: &'a MemberConfig,
    peers: &'a Peers,
    versions: &'a BTreeMap<String, String>,
    now: Moment,
}

impl Member {
    pub(super) fn manager_list(&self, now: Moment) -> ManagerList<'_> {
        ManagerList {
            shared: &self.shared,
            config: &self.config,
            peers: &self.peers,
            versions: &self.versions,
            now,
        }
    }
}

impl ManagerList<'_> {
    /// The managers that this one knows, and what is wrong while there is no leader.
    pub(super) fn reply(&self, state: &State) -> v1::ListManagersReply {
        let no_leader =
            || "there is no leader: a majority of the managers must run and reach each other".to_owned();
        let leader = self.shared.leadership.borrow().leader;
        let detail = self.shared.waits_for().or_else(|| leader.is_none().then(no_leader));
        v1::ListManagersReply {
            cluster_name: state.name(),
            managers: self.all(state),
            detail: detail.unwrap_or_default(),
        }
    }

    /// The members, and managers that wait to become one.
    pub(super) fn all(&self, state: &State) -> Vec<v1::Manager> {
        let machines = Machines::recorded(state);
        let mut managers: Vec<v1::Manager> = state
            .managers()
            .iter()
            .map(|(id, manager)| self.member(state, &machines, *id, manager))
            .collect();
        managers.extend(self.shared.newcomers().iter().map(|newcomer| v1::Manager {
            version: self.version_at(&newcomer.address),
            ..waiting(newcomer)
        }));
        managers.sort_by_key(|manager| manager.id);
        managers
    }

    /// Raft's term.
    pub(super) fn term(&self) -> u64 {
        self.shared.leadership.borrow().term
    }

    fn version_at(&self, address: &str) -> String {
        self.versions.get(address).cloned().unwrap_or_default()
    }

    fn member(&self, state: &State, machines: &Machines, id: u64, manager: &Manager) -> v1::Manager {
        let leadership = *self.shared.leadership.borrow();
        let applied = self.shared.applied.borrow().index;
        let (heard, matched, votes, lacks_room) = {
            let progress = self.shared.progress();
            let matched = progress.matched.get(&id).copied().unwrap_or(0);
            let lacks_room = progress.without_room.contains(&id);
            (progress.heard.get(&id).copied(), matched, progress.voters.contains(&id), lacks_room)
        };
        let is_this = leadership.this == Some(id);
        let silent =
            if is_this { Some(std::time::Duration::ZERO) } else { heard.map(|at| self.now.since(at)) };
        let applied_index = if is_this { applied } else { matched.min(applied) };
        let directory = |manager: &Manager| manager.directory.map(|id| id.to_string()).unwrap_or_default();
        let former = state.managers().range(..id).find(|(_, other)| other.number == manager.number);
        // Without a leader, raft is silent between elections, but the members keep greeting each other.
        let greets = leadership.leader.is_none() && self.peers.has_just_answered(id, state, self.now);
        v1::Manager {
            id: manager.number,
            machine: machines.name_of(&Process::Manager(manager.address.clone())).to_owned(),
            address: manager.address.clone(),
            leader: leadership.leader == Some(id),
            reachable: greets || silent.is_some_and(|silent| silent <= self.config.tick * SILENT_TICKS),
            applied_index,
            role: if votes { v1::ManagerRole::Voter } else { v1::ManagerRole::Joining }.into(),
            directory: directory(manager),
            silent_ms: silent
                .map_or(u64::MAX, |silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX)),
            behind: applied - applied_index,
            replaces: former.map(|(_, former)| directory(former)).unwrap_or_default(),
            detail: match self.peers.too_old_at(&manager.address) {
                Some(refused) => refused.message.clone(),
                None if lacks_room => FULL.to_owned(),
                None => String::new(),
            },
            version: if is_this { self.config.version.clone() } else { self.version_at(&manager.address) },
        }
    }
}

fn waiting(newcomer: &Newcomer) -> v1::Manager {
    v1::Manager {
        id: newcomer.number,
        address: newcomer.address.clone(),
        reachable: newcomer.directory.is_some(),
        role: v1::ManagerRole::Waiting.into(),
        directory: newcomer.directory.map(|id| id.to_string()).unwrap_or_default(),
        silent_ms: if newcomer.directory.is_some() { 0 } else { u64::MAX },
        detail: newcomer.detail.clone(),
        ..v1::Manager::default()
    }
}
