//! The simulated world: machines with their processes, the network between them, clients, and virtual time.

mod advice;
mod allocated;
mod backups;
mod bandwidth;
mod bucket;
mod cdbs;
mod client;
mod defects;
mod episodes;
mod frames;
mod full;
mod gateway;
mod grants;
mod groups;
mod interruptions;
mod iscsi_client;
mod keys;
mod leave;
mod losses;
mod lost;
mod manager;
mod members;
mod mover;
mod nbd_client;
mod network;
mod node;
mod operator;
mod plan;
mod planner;
mod policy;
mod power;
mod promises;
mod rebuilt;
mod restores;
mod rolled_back;
mod rot;
mod rot_tail;
mod sharing;
mod sources;
mod standbys;
mod visitor;
mod volumes;

pub(crate) use bucket::{is_head, key_file, series_of};
pub(crate) use client::Habit;
pub(crate) use client::{Client, Workload, offset_of, registers};
pub(crate) use defects::Defect;
pub(crate) use episodes::{Case, Episode};
pub(crate) use keys::{KEY_NAMES, unwrap_key};
pub(crate) use manager::HEARTBEAT;
pub(crate) use network::{ConnId, Machine, Process};
pub(crate) use node::{NodeProcess, options};
pub(crate) use rot::Spread;

use crate::checker::{MemoryPeak, Observer, Rotten};
use crate::faults::Fault;
use crate::queue::{Nanos, Queue};
use crate::setup::{Setup, VolumeSetup};
use crate::trace::Trace;
use bandwidth::Bandwidth;
use bucket::Store;
use bytes::Bytes;
use defects::Rotation;
use gateway::{Due, GatewayProcess};
use lost::{CHECK_AGAIN, LostDisks};
use manager::{Delivery, MEMBERS, Managers};
use mover::MoverProcess;
use network::Network;
use operator::Inquiry;
use plan::ActivePlan;
use quoin_cluster_manager::member::{Answer, Greeted, OutboundMessage};
use quoin_types::random::Random;
use quoin_types::{ExtentIndex, NodeId, ReplicaId, VolumeId};
use sources::Clones;
use std::collections::{BTreeMap, BTreeSet};
use visitor::Visitor;
use volumes::UsedVolume;

/// The managers refuse a role that names no version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Something that happens at a moment of virtual time.
#[derive(Debug)]
pub(crate) enum Event {
    /// Something arrives at this end of a connection.
    Arrival { conn: ConnId, side: usize },
    /// So many bytes from this end have crossed a link with a rate.
    Packet { conn: ConnId, side: usize, bytes: usize, has_left: bool },
    /// One of a gateway's timers fires.
    GatewayTimer { gateway: usize, incarnation: u64, due: Due },
    /// A storage node's timer fires.
    NodeTick { node: usize, timer: u64 },
    /// A disk job ends.
    Job { node: usize, incarnation: u64, number: u64 },
    /// The deadline for a pull's connection to become ready or bring another message.
    PullTimeout { node: usize, incarnation: u64, conn: ConnId, heard: u64 },
    /// A storage node's process is started.
    NodeStart { node: usize, incarnation: u64 },
    /// A gateway's process is started.
    GatewayStart { gateway: usize, incarnation: u64 },
    /// A mover's process is started.
    MoverStart { mover: usize, incarnation: u64 },
    /// One of a mover's timers fires.
    MoverTimer { mover: usize, incarnation: u64, due: mover::Due },
    /// A call reaches the bucket, or an answer its caller.
    Bucket { number: u64 },
    /// A machine gets its power back.
    PowerBack { machine: Machine },
    /// A cluster manager's process is started.
    ManagerStart { manager: usize, incarnation: u64 },
    /// A manager's timer fires.
    ManagerTick { manager: usize, incarnation: u64 },
    /// A manager's message reaches another manager.
    ManagerMessage { from: usize, incarnation: u64, message: Box<OutboundMessage> },
    /// The outcome of a manager's greeting comes back.
    ManagerGreeted { manager: usize, by: usize, incarnation: u64, address: String, greeted: Greeted },
    /// A call reaches a manager.
    CallArrives { call: u64, attempt: u64 },
    /// A manager's answer reaches the caller.
    CallAnswered { manager: usize, ticket: u64, answer: Box<Answer> },
    /// No manager has answered in time.
    CallTimeout { call: u64, attempt: u64 },
    /// A process receives an answer or a view from the managers.
    FromManagers { caller: Process, incarnation: u64, delivery: Delivery },
    /// A manager looks for news to send to a process that watches it.
    Watch { who: Process, incarnation: u64 },
    /// A storage node reports to the managers.
    NodeHeartbeat { node: usize, incarnation: u64 },
    /// The operator checks on a node whose disk is lost.
    Replace { node: usize },
    /// The operator asks for a volume, unless it exists.
    CreateVolume { name: String },
    /// A client may connect, send a request, or stop waiting.
    ClientAct { client: usize, timer: u64 },
    /// A storage node crashes soon after a fold.
    Interruption { node: usize, incarnation: u64 },
    /// All managers are lost soon after a decision.
    ManagersLost,
    /// A fault begins.
    Fault,
    /// A fault ends.
    FaultEnds(Fault, usize, usize),
    /// The moment that a plan waits for has come.
    PlanMoment { number: u64 },
    /// A step of a plan is due, or its moment did not come in time.
    PlanTimer { number: u64 },
}

impl Event {
    /// Numbers that tell most events apart, for the trace's digest.
    pub(crate) fn outline(&self) -> (u64, u64, u64) {
        let (kind, a, b) = match self {
            Event::Arrival { conn, side } => (1, *conn, *side),
            Event::Packet { conn, bytes, .. } => (3, *conn, *bytes),
            Event::GatewayTimer { gateway, .. } => (2, *gateway, 0),
            Event::NodeTick { node, .. } => (7, *node, 0),
            Event::Job { node, number, .. } => (8, *node, *number as usize),
            Event::PullTimeout { node, conn, .. } => (9, *node, *conn),
            Event::NodeStart { node, .. } => (10, *node, 0),
            Event::GatewayStart { gateway, .. } => (12, *gateway, 0),
            Event::MoverStart { mover, .. } => (30, *mover, 0),
            Event::MoverTimer { mover, .. } => (31, *mover, 0),
            Event::Bucket { number } => (32, *number as usize, 0),
            Event::PowerBack { machine } => (13, *machine, 0),
            Event::ManagerStart { manager, .. } => (19, *manager, 0),
            Event::ManagerTick { manager, .. } => (20, *manager, 0),
            Event::ManagerMessage { from, .. } => (21, *from, 0),
            Event::ManagerGreeted { manager, by, .. } => (29, *manager, *by),
            Event::CallArrives { call, attempt } => (22, *call as usize, *attempt as usize),
            Event::CallAnswered { manager, ticket, .. } => (23, *manager, *ticket as usize),
            Event::CallTimeout { call, attempt } => (24, *call as usize, *attempt as usize),
            Event::FromManagers { incarnation, .. } => (14, *incarnation as usize, 0),
            Event::Watch { incarnation, .. } => (15, *incarnation as usize, 0),
            Event::NodeHeartbeat { node, .. } => (25, *node, 0),
            Event::ClientAct { client, timer } => (16, *client, *timer as usize),
            Event::Replace { node } => (26, *node, 0),
            Event::CreateVolume { .. } => (11, 0, 0),
            Event::Interruption { node, .. } => (40, *node, 0),
            Event::ManagersLost => (60, 0, 0),
            Event::Fault => (17, 0, 0),
            Event::FaultEnds(_, a, b) => (18, *a, *b),
            Event::PlanMoment { number } => (27, *number as usize, 0),
            Event::PlanTimer { number } => (28, *number as usize, 0),
        };
        (kind, a as u64, b as u64)
    }
}

/// The whole state of a run.
pub(crate) struct World {
    pub(crate) now: Nanos,
    pub(crate) setup: Setup,
    pub(crate) queue: Queue,
    pub(crate) network: Network,
    pub(crate) nodes: Vec<NodeProcess>,
    pub(crate) gateways: Vec<GatewayProcess>,
    pub(crate) movers: Vec<MoverProcess>,
    pub(crate) bucket: Store,
    visitor: Option<Visitor>,
    backups_requested: u64,
    pub(crate) clients: Vec<Client>,
    pub(crate) workload: Workload,
    pub(crate) client_machine: Machine,
    pub(crate) managers: Managers,
    pub(crate) volumes: BTreeMap<VolumeId, UsedVolume>,
    /// Volumes that are not ready yet.
    pub(crate) awaited_volumes: Vec<VolumeSetup>,
    clones: Clones,
    inquiry: Inquiry,
    lost_disks: LostDisks,
    /// Whether nothing has happened for which the status might blame a disk.
    has_sound_disks: bool,
    pub(crate) plan: Option<ActivePlan>,
    plan_number: u64,
    rotation: Option<Rotation>,
    /// The storage node that a gateway last asked for data.
    last_reader: Option<NodeId>,
    /// The number of map entries that have rotted.
    pub(crate) entries_rotted: u64,
    /// The entries that were given another checksum.
    wrong_checksums: Vec<(rot::Place, rot::StoredEntry)>,
    /// The bits that were flipped in entries, each as its byte and mask.
    flipped_bits: BTreeSet<(ReplicaId, ExtentIndex, usize, u8)>,
    /// Whether each machine has power, and the number of its boot.
    machines: Vec<(bool, u64)>,
    pub(crate) disk_random: Random,
    pub(crate) fault_random: Random,
    id_random: Random,
    pub(crate) observer: Observer,
    pub(crate) trace: Trace,
    /// Whether one link with a rate has been slower than the others.
    pub(crate) has_slow_link: bool,
    /// Whether no new faults begin for now.
    pub(crate) is_between_rounds: bool,
    /// Whether faults are over.
    pub(crate) healed: bool,
    /// Since this time, everything works except for faults.
    pub(crate) steady_since: Option<Nanos>,
    /// No other cut of a storage node's link begins before this time.
    pub(crate) link_cut_until: Nanos,
    /// When the last such cut ends.
    pub(crate) link_back_at: Nanos,
    /// When one began so soon after the one before that a request may have waited for both.
    pub(crate) link_flaps: Vec<Nanos>,
    /// The most memory and journal that processes have held for others.
    pub(crate) memory_peak: MemoryPeak,
    /// What went wrong.
    pub(crate) problem: Option<String>,
}

impl World {
    /// A cluster that is about to start.
    pub(crate) fn new(setup: Setup, seed: u64, trace: Trace) -> Self {
        let machines = setup.nodes + setup.gateways + setup.backups.movers + MEMBERS + 1;
        let mut network = Network::new(Random::split(seed, 2), setup.delay);
        network.bandwidth =
            setup.link_bytes_per_second.map(|rate| Bandwidth::new(Random::split(seed, 43), rate));
        let mut world = Self {
            now: 0,
            queue: Queue::default(),
            network,
            nodes: Vec::new(),
            gateways: Vec::new(),
            movers: Vec::new(),
            bucket: Store::new(Random::split(seed, 8)),
            visitor: None,
            backups_requested: 0,
            clients: Vec::new(),
            workload: Workload::new(Random::split(seed, 3)),
            client_machine: machines - 1,
            managers: Managers::new(machines - 1 - MEMBERS, Random::split(seed, 7)),
            volumes: BTreeMap::new(),
            awaited_volumes: Vec::new(),
            clones: Clones::default(),
            inquiry: Inquiry::default(),
            has_slow_link: false,
            is_between_rounds: false,
            lost_disks: LostDisks::default(),
            has_sound_disks: false,
            plan: None,
            plan_number: 0,
            rotation: None,
            last_reader: None,
            entries_rotted: 0,
            wrong_checksums: Vec::new(),
            flipped_bits: BTreeSet::new(),
            machines: vec![(true, 1); machines],
            disk_random: Random::split(seed, 4),
            fault_random: Random::split(seed, 5),
            id_random: Random::split(seed, 6),
            observer: Observer::new(Rotten::of(&setup.faults)),
            trace,
            healed: false,
            steady_since: None,
            link_cut_until: 0,
            link_back_at: 0,
            link_flaps: Vec::new(),
            memory_peak: MemoryPeak::default(),
            problem: None,
            setup,
        };
        world.build();
        world
    }

    fn build(&mut self) {
        for manager in 0..MEMBERS {
            self.queue.push(self.now, Event::ManagerStart { manager, incarnation: 0 });
        }
        for index in 0..self.setup.nodes {
            let node = NodeProcess::new(index, &self.setup, &mut self.disk_random);
            self.nodes.push(node);
            self.queue.push(self.now, Event::NodeStart { node: index, incarnation: 0 });
        }
        for index in 0..self.setup.gateways {
            let local = self.setup.local_gateways;
            let machine = if local { index % self.setup.nodes } else { self.setup.nodes + index };
            self.gateways.push(GatewayProcess::new(index, machine, &mut self.id_random));
            self.queue.push(self.now, Event::GatewayStart { gateway: index, incarnation: 0 });
        }
        if self.setup.has_backups() {
            self.prepare_backups(self.setup.nodes + self.setup.gateways);
        }
        if self.setup.has_defects {
            self.prepare_defects();
        }
    }

    pub(crate) fn fail(&mut self, problem: impl Into<String>) {
        if self.problem.is_none() {
            self.problem = Some(problem.into());
        }
    }

    fn fail_if(&mut self, result: Result<(), String>) {
        if let Err(problem) = result {
            self.fail(problem);
        }
    }

    /// Handles all events up to a time; stops early if something went wrong.
    pub(crate) fn run_until(&mut self, until: Nanos) {
        while self.problem.is_none() {
            let Some((at, event)) = self.queue.pop(until) else { break };
            self.now = self.now.max(at);
            self.set_wall_clock();
            self.trace.event(self.now, &event);
            self.dispatch(event);
        }
        self.now = self.now.max(until);
    }

    fn dispatch(&mut self, event: Event) {
        let event = match self.owner(&event).and_then(|owner| self.paused_until(owner)) {
            Some(until) => return self.queue.push(until, event),
            None => event,
        };
        match event {
            Event::Arrival { conn, side } => self.on_arrival(conn, side),
            Event::Packet { conn, side, bytes, has_left } => self.on_packet(conn, side, bytes, has_left),
            Event::GatewayTimer { gateway, incarnation, due } => {
                self.on_gateway_timer(gateway, incarnation, due);
            }
            Event::NodeTick { node, timer } => self.on_node_tick(node, timer),
            Event::Job { node, incarnation, number } => self.on_job(node, incarnation, number),
            Event::PullTimeout { node, incarnation, conn, heard } => {
                self.on_pull_timeout(node, incarnation, conn, heard);
            }
            Event::NodeStart { node, incarnation } => self.start_node(node, incarnation),
            Event::GatewayStart { gateway, incarnation } => self.start_gateway(gateway, incarnation),
            Event::MoverStart { mover, incarnation } => self.start_mover(mover, incarnation),
            Event::MoverTimer { mover, incarnation, due } => self.on_mover_timer(mover, incarnation, due),
            Event::Bucket { number } => self.on_bucket_event(number),
            Event::PowerBack { machine } => self.power_back(machine),
            Event::ManagerStart { manager, incarnation } => self.start_manager(manager, incarnation),
            Event::ManagerTick { manager, incarnation } => self.on_manager_tick(manager, incarnation),
            Event::ManagerMessage { from, incarnation, message } => {
                self.on_manager_message(from, incarnation, *message);
            }
            Event::ManagerGreeted { manager, by, incarnation, address, greeted } => {
                self.on_manager_greeted(manager, by, incarnation, &address, greeted);
            }
            Event::CallArrives { call, attempt } => self.on_call_arrives(call, attempt),
            Event::CallAnswered { manager, ticket, answer } => self.on_call_answered(manager, ticket, answer),
            Event::CallTimeout { call, attempt } => self.on_call_timeout(call, attempt),
            Event::FromManagers { caller, incarnation, delivery } => {
                self.on_delivery(caller, incarnation, delivery);
            }
            Event::Watch { who, incarnation } => self.on_watch(who, incarnation),
            Event::Interruption { node, incarnation } => self.on_interruption(node, incarnation),
            Event::ManagersLost => self.on_managers_lost(),
            Event::NodeHeartbeat { node, incarnation } => self.node_heartbeat(node, incarnation),
            Event::ClientAct { client, timer } => self.client_act(client, timer),
            Event::Replace { node } => self.replace_lost(node),
            Event::CreateVolume { name } => self.on_create_volume(name),
            Event::Fault => self.begin_fault(),
            Event::FaultEnds(fault, a, b) => self.end_fault(fault, a, b),
            Event::PlanMoment { number } => self.on_plan_moment(number),
            Event::PlanTimer { number } => self.on_plan_timer(number),
        }
    }

    /// The process that handles an event, if its pause delays the event. `on_arrival` checks that for itself.
    fn owner(&self, event: &Event) -> Option<Process> {
        match event {
            Event::GatewayTimer { gateway, .. } => Some(Process::Gateway(*gateway)),
            Event::NodeTick { node, .. } | Event::Job { node, .. } | Event::PullTimeout { node, .. } => {
                Some(Process::Node(*node))
            }
            Event::MoverTimer { mover, .. } => Some(Process::Mover(*mover)),
            Event::Bucket { number } => self.bucket.addressee(*number),
            Event::FromManagers { caller, .. } => Some(*caller),
            Event::NodeHeartbeat { node, .. } => Some(Process::Node(*node)),
            Event::ManagerTick { manager, .. } => Some(Process::Manager(*manager)),
            Event::ManagerMessage { message, .. } => {
                self.managers.at(message.address()).map(Process::Manager)
            }
            Event::ManagerGreeted { manager, .. } => Some(Process::Manager(*manager)),
            Event::CallArrives { call, .. } => self.managers.callee(*call).map(Process::Manager),
            _ => None,
        }
    }

    fn paused_until(&self, process: Process) -> Option<Nanos> {
        let until = match process {
            Process::Gateway(index) => self.gateways[index].paused_until,
            Process::Node(index) => self.nodes[index].paused_until,
            Process::Manager(index) => self.managers.members[index].paused_until,
            Process::Mover(index) => self.movers[index].paused_until,
            Process::Client(_) | Process::Operator => 0,
        };
        (until > self.now).then_some(until)
    }

    fn is_listening(&self, process: Process) -> bool {
        match process {
            Process::Gateway(index) => self.gateways[index].running.is_some(),
            Process::Node(index) => self.nodes[index].node.is_some(),
            Process::Mover(index) => self.movers[index].is_running(),
            Process::Client(_) | Process::Manager(_) | Process::Operator => true,
        }
    }

    fn on_bytes(&mut self, process: Process, conn: ConnId, side: usize, is_new: bool, bytes: &Bytes) {
        self.trace.bytes(bytes);
        match process {
            Process::Gateway(index) => self.gateway_bytes(index, conn, side, bytes),
            Process::Node(index) => self.node_bytes(index, conn, side, is_new, bytes),
            Process::Mover(index) => self.mover_bytes(index, conn, side, bytes),
            Process::Client(index) => self.client_bytes(index, conn, bytes),
            Process::Manager(_) | Process::Operator => {}
        }
    }

    fn on_end(&mut self, process: Process, conn: ConnId) {
        match process {
            Process::Gateway(index) => self.gateway_conn_ended(index, conn),
            Process::Node(index) => self.node_conn_ended(index, conn),
            Process::Mover(index) => self.mover_conn_ended(index, conn),
            Process::Client(index) => self.client_conn_ended(index, conn),
            Process::Manager(_) | Process::Operator => {}
        }
    }
}
