//! The other managers: who answers at which address, and so whose messages count.
//!
//! Only the process that has a member's directory speaks for that member. So every manager asks the others, at their
//! addresses, who they are. It takes raft messages only from a process that has answered there, and only if they are
//! meant for this very process. A manager whose directory was rolled back, or that runs from a copy, learns that from the
//! answers and stops voting. Pure: time is a parameter, and the addresses to ask are returned.

mod founding;
mod greeting;

pub use greeting::Greeted;
pub(crate) use greeting::{Admission, Introduction};

use crate::identity::{Identity, Start, start_to_message};
use crate::refused::Refused;
use crate::versions;
use quoin_api::v1;
use quoin_cluster::{Format, State};
use quoin_types::{ClusterId, DirectoryId, InstanceId, Moment};
use std::collections::BTreeMap;
use std::time::Duration;

/// Ticks between two checks of an address that does not answer as it should.
const TICKS_BETWEEN: u32 = 10;
/// How many checks must miss a member at its address before it counts as moved.
const CHECKS_UNTIL_MOVED: u32 = 3;
/// How many checks must stay unanswered before a manager that was there counts as gone.
const CHECKS_UNTIL_GONE: u32 = 3;
/// The most addresses to remember because other managers named them. Usually they are few.
const NAMED_MAX: usize = 64;

/// What was found at an address.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Found {
    Manager(Introduction),
    /// A manager whose directory is at an earlier start than the last one known: a copy, or one that was rolled back.
    Outdated,
    /// A manager that is too old. Nothing that it says counts, and it gets no raft messages.
    TooOld(Refused),
    Nobody,
}

/// The last check of an address.
#[derive(Clone, Debug)]
struct Contact {
    found: Found,
    /// When this was last found, and when the address was last checked.
    at: Moment,
    looked: Moment,
    /// How many checks since then were not answered.
    silent: u32,
    /// Since when nothing else was found.
    since: Moment,
}

/// Where a message for a member goes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Route {
    pub(crate) address: String,
    /// The process it is meant for.
    pub(crate) process: InstanceId,
}

/// What follows from an answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Learned {
    Nothing,
    /// A start of a member's directory that was not known. It must be noted durably before the member's messages count.
    Start(DirectoryId, Start),
    /// This directory is an old copy, or was rolled back.
    RolledBack,
    /// The member that this directory belongs to was removed.
    Removed,
    /// The cluster has made this directory a member.
    Admitted(Admission),
    /// The manager there is too old, which was not known.
    TooOld(Refused),
}

/// The managers that this one knows.
pub(crate) struct Peers {
    process: InstanceId,
    number: u64,
    /// The configured addresses, including this manager's. The others are first looked for there.
    peers: BTreeMap<u64, String>,
    contacts: BTreeMap<String, Contact>,
    /// Addresses to greet, and when.
    due: BTreeMap<String, Moment>,
    /// Addresses that other managers named, and the directories that they said are there.
    named: BTreeMap<String, DirectoryId>,
    tick: Duration,
    opened: Moment,
    /// When a storage node that belongs to a cluster was last heard from.
    cluster_heard: Option<Moment>,
    /// Whether the cluster exists already, and `peers` may be incomplete.
    join_only: bool,
    /// The CAs whose keys this manager has.
    authorities: Vec<v1::Authority>,
}

impl Peers {
    pub(crate) fn new(
        process: InstanceId,
        number: u64,
        peers: BTreeMap<u64, String>,
        tick: Duration,
        now: Moment,
    ) -> Self {
        let others = peers.iter().filter(|(peer, _)| **peer != number);
        let due = others.map(|(_, address)| (address.clone(), now)).collect();
        let (contacts, named) = (BTreeMap::new(), BTreeMap::new());
        Self {
            process,
            number,
            peers,
            contacts,
            due,
            named,
            tick,
            opened: now,
            cluster_heard: None,
            join_only: false,
            authorities: Vec::new(),
        }
    }

    pub(crate) fn with_join_only(self, join_only: bool) -> Self {
        Self { join_only, ..self }
    }

    pub(crate) fn with_authorities(self, authorities: Vec<v1::Authority>) -> Self {
        Self { authorities, ..self }
    }

    /// Takes other CAs. Its next greetings announce them.
    pub(crate) fn set_authorities(&mut self, authorities: Vec<v1::Authority>, state: &State, now: Moment) {
        self.authorities = authorities;
        self.recheck_all(state, now);
    }

    /// Those of this member's CAs that all other members have announced, too, and that were not retired.
    pub(crate) fn shared_authorities(&self, this: u64, state: &State) -> Vec<&v1::Authority> {
        let is_shared = |id: &Vec<u8>| {
            let mut others = state.managers().keys().filter(|member| **member != this);
            others.all(|member| {
                self.holder(*member, state).is_some_and(|(_, who)| who.authorities.contains(id))
            })
        };
        let usable = self.authorities.iter().filter(|one| !state.security().trust().has_retired(&one.id));
        usable.filter(|one| is_shared(&one.id)).collect()
    }

    /// Whether a change of the CA is under way. That begins when this member is given the next one.
    pub(crate) fn is_changing_authority(&self, state: &State) -> bool {
        let trust = state.security().trust();
        let mut all = self.authorities.iter().chain(&trust.authorities);
        all.any(|one| one.id != trust.signer && !trust.has_retired(&one.id))
    }

    /// This manager's process.
    pub(crate) fn process(&self) -> InstanceId {
        self.process
    }

    /// This manager's address according to its configuration.
    pub(crate) fn own_address(&self) -> &str {
        self.peers.get(&self.number).map_or("", String::as_str)
    }

    /// The configured numbers and addresses, including this manager's.
    pub(crate) fn configured(&self) -> &BTreeMap<u64, String> {
        &self.peers
    }

    // Checking addresses.

    /// When the next address is to be greeted.
    pub(crate) fn next_due(&self) -> Option<Moment> {
        self.due.values().min().copied()
    }

    /// Takes the addresses to greet now.
    pub(crate) fn take_due(&mut self, now: Moment) -> Vec<String> {
        let due: Vec<String> =
            self.due.iter().filter(|(_, at)| **at <= now).map(|(address, _)| address.clone()).collect();
        self.due.retain(|_, at| *at > now);
        due
    }

    /// Has an address checked again, once enough time has passed since the last check.
    pub(crate) fn recheck(&mut self, address: &str, now: Moment) {
        if address == self.own_address() || address.is_empty() {
            return;
        }
        let last = self.contacts.get(address).map_or(self.opened, |contact| contact.looked);
        let at = now.max(last + self.tick * TICKS_BETWEEN);
        self.due.entry(address.to_owned()).or_insert(at);
    }

    /// Finds out who is at an address that somebody named, unless it was just checked.
    pub(crate) fn check_address(&mut self, address: &str, now: Moment) {
        let is_known = self.contacts.get(address).is_some_and(|known| now.since(known.looked) < self.tick);
        if !is_known {
            self.check_now(address, now);
        }
    }

    /// Has an address checked at once, because somebody new may be there.
    fn check_now(&mut self, address: &str, now: Moment) {
        if address != self.own_address() && !address.is_empty() {
            self.due.insert(address.to_owned(), now);
        }
    }

    /// Greets all peers, because something that they wait for has changed here: they ask back when they are greeted.
    pub(crate) fn tell_peers(&mut self, now: Moment) {
        let peers: Vec<String> = self.peers.values().cloned().collect();
        peers.iter().for_each(|address| self.check_now(address, now));
    }

    /// Has the addresses of all members and peers checked again.
    pub(crate) fn recheck_all(&mut self, state: &State, now: Moment) {
        let members = state.managers().values().map(|manager| manager.address.clone());
        // With an empty directory, it may know the others only because they have greeted it.
        let greeters = self.named.keys().filter(|_| self.join_only);
        let all: Vec<String> = members.chain(self.peers.values().chain(greeters).cloned()).collect();
        all.iter().for_each(|address| self.recheck(address, now));
    }

    /// What this manager says about itself.
    pub(crate) fn introduce(&self, identity: &Identity, state: &State) -> Introduction {
        let peers = || self.peers.iter().filter(|(number, _)| **number != self.number);
        let found = |address: &String| self.manager_at(address).map(|who| who.start.process);
        Introduction {
            directory: identity.directory,
            start: Start { count: identity.starts, process: self.process },
            number: self.number,
            address: self.own_address().to_owned(),
            member: identity.member,
            history: identity.history,
            cluster_id: identity.member.and(state.cluster_id()),
            was_member: identity.was_member,
            format: Format::NEWEST as u32,
            authorities: self.authorities.iter().map(|authority| authority.id.clone()).collect(),
            peers: match identity.member {
                None => peers().map(|(number, address)| (*number, found(address))).collect(),
                Some(_) => BTreeMap::new(),
            },
        }
    }

    /// The greeting that this manager sends.
    pub(crate) fn greeting(&self, identity: &Identity, state: &State) -> v1::Greeting {
        greeting::write(&self.introduce(identity, state))
    }

    /// Answers a greeting.
    pub(crate) fn answer(
        &mut self,
        greeting: &v1::Greeting,
        identity: &Identity,
        state: &State,
        now: Moment,
    ) -> v1::Greeting {
        let mut answer = self.greeting(identity, state);
        if let Some(who) = greeting::read(greeting) {
            let known = identity.known.get(&who.directory);
            answer.known_start = known.map(|start| start_to_message(who.directory, *start));
            let member = identity.history.zip(state.manager_in(who.directory));
            answer.admission = member.map(|(history, (member, _))| v1::Admission {
                history: history.0.to_vec(),
                member,
                directory: who.directory.0.to_vec(),
            });
            let is_of_cluster = identity.history.is_some() && who.history == identity.history;
            answer.removed = (is_of_cluster && who.member.is_some_and(|member| is_gone(member, state)))
                || was_left_out(&who, state);
            self.hear_of(&who, state, now);
        }
        answer
    }

    /// A manager has greeted. What it says is checked by asking back: at the address that its directory is known to
    /// have, and at the one that it names.
    fn hear_of(&mut self, who: &Introduction, state: &State, now: Moment) {
        let known = state.manager_in(who.directory).map(|(_, manager)| manager.address.clone());
        let is_peer = self.peers.values().any(|address| *address == who.address);
        let room = self.named.len() < NAMED_MAX || self.named.contains_key(&who.address);
        if room && !is_peer && who.address != self.own_address() {
            self.named.insert(who.address.clone(), who.directory);
        }
        for address in known.into_iter().chain([who.address.clone()]) {
            let is_new = self.manager_at(&address).is_none_or(|there| there != who);
            let may_be_asked = is_peer || self.named.contains_key(&address) || is_member_at(state, &address);
            // One that is too old always seems new, and each greeting may make it greet again.
            if may_be_asked && self.too_old_at(&address).is_some() {
                self.recheck(&address, now);
            } else if may_be_asked && is_new {
                self.check_now(&address, now);
            }
        }
    }

    /// Records what was found at an address, and returns what follows from it.
    pub(crate) fn found(
        &mut self,
        address: &str,
        greeted: &Greeted,
        identity: &Identity,
        state: &State,
        now: Moment,
    ) -> Learned {
        let message = match greeted {
            Greeted::Answer(message) => Some(message),
            Greeted::Silent => None,
        };
        let who = message.and_then(|message| greeting::read(message));
        let is_outdated = |who: &Introduction| {
            identity.known.get(&who.directory).is_some_and(|known| who.start.is_before(*known))
        };
        let peer = format_args!("the manager at {address}");
        let refused = message.and_then(|message| versions::check(peer, &message.version).err());
        let found = match (refused, who) {
            (Some(refused), _) => Found::TooOld(refused),
            (None, Some(who)) if is_outdated(&who) => Found::Outdated,
            (None, Some(who)) => Found::Manager(who),
            (None, None) => Found::Nobody,
        };
        // One answer may have been lost.
        if found == Found::Nobody
            && let Some(known) = self.contacts.get_mut(address)
            && matches!(known.found, Found::Manager(_) | Found::TooOld(_))
            && known.silent + 1 < CHECKS_UNTIL_GONE
        {
            (known.silent, known.looked) = (known.silent + 1, now);
            return Learned::Nothing;
        }
        let same =
            self.contacts.get(address).filter(|before| before.found == found).map(|before| before.since);
        let since = same.unwrap_or(now);
        let contact = Contact { found: found.clone(), at: now, looked: now, silent: 0, since };
        self.contacts.insert(address.to_owned(), contact);
        if identity.member.is_none() && same.is_none() {
            self.tell_peers(now);
        }
        let (who, message) = match (found, message) {
            (Found::Manager(who), Some(message)) => (who, message),
            (Found::TooOld(refused), _) if same.is_none() => return Learned::TooOld(refused),
            _ => return Learned::Nothing,
        };
        let about = greeting::about_us(message);
        let this = Start { count: identity.starts, process: self.process };
        // Starts are noted only for members. If this directory is not one and a start of it is known, it
        // was rolled back to a time before it became one.
        let is_old = |(directory, known)| {
            directory == identity.directory && (identity.member.is_none() || this.is_before(known))
        };
        if about.known_start.is_some_and(is_old) {
            return Learned::RolledBack;
        }
        if about.is_removed && identity.member.is_some() {
            return Learned::Removed;
        }
        match about.admission {
            Some(admission) if identity.member.is_none() && admission.directory == identity.directory => {
                Learned::Admitted(admission)
            }
            _ => {
                let holder = who.member.and_then(|member| self.holder(member, state));
                let is_holder = holder.is_some_and(|(_, holder)| holder.start == who.start);
                if is_holder { Learned::Start(who.directory, who.start) } else { Learned::Nothing }
            }
        }
    }

    // Whose messages count.

    /// The manager that answered at an address.
    pub(crate) fn manager_at(&self, address: &str) -> Option<&Introduction> {
        match &self.contacts.get(address)?.found {
            Found::Manager(who) => Some(who),
            Found::Outdated | Found::TooOld(_) | Found::Nobody => None,
        }
    }

    /// Whether a member has answered its last greeting, and that was not long ago.
    pub(crate) fn has_just_answered(&self, member: u64, state: &State, now: Moment) -> bool {
        let contact = self.holder(member, state).and_then(|(address, _)| self.contacts.get(address));
        let patience = self.tick * TICKS_BETWEEN * CHECKS_UNTIL_GONE;
        contact.is_some_and(|contact| contact.silent == 0 && now.since(contact.at) <= patience)
    }

    /// The refusal of the manager at an address, if that is too old.
    pub(crate) fn too_old_at(&self, address: &str) -> Option<&Refused> {
        if let Found::TooOld(refused) = &self.contacts.get(address)?.found { Some(refused) } else { None }
    }

    /// Which manager has a member's directory, and where: at the registered address, or elsewhere if the directory has
    /// been missing there for a while. A copy that runs beside the member is at another address, and is ignored.
    pub(crate) fn holder(&self, member: u64, state: &State) -> Option<(&str, &Introduction)> {
        let managers = || {
            self.contacts.iter().filter_map(|(address, contact)| match &contact.found {
                Found::Manager(who) => Some((address.as_str(), who)),
                _ => None,
            })
        };
        let registered = state.managers().get(&member);
        let Some((directory, home)) = registered.and_then(|known| Some((known.directory?, &known.address)))
        else {
            // A state that is behind does not know a new member yet; one of format 4 knows no directories.
            let is_of_cluster = |who: &Introduction| {
                who.cluster_id.is_none()
                    || state.cluster_id().is_none()
                    || who.cluster_id == state.cluster_id()
            };
            return managers().find(|(_, who)| who.member == Some(member) && is_of_cluster(who));
        };
        let elsewhere = || {
            let holders = managers().filter(|(_, who)| who.directory == directory);
            holders.max_by_key(|(_, who)| who.start.count)
        };
        // Nobody else can be at this manager's own address.
        if home == self.own_address() {
            return elsewhere();
        }
        let at_home = self.contacts.get_key_value(home)?;
        match &at_home.1.found {
            Found::Manager(who) if who.directory == directory => Some((at_home.0.as_str(), who)),
            _ if at_home.1.at.since(at_home.1.since) < self.tick * TICKS_BETWEEN * CHECKS_UNTIL_MOVED => None,
            _ => elsewhere(),
        }
    }

    /// Where a message for a member goes; `None` while it is not known which process that is.
    pub(crate) fn route(&self, member: u64, state: &State) -> Option<Route> {
        let (address, who) = self.holder(member, state)?;
        Some(Route { address: address.to_owned(), process: who.start.process })
    }

    /// Whether a message comes from a member, and is meant for this process. An unknown sender's address is checked.
    pub(crate) fn admits(
        &mut self,
        envelope: &v1::RaftEnvelope,
        identity: &Identity,
        state: &State,
        now: Moment,
    ) -> bool {
        let is_own = |cluster: ClusterId| envelope.cluster_id == cluster.0;
        let is_stranger = !envelope.cluster_id.is_empty() && !state.cluster_id().is_none_or(is_own);
        if is_stranger || identity.member == Some(envelope.from) {
            return false;
        }
        // In format 4, the configured managers count as members.
        let is_configured_only = identity.history.is_none() && state.history().is_none();
        if (is_configured_only && !self.peers.contains_key(&envelope.from)) || is_gone(envelope.from, state) {
            return false;
        }
        let holder = self.holder(envelope.from, state);
        let speaks = holder.is_some_and(|(_, who)| who.start.process.0.as_slice() == envelope.process);
        if !speaks {
            let known = holder.map(|(address, _)| address.to_owned());
            let registered = state.managers().get(&envelope.from).map(|manager| manager.address.clone());
            match known.or(registered) {
                Some(address) => self.recheck(&address, now),
                None => self.recheck_all(state, now),
            }
        }
        speaks && envelope.for_process == self.process.0
    }

    /// The managers that answer now and are not members, with their addresses.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&str, &Introduction)> {
        self.contacts.iter().filter_map(|(address, contact)| match &contact.found {
            Found::Manager(who) if who.member.is_none() => Some((address.as_str(), who)),
            _ => None,
        })
    }
}

/// Whether a member was removed. Ids are never reused, so an id that was given out and belongs to nobody is a removed
/// member's.
fn is_gone(member: u64, state: &State) -> bool {
    state.history().is_some() && member < state.next_manager() && !state.managers().contains_key(&member)
}

/// Whether a member was away when the state was raised from format 4, so that the state does not have its directory. It
/// has to leave, and is then readmitted like one that has lost its directory.
fn was_left_out(who: &Introduction, state: &State) -> bool {
    let recorded = who.member.and_then(|member| state.managers().get(&member)?.directory);
    (who.cluster_id.is_none() || who.cluster_id == state.cluster_id())
        && (who.history.is_none() || who.history == state.history())
        && recorded.is_some_and(|directory| directory != who.directory)
}

fn is_member_at(state: &State, address: &str) -> bool {
    state.managers().values().any(|manager| manager.address == address)
}
