//! The cluster managers as people see them, and the requests that change them.

use crate::failure::Failure;
use crate::route::{Api, Call, MEMBER_SILENCE_TICKS};
use quoin_api::v1;
use quoin_cluster::{Manager, State};
use quoin_cluster_manager::member::{MembersChanged, Request as Asked};
use quoin_cluster_manager::shared::Newcomer;
use quoin_os::clock;
use quoin_types::Moment;

/// What is wrong with a member that lacks room.
const FULL: &str = "the filesystem of its data directory is full";

impl Api {
    pub(crate) async fn list_managers(
        &self,
        call: Call,
        _: v1::ListManagersRequest,
    ) -> Result<v1::ListManagersReply, Failure> {
        self.read_barrier(call).await?;
        Ok(self.managers_reply())
    }

    pub(crate) async fn add_manager(
        &self,
        call: Call,
        asked: v1::AddManagerRequest,
    ) -> Result<v1::ChangeManagersReply, Failure> {
        self.change_managers(call, Asked::AddManager { number: asked.id, address: asked.address }).await
    }

    pub(crate) async fn replace_manager(
        &self,
        call: Call,
        asked: v1::ReplaceManagerRequest,
    ) -> Result<v1::ChangeManagersReply, Failure> {
        self.change_managers(call, Asked::ReplaceManager { number: asked.id, address: asked.address }).await
    }

    pub(crate) async fn remove_manager(
        &self,
        call: Call,
        asked: v1::RemoveManagerRequest,
    ) -> Result<v1::ChangeManagersReply, Failure> {
        self.change_managers(call, Asked::RemoveManager { number: asked.id }).await
    }

    pub(crate) async fn transfer_leader(
        &self,
        call: Call,
        asked: v1::TransferLeaderRequest,
    ) -> Result<v1::ChangeManagersReply, Failure> {
        self.change_managers(call, Asked::TransferLeader(asked)).await
    }

    async fn change_managers(&self, call: Call, request: Asked) -> Result<v1::ChangeManagersReply, Failure> {
        self.ask::<MembersChanged>(call, request).await?;
        Ok(v1::ChangeManagersReply {})
    }

    /// The managers that this one knows, and what is wrong while there is no leader.
    pub(crate) fn managers_reply(&self) -> v1::ListManagersReply {
        let no_leader =
            || "there is no leader: a majority of the managers must run and reach each other".to_owned();
        let leader = self.shared.leadership.borrow().leader;
        let detail = self.shared.waits_for().or_else(|| leader.is_none().then(no_leader));
        v1::ListManagersReply { managers: self.managers(), detail: detail.unwrap_or_default() }
    }

    /// The members, and managers that wait to become one.
    pub(crate) fn managers(&self) -> Vec<v1::Manager> {
        let now = clock::now();
        let state = self.shared.state();
        let mut managers: Vec<v1::Manager> =
            state.managers().iter().map(|(id, manager)| self.member(&state, *id, manager, now)).collect();
        managers.extend(self.shared.newcomers().iter().map(|newcomer| v1::Manager {
            version: self.versions.at(&newcomer.address),
            ..waiting(newcomer)
        }));
        managers.sort_by_key(|manager| manager.id);
        managers
    }

    fn member(&self, state: &State, id: u64, manager: &Manager, now: Moment) -> v1::Manager {
        let leadership = *self.shared.leadership.borrow();
        let applied = self.shared.applied.borrow().index;
        let (heard, matched, votes, lacks_room) = {
            let progress = self.shared.progress();
            let matched = progress.matched.get(&id).copied().unwrap_or(0);
            let lacks_room = progress.without_room.contains(&id);
            (progress.heard.get(&id).copied(), matched, progress.voters.contains(&id), lacks_room)
        };
        let is_this = leadership.this == Some(id);
        let silent = if is_this { Some(std::time::Duration::ZERO) } else { heard.map(|at| now.since(at)) };
        let applied_index = if is_this { applied } else { matched.min(applied) };
        let directory = |manager: &Manager| manager.directory.map(|id| id.to_string()).unwrap_or_default();
        let former = state.managers().range(..id).find(|(_, other)| other.number == manager.number);
        v1::Manager {
            id: manager.number,
            address: manager.address.clone(),
            leader: leadership.leader == Some(id),
            reachable: silent.is_some_and(|silent| silent <= self.tick * MEMBER_SILENCE_TICKS),
            applied_index,
            role: if votes { v1::ManagerRole::Voter } else { v1::ManagerRole::Joining }.into(),
            directory: directory(manager),
            silent_ms: silent
                .map_or(u64::MAX, |silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX)),
            behind: applied - applied_index,
            replaces: former.map(|(_, former)| directory(former)).unwrap_or_default(),
            detail: if lacks_room { FULL.to_owned() } else { String::new() },
            version: if is_this {
                quoin_service::build::version()
            } else {
                self.versions.at(&manager.address)
            },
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
