//! Managers in one thread, on disks in memory, with a network that loses and delays messages, and a simulated clock.

use prost::Message as _;
use quoin_cluster::{Command, Outcome, RequestId, commands::RegisterNode};
use quoin_cluster_manager::member::{
    Answer, Call, Caller, Greeted, Member, MemberConfig, OutboundMessage, Reply, Request, Ticket,
};
use quoin_disk::MemDir;
use quoin_types::random::Random;
use quoin_types::{ClusterId, DiskId, Moment};
use raft::eraftpb::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);
const STEP: Duration = Duration::from_millis(5);
/// How long a client waits for an answer before it asks another manager.
const PATIENCE: Duration = Duration::from_millis(700);

/// The odds of faults: each is one in this many, 0 for never.
#[derive(Clone, Copy, Default)]
pub(crate) struct Weather {
    /// A message is lost.
    pub loss: u64,
    /// A manager crashes in a step.
    pub crash: u64,
    /// Two managers are cut off from each other in a step.
    pub cut: u64,
}

pub(crate) const STORM: Weather = Weather { loss: 20, crash: 400, cut: 300 };

struct Host {
    directory: MemDir,
    member: Option<Member>,
    /// Its number, and the managers in its configuration.
    number: u64,
    peers: BTreeMap<u64, String>,
    starts: u64,
    /// When it starts again.
    back_at: Moment,
}

/// Something on its way from one manager to another.
#[derive(Debug)]
enum Parcel {
    Message(OutboundMessage),
    /// The result of a greeting to this address.
    Greeted(String, Greeted),
}

pub(crate) fn address(id: u64) -> String {
    format!("manager-{id}:1")
}

/// The configuration for this many managers.
pub(crate) fn peers(count: u64) -> BTreeMap<u64, String> {
    (1..=count).map(|id| (id, address(id))).collect()
}

/// A client's request, which is repeated until it is answered.
struct Operation {
    request: RequestId,
    command: Command,
    asked_at: Moment,
    outcome: Option<Outcome>,
}

enum Asking {
    Operation(usize),
    /// With the nodes that must be found.
    Read(BTreeSet<String>),
    Other,
}

pub(crate) struct World {
    seed: u64,
    pub now: Moment,
    random: Random,
    weather: Weather,
    hosts: BTreeMap<u64, Host>,
    links: BTreeMap<(u64, u64), VecDeque<(Moment, Parcel)>>,
    cut_until: BTreeMap<(u64, u64), Moment>,
    operations: Vec<Operation>,
    asking: BTreeMap<(u64, Ticket), Asking>,
    last_ticket: u64,
    pub answers: BTreeMap<Ticket, Answer>,
    /// The nodes whose registrations were answered.
    known: BTreeSet<String>,
    pub reads: u64,
    pub crashes: u64,
    pub terms: BTreeSet<u64>,
    pub trace: u64,
    /// One in this many raft messages is changed on its way, and how many were.
    garble: u64,
    pub garbled: u64,
}

impl World {
    pub(crate) fn new(members: u64, seed: u64) -> Self {
        let mut world = Self {
            seed,
            now: Moment::ZERO + SECOND,
            random: Random::new(seed),
            weather: Weather::default(),
            hosts: BTreeMap::new(),
            links: BTreeMap::new(),
            cut_until: BTreeMap::new(),
            operations: Vec::new(),
            asking: BTreeMap::new(),
            last_ticket: 0,
            answers: BTreeMap::new(),
            known: BTreeSet::new(),
            reads: 0,
            crashes: 0,
            terms: BTreeSet::new(),
            trace: 0,
            garble: 0,
            garbled: 0,
        };
        (1..=members).for_each(|id| world.add_host(id, peers(members)));
        world
    }

    /// Adds a machine with an empty disk, and starts a manager on it.
    pub(crate) fn add_host(&mut self, id: u64, peers: BTreeMap<u64, String>) {
        self.add_host_with(id, peers, MemDir::new());
    }

    /// Adds a machine with an existing disk.
    pub(crate) fn add_host_with(&mut self, id: u64, peers: BTreeMap<u64, String>, directory: MemDir) {
        self.add_host_at(id, id, peers, directory);
    }

    /// Adds a machine whose manager has another number than its address.
    pub(crate) fn add_host_at(
        &mut self,
        id: u64,
        number: u64,
        peers: BTreeMap<u64, String>,
        directory: MemDir,
    ) {
        let (back_at, starts) = (self.now, self.random.next() >> 40);
        self.hosts.insert(id, Host { directory, member: None, number, peers, starts, back_at });
        self.start(id);
    }

    /// Replaces a machine's disk with an empty one. Messages from it that have not arrived are lost, too. It starts
    /// again at once, with the same configuration.
    pub(crate) fn empty_host(&mut self, id: u64) {
        let peers = self.hosts[&id].peers.clone();
        self.lose_host(id);
        self.add_host(id, peers);
    }

    /// A copy of a manager's disk as it is now.
    pub(crate) fn copy_of(&self, id: u64) -> MemDir {
        self.hosts[&id].directory.process_crash()
    }

    /// Ends a manager until it is started again.
    pub(crate) fn stop(&mut self, id: u64) {
        self.crash(id);
        self.hosts.get_mut(&id).unwrap().back_at = self.now + SECOND * 1_000_000;
    }

    /// Starts a manager that is not running.
    pub(crate) fn start_again(&mut self, id: u64) {
        if self.member(id).is_none() {
            self.start(id);
        }
    }

    /// Removes a machine for good, with all messages from it that have not arrived.
    pub(crate) fn lose_host(&mut self, id: u64) {
        self.hosts.remove(&id);
        self.links.retain(|(from, _), _| *from != id);
    }

    pub(crate) fn set_weather(&mut self, weather: Weather) {
        self.weather = weather;
    }

    /// Ends all faults, and starts the managers that are down.
    pub(crate) fn heal(&mut self) {
        self.weather = Weather::default();
        self.cut_until.clear();
        let down: Vec<u64> =
            self.hosts.iter().filter(|(_, host)| host.member.is_none()).map(|(id, _)| *id).collect();
        down.into_iter().for_each(|id| self.start(id));
    }

    fn start(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.starts += 1;
        let config = MemberConfig {
            id: host.number,
            members: host.peers.clone(),
            seed: self.seed ^ (id << 32 | host.starts),
            tick: TICK,
            heartbeat_interval: Duration::from_millis(500),
            replace_after: Duration::from_secs(600),
            naming: Default::default(),
            wall_clock: || 0,
            version: String::new(),
        };
        host.member = Some(Member::open(config, &host.directory, self.now).unwrap());
    }

    /// Crashes the process or cuts the power. It starts again some time later.
    pub(crate) fn crash(&mut self, id: u64) {
        let (power, seed, pause) = (self.random.one_in(2), self.random.next(), self.random.below(4000));
        let back_at = self.now + MILLISECOND * u32::try_from(pause).unwrap();
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.directory = if power { host.directory.crash(seed) } else { host.directory.process_crash() };
        host.member = None;
        host.back_at = back_at;
        self.asking.retain(|(at, _), _| *at != id);
        self.crashes += 1;
    }

    pub(crate) fn member(&self, id: u64) -> Option<&Member> {
        self.hosts.get(&id)?.member.as_ref()
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |host: &&Host| host.member.as_ref().is_some_and(Member::leads);
        let leaders = self.hosts.values().filter(leads);
        let newest = leaders.max_by_key(|host| host.member.as_ref().map(Member::term));
        let leader = newest?.member.as_ref()?.member_id();
        self.hosts
            .iter()
            .find(|(_, host)| host.member.as_ref().is_some_and(|m| m.member_id() == leader))
            .map(|(id, _)| *id)
    }

    /// Asks a manager.
    pub(crate) fn ask(&mut self, id: u64, request: Request) -> Option<Ticket> {
        let request_id = RequestId(u128::from(self.random.next()).to_le_bytes());
        self.ask_as(id, request_id, request, Asking::Other)
    }

    fn ask_as(&mut self, id: u64, request_id: RequestId, request: Request, asking: Asking) -> Option<Ticket> {
        let member = self.hosts.get_mut(&id)?.member.as_mut()?;
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.asking.insert((id, ticket), asking);
        member.request(
            ticket,
            Call { request_id, caller: Caller::Leader, deadline: self.now + SECOND * 4, request },
            self.now,
        );
        self.advance(id);
        Some(ticket)
    }

    /// Asks the leader, whoever that is, until the answer is not to try again.
    pub(crate) fn ask_leader(&mut self, request: &Request) -> Answer {
        let answer = self.ask_leader_for(request, SECOND * 120);
        answer.unwrap_or_else(|| panic!("no leader answers {request:?}"))
    }

    /// Like [`World::ask_leader`], but only for this long.
    pub(crate) fn ask_leader_for(&mut self, request: &Request, time: Duration) -> Option<Answer> {
        let end = self.now + time;
        while self.now < end {
            let leader = self.leader();
            if let Some(ticket) = leader.and_then(|leader| self.ask(leader, request.clone())) {
                self.run_until(SECOND * 5, |world| world.answers.contains_key(&ticket));
                match self.answers.remove(&ticket) {
                    Some(Answer::TryAgain { .. }) | None => {}
                    Some(answer) => return Some(answer),
                }
            }
            self.step();
        }
        None
    }

    /// Lets clients register one more node. Does nothing while all managers are down.
    pub(crate) fn operate(&mut self) {
        let number = self.operations.len() as u64 + 1;
        let request = RequestId((u128::from(self.random.next()) << 64 | u128::from(number)).to_le_bytes());
        let Some(cluster_id) = self.cluster_id() else { return };
        let command = Command::RegisterNode(RegisterNode {
            cluster_id,
            name: format!("node-{number}"),
            disk: DiskId(u128::from(number).to_le_bytes()),
            start_count: 1,
            ..RegisterNode::default()
        });
        self.operations.push(Operation { request, command, asked_at: Moment::ZERO, outcome: None });
    }

    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.hosts.values().find_map(|host| host.member.as_ref()?.state().cluster_id())
    }

    pub(crate) fn run(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    pub(crate) fn run_until(&mut self, time: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + time;
        while self.now < end {
            if done(self) {
                return true;
            }
            self.step();
        }
        done(self)
    }

    /// Repeats requests that have waited long, and sometimes others.
    fn ask_clients(&mut self) {
        let mut indices: Vec<usize> =
            (0..self.operations.len()).filter(|index| self.operations[*index].outcome.is_none()).collect();
        if !self.operations.is_empty() && self.random.one_in(50) {
            indices.push(usize::try_from(self.random.below(self.operations.len() as u64)).unwrap());
        }
        for index in indices {
            let operation = &self.operations[index];
            let late = self.now.since(operation.asked_at) > PATIENCE;
            if late || self.random.one_in(200) {
                let (request_id, command) = (operation.request, operation.command.clone());
                self.operations[index].asked_at = self.now;
                let id = self.some_host();
                self.ask_as(id, request_id, Request::Propose(command), Asking::Operation(index));
            }
        }
        if self.random.one_in(20) {
            let (id, known) = (self.some_host(), self.known.clone());
            let request_id = RequestId::default();
            self.ask_as(id, request_id, Request::GetQuotas(Default::default()), Asking::Read(known));
        }
    }

    pub(crate) fn some_host(&mut self) -> u64 {
        let nth = self.random.below(self.hosts.len() as u64);
        *self.hosts.keys().nth(usize::try_from(nth).unwrap()).unwrap()
    }

    /// Lets [`STEP`] pass.
    pub(crate) fn step(&mut self) {
        self.now = self.now + STEP;
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        if self.random.one_in(self.weather.crash) {
            let id = self.some_host();
            if self.member(id).is_some() {
                self.crash(id);
            }
        }
        if self.random.one_in(self.weather.cut) {
            let pair = (self.some_host(), self.some_host());
            let until = self.now + MILLISECOND * u32::try_from(self.random.below(5000)).unwrap();
            self.cut_until.insert((pair.0.min(pair.1), pair.0.max(pair.1)), until);
        }
        for &id in &ids {
            let host = &self.hosts[&id];
            if host.member.is_none() && host.back_at <= self.now {
                self.start(id);
            }
            let offset = MILLISECOND * 15 * u32::try_from(id).unwrap();
            if (self.now + offset).as_nanos().is_multiple_of(TICK.as_nanos() as u64)
                && let Some(member) = self.hosts.get_mut(&id).and_then(|host| host.member.as_mut())
            {
                member.tick(self.now);
                self.advance(id);
            }
        }
        self.deliver();
        self.ask_clients();
    }

    fn deliver(&mut self) {
        let pairs: Vec<(u64, u64)> = self.links.keys().copied().collect();
        for (from, to) in pairs {
            let cut =
                self.cut_until.get(&(from.min(to), from.max(to))).is_some_and(|until| *until > self.now);
            while let Some(queue) = self.links.get_mut(&(from, to))
                && queue.front().is_some_and(|(at, _)| *at <= self.now)
            {
                let Some((_, message)) = queue.pop_front() else { break };
                let lost = cut || self.random.one_in(self.weather.loss);
                self.arrive(from, to, message, lost);
            }
        }
    }

    fn arrive(&mut self, from: u64, to: u64, parcel: Parcel, lost: bool) {
        let now = self.now;
        let receiver = self.hosts.get_mut(&to).and_then(|host| host.member.as_mut()).filter(|_| !lost);
        let arrived = receiver.is_some();
        let is_snapshot = matches!(parcel, Parcel::Message(OutboundMessage::Snapshot { .. }));
        match parcel {
            Parcel::Greeted(address, greeted) => {
                let greeted = if lost { Greeted::Silent } else { greeted };
                if let Some(member) = self.hosts.get_mut(&to).and_then(|host| host.member.as_mut()) {
                    member.greeted(&address, &greeted, now);
                    self.advance(to);
                }
            }
            Parcel::Message(OutboundMessage::Greeting { address, greeting }) => {
                let answer = receiver.map(|member| Box::new(member.greet(&greeting, now)));
                self.send(
                    to,
                    from,
                    Parcel::Greeted(address, answer.map_or(Greeted::Silent, Greeted::Answer)),
                );
                if arrived {
                    self.advance(to);
                }
            }
            Parcel::Message(
                OutboundMessage::Raft { mut envelope, .. } | OutboundMessage::Snapshot { mut envelope, .. },
            ) => {
                if self.random.one_in(self.garble) {
                    self.garbled += 1;
                    garble(&mut envelope.message, &mut self.random);
                }
                if let Some(member) = receiver {
                    member.on_message(&envelope, now);
                    self.trace = mix(self.trace, from << 32 | to, &envelope.message);
                    self.advance(to);
                }
                if let Some(sender) = self.hosts.get_mut(&from).and_then(|host| host.member.as_mut()) {
                    if is_snapshot {
                        sender.snapshot_sent(envelope.to, arrived);
                    } else if !arrived {
                        sender.unreachable(envelope.to);
                    }
                }
            }
        }
    }

    fn send(&mut self, from: u64, to: u64, parcel: Parcel) {
        let delay = MILLISECOND * u32::try_from(self.random.below(40)).unwrap();
        self.links.entry((from, to)).or_default().push_back((self.now + delay, parcel));
    }

    /// The machine with this address, which may not exist.
    fn host_at(address: &str) -> u64 {
        let name = address.trim_start_matches("manager-").trim_end_matches(":1");
        name.parse().unwrap()
    }

    fn advance(&mut self, id: u64) {
        let now = self.now;
        let member = self.hosts.get_mut(&id).and_then(|host| host.member.as_mut()).unwrap();
        let mut sent = Vec::new();
        member.advance(now, &mut |message| sent.push(message)).unwrap();
        let answers = member.take_answers();
        if member.leads() {
            self.terms.insert(member.term());
        }
        for message in sent {
            self.send(id, Self::host_at(message.address()), Parcel::Message(message));
        }
        for (ticket, answer) in answers {
            self.hear(id, ticket, answer);
        }
    }

    /// Checks an answer: a repeated request gets the same one, and everything read later includes it.
    fn hear(&mut self, id: u64, ticket: Ticket, answer: Answer) {
        let asking = self.asking.remove(&(id, ticket)).unwrap_or(Asking::Other);
        match (asking, answer) {
            (Asking::Operation(index), Answer::Reply(Reply::Propose(outcome))) => {
                let operation = &mut self.operations[index];
                let first = *operation.outcome.get_or_insert(outcome);
                assert_eq!(first, outcome, "carried out twice");
                let Command::RegisterNode(node) = &operation.command else { unreachable!() };
                self.known.insert(node.name.clone());
            }
            (Asking::Read(expected), Answer::Reply(Reply::GetQuotas(_))) => {
                self.reads += 1;
                let missing = self.missing(id, &expected);
                assert!(missing.is_empty(), "at {:?}, member {id} has lost {missing:?}", self.now);
            }
            (Asking::Operation(_) | Asking::Read(_), Answer::TryAgain { .. }) => {}
            (Asking::Operation(_) | Asking::Read(_), answer) => panic!("{answer:?}"),
            (Asking::Other, answer) => drop(self.answers.insert(ticket, answer)),
        }
    }

    fn missing(&self, id: u64, expected: &BTreeSet<String>) -> Vec<String> {
        let state = self.member(id).unwrap().state();
        let there: BTreeSet<&str> = state.nodes().values().map(|node| node.name.as_str()).collect();
        expected.iter().filter(|name| !there.contains(name.as_str())).cloned().collect()
    }

    /// From now on, changes one in this many raft messages.
    pub(crate) fn garble_one_in(&mut self, odds: u64) {
        self.garble = odds;
    }

    /// A random number.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    /// What the managers know about each other, for tests that fail.
    pub(crate) fn describe(&self) -> String {
        let of = |(id, host): (&u64, &Host)| {
            let Some(member) = &host.member else { return format!("{id}: does not run") };
            let managers = member.state().managers().clone();
            format!(
                "{id}: applied {}, member {:?}, term {}, leader {:?}, settled {}, knows {managers:?}",
                member.applied_index(),
                member.member_id(),
                member.term(),
                member.leader(),
                member.has_confirmed_members()
            )
        };
        let open = self.operations.iter().filter(|operation| operation.outcome.is_none()).count();
        let hosts = self.hosts.iter().map(of).collect::<Vec<_>>().join("\n");
        format!("{open} requests are not answered\n{hosts}")
    }

    pub(crate) fn asked(&self) -> usize {
        self.operations.len()
    }

    pub(crate) fn answered(&self) -> usize {
        self.known.len()
    }

    /// Whether every request is answered, and all managers have the same state, with all of them in it.
    pub(crate) fn has_converged(&self) -> bool {
        if self.operations.iter().any(|operation| operation.outcome.is_none()) {
            return false;
        }
        let states: Option<Vec<Vec<u8>>> =
            self.hosts.values().map(|host| Some(host.member.as_ref()?.state().encode())).collect();
        let complete = || self.hosts.keys().all(|id| self.missing(*id, &self.known).is_empty());
        states.is_some_and(|states| states.windows(2).all(|pair| pair[0] == pair[1])) && complete()
    }
}

/// Changes one or two numbers of a message.
fn garble(bytes: &mut Vec<u8>, random: &mut Random) {
    let Ok(mut message) = Message::decode(bytes.as_slice()) else { return };
    for _ in 0..=random.below(2) {
        let (near, far) = (random.below(7), random.next() >> random.below(64));
        let change =
            |number: u64| if far.is_multiple_of(3) { far } else { (number + near).saturating_sub(3) };
        match random.below(12) {
            0 => message.term = change(message.term),
            1 => message.log_term = change(message.log_term),
            2 => message.index = change(message.index),
            3 | 4 => message.commit = change(message.commit),
            5 => message.commit_term = change(message.commit_term),
            6 => message.reject_hint = change(message.reject_hint),
            7 => message.reject = !message.reject,
            8 => message.msg_type = i32::try_from(random.below(20)).unwrap(),
            9 => message.request_snapshot = change(message.request_snapshot),
            10 => message.entries.truncate(usize::try_from(near).unwrap()),
            _ => message.entries.iter_mut().for_each(|entry| entry.term = change(entry.term)),
        }
    }
    *bytes = message.encode_to_vec();
}

fn mix(trace: u64, number: u64, bytes: &[u8]) -> u64 {
    let words = bytes.chunks(8).map(|chunk| chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
    std::iter::once(number).chain(words).fold(trace, |trace, word| Random::new(trace ^ word).next())
}
