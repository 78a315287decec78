//! A manager's place in the cluster: how it gets one and loses it, and which processes it takes for the other members.

use super::Member;
use super::request::{Answer, Asked, Request, Ticket};
use crate::circle::{Greeted, Introduction, Learned, Seat};
use crate::identity::Identity;
use crate::raft::{Log, MemberError, RaftMessage, StoreError};
use crate::shared::{ABANDONED, ABANDONED_HINT, Newcomer};
use quoin_api::v1;
use quoin_cluster::{Command, Format, RequestId, State};
use quoin_types::random::Random;
use quoin_types::{ClusterId, DirectoryId, HistoryId, Moment, quorum};
use std::collections::BTreeMap;
use std::time::Duration;

/// The ticket of what the leader does by itself.
pub(super) const UNASKED: Ticket = Ticket(u64::MAX);
/// How long the leader tries to take in a new manager before it starts over. The next try continues where this one was.
const SEATING_MAX: Duration = Duration::from_secs(60);
/// After this many ticks of silence, a leader checks who is at a member's address.
pub(super) const SILENT_TICKS: u32 = 10;

/// A message for another manager.
#[derive(Clone, PartialEq, Debug)]
pub enum OutboundMessage {
    /// A raft message, for [`Member::on_message`] of the manager at the address.
    Raft {
        /// `host:port`.
        address: String,
        /// The message, which names the member it is for.
        envelope: v1::RaftEnvelope,
    },
    /// Like [`OutboundMessage::Raft`], but with a snapshot, which may be large. [`Member::snapshot_sent`] must be
    /// called with the result.
    Snapshot {
        /// `host:port`.
        address: String,
        /// The message.
        envelope: v1::RaftEnvelope,
    },
    /// A greeting, for [`Member::greet`] of the manager at the address. The answer, or that there was none, is for
    /// [`Member::greeted`].
    Greeting {
        /// `host:port`.
        address: String,
        /// The greeting.
        greeting: Box<v1::Greeting>,
    },
}

impl OutboundMessage {
    /// The address that it goes to.
    pub fn address(&self) -> &str {
        match self {
            Self::Raft { address, .. } | Self::Snapshot { address, .. } | Self::Greeting { address, .. } => {
                address
            }
        }
    }
}

/// Takes messages for other managers, in the order in which they may be sent. Must not block.
pub type Outbox<'a> = &'a mut dyn FnMut(OutboundMessage);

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
        // An older version has used the directory since. To it, an identity without a place is none.
        Some(known) if known.member.is_none() && !known.lapsed && !log.is_blank() => {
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
        if !self.circle.admits(envelope, &self.identity, &self.shared.state(), now) {
            return;
        }
        self.note_room(envelope.from, envelope.lacks_room);
        match crate::raft::parse_message(&envelope.message, envelope.from, member) {
            Ok(message) => self.consensus.on_message(message, now),
            Err(error) => tracing::warn!(from = envelope.from, %error, "a raft message is dropped"),
        }
    }

    /// Answers a greeting.
    pub fn greet(&mut self, greeting: &v1::Greeting, now: Moment) -> v1::Greeting {
        let answer = self.circle.answer(greeting, &self.identity, &self.shared.state(), now);
        v1::Greeting { newest_history: self.shared.newest_history(), ..answer }
    }

    /// C7: learns of a recovery from a manager at the address of a peer or member. One at any other address may be a
    /// drill with a copy of a directory.
    fn compare_histories(&self, address: &str, greeted: &Greeted) {
        let Greeted::Answer(answer) = greeted else { return };
        let is_trusted = self.circle.peers().values().any(|peer| peer == address)
            || self.shared.state().managers().values().any(|member| member.address == address);
        if let Some(history) = answer.newest_history.clone().filter(|_| is_trusted) {
            self.shared.hear_of(history);
        }
    }

    /// C7: an abandoned manager gives up its vote, so that the others of its history cannot go on either. Its data stays
    /// until an operator adds it again.
    fn stand_down(&mut self) -> Result<(), MemberError> {
        self.shared.set_waits_for(Some(format!("{ABANDONED}: {ABANDONED_HINT}")));
        if self.identity.member.is_none() {
            return Ok(());
        }
        tracing::error!("{ABANDONED}");
        self.forget()
    }

    /// Takes the result of a greeting that this member sent to an address.
    pub fn greeted(&mut self, address: &str, greeted: &Greeted, now: Moment) {
        self.look = true;
        self.compare_histories(address, greeted);
        let learned = self.circle.found(address, greeted, &self.identity, &self.shared.state(), now);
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
            Learned::Forgotten => {
                tracing::error!(
                    "the other managers know another start of this data directory: it is a copy, or was set back"
                );
                self.forget()
            }
            Learned::LetGo => {
                tracing::warn!("this manager was replaced or removed");
                self.forget()
            }
            Learned::Seat(seat) => self.take_seat(seat),
        };
        self.failure = self.failure.take().or(result.err());
        if self.has_founded {
            self.lead_founded();
        }
    }

    /// The founder of a new cluster stands for election as soon as enough of the others have their places. It need not
    /// wait for a leader that may be alive, because there was none.
    fn lead_founded(&mut self) {
        let state = self.shared.state();
        let has_place = |id: &u64| {
            Some(*id) == self.identity.member
                || self.circle.holder(*id, &state).is_some_and(|(_, who)| who.member.is_some())
        };
        let placed = state.managers().keys().filter(|id| has_place(id)).count();
        if placed >= quorum::majority(state.managers().len()) {
            drop(state);
            self.has_founded = false;
            let result = self.consensus.stand_for_election();
            self.failure = self.failure.take().or(result.err());
        }
    }

    /// Lets raft process the input, and sends its messages to the members' addresses.
    pub(super) fn exchange(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        let Self { consensus, circle, shared, identity, .. } = self;
        let from = identity.member.unwrap_or_default();
        let lacks_room = consensus.room().is_scarce();
        let mut lost = Vec::new();
        let mut post = |message: RaftMessage| {
            let state = shared.state();
            let Some(route) = circle.route(message.to, &state) else {
                return lost.push((message.to, message.snapshot));
            };
            let envelope = v1::RaftEnvelope {
                from,
                to: message.to,
                cluster_id: state.cluster_id().map(|id| id.0.to_vec()).unwrap_or_default(),
                message: message.bytes,
                process: circle.process().0.to_vec(),
                for_process: route.process.map(|process| process.0.to_vec()).unwrap_or_default(),
                lacks_room,
                message_bytes: 0,
            };
            let address = route.address;
            send(if message.snapshot {
                OutboundMessage::Snapshot { address, envelope }
            } else {
                OutboundMessage::Raft { address, envelope }
            });
        };
        consensus.advance(now, &mut post)?;
        for (member, snapshot) in lost {
            if snapshot {
                self.consensus.snapshot_sent(member, false);
            }
            self.unreachable(member);
        }
        Ok(())
    }

    /// Gives up a place whose promises are forgotten, founds a cluster if this manager has no place, and records the
    /// history of its cluster.
    pub(super) fn update_place(&mut self, now: Moment) -> Result<(), MemberError> {
        if self.shared.is_abandoned() {
            return self.stand_down();
        }
        if self.consensus.has_forgotten() {
            return self.forget();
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
        let members = match self.circle.founding(&self.identity, heartbeat, now) {
            Ok(members) => members,
            Err(waits) => {
                self.shared.set_waits_for(Some(waits.to_string()));
                return Ok(());
            }
        };
        let (cluster_id, history) = (ClusterId(self.random.bytes_16()), HistoryId(self.random.bytes_16()));
        let voters = members.keys().copied().collect();
        let state = State::found(cluster_id, history, members, self.config.naming.clone());
        self.identity.member = Some(self.identity.number);
        self.identity.history = Some(history);
        self.consensus.take_place(&self.identity, Some((&state, voters)))?;
        tracing::info!(%cluster_id, "this manager founds a cluster");
        self.has_founded = true;
        self.announce_place(now);
        Ok(())
    }

    /// The cluster has given this directory a place.
    fn take_seat(&mut self, seat: Seat) -> Result<(), MemberError> {
        self.identity.member = Some(seat.member);
        self.identity.history = Some(seat.history);
        self.identity.lapsed = false;
        self.consensus.take_place(&self.identity, None)?;
        tracing::info!(
            member = seat.member,
            "this manager has joined the cluster, and is being sent what it lacks"
        );
        self.announce_place(self.now);
        Ok(())
    }

    fn announce_place(&mut self, now: Moment) {
        self.shared.set_waits_for(None);
        self.circle.tell_peers(now);
    }

    /// Gives up a place whose promises are forgotten. The data that is left is kept until another place is given.
    fn forget(&mut self) -> Result<(), MemberError> {
        self.identity.lapse(DirectoryId(self.random.bytes_16()));
        self.consensus.leave(&self.identity)?;
        self.circle.tell_peers(self.now);
        Ok(())
    }

    /// Storage nodes also ask managers that do not lead. Those that belong to a cluster prove that there is one.
    pub fn hear_of_cluster(&mut self, request: &Request, now: Moment) {
        let proves = match request {
            Request::RegisterNode(asked) => !asked.cluster_id.is_empty(),
            Request::NodeHeartbeat(_) | Request::ReportReplicas(_) => true,
            _ => false,
        };
        if proves {
            self.circle.cluster_heard(now);
        }
    }

    // Checking who the other members are.

    /// A member was not reached: checks who is at its addresses.
    pub(super) fn recheck(&mut self, member: u64) {
        let state = self.shared.state();
        let route = self.circle.route(member, &state).map(|route| route.address);
        let registered = state.managers().get(&member).map(|manager| manager.address.clone());
        for address in route.into_iter().chain(registered) {
            self.circle.recheck(&address, self.now);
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
            return self.circle.recheck_all(&self.shared.state(), now);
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

    /// Greets members whose last start is not known here, so that this one can tell if they are set back.
    fn check_unknown_members(&mut self, now: Moment) {
        let state = self.shared.state();
        let own = self.identity.directory;
        let is_unknown =
            |directory: DirectoryId| directory != own && !self.identity.known.contains_key(&directory);
        for manager in state.managers().values().filter(|manager| manager.directory.is_some_and(is_unknown)) {
            self.circle.recheck(&manager.address, now);
        }
    }

    /// Sends the greetings that are due.
    pub(super) fn greet_due(&mut self, now: Moment, send: Outbox<'_>) {
        let due = self.circle.take_due(now);
        if due.is_empty() {
            return;
        }
        let greeting = Box::new(self.circle.greeting(&self.identity, &self.shared.state()));
        for address in due {
            send(OutboundMessage::Greeting { address, greeting: greeting.clone() });
        }
    }

    // The leader's work for the other members.

    /// The next command about the managers: it records a newer format once all know it, or a new address.
    pub(super) fn manager_duties(&mut self) -> Option<Command> {
        let nobodys = self.random.bytes_16();
        let state = self.shared.state();
        let holder = |id: u64| self.circle.holder(id, &state);
        if state.format() >= Format::V5 as u32 {
            let knows_newest = |id: &u64| {
                Some(*id) == self.identity.member
                    || holder(*id).is_some_and(|(_, who)| who.format >= Format::NEWEST as u32)
            };
            if !state.has_format(Format::NEWEST) && state.managers().keys().all(knows_newest) {
                let members = state.managers().keys().copied().collect();
                return Some(Command::RaiseFormat { format: Format::NEWEST, members });
            }
            return state.managers().iter().find_map(|(id, manager)| {
                let address = if Some(*id) == self.identity.member {
                    self.circle.own_address()
                } else {
                    holder(*id)?.0
                };
                let moved = address != manager.address && !address.is_empty();
                moved.then(|| Command::RelocateManager { id: *id, address: address.to_owned() })
            });
        }
        let directory = |id: u64| {
            if Some(id) == self.identity.member {
                return Some(self.identity.directory);
            }
            if let Some((_, who)) = holder(id) {
                return (who.format >= Format::V5 as u32).then_some(who.directory);
            }
            // It has lost its directory and waits for a place. The state gets an id that no directory has, and the
            // member is replaced.
            let manager = state.managers().get(&id)?;
            let has_lost = |(at, who): (&str, &Introduction)| at == manager.address && who.number == id;
            self.circle.waiting().any(has_lost).then(|| {
                let mut lost = nobodys;
                lost[..8].copy_from_slice(&id.to_le_bytes());
                DirectoryId(lost)
            })
        };
        let directories: Option<BTreeMap<u64, DirectoryId>> =
            state.managers().keys().map(|id| Some((*id, directory(*id)?))).collect();
        let directories = directories.filter(|known| known.keys().copied().eq(self.consensus.voters()))?;
        drop(state);
        Some(Command::Upgrade { history: HistoryId(self.random.bytes_16()), directories })
    }

    /// Whether this member leads, nobody is being taken in, and a majority of the members knows who they are. Then any
    /// one of them may be lost with its directory.
    pub fn is_settled(&self) -> bool {
        let members = self.shared.state().managers().keys().copied().collect();
        self.leads() && !self.is_under_way(UNASKED) && self.settled == Some((self.term(), members))
    }

    /// The request that the leader made by itself was answered.
    pub(super) fn seating_answered(&mut self, answer: &Answer) {
        let members = self.shared.state().managers().keys().copied().collect();
        match answer {
            Answer::Reply(_) => self.settled = Some((self.term(), members)),
            Answer::Refused(refused) => tracing::warn!(reason = refused.message, "no manager was taken in"),
            Answer::TryAgain { .. } => {}
        }
    }

    /// Publishes which managers have no place in the cluster, though they wait for one or this manager's configuration
    /// names them.
    fn publish_newcomers(&self, state: &State) {
        let member = |number: u64| state.managers().values().find(|member| member.number == number);
        let newcomer = |(address, who): (&str, &Introduction)| {
            let detail = match member(who.number) {
                _ if who.format < state.format() => "it runs an older version: upgrade it".to_owned(),
                None => format!("not a member: `quoin manager add {}={address}` adds it", who.number),
                Some(member) if member.address == address => "it is being taken in again".to_owned(),
                Some(member) => format!(
                    "manager {} is at {}: `quoin manager replace {} --with {address}` gives its place to this one",
                    who.number, member.address, who.number
                ),
            };
            let directory = Some(who.directory);
            Newcomer { number: who.number, address: address.to_owned(), directory, detail }
        };
        let mut newcomers: Vec<Newcomer> = self.circle.waiting().map(newcomer).collect();
        for (number, address) in self.circle.peers() {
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

    /// Takes in again a member that has lost its directory and is still at its address, and finishes what another
    /// leader began. The old member cannot come back: its address answers with another directory.
    pub(super) fn seat_newcomers(&mut self, now: Moment) {
        if self.is_under_way(UNASKED)
            || self.changes_managers()
            || self.shared.state().format() < Format::V5 as u32
        {
            return;
        }
        let request = {
            let state = self.shared.state();
            self.publish_newcomers(&state);
            let has_lost = |number: u64, address: &str| {
                state.managers().values().any(|member| member.number == number && member.address == address)
            };
            // An older version could not read the state.
            let mut waiting = self.circle.waiting().filter(|(_, who)| who.format >= state.format());
            let waiting = waiting.find(|(address, who)| has_lost(who.number, address));
            let emptied = waiting.map(|(address, who)| (who.number, address.to_owned(), who.directory));
            emptied.or_else(|| begun(&state))
        };
        let request = match request {
            Some((number, address, directory)) => Request::SeatManager { number, address, directory },
            None if !self.is_settled() => Request::SettleManagers,
            None => return,
        };
        let request_id = RequestId(self.random.bytes_16());
        self.begin(UNASKED, Asked { request_id, deadline: now + SEATING_MAX, request }, now);
    }
}

/// A new manager that was taken in to replace one that is still a member.
fn begun(state: &State) -> Option<(u64, String, DirectoryId)> {
    let managers = state.managers();
    let newcomer = managers.iter().rev().find(|(id, manager)| {
        managers.iter().any(|(other, there)| other < id && there.number == manager.number)
    });
    newcomer.and_then(|(_, manager)| Some((manager.number, manager.address.clone(), manager.directory?)))
}
