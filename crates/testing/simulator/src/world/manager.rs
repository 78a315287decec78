//! The shipped cluster managers, on machines that fail like all others, and the calls that other processes make to
//! them.

use super::network::Machine;
use super::{Event, Process, World};
use crate::checker::turns_are_orderly;
use crate::clock::Clock;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cluster::backups::Backups;
use quoin_cluster::{RequestId, Segment, State, Volume};
use quoin_cluster_manager::member::{
    self, Answer, Greeted, Member, MemberConfig, OutboundMessage, Reply, Request, Ticket,
};
use quoin_disk::MemDir;
use quoin_types::random::Random;
use quoin_types::{ClusterId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of managers.
pub(crate) const MEMBERS: usize = 3;
/// A leader that is silent for 10 to 20 of these is replaced.
const TICK: Duration = Duration::from_millis(20);
/// How often storage nodes and gateways report.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(200);
/// How long a manager may take for a request.
const DEADLINE: Duration = Duration::from_secs(2);
/// How long a caller waits before it asks another manager.
const CALL_MAX: Nanos = 700 * MILLISECOND;
const TRY_AGAIN: Nanos = 50 * MILLISECOND;
/// How often a watcher receives news, while there may be any.
const WATCH_EVERY: Nanos = 20 * MILLISECOND;
/// Long enough for faults to meet a volume in the bin.
const KEEP_IN_BIN: Duration = Duration::from_secs(1);
/// How often most calls are tried.
const ATTEMPTS_MAX: u64 = 6;

/// A manager's process.
pub(crate) struct ManagerProcess {
    pub(crate) machine: Machine,
    pub(super) directory: MemDir,
    /// An earlier state of its directory, and the incarnation during which it was copied.
    pub(super) image: Option<(MemDir, u64)>,
    clock: Clock,
    pub(crate) member: Option<Member>,
    pub(crate) incarnation: u64,
    pub(crate) paused_until: Nanos,
    /// The revision of its state when watchers were last told to look.
    announced: u64,
}

/// A call in flight.
struct Call {
    caller: Process,
    incarnation: u64,
    request_id: RequestId,
    request: Request,
    member: usize,
    attempt: u64,
}

/// A process that watches a manager's state.
#[derive(Clone, Copy, Debug, Default)]
struct Watcher {
    member: usize,
    /// The manager's incarnation: the stream ends with its process.
    incarnation: u64,
    seen: Option<u64>,
    /// When the last message arrives. Later ones must not overtake it.
    arrival: Nanos,
    /// The incarnation of the watching process, while it has everything and waits for a change.
    idle: Option<u64>,
}

/// The managers, and the calls and watchers that they serve.
pub(crate) struct Managers {
    random: Random,
    seed: u64,
    pub(crate) members: Vec<ManagerProcess>,
    calls: BTreeMap<u64, Call>,
    next_call: u64,
    /// The former member id of a manager that lost its directory, until the others have taken it in again under a new
    /// one.
    pub(super) lost: Option<u64>,
    watchers: BTreeMap<Process, Watcher>,
    /// Until then, one manager is cut off from the others.
    pub(crate) apart_until: Nanos,
    /// The volumes in the latest state that any manager has had, and its revision.
    volumes: BTreeMap<VolumeId, Volume>,
    revision: u64,
    /// Whether that state has a policy.
    pub(super) has_policy: bool,
    /// Its cluster, and its jobs for movers.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) backups: Backups,
}

impl Managers {
    pub(super) fn new(first_machine: Machine, mut random: Random) -> Self {
        let members = (0..MEMBERS).map(|index| ManagerProcess {
            machine: first_machine + index,
            directory: MemDir::new(),
            image: None,
            clock: Clock::random(&mut random),
            member: None,
            incarnation: 0,
            paused_until: 0,
            announced: 0,
        });
        let members = members.collect();
        Self {
            seed: random.next(),
            random,
            members,
            calls: BTreeMap::new(),
            next_call: 0,
            lost: None,
            watchers: BTreeMap::new(),
            apart_until: 0,
            volumes: BTreeMap::new(),
            revision: 0,
            has_policy: false,
            cluster: None,
            backups: Backups::default(),
        }
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values()
    }

    pub(crate) fn volume(&self, id: VolumeId) -> Option<&Volume> {
        self.volumes.get(&id)
    }

    pub(crate) fn volume_named(&self, name: &str) -> Option<&Volume> {
        self.volumes().find(|volume| volume.name == name)
    }

    /// The segments of all volumes.
    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.volumes().flat_map(|volume| &volume.segments)
    }

    /// All managers have lost their directories. No member has the id 0, so they are complete once all have ids.
    pub(super) fn forget_all(&mut self) {
        (self.lost, self.revision) = (Some(0), 0);
        self.backups = Backups::default();
    }

    /// No heartbeat that a mover has sent so far will arrive any more.
    pub(super) fn drop_movers_calls(&mut self) {
        if self.calls.extract_if(.., |_, call| matches!(call.caller, Process::Mover(_))).count() > 0 {
            quoin_types::mark!("rebuild.drops_heartbeat_of_mover");
        }
    }

    /// The manager that a call goes to.
    pub(super) fn callee(&self, call: u64) -> Option<usize> {
        self.calls.get(&call).map(|call| call.member)
    }

    /// Whether a process waits for an answer.
    pub(super) fn is_called_by(&self, caller: Process) -> bool {
        self.calls.values().any(|call| call.caller == caller)
    }

    /// The manager with this member id, if there is one.
    pub(super) fn index_of(&self, id: u64) -> Option<usize> {
        let is_meant =
            |process: &ManagerProcess| process.member.as_ref().and_then(Member::member_id) == Some(id);
        self.members.iter().position(is_meant)
    }

    /// The manager at an address.
    pub(super) fn at(&self, address: &str) -> Option<usize> {
        let machine: Machine = address.parse().ok()?;
        self.members.iter().position(|process| process.machine == machine)
    }

    /// The manager that leads, or the first one if none does.
    pub(crate) fn leader(&self) -> usize {
        let leads = |process: &ManagerProcess| process.member.as_ref().is_some_and(Member::leads);
        self.members.iter().position(leads).unwrap_or_default()
    }

    /// Takes over a manager's state if it is the latest, and then returns the changed volumes as they were before.
    fn update_from(&mut self, index: usize) -> Option<BTreeMap<VolumeId, Volume>> {
        let state = self.members[index].member.as_ref().map(Member::state);
        let state = state.filter(|state| state.revision() > self.revision)?;
        state.check_invariants();
        self.revision = state.revision();
        self.has_policy = !state.policies().is_empty();
        self.cluster = state.cluster_id();
        if self.backups != *state.backups() {
            self.backups.clone_from(state.backups());
        }
        let before =
            self.volumes.extract_if(.., |id, known| state.volumes().get(id) != Some(known)).collect();
        for (id, volume) in state.volumes() {
            self.volumes.entry(*id).or_insert_with(|| volume.clone());
        }
        Some(before)
    }
}

/// What the managers send a process.
#[derive(Clone, Debug)]
pub(crate) enum Delivery {
    /// A call with its answer, or with none if the call was abandoned.
    Answer(Box<Request>, Option<Box<Answer>>),
    NodeView(Box<v1::ReplicaAssignments>),
    GatewayView(Box<v1::GatewayView>),
}

impl World {
    // Members.

    pub(super) fn start_manager(&mut self, index: usize, incarnation: u64) {
        let first = self.managers.members[0].machine;
        let process = &self.managers.members[index];
        let idle = process.incarnation == incarnation && process.member.is_none();
        if !idle || !self.machine_is_up(process.machine) {
            return;
        }
        let process = &mut self.managers.members[index];
        let config = MemberConfig {
            authorities: Vec::new(),
            id: index as u64 + 1,
            members: (0..MEMBERS).map(|member| (member as u64 + 1, (first + member).to_string())).collect(),
            join_only: false,
            host: Default::default(),
            seed: self.managers.seed ^ (index as u64) << 32 ^ incarnation,
            tick: TICK,
            heartbeat_interval: HEARTBEAT,
            replace_after: self.setup.replace_after,
            keep_in_bin: KEEP_IN_BIN,
            naming: Default::default(),
            cluster_name: None,
            wall_clock: super::policy::wall_clock,
            exposed_files: Vec::new,
            version: super::VERSION.into(),
        };
        let now = process.clock.at(self.now);
        match Member::open(config, &process.directory, now) {
            Ok(member) => process.member = Some(member),
            Err(error) => return self.fail(format!("manager {index} cannot open its log: {error}")),
        }
        self.queue.push(self.now, Event::ManagerTick { manager: index, incarnation });
    }

    pub(super) fn end_manager(&mut self, index: usize, power_lost: bool) {
        let seed = self.managers.random.next();
        let process = &mut self.managers.members[index];
        process.member = None;
        process.incarnation += 1;
        process.announced = 0;
        process.paused_until = 0;
        let directory = &process.directory;
        process.directory = if power_lost { directory.crash(seed) } else { directory.process_crash() };
    }

    pub(super) fn on_manager_tick(&mut self, index: usize, incarnation: u64) {
        let process = &mut self.managers.members[index];
        if process.incarnation != incarnation {
            return;
        }
        let now = process.clock.at(self.now);
        let wait = process.clock.virtual_time(TICK);
        let Some(member) = process.member.as_mut() else { return };
        member.tick(now);
        self.queue.push(self.now + wait, Event::ManagerTick { manager: index, incarnation });
        self.advance_manager(index);
    }

    fn advance_manager(&mut self, index: usize) {
        let process = &mut self.managers.members[index];
        let now = process.clock.at(self.now);
        let Some(member) = process.member.as_mut() else { return };
        let mut messages = Vec::new();
        let result = member.advance(now, &mut |message| messages.push(message));
        let answers = member.take_answers();
        let revision = member.state().revision();
        let has_news = std::mem::replace(&mut process.announced, revision) != revision;
        let incarnation = process.incarnation;
        for message in messages {
            let delay = self.network.call_delay();
            let event = Event::ManagerMessage { from: index, incarnation, message: Box::new(message) };
            self.queue.push(self.now + delay, event);
        }
        for (ticket, answer) in answers {
            let delay = self.network.call_delay();
            let answer = Box::new(answer);
            self.queue
                .push(self.now + delay, Event::CallAnswered { manager: index, ticket: ticket.0, answer });
        }
        if let Err(error) = result {
            return self.fail(format!("manager {index} failed: {error}"));
        }
        if has_news {
            self.wake_watchers();
        }
        if let Some(before) = self.managers.update_from(index) {
            self.follow_policy(&before);
            self.aim_at_decision(&before);
            self.fail_if(turns_are_orderly::fences_spare_others(self, &before));
            for volume in self.managers.volumes() {
                self.observer.volume_is(volume, self.now);
            }
            self.use_ready_volumes();
            if self.setup.has_sources {
                self.follow_sources();
            }
            if self.setup.has_backups() {
                self.follow_backups();
            }
        }
        self.check_readmission();
        self.watch_configurations();
    }

    pub(super) fn on_manager_message(&mut self, from: usize, incarnation: u64, message: OutboundMessage) {
        let Some(to) = self.managers.at(message.address()) else { return };
        let (here, there) = (self.managers.members[from].machine, self.managers.members[to].machine);
        let arrives = !self.network.is_blocked(here, there);
        let receiver = &mut self.managers.members[to];
        let now = receiver.clock.at(self.now);
        let member = receiver.member.as_mut().filter(|_| arrives);
        let arrived = member.is_some();
        let (envelope, is_snapshot) = match message {
            OutboundMessage::Greeting { address, greeting } => {
                let answer = member.map(|member| Box::new(member.greet(&greeting, now)));
                let greeted = answer.map_or(Greeted::Silent, Greeted::Answer);
                let event = Event::ManagerGreeted { manager: from, by: to, incarnation, address, greeted };
                let delay = self.network.call_delay();
                self.queue.push(self.now + delay, event);
                if arrived {
                    self.advance_manager(to);
                }
                return;
            }
            OutboundMessage::Raft { envelope, .. } => (envelope, false),
            OutboundMessage::Snapshot { envelope, .. } => (envelope, true),
        };
        if let Some(member) = member {
            member.on_message(&envelope, now);
        }
        self.trace.bytes(&envelope.message);
        if arrived {
            self.advance_manager(to);
        }
        let sender = &mut self.managers.members[from];
        if let Some(member) = sender.member.as_mut().filter(|_| sender.incarnation == incarnation) {
            if !arrived {
                member.unreachable(envelope.to);
            }
            if is_snapshot {
                member.snapshot_sent(envelope.to, arrived);
            }
        }
    }

    /// The outcome of a greeting arrives at the manager that sent it.
    pub(super) fn on_manager_greeted(
        &mut self,
        index: usize,
        by: usize,
        incarnation: u64,
        address: &str,
        greeted: Greeted,
    ) {
        let (here, there) = (self.managers.members[index].machine, self.managers.members[by].machine);
        let greeted = if self.network.is_blocked(there, here) { Greeted::Silent } else { greeted };
        let process = &mut self.managers.members[index];
        let now = process.clock.at(self.now);
        if let Some(member) = process.member.as_mut().filter(|_| process.incarnation == incarnation) {
            member.greeted(address, &greeted, now);
            self.advance_manager(index);
        }
    }

    // Calls.

    /// Sends a request to the managers.
    pub(super) fn call_manager(&mut self, caller: Process, mut request: Request) {
        self.before_call(&mut request);
        self.managers.next_call += 1;
        let number = self.managers.next_call;
        let call = Call {
            caller,
            incarnation: self.incarnation_of(caller),
            request_id: RequestId(self.managers.random.bytes_16()),
            request,
            member: self.managers.random.index(MEMBERS),
            attempt: 0,
        };
        self.managers.calls.insert(number, call);
        self.send_call(number, 0);
    }

    fn send_call(&mut self, number: u64, wait: Nanos) {
        let Some(call) = self.managers.calls.get_mut(&number) else { return };
        call.attempt += 1;
        let attempt = call.attempt;
        let delay = self.network.call_delay();
        self.queue.push(self.now + wait + delay, Event::CallArrives { call: number, attempt });
        self.queue.push(self.now + wait + CALL_MAX, Event::CallTimeout { call: number, attempt });
    }

    pub(super) fn on_call_arrives(&mut self, number: u64, attempt: u64) {
        let Some(call) = self.managers.calls.get(&number).filter(|call| call.attempt == attempt) else {
            return;
        };
        let (index, caller) = (call.member, call.caller);
        let (from, to) = (self.machine_of(caller), self.managers.members[index].machine);
        if self.network.is_blocked(from, to) {
            return;
        }
        let process = &mut self.managers.members[index];
        let now = process.clock.at(self.now);
        let Some(member) = process.member.as_mut() else { return };
        let (request_id, request) = (call.request_id, call.request.clone());
        let ticket = Ticket(number << 16 | attempt);
        member.request(ticket, member::Call::new(request_id, now + DEADLINE, request), now);
        self.advance_manager(index);
    }

    pub(super) fn on_call_answered(&mut self, index: usize, ticket: u64, answer: Box<Answer>) {
        let (number, attempt) = (ticket >> 16, ticket & 0xFFFF);
        let Some(call) = self.managers.calls.get(&number).filter(|call| call.attempt == attempt) else {
            return;
        };
        let (from, to) = (self.managers.members[index].machine, self.machine_of(call.caller));
        if self.network.is_blocked(from, to) {
            return;
        }
        if let Answer::TryAgain { leader } = *answer {
            let leader = leader.and_then(|leader| self.managers.index_of(leader));
            return self.try_again(number, leader.filter(|leader| *leader != index));
        }
        self.end_call(number, Some(answer));
    }

    pub(super) fn on_call_timeout(&mut self, number: u64, attempt: u64) {
        if self.managers.calls.get(&number).is_some_and(|call| call.attempt == attempt) {
            self.try_again(number, None);
        }
    }

    fn try_again(&mut self, number: u64, member: Option<usize>) {
        let another = self.managers.random.index(MEMBERS);
        let Some(call) = self.managers.calls.get_mut(&number) else { return };
        let attempts_max = match &call.request {
            Request::NodeHeartbeat(_) | Request::GatewayHeartbeat(_) | Request::MoverHeartbeat(_) => 1,
            Request::RegisterNode(_) | Request::ReportReplicas(_) => u64::MAX,
            // Without an open node, lost copies might have no place.
            Request::SetNodeMode(request) if request.mode() == v1::NodeMode::Open => u64::MAX,
            _ => ATTEMPTS_MAX,
        };
        call.member = member.unwrap_or(another);
        let (caller, incarnation) = (call.caller, call.incarnation);
        if call.attempt >= attempts_max && member.is_none() || self.incarnation_of(caller) != incarnation {
            return self.end_call(number, None);
        }
        self.send_call(number, TRY_AGAIN);
    }

    fn end_call(&mut self, number: u64, answer: Option<Box<Answer>>) {
        let Some(call) = self.managers.calls.remove(&number) else { return };
        let (caller, incarnation) = (call.caller, call.incarnation);
        let delivery = Delivery::Answer(Box::new(call.request), answer);
        self.queue.push(self.now, Event::FromManagers { caller, incarnation, delivery });
    }

    pub(super) fn on_delivery(&mut self, who: Process, incarnation: u64, mut delivery: Delivery) {
        if self.incarnation_of(who) != incarnation {
            return;
        }
        self.add_grants(&mut delivery);
        match (who, delivery) {
            (Process::Node(index), Delivery::Answer(request, answer)) => {
                self.node_is_answered(index, &request, answer);
            }
            (Process::Node(index), Delivery::NodeView(view)) => self.node_sees(index, &view),
            (Process::Gateway(index), Delivery::Answer(request, answer)) => {
                self.gateway_is_answered(index, &request, answer);
            }
            (Process::Gateway(index), Delivery::GatewayView(view)) => self.gateway_sees(index, &view),
            (Process::Mover(index), Delivery::Answer(request, answer)) => {
                self.mover_is_answered(index, &request, answer);
            }
            (_, Delivery::Answer(request, answer)) => {
                self.trace.line(self.now, || format!("the operator is answered: {answer:?}"));
                self.operator_is_answered(&request, answer);
            }
            _ => {}
        }
    }

    // Watches.

    /// Begins to watch the state of a random manager.
    pub(super) fn watch(&mut self, who: Process) {
        let member = self.managers.random.index(MEMBERS);
        self.managers.watchers.insert(who, Watcher { member, ..Watcher::default() });
        let incarnation = self.incarnation_of(who);
        self.queue.push(self.now, Event::Watch { who, incarnation });
    }

    /// Lets all idle watchers look for news soon.
    pub(crate) fn wake_watchers(&mut self) {
        for (who, watcher) in &mut self.managers.watchers {
            if let Some(incarnation) = watcher.idle.take() {
                let wait = self.managers.random.below(WATCH_EVERY);
                self.queue.push(self.now + wait, Event::Watch { who: *who, incarnation });
            }
        }
    }

    /// The views that a process is sent from now on do not arrive before this time.
    pub(super) fn hold_views(&mut self, who: Process, until: Nanos) {
        if let Some(watcher) = self.managers.watchers.get_mut(&who) {
            watcher.arrival = watcher.arrival.max(until);
        }
    }

    pub(super) fn on_watch(&mut self, who: Process, incarnation: u64) {
        if self.incarnation_of(who) != incarnation {
            return;
        }

        let Some(mut watcher) = self.managers.watchers.get(&who).copied() else { return };
        let process = &self.managers.members[watcher.member];
        let (here, there) = (process.machine, self.machine_of(who));
        let cut = self.network.is_blocked(here, there) || self.network.is_blocked(there, here);
        // While a manager is cut off, streams break, so that watchers switch between old and new states.
        let broken = self.managers.apart_until > self.now && self.managers.random.permille(100);
        let Some(member) =
            process.member.as_ref().filter(|_| !cut && !broken && process.paused_until <= self.now)
        else {
            watcher = Watcher { member: self.managers.random.index(MEMBERS), seen: None, ..watcher };
            self.managers.watchers.insert(who, watcher);
            return self.queue.push(self.now + WATCH_EVERY, Event::Watch { who, incarnation });
        };
        if watcher.incarnation != process.incarnation {
            watcher = Watcher { incarnation: process.incarnation, seen: None, ..watcher };
        }
        let news = self.news_for(who, member, watcher.seen);
        if self.managers.apart_until > self.now {
            self.queue.push(self.now + WATCH_EVERY, Event::Watch { who, incarnation });
        } else {
            watcher.idle = Some(incarnation);
        }
        self.managers.watchers.insert(who, watcher);
        let Some((revision, delivery)) = news else { return };
        let delay = self.network.call_delay();
        watcher.seen = Some(revision);
        watcher.arrival = watcher.arrival.max(self.now + delay);
        self.managers.watchers.insert(who, watcher);
        self.queue.push(watcher.arrival, Event::FromManagers { caller: who, incarnation, delivery });
    }

    fn news_for(&self, who: Process, member: &Member, seen: Option<u64>) -> Option<(u64, Delivery)> {
        match who {
            Process::Node(index) => {
                let identity = *self.nodes[index].node.as_ref()?.identity();
                let revision = member.state().node_revision(identity.node);
                (seen != Some(revision)).then(|| {
                    (revision, Delivery::NodeView(Box::new(member.node_view(identity.node, identity.disk))))
                })
            }
            Process::Gateway(index) => {
                let name = &self.gateways[index].name;
                let revision = member.state().gateway_revision(name);
                (seen != Some(revision))
                    .then(|| (revision, Delivery::GatewayView(Box::new(member.gateway_view(name)))))
            }
            _ => None,
        }
    }

    /// The leader's state.
    pub(super) fn state(&self) -> Option<impl std::ops::Deref<Target = State> + '_> {
        self.managers.members[self.managers.leader()].member.as_ref().map(Member::state)
    }
}

/// The reply that an answer contains, if any.
pub(super) fn reply(answer: Option<Box<Answer>>) -> Option<Reply> {
    match answer.map(|answer| *answer) {
        Some(Answer::Reply(reply)) => Some(reply),
        _ => None,
    }
}

/// Whether the managers refused a request.
pub(super) fn is_refused(answer: Option<&Answer>) -> bool {
    matches!(answer, Some(Answer::Refused(_)))
}
