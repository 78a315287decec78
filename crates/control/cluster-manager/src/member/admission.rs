//! The leader's work for the other managers: it announces itself, raises the format, records new addresses, and
//! readmits members that have lost their directories.

use super::Member;
use super::access::Caller;
use super::request::{AdmitManager, Answer, Call, ConfirmMembers, Ticket};
use crate::peers::Introduction;
use crate::shared::Newcomer;
use quoin_cluster::commands::{
    InitCluster, Note, OpenSnapshotReserve, RaiseFormat, RecordAuthority, RelocateManager, RenameCluster,
    Upgrade,
};
use quoin_cluster::{Command, Format, RequestId, State};
use quoin_types::{ClusterId, DirectoryId, HistoryId, Moment};
use std::time::Duration;

/// The ticket of the leader's own requests.
pub(super) const OWN_TICKET: Ticket = Ticket(u64::MAX);
/// How long the leader tries to admit a new manager before it starts over. The next try continues where this one was.
const ADMISSION_MAX: Duration = Duration::from_secs(60);

impl Member {
    /// The event that says who leads, once in each term.
    pub(super) fn announce_leadership(&mut self) -> Option<Command> {
        let term = self.term();
        let is_new = std::mem::replace(&mut self.announced_term, term) != term;
        is_new.then(|| {
            let subject = self.config.id.to_string();
            let text = format!("manager {subject} became the leader");
            Note { kind: "leader_changed".to_owned(), subject, text, always: true }.into()
        })
    }

    /// Gives the configured name to a cluster that has none.
    pub(super) fn name_cluster(&self) -> Option<Command> {
        let name = self.config.cluster_name.as_ref()?;
        self.shared
            .state()
            .chosen_name()
            .is_none()
            .then(|| RenameCluster { name: name.clone(), unless_named: true }.into())
    }

    /// The next command that raises a state which an earlier version has left. It does not wait for members that are
    /// away, because none that is too old for [`Format::BASE`] can take part again.
    pub(super) fn raise_state(&mut self) -> Command {
        let state = self.shared.state();
        if state.cluster_id().is_none() {
            let managers = self.config.members.clone();
            return InitCluster { cluster_id: ClusterId(self.random.bytes_16()), managers }.into();
        }
        let members = state.managers().keys().copied();
        if state.format() == Format::V4 {
            let directory = |id: u64| match self.peers.holder(id, &state) {
                _ if Some(id) == self.identity.member => (id, self.identity.directory),
                Some((_, who)) => (id, who.directory),
                // It is away, or has lost its directory. With an id that no directory has, it will be readmitted.
                None => (id, DirectoryId(self.random.bytes_16())),
            };
            let directories = members.map(directory).collect();
            return Upgrade { history: HistoryId(self.random.bytes_16()), directories }.into();
        }
        if state.format() < Format::BASE {
            return RaiseFormat { format: Format::BASE, members: members.collect() }.into();
        }
        OpenSnapshotReserve.into()
    }

    /// The next command about the managers: it records a newer format once all know it, or a new address.
    pub(super) fn manager_duties(&self) -> Option<Command> {
        let state = self.shared.state();
        let holder = |id: u64| self.peers.holder(id, &state);
        let knows_newest = |id: &u64| {
            Some(*id) == self.identity.member
                || holder(*id).is_some_and(|(_, who)| who.format >= Format::NEWEST as u32)
        };
        if state.format() < Format::NEWEST && state.managers().keys().all(knows_newest) {
            let members = state.managers().keys().copied().collect();
            return Some(RaiseFormat { format: Format::NEWEST, members }.into());
        }
        state.managers().iter().find_map(|(id, manager)| {
            let address =
                if Some(*id) == self.identity.member { self.peers.own_address() } else { holder(*id)?.0 };
            let moved = address != manager.address && !address.is_empty();
            moved.then(|| RelocateManager { id: *id, address: address.to_owned() }.into())
        })
    }

    /// Records a CA that all managers have, if the state has none, or none whose key a manager has.
    pub(super) fn record_authority(&self) -> Option<Command> {
        let state = self.shared.state();
        let trust = state.security().trust();
        let own = self.config.authorities.iter().map(|authority| &authority.id);
        let others = state.managers().keys().filter_map(|id| self.peers.holder(*id, &state));
        let mut all = own.chain(others.flat_map(|(_, who)| &who.authorities));
        if all.any(|id| trust.has_authority(id)) {
            return None;
        }
        let first = (*self.peers.shared_authorities(self.identity.member?, &state).first()?).clone();
        Some(RecordAuthority { id: first.id.into(), certificate: first.certificate.into() }.into())
    }

    /// Whether this member leads, nobody is being admitted, and a majority of the members knows who they are. Then any
    /// one of them may be lost with its directory.
    pub fn has_confirmed_members(&self) -> bool {
        let members = self.shared.state().managers().keys().copied().collect();
        self.leads() && !self.is_in_progress(OWN_TICKET) && self.confirmed == Some((self.term(), members))
    }

    /// The request that the leader made by itself was answered.
    pub(super) fn admission_answered(&mut self, answer: &Answer) {
        let members = self.shared.state().managers().keys().copied().collect();
        match answer {
            Answer::Reply(_) => self.confirmed = Some((self.term(), members)),
            Answer::Refused(refused) => {
                tracing::warn!(reason = refused.message, "a manager could not be admitted");
            }
            Answer::TryAgain { .. } => {}
        }
    }

    /// Publishes which managers are not members, though they wait to become one or this manager's configuration
    /// names them.
    fn publish_newcomers(&self, state: &State) {
        let member = |number: u64| state.managers().values().find(|member| member.number == number);
        let newcomer = |(address, who): (&str, &Introduction)| {
            let detail = match member(who.number) {
                _ if who.format < state.format() as u32 => "it runs an older version: upgrade it".to_owned(),
                None => format!("not a member: `quoin manager add {}={address}` adds it", who.number),
                Some(member) if member.address == address => "it is rejoining".to_owned(),
                Some(member) => format!(
                    "manager {} is at {}: `quoin manager replace {} --with {address}` replaces it with this one",
                    who.number, member.address, who.number
                ),
            };
            let directory = Some(who.directory);
            Newcomer { number: who.number, address: address.to_owned(), directory, detail }
        };
        let mut newcomers: Vec<Newcomer> = self.peers.waiting().map(newcomer).collect();
        // With `join_only`, nobody has to keep `peers` current.
        for (number, address) in self.peers.configured().iter().filter(|_| !self.config.join_only) {
            if member(*number).is_none() && !newcomers.iter().any(|waits| waits.number == *number) {
                let detail = format!(
                    "`peers` names it, but it is not a member: start it, then run `quoin manager add {number}={address}`"
                );
                newcomers.push(Newcomer {
                    number: *number,
                    address: address.clone(),
                    directory: None,
                    detail,
                });
            }
        }
        *self.shared.newcomers() = newcomers;
    }

    /// Readmits a member that has lost its directory and is still at its address, and finishes what another
    /// leader began. The old member cannot come back: its address answers with another directory.
    pub(super) fn admit_newcomers(&mut self, now: Moment) {
        if self.is_in_progress(OWN_TICKET) || self.changes_managers() {
            return;
        }
        let request = {
            let state = self.shared.state();
            self.publish_newcomers(&state);
            let has_lost = |number: u64, address: &str| {
                state.managers().values().any(|member| member.number == number && member.address == address)
            };
            // An older version could not read the state.
            let mut waiting = self.peers.waiting().filter(|(_, who)| who.format >= state.format() as u32);
            let waiting = waiting.find(|(address, who)| has_lost(who.number, address));
            let emptied = waiting.map(|(address, who)| (who.number, address.to_owned(), who.directory));
            emptied.or_else(|| begun(&state))
        };
        let request = match request {
            Some((number, address, directory)) => AdmitManager { number, address, directory }.into(),
            None if !self.has_confirmed_members() => ConfirmMembers.into(),
            None => return,
        };
        let request_id = RequestId(self.random.bytes_16());
        self.begin(
            OWN_TICKET,
            Call { request_id, caller: Caller::Leader, deadline: now + ADMISSION_MAX, request },
            now,
        );
    }
}

/// A new manager that was admitted to replace one that is still a member.
fn begun(state: &State) -> Option<(u64, String, DirectoryId)> {
    let managers = state.managers();
    let newcomer = managers.iter().rev().find(|(id, manager)| {
        managers.iter().any(|(other, there)| other < id && there.number == manager.number)
    });
    newcomer.and_then(|(_, manager)| Some((manager.number, manager.address.clone(), manager.directory?)))
}
