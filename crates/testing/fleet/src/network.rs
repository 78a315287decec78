//! The shipped managers on machines with a common clock, and the network between them. It starts out perfect; a test can
//! make it delay, lose and garble messages. The disks belong to the caller.

use crate::STEP;
use prost::Message as _;
use quoin_api::v1;
use quoin_cluster::RequestId;
use quoin_cluster_manager::member::{
    Answer, Call, Caller, Greeted, Member, MemberConfig, OutboundMessage, Request, Ticket,
};
use quoin_disk::Dir;
use quoin_os::clock;
use quoin_types::Moment;
use quoin_types::random::Random;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long a manager may take for a request.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(5);

thread_local! {
    /// The wall clock of the manager that is being called, which reads it through a plain function.
    static WALL_CLOCK: Cell<u64> = const { Cell::new(0) };
}

/// The address of the machine with this number.
pub fn address(machine: u64) -> String {
    format!("manager-{machine}:1")
}

/// The numbers and addresses of this many managers, each on the machine with its number.
pub fn peers(count: u64) -> BTreeMap<u64, String> {
    (1..=count).map(|number| (number, address(number))).collect()
}

fn machine_at(address: &str) -> u64 {
    let number = address.trim_start_matches("manager-").trim_end_matches(":1").parse();
    number.unwrap_or_else(|_| panic!("no machine has the address `{address}`"))
}

/// What the network does to messages. Odds are one in this many, and 0 for never.
#[derive(Clone, Copy, Default, Debug)]
pub struct Faults {
    /// Each message is delayed by less than this, but stays behind earlier ones.
    pub delay_ms: u64,
    /// The odds that a message is lost.
    pub loss: u64,
    /// The odds that numbers in a Raft message are changed.
    pub garble: u64,
}

/// Something on its way from one machine to another.
enum Parcel {
    Message(OutboundMessage),
    /// The result of a greeting to this address.
    Greeted(String, Greeted),
}

/// Managers and the messages between them.
pub struct Network {
    /// The virtual time.
    pub now: Moment,
    /// By how many milliseconds each machine's wall clock is ahead of that. Without an entry, it always says 0.
    pub wall_clocks: BTreeMap<u64, u64>,
    /// Where each manager says that it runs, from its next start on.
    pub hosts: BTreeMap<u64, quoin_cluster::Host>,
    /// The CAs that managers have from their next start.
    pub authorities: Vec<v1::Authority>,
    /// Who makes the requests.
    pub caller: Caller,
    /// The managers that run, by machine. Removing one kills its process.
    pub members: BTreeMap<u64, Member>,
    /// The answers that nobody has taken yet.
    pub answers: BTreeMap<Ticket, Answer>,
    /// What happens to messages.
    pub faults: Faults,
    /// Until when two machines, the lower number first, cannot reach each other.
    pub cut_until: BTreeMap<(u64, u64), Moment>,
    /// The machines that nothing reaches or leaves, not even an error.
    pub(crate) silent: BTreeSet<u64>,
    /// The versions that managers name from their next start on, if not this one.
    pub versions: BTreeMap<u64, &'static str>,
    /// The source of all chance.
    pub random: Random,
    /// A hash of all Raft messages that have arrived.
    pub trace: u64,
    /// How many were garbled.
    pub garbled: u64,
    /// The real time for which leaders have worked.
    pub(crate) busy: Duration,
    pub(crate) snapshot_bytes: usize,
    links: BTreeMap<(u64, u64), VecDeque<(Moment, Parcel)>>,
    last_ticket: u64,
}

impl Network {
    /// A network without managers.
    pub fn new(seed: u64) -> Self {
        Self {
            now: Moment::ZERO,
            wall_clocks: BTreeMap::new(),
            authorities: Vec::new(),
            caller: Caller::Anonymous,
            members: BTreeMap::new(),
            answers: BTreeMap::new(),
            faults: Faults::default(),
            cut_until: BTreeMap::new(),
            silent: BTreeSet::new(),
            versions: BTreeMap::new(),
            random: Random::new(seed),
            hosts: BTreeMap::new(),
            trace: 0,
            garbled: 0,
            busy: Duration::ZERO,
            snapshot_bytes: 0,
            links: BTreeMap::new(),
            last_ticket: 0,
        }
    }

    /// The default settings for one start of a manager.
    pub fn config(&mut self, number: u64, peers: BTreeMap<u64, String>) -> MemberConfig {
        MemberConfig {
            authorities: self.authorities.clone(),
            id: number,
            members: peers,
            join_only: false,
            host: self.hosts.get(&number).cloned().unwrap_or_default(),
            seed: self.random.next(),
            tick: STEP,
            heartbeat_interval: Duration::from_secs(1),
            replace_after: Duration::from_secs(600),
            keep_in_bin: Duration::from_secs(86_400),
            naming: Default::default(),
            cluster_name: None,
            wall_clock: || WALL_CLOCK.get(),
            exposed_files: Vec::new,
            version: self.versions.get(&number).copied().unwrap_or(crate::VERSION).to_owned(),
        }
    }

    /// Starts a manager on a machine, in place of the one that runs there.
    pub fn start(&mut self, machine: u64, config: MemberConfig, directory: &dyn Dir) {
        self.members.remove(&machine);
        self.members.insert(machine, Member::open(config, directory, self.now).expect("a good directory"));
    }

    /// Removes a machine for good, with all messages from it that have not arrived.
    pub fn lose(&mut self, machine: u64) {
        self.members.remove(&machine);
        self.links.retain(|(from, _), _| *from != machine);
    }

    /// The machine of the manager that leads in the newest term.
    pub fn leader(&self) -> Option<u64> {
        let leaders =
            self.members.iter().filter(|(machine, member)| member.leads() && !self.silent.contains(machine));
        leaders.max_by_key(|(_, member)| member.term()).map(|(machine, _)| *machine)
    }

    /// The machine that gets requests: the leader's, or the first in reach while there is none.
    pub(crate) fn contact(&self) -> u64 {
        let first = || self.members.keys().copied().find(|machine| !self.silent.contains(machine));
        self.leader().or_else(first).expect("a running manager")
    }

    /// A new request id.
    pub fn request_id(&mut self) -> RequestId {
        RequestId(self.random.bytes_16())
    }

    /// Hands a request to a manager, which works on it when it next advances. `None` if it does not run.
    pub fn request(&mut self, machine: u64, request_id: RequestId, request: Request) -> Option<Ticket> {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        let mut call = Call::new(request_id, self.now + ANSWER_WITHIN, request);
        call.caller =
            if matches!(call.request, Request::Propose(_)) { Caller::Leader } else { self.caller.clone() };
        self.with_member(machine, |member, now| member.request(ticket, call, now)).map(|()| ticket)
    }

    /// Lets one tick pass for all managers, and then lets them talk until they have nothing more to say.
    pub fn tick(&mut self) {
        self.now = self.now + STEP;
        self.members.values_mut().for_each(|member| member.tick(self.now));
        self.deliver_all();
    }

    /// Advances all managers and delivers their messages, until none is due.
    pub fn deliver_all(&mut self) {
        loop {
            Vec::from_iter(self.members.keys().copied())
                .into_iter()
                .for_each(|machine| self.advance(machine));
            if std::iter::from_fn(|| self.deliver_next()).count() == 0 {
                return;
            }
        }
    }

    /// Lets a manager do what follows from its input, if it runs.
    pub fn advance(&mut self, machine: u64) {
        let mut sent = Vec::new();
        let answers = self.with_member(machine, |member, now| {
            member.advance(now, &mut |message| sent.push(message)).expect("a good disk");
            member.take_answers()
        });
        self.answers.extend(answers.into_iter().flatten());
        sent.into_iter().for_each(|message| self.send(machine, message));
    }

    /// Puts a message on its way.
    pub fn send(&mut self, from: u64, message: OutboundMessage) {
        self.enqueue(from, machine_at(message.address()), Parcel::Message(message));
    }

    /// Delivers or loses one message that is due, and returns the machine that it was for.
    pub fn deliver_next(&mut self) -> Option<u64> {
        let mut links = self.links.iter_mut();
        let (&(from, to), link) =
            links.find(|(_, link)| link.front().is_some_and(|(at, _)| *at <= self.now))?;
        let (_, parcel) = link.pop_front()?;
        let is_cut = self.cut_until.get(&(from.min(to), from.max(to))).is_some_and(|until| *until > self.now);
        let is_silent = self.silent.contains(&from) || self.silent.contains(&to);
        let arrives =
            !is_cut && !is_silent && !self.random.one_in(self.faults.loss) && self.members.contains_key(&to);
        match parcel {
            Parcel::Greeted(address, greeted) => {
                let greeted = if arrives { greeted } else { Greeted::Silent };
                self.with_member(to, |member, now| member.greeted(&address, &greeted, now));
            }
            Parcel::Message(OutboundMessage::Greeting { address, greeting }) => {
                let greeted = match self.members.get_mut(&to).filter(|_| arrives) {
                    None => Greeted::Silent,
                    Some(member) => Greeted::Answer(Box::new(member.greet(&greeting, self.now))),
                };
                self.enqueue(to, from, Parcel::Greeted(address, greeted));
            }
            Parcel::Message(OutboundMessage::Raft { envelope, .. }) => {
                if arrives {
                    self.receive(to, envelope);
                } else if !is_silent {
                    self.with_member(from, |member, _| member.unreachable(envelope.to));
                }
            }
            Parcel::Message(OutboundMessage::Snapshot { envelope, .. }) => {
                let receiver = envelope.to;
                if arrives {
                    self.snapshot_bytes += envelope.message.len();
                    self.receive(to, envelope);
                }
                self.with_member(from, |member, _| member.snapshot_sent(receiver, arrives));
            }
        }
        Some(to)
    }

    fn enqueue(&mut self, from: u64, to: u64, parcel: Parcel) {
        let delay = Duration::from_millis(self.random.below(self.faults.delay_ms.max(1)));
        self.links.entry((from, to)).or_default().push_back((self.now + delay, parcel));
    }

    fn receive(&mut self, machine: u64, mut envelope: v1::RaftEnvelope) {
        if self.random.one_in(self.faults.garble) {
            self.garbled += 1;
            garble(&mut envelope.message, &mut self.random);
        }
        let mix = |trace: u64, byte: &u8| trace.rotate_left(5).wrapping_mul(31) ^ u64::from(*byte);
        self.trace = envelope.message.iter().fold(self.trace ^ machine, mix);
        self.with_member(machine, |member, now| member.on_message(&envelope, now));
    }

    /// Calls a manager if it runs, and measures the time if it leads.
    fn with_member<T>(&mut self, machine: u64, call: impl FnOnce(&mut Member, Moment) -> T) -> Option<T> {
        WALL_CLOCK
            .set(self.wall_clocks.get(&machine).map_or(0, |ahead| ahead + self.now.as_nanos() / 1_000_000));
        let (member, begun) = (self.members.get_mut(&machine)?, clock::now());
        let result = call(member, self.now);
        if member.leads() {
            self.busy += clock::now().since(begun);
        }
        Some(result)
    }
}

/// Changes one or two numbers of a message.
fn garble(bytes: &mut Vec<u8>, random: &mut Random) {
    let Ok(mut message) = raft::eraftpb::Message::decode(bytes.as_slice()) else { return };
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
            8 => message.msg_type = random.below(20) as i32,
            9 => message.request_snapshot = change(message.request_snapshot),
            10 => message.entries.truncate(near as usize),
            _ => message.entries.iter_mut().for_each(|entry| entry.term = change(entry.term)),
        }
    }
    *bytes = message.encode_to_vec();
}
