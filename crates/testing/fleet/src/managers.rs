//! The shipped managers, on a network without delay, and what their work costs in real time.

use crate::layout::id;
use crate::{STEP, STEPS_PER_HEARTBEAT};
use prost::Message;
use quoin_api::v1;
use quoin_cluster::{RequestId, State};
use quoin_cluster_manager::Survivor;
use quoin_cluster_manager::member::{
    Answer, Call, Caller, Greeted, Member, MemberConfig, OutboundMessage, Request, Ticket,
};
use quoin_disk::Dir;
use quoin_os::clock;
use quoin_types::Moment;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a manager may take for a request.
const DEADLINE: Duration = Duration::from_secs(5);

/// What the managers have done. The times are real ones, and never influence the simulation.
#[derive(Clone, Copy, Default, Debug)]
pub struct Meter {
    /// For how long the leader worked, without watches.
    pub busy: Duration,
    /// The most of that within one tick.
    pub longest: Duration,
    /// The size of all heartbeats.
    pub heartbeat_bytes: usize,
    /// The size of all messages to watchers.
    pub watch_bytes: usize,
    /// How long it took to make those. In a real cluster, all managers share that.
    pub watch_time: Duration,
    /// The size of the snapshots that were sent to other managers.
    pub snapshot_bytes: usize,
}

/// Up to three managers. The address of each is its number.
pub struct Managers {
    /// What they have done since this was last reset.
    pub meter: Meter,
    /// The numbers of those that look like the released version to the others: they do not greet.
    pub older: BTreeSet<u64>,
    members: Vec<Member>,
    directories: Vec<Box<dyn Dir>>,
    replace_after: Duration,
    now: Moment,
    /// For how long the leader has worked since the last tick.
    busy: Duration,
    /// The last number used for a ticket or a seed.
    count: u64,
    answers: BTreeMap<Ticket, Answer>,
}

impl Managers {
    pub(crate) fn new(replace_after: Duration) -> Self {
        Self {
            meter: Meter::default(),
            older: BTreeSet::new(),
            members: Vec::new(),
            directories: Vec::new(),
            replace_after,
            now: Moment::ZERO,
            busy: Duration::ZERO,
            count: 0,
            answers: BTreeMap::new(),
        }
    }

    /// The virtual time.
    pub fn now(&self) -> Moment {
        self.now
    }

    /// All managers, by number.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The leader, or the first manager while there is none.
    pub fn leader(&self) -> &Member {
        &self.members[self.leading()]
    }

    fn leading(&self) -> usize {
        self.members.iter().position(Member::leads).unwrap_or(0)
    }

    /// Starts the next manager, and returns its number.
    pub fn add(&mut self, directory: Box<dyn Dir>) -> u64 {
        self.directories.push(directory);
        self.open(self.members.len());
        self.members.len() as u64
    }

    /// Ends the manager with this index and starts it again from its directory.
    pub fn restart(&mut self, index: usize) {
        self.members.remove(index);
        self.open(index);
    }

    /// Suspends all machines: the clock moves on, and nothing else happens.
    pub fn suspend(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    /// Loses all managers but the first, and does to its directory what `quoin manager recover` does.
    pub fn recover_from_first(&mut self) {
        self.members.clear();
        self.directories.truncate(1);
        self.count += 2;
        Survivor::read(&*self.directories[0])
            .and_then(|first| first.recover(1, [id(self.count - 1), id(self.count)], 0))
            .expect("a good directory");
        self.open(0);
    }

    fn open(&mut self, index: usize) {
        self.count += 1;
        let config = MemberConfig {
            id: index as u64 + 1,
            members: (1..=3).map(|number| (number, number.to_string())).collect(),
            seed: self.count,
            tick: STEP,
            heartbeat_interval: STEP * STEPS_PER_HEARTBEAT,
            replace_after: self.replace_after,
            naming: Default::default(),
            wall_clock: || 0,
            version: String::new(),
        };
        self.members.insert(
            index,
            Member::open(config, &*self.directories[index], self.now).expect("a good directory"),
        );
    }

    fn metered<T>(&mut self, index: usize, work: impl FnOnce(&mut Member, Moment) -> T) -> T {
        let begun = clock::now();
        let done = work(&mut self.members[index], self.now);
        if self.members[index].leads() {
            self.busy += clock::now().since(begun);
        }
        done
    }

    /// Begins a request, without letting time pass.
    pub fn request(&mut self, request: Request) -> Ticket {
        self.request_with(|| request)
    }

    /// Sends a heartbeat. Decoding it counts as the leader's work.
    pub(crate) fn heartbeat<M: Message + Default>(
        &mut self,
        message: &M,
        request: fn(M) -> Request,
    ) -> Ticket {
        let bytes = message.encode_to_vec();
        self.meter.heartbeat_bytes += bytes.len();
        self.request_with(|| request(M::decode(bytes.as_slice()).expect("what was just encoded")))
    }

    fn request_with(&mut self, request: impl FnOnce() -> Request) -> Ticket {
        self.count += 1;
        let (ticket, request_id) = (Ticket(self.count), RequestId(id(self.count)));
        self.metered(self.leading(), |member, now| {
            let mut call = Call::new(request_id, now + DEADLINE, request());
            if matches!(call.request, Request::Propose(_)) {
                call.caller = Caller::Leader;
            }
            member.request(ticket, call, now);
        });
        ticket
    }

    /// The answer to a request, if it came with the last tick.
    pub(crate) fn answer(&mut self, ticket: Ticket) -> Option<Answer> {
        self.answers.remove(&ticket)
    }

    /// The next message of a watch stream.
    pub(crate) fn watch<M: Message>(&mut self, next: impl FnOnce(&State) -> Option<M>) -> Option<M> {
        let begun = clock::now();
        let message = next(&self.leader().state());
        self.meter.watch_bytes += message.as_ref().map_or(0, |message| message.encode_to_vec().len());
        self.meter.watch_time += clock::now().since(begun);
        message
    }

    /// Lets a step pass, and the managers talk until they have nothing more to say.
    pub(crate) fn tick(&mut self) {
        self.now = self.now + STEP;
        self.answers.clear();
        self.members.iter_mut().for_each(|member| member.tick(self.now));
        while (0..self.members.len()).map(|index| self.advance(index)).sum::<usize>() > 0 {}
        self.meter.busy += self.busy;
        self.meter.longest = self.meter.longest.max(std::mem::take(&mut self.busy));
    }

    /// Returns how many messages the manager has sent.
    fn advance(&mut self, index: usize) -> usize {
        let mut messages = Vec::new();
        self.metered(index, |member, now| member.advance(now, &mut |message| messages.push(message)))
            .expect("a good disk");
        self.answers.extend(self.members[index].take_answers());
        messages.iter().for_each(|message| self.deliver(index, message));
        messages.len()
    }

    fn deliver(&mut self, from: usize, message: &OutboundMessage) {
        let to = message
            .address()
            .parse::<usize>()
            .ok()
            .map(|number| number - 1)
            .filter(|index| *index < self.members.len());
        let is_older = |index: usize| self.older.contains(&(index as u64 + 1));
        let has_older = is_older(from) || to.is_some_and(is_older);
        match (message, to) {
            (OutboundMessage::Greeting { address, .. }, _) if has_older => {
                self.members[from].greeted(address, &Greeted::Older, self.now);
            }
            (OutboundMessage::Raft { envelope, .. }, Some(to)) if has_older => {
                let envelope =
                    v1::RaftEnvelope { process: Vec::new(), for_process: Vec::new(), ..envelope.clone() };
                self.members[to].on_message(&envelope, self.now);
            }
            (OutboundMessage::Greeting { address, greeting }, to) => {
                let greeted = to.map_or(Greeted::Silent, |to| {
                    Greeted::Answer(Box::new(self.members[to].greet(greeting, self.now)))
                });
                self.members[from].greeted(address, &greeted, self.now);
            }
            (OutboundMessage::Raft { envelope, .. }, Some(to)) => {
                self.metered(to, |member, now| member.on_message(envelope, now));
            }
            (OutboundMessage::Snapshot { envelope, .. }, Some(to)) => {
                self.metered(to, |member, now| member.on_message(envelope, now));
                self.meter.snapshot_bytes += envelope.message.len();
                self.members[from].snapshot_sent(envelope.to, true);
            }
            (_, None) => panic!("no manager is at `{}`", message.address()),
        }
    }
}
