//! How a manager becomes a member and stops being one, and which processes it accepts as the other members.

use super::Member;
use super::outbound::{OutboundMessage, Outbox};
use crate::identity::Identity;
use crate::live::clock_offset;
use crate::peers::{Admission, Greeted, Learned};
use crate::raft::{Log, MemberError, StoreError};
use crate::shared::{ABANDONED, ABANDONED_HINT};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::{Host, State};
use quoin_types::random::Random;
use quoin_types::{ClusterId, DirectoryId, HistoryId, Moment, quorum};

/// After this many ticks of silence, a leader checks who is at a member's address.
pub(super) const SILENT_TICKS: u32 = 10;

/// The identity of a directory for this start. If a version without identities used the directory, it belongs to the
/// member with the configured number, as it did then.
pub(super) fn identify(
    known: Option<Identity>,
    log: &Log,
    number: u64,
    random: &mut Random,
) -> Result<Identity, StoreError> {
    let mut identity = match known {
        Some(known) if known.member.is_some() && known.number != number => {
            return Err(StoreError::OtherNumber { owner: known.number, configured: number });
        }
        // An older version has used the directory since. That version ignores an identity without a member id.
        Some(known) if known.member.is_none() && !known.was_member && !log.is_blank() => {
            Identity { number, member: Some(number), ..known }
        }
        Some(known) => Identity { number, ..known },
        None => {
            let member = (!log.is_blank()).then_some(number);
            Identity { member, ..Identity::new(DirectoryId(random.bytes_16()), number) }
        }
    };
    identity.starts += 1;
    Ok(identity)
}

impl Member {
    /// Takes a message from another member. It is dropped if it makes no sense, or if its process is not known to be
    /// that member.
    pub fn on_message(&mut self, envelope: &v1::RaftEnvelope, now: Moment) {
        let Some(member) = self.identity.member else { return };
        if !self.peers.admits(envelope, &self.identity, &self.shared.state(), now) {
            return;
        }
        self.note_room(envelope.from, envelope.lacks_room);
        if let Some(offset) = clock_offset(envelope.unix_ms, (self.config.wall_clock)()) {
            self.clocks.insert(envelope.from, offset);
        }
        self.exposed_files.insert(envelope.from, envelope.exposed_files.clone());
        match crate::raft::parse_message(&envelope.message, envelope.from, member) {
            Ok(message) => self.consensus.on_message(message, now),
            Err(error) => tracing::warn!(from = envelope.from, %error, "a raft message is dropped"),
        }
    }

    /// Answers a greeting.
    pub fn greet(&mut self, greeting: &v1::Greeting, now: Moment) -> v1::Greeting {
        let answer = self.peers.answer(greeting, &self.identity, &self.shared.state(), now);
        v1::Greeting {
            newest_history: self.shared.newest_history(),
            version: self.config.version.clone(),
            host: Some(self.config.host.to_message()),
            ..answer
        }
    }

    /// C7: learns of a recovery from a manager at the address of a peer or member. One at any other address may be a
    /// drill with a copy of a directory.
    fn compare_histories(&self, address: &str, greeted: &Greeted) {
        let Greeted::Answer(answer) = greeted else { return };
        let is_trusted = self.peers.configured().values().any(|peer| peer == address)
            || self.shared.state().managers().values().any(|member| member.address == address);
        let counts = is_trusted && self.peers.too_old_at(address).is_none();
        // A manager of version 0.5.0 repeats what any member has claimed, and never has a proof. Later ones have checked it.
        let is_open = !self.shared.state().security().trust().required;
        let is_proven = |history: &v1::History| history.id == answer.history || !history.proof.is_empty();
        let told = answer.newest_history.clone().filter(|history| is_open || is_proven(history));
        if let Some(history) = told.filter(|_| counts) {
            self.shared.hear_of(history);
        }
    }

    /// C7: an abandoned manager stops voting, so that the others of its history cannot continue either. Its data stays
    /// until an operator adds it again.
    fn stand_down(&mut self) -> Result<(), MemberError> {
        self.shared.set_waits_for(Some(format!("{ABANDONED}: {ABANDONED_HINT}")));
        if self.identity.member.is_none() {
            return Ok(());
        }
        tracing::error!("{ABANDONED}");
        self.leave()
    }

    /// Takes the result of a greeting that this member sent to an address.
    pub fn greeted(&mut self, address: &str, greeted: &Greeted, now: Moment) {
        self.must_recheck = true;
        if let Greeted::Answer(answer) = greeted {
            self.versions.insert(address.to_owned(), answer.version.clone());
            let host = answer.host.clone().unwrap_or_default();
            self.hosts.insert(address.to_owned(), Host::reported(&host.machine, &host.name));
        }
        let learned = self.peers.found(address, greeted, &self.identity, &self.shared.state(), now);
        self.compare_histories(address, greeted);
        let result = match learned {
            Learned::Nothing => Ok(()),
            Learned::Start(directory, start) => {
                let state = self.shared.state();
                // A new manager has no state yet, so it cannot know the others from it.
                if state.history().is_some() {
                    self.identity.known.retain(|known, _| state.manager_in(*known).is_some());
                }
                drop(state);
                if self.identity.note(directory, start) {
                    self.consensus.write_identity(&self.identity).map_err(MemberError::from)
                } else {
                    Ok(())
                }
            }
            Learned::RolledBack => {
                tracing::error!(
                    "the other managers know another start of this data directory: it is a copy, or was restored from a backup"
                );
                self.leave()
            }
            Learned::Removed => {
                tracing::warn!("this manager was rejoined or removed");
                self.leave()
            }
            Learned::Admitted(admission) => self.join(admission),
            Learned::TooOld(refused) => {
                tracing::error!("{}", refused.message);
                Ok(())
            }
        };
        self.failure = self.failure.take().or(result.err());
        if self.has_founded {
            self.lead_founded();
        }
    }

    /// The founder of a new cluster stands for election as soon as enough of the others have joined. It need not
    /// wait for a leader that may be alive, because there was none.
    fn lead_founded(&mut self) {
        let state = self.shared.state();
        let has_joined = |id: &u64| {
            Some(*id) == self.identity.member
                || self.peers.holder(*id, &state).is_some_and(|(_, who)| who.member.is_some())
        };
        let joined = state.managers().keys().filter(|id| has_joined(id)).count();
        if joined >= quorum::majority(state.managers().len()) {
            drop(state);
            self.has_founded = false;
            let result = self.consensus.stand_for_election();
            self.failure = self.failure.take().or(result.err());
        }
    }

    /// Leaves the cluster if this manager has lost its votes or entries, founds one if it belongs to none, and records
    /// the history of its cluster.
    pub(super) fn update_membership(&mut self, now: Moment) -> Result<(), MemberError> {
        if self.shared.is_abandoned() {
            return self.stand_down();
        }
        if self.consensus.has_forgotten() {
            return self.leave();
        }
        if self.identity.member.is_none() {
            return self.found_cluster(now);
        }
        self.compare_naming();
        let history = self.shared.state().history();
        if history.is_some() && history != self.identity.history {
            self.identity.history = history;
            self.consensus.write_identity(&self.identity)?;
        }
        Ok(())
    }

    /// Warns once if the configuration asks for other names than the cluster has.
    fn compare_naming(&mut self) {
        if !self.has_compared_naming
            && let Some(used) = self.shared.state().naming()
        {
            self.has_compared_naming = true;
            if !self.config.naming.is_followed_by(&used) {
                tracing::warn!(
                    prefix = used.target_prefix,
                    "`iscsi_target_prefix` and `ieee_company_id` are ignored: a cluster keeps those of its first start"
                );
            }
        }
    }

    /// Founds the cluster, if this manager is the one to do it and all others are ready.
    fn found_cluster(&mut self, now: Moment) -> Result<(), MemberError> {
        let heartbeat = self.config.heartbeat_interval;
        let members = match self.peers.founding(&self.identity, heartbeat, now) {
            Ok(members) => members,
            Err(waits) => {
                self.shared.set_waits_for(Some(waits.to_string()));
                return Ok(());
            }
        };
        let (cluster_id, history) = (ClusterId(self.random.bytes_16()), HistoryId(self.random.bytes_16()));
        let voters = members.keys().copied().collect();
        let mut state = State::found(cluster_id, history, members, self.config.naming.clone());
        // Managers with a CA only hear from others that have one, too.
        if let Some(first) = self.config.authorities.first() {
            state = state.secured_by(first.clone());
        }
        self.identity.member = Some(self.identity.number);
        self.identity.history = Some(history);
        self.consensus.join(&self.identity, Some((&state, voters)))?;
        tracing::info!(%cluster_id, "this manager founds a cluster");
        self.has_founded = true;
        self.announce_membership(now);
        Ok(())
    }

    /// The cluster has made this directory a member.
    fn join(&mut self, admission: Admission) -> Result<(), MemberError> {
        self.identity.member = Some(admission.member);
        self.identity.history = Some(admission.history);
        self.identity.was_member = false;
        self.consensus.join(&self.identity, None)?;
        tracing::info!(member = admission.member, "this manager has joined the cluster, and is catching up");
        self.announce_membership(self.now);
        Ok(())
    }

    fn announce_membership(&mut self, now: Moment) {
        self.shared.set_waits_for(None);
        self.peers.tell_peers(now);
    }

    /// Stops being a member. The data that is left is kept until the manager is admitted again.
    fn leave(&mut self) -> Result<(), MemberError> {
        self.identity.leave(DirectoryId(self.random.bytes_16()));
        self.consensus.leave(&self.identity)?;
        self.peers.tell_peers(self.now);
        Ok(())
    }

    // Checking who the other members are.

    /// A member was not reached: checks who is at its addresses.
    pub(super) fn recheck(&mut self, member: u64) {
        let state = self.shared.state();
        let route = self.peers.route(member, &state).map(|route| route.address);
        let registered = state.managers().get(&member).map(|manager| manager.address.clone());
        for address in route.into_iter().chain(registered) {
            self.peers.recheck(&address, self.now);
        }
    }

    /// Now and then checks who is at the addresses of silent members.
    pub(super) fn check_silent_members(&mut self, now: Moment) {
        self.now = now;
        if now < self.next_check_at {
            return;
        }
        self.next_check_at = now + self.config.tick * SILENT_TICKS;
        self.look_for_room();
        if self.leader().is_none() {
            return self.peers.recheck_all(&self.shared.state(), now);
        }
        self.check_unknown_members(now);
        if self.consensus.is_leading() {
            let members: Vec<u64> = self.shared.state().managers().keys().copied().collect();
            let progress = self.shared.progress().clone();
            let patience = self.config.tick * SILENT_TICKS;
            let silent = members.into_iter().filter(|member| !progress.heard_within(*member, patience, now));
            silent.for_each(|member| self.recheck(member));
        }
    }

    /// Greets members whose last start is not known here, so that this one can tell if they are rolled back.
    fn check_unknown_members(&mut self, now: Moment) {
        let state = self.shared.state();
        let own = self.identity.directory;
        let is_unknown =
            |directory: DirectoryId| directory != own && !self.identity.known.contains_key(&directory);
        for manager in state.managers().values().filter(|manager| manager.directory.is_some_and(is_unknown)) {
            self.peers.recheck(&manager.address, now);
        }
    }

    /// Sends the greetings that are due.
    pub(super) fn greet_due(&mut self, now: Moment, send: Outbox<'_>) {
        let due = self.peers.take_due(now);
        if due.is_empty() {
            return;
        }
        let greeting = Box::new(self.peers.greeting(&self.identity, &self.shared.state()));
        for address in due {
            send(OutboundMessage::Greeting { address, greeting: greeting.clone() });
        }
    }
}
