//! A storage node's process. It stands in for the node's shell, with virtual time instead of threads. All decisions
//! are made by `quoin_storage_node`.

use super::frames::{Inbox, Outbox, brief, frame};
use super::grants;
use super::manager::{HEARTBEAT, is_refused, reply};
use super::network::{CALLED, CALLER, ConnId};
use super::rolled_back::Rollback;
use super::{Defect, Event, Machine, Process, World};
use crate::checker::{never_stalled, only_failed_disks_end_nodes, power_loss_is_noticed};
use crate::clock::Clock;
use crate::disk::SimDisk;
use crate::queue::{MICROSECOND, MILLISECOND, Nanos, SECOND};
use crate::setup::Setup;
use bytes::Bytes;
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_disk::{Dir, IfBusy, Queue};
use quoin_storage_node::agent::{self, Agent};
use quoin_storage_node::node as storage;
use quoin_storage_node::node::{
    DirectReads, Fatal, Limits, Node, NodeIdentity, PEER_CONNECT_MAX, PEER_SILENCE_MAX, PullId, ReadJob,
};
use quoin_store::{
    ApplyJob, CheckpointJob, Engine, Identity, Opened, Options, PlaceJob, ScrubJob, SyncDone, SyncJob,
    Unopened,
};
use quoin_types::random::Random;
use quoin_types::{
    BootId, ClusterId, DiskId, EXTENT_BYTES, InstanceId, Moment, NodeId, ReplicaId, SessionId, StartMark,
};
use quoin_wire::{Hello, Message, Source, Speaker};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How soon a process that ended is started again.
const RESTART_AFTER: Nanos = 100 * MILLISECOND;
/// The longest time that a disk job takes, unless the disk hangs.
const JOB_MAX: Nanos = SECOND / 2;
/// The shortest time from one scrub lap's start to the next. The disks are small.
const SCRUB_INTERVAL: Duration = Duration::from_millis(300);
/// Small, so that it is sometimes full.
const READ_QUEUE_DEPTH: usize = 8;
/// Small journals, which cause checkpoints long before they are due by age (15 seconds).
pub(crate) fn options(setup: &Setup) -> Options {
    Options { journal_file_bytes: 256 << 10, journal_files: setup.journal_files, reserve_bytes: 1 << 20 }
}

enum Job {
    Place(PlaceJob),
    Sync(SyncJob),
    /// A sync that has run already and is reported later.
    Synced(SyncDone),
    Apply(ApplyJob),
    Checkpoint(CheckpointJob),
    Read(ReadJob),
    /// Any one of the reads in the queue ends.
    Reap,
    Scrub(ScrubJob),
}

/// A thread that runs disk jobs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Place(usize),
    Sync(usize),
    Apply,
    Checkpoint,
    Read(usize),
    Scrub,
}

/// A connection to a peer from which the node pulls.
struct PullConn {
    id: PullId,
    source: NodeId,
    /// Whether its grant named the node when the pull was ordered.
    was_granted: bool,
    ready: bool,
    heard: u64,
}

/// State that is lost when the process ends.
#[derive(Default)]
struct Volatile {
    /// The disk was examined, but the managers have not yet said that it may start.
    unopened: Option<Unopened>,
    /// The disk is open, but the managers have not yet accepted this start.
    opened: Option<(Engine, Opened)>,
    sessions: BTreeMap<SessionId, ConnId>,
    inboxes: BTreeMap<ConnId, Inbox>,
    conn_sessions: BTreeMap<ConnId, SessionId>,
    grants: grants::Shown,
    pulls: BTreeMap<ConnId, PullConn>,
    jobs: BTreeMap<u64, Job>,
    read_queue: Option<Queue<ReadJob>>,
    next_job: u64,
    lanes: BTreeMap<Lane, Nanos>,
    /// When the device will have written the large data that it has, if that takes time.
    placed_at: Nanos,
    agent: Option<Agent>,
    ticked_at: Moment,
    /// The time for which the timer of the next tick runs.
    tick_at: Option<Moment>,
}

impl Volatile {
    /// Whether no start is in progress.
    fn is_idle(&self) -> bool {
        self.unopened.is_none() && self.opened.is_none()
    }
}

/// One storage node.
pub(crate) struct NodeProcess {
    pub(crate) index: usize,
    pub(crate) name: String,
    pub(crate) machine: Machine,
    pub(crate) disk: SimDisk,
    /// The disk's identity, once it is formatted.
    pub(super) disk_id: Option<DiskId>,
    pub(super) rollback: Rollback,
    /// Kept beside the disk, so that writing it does not disturb faults that are aimed at the engine.
    pub(super) catalog: v1::Catalog,
    pub(super) capacity_bytes: u64,
    pub(crate) defect: Option<Defect>,
    clock: Clock,
    pub(crate) node: Option<Node>,
    pub(crate) incarnation: u64,
    pub(crate) paused_until: Nanos,
    /// No disk job ends before this time.
    pub(crate) hung_until: Nanos,
    /// How many times as long disk jobs take.
    pub(crate) slowness: u64,
    /// The node stays down until everything is healed.
    pub(crate) is_kept_down: bool,
    /// The managers refuse the disk.
    pub(crate) refused: bool,
    /// The journal has rotted, and the node has not started since.
    pub(crate) rotted: bool,
    /// The node has started from a journal that had rotted.
    has_lost_records: bool,
    /// How many losses of power looked to the node like a disk that was detached and mounted again, without a boot.
    remounts: u64,
    /// The disk that it was using when it lost power, until the next start.
    pub(super) cut_off: Option<DiskId>,
    /// As of the last heartbeat.
    scrub_progress: Option<storage::ScrubProgress>,
    id: NodeId,
    instance: InstanceId,
    tick_timer: u64,
    volatile: Volatile,
}

impl NodeProcess {
    pub(crate) fn new(index: usize, setup: &Setup, random: &mut Random) -> Self {
        let disk = SimDisk::new(
            Random::new(random.next()),
            setup.uncached_permille,
            setup.filesystem_bytes,
            setup.disk_writes_per_second,
        );
        Self {
            index,
            name: format!("node-{index}"),
            machine: index,
            disk: if setup.caches_maps { disk.with_map_cache() } else { disk },
            disk_id: None,
            rollback: Rollback::default(),
            catalog: v1::Catalog::default(),
            capacity_bytes: setup.capacity_bytes,
            defect: None,
            clock: Clock::random(random),
            node: None,
            incarnation: 0,
            paused_until: 0,
            hung_until: 0,
            slowness: 1,
            is_kept_down: false,
            refused: false,
            rotted: false,
            has_lost_records: false,
            remounts: 0,
            cut_off: None,
            scrub_progress: None,
            id: NodeId(0),
            instance: InstanceId::default(),
            tick_timer: 0,
            volatile: Volatile::default(),
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Whether the disk does nothing but scrub and has all writes, and the node pulls nothing.
    pub(crate) fn is_quiet(&self) -> bool {
        let gathers = self.node.as_ref().is_some_and(Node::has_waiting_changes);
        let is_idle = self.volatile.jobs.values().all(|job| matches!(job, Job::Scrub(_)));
        is_idle && !gathers && self.volatile.pulls.is_empty()
    }
}

impl World {
    pub(super) fn start_node(&mut self, index: usize, incarnation: u64) {
        let process = &mut self.nodes[index];
        let idle = process.node.is_none() && process.volatile.is_idle();
        if process.incarnation != incarnation || !idle || process.is_kept_down {
            return;
        }
        let machine = process.machine;
        if !self.machine_is_up(machine) {
            return;
        }
        let process = &mut self.nodes[index];
        process.instance = InstanceId(self.id_random.bytes_16());
        match Engine::look_at(Arc::new(process.disk.clone()), None) {
            Ok(unopened) => process.volatile.unopened = Some(unopened),
            Err(quoin_store::Error::NotFormatted) => {}
            Err(quoin_store::Error::Io { .. }) => return self.restart_node_later(index),
            Err(error) => return self.refuses_its_disk(index, &error),
        }
        self.register_node(index);
    }

    /// Asks the managers whether the disk may start or, once it has, to accept its start (rule C2). Repeats this until
    /// they answer.
    fn register_node(&mut self, index: usize) {
        let process = &self.nodes[index];
        let own = v1::RegisterNodeRequest {
            name: process.name.clone(),
            instance: process.instance.as_bytes().to_vec(),
            data_address: index.to_string(),
            admin_address: "-".into(),
            version: super::VERSION.into(),
            machine: if self.setup.tests_promises {
                format!("machine-{}", process.machine)
            } else {
                String::new()
            },
            capacity_bytes: process.capacity_bytes,
            pool: match index % self.setup.pools {
                0 => String::new(),
                pool => crate::setup::POOLS[pool].to_owned(),
            },
            ..v1::RegisterNodeRequest::default()
        };
        let registration = match (&process.volatile.opened, &process.volatile.unopened) {
            (Some((engine, _)), _) => agent::report_start(&own, engine),
            (None, Some(disk)) => agent::ask_to_start(&own, disk, self.boot_of(index)),
            (None, None) => agent::ask_to_format(&own),
        };
        self.call_manager(Process::Node(index), Request::RegisterNode(registration));
    }

    /// Handles the managers' answer to a request. `None`: the request was abandoned.
    pub(super) fn node_is_answered(&mut self, index: usize, request: &Request, answer: Option<Box<Answer>>) {
        match request {
            Request::RegisterNode(_) if is_refused(answer.as_deref()) => self.node_refused(index),
            Request::RegisterNode(request) => {
                let Some(Reply::RegisterNode(reply)) = reply(answer) else { return };
                match ClusterId::from_slice(&reply.cluster_id) {
                    Some(cluster) if request.disk.is_empty() => self.node_may_format(index, cluster),
                    _ if request.asks => self.node_may_start(index),
                    _ => self.node_registered(index, request, &reply),
                }
            }
            Request::NodeHeartbeat(_) => {
                if let (Some(agent), Some(Reply::NodeHeartbeat(reply))) =
                    (&mut self.nodes[index].volatile.agent, reply(answer))
                    && let Some(registration) = agent.on_heartbeat_reply(reply)
                {
                    self.call_manager(Process::Node(index), Request::RegisterNode(registration));
                }
            }
            Request::ReportReplicas(_) => {
                let Some(Reply::ReportReplicas(reply)) = reply(answer) else { return };
                let unwanted: Vec<ReplicaId> = reply.unwanted.into_iter().map(ReplicaId).collect();
                if !unwanted.is_empty() {
                    self.node_event(index, |node, now| node.on_unwanted(&unwanted, now));
                }
            }
            _ => {}
        }
    }

    pub(super) fn node_heartbeat(&mut self, index: usize, incarnation: u64) {
        let now = self.node_moment(index);
        let process = &mut self.nodes[index];
        let Some((node, agent)) = process.node.as_ref().zip(process.volatile.agent.as_mut()) else { return };
        if process.incarnation == incarnation {
            process.scrub_progress = Some(node.scrub_progress());
            let request = agent.heartbeat(node, now);
            let next = process.clock.reaches(agent.next_heartbeat(), self.now);
            self.call_manager(Process::Node(index), Request::NodeHeartbeat(request));
            self.queue.push(next, Event::NodeHeartbeat { node: index, incarnation });
        }
    }

    /// Formats an empty disk for the cluster that the managers named.
    pub(super) fn node_may_format(&mut self, index: usize, cluster: ClusterId) {
        let disk = DiskId(self.id_random.bytes_16());
        let process = &mut self.nodes[index];
        if process.node.is_some() || !process.volatile.is_idle() {
            return;
        }
        let identity = Identity { cluster, disk, capacity_bytes: process.capacity_bytes };
        if Engine::format(&process.disk, &identity).is_err() {
            return self.restart_node_later(index);
        }
        process.disk_id = Some(disk);
        match Engine::look_at(Arc::new(process.disk.clone()), None) {
            Ok(unopened) => process.volatile.unopened = Some(unopened),
            Err(_) => return self.restart_node_later(index),
        }
        self.register_node(index);
    }

    /// Makes the disk's next start, which the managers have not refused, and asks them to accept it.
    fn node_may_start(&mut self, index: usize) {
        let boot = self.boot_of(index);
        let process = &mut self.nodes[index];
        let Some(unopened) = process.volatile.unopened.take() else { return };
        match unopened.open(boot, options(&self.setup), StartMark::from(process.instance)) {
            Ok((engine, opened)) => {
                let noticed = power_loss_is_noticed::check(process.cut_off.take(), &engine, &opened);
                process.volatile.opened = Some((engine, opened));
                process.has_lost_records |= std::mem::take(&mut process.rotted);
                self.fail_if(noticed);
            }
            // Other users have the space for now; the supervisor tries again.
            Err(quoin_store::Error::Io { .. } | quoin_store::Error::NoSpace) => {
                return self.restart_node_later(index);
            }
            Err(error) => return self.refuses_its_disk(index, &error),
        }
        self.register_node(index);
    }

    /// The managers refused the disk: the process ends, and its supervisor keeps trying in vain.
    pub(super) fn node_refused(&mut self, index: usize) {
        self.nodes[index].refused = true;
        self.end_node(index);
        self.check_refused_disk(index);
        self.restart_node_later(index);
    }

    fn node_registered(
        &mut self,
        index: usize,
        registration: &v1::RegisterNodeRequest,
        reply: &v1::RegisterNodeReply,
    ) {
        let id = NodeId(reply.node);
        let now = self.node_moment(index);
        let boot = self.boot_of(index);
        let process = &mut self.nodes[index];
        let Some((engine, opened)) = process.volatile.opened.take() else { return };
        let own = engine.identity();
        let identity = NodeIdentity { cluster: own.cluster, node: id, disk: own.disk, boot };
        process.id = id;
        process.refused = false;
        let disk = own.disk;
        let limits = Limits {
            resync_bytes_per_second: self.setup.resync_bytes_per_second,
            scrub_bytes_per_second: self.setup.scrub_bytes_per_second,
            scrub_interval: SCRUB_INTERVAL,
            checkpoint_interval: self.setup.checkpoint_interval,
        };
        match Node::new(identity, engine, &opened, limits, self.setup.timing, now) {
            Ok(node) => process.node.insert(node).resume_scrub(
                process.scrub_progress.clone(),
                now,
                self.now / MILLISECOND,
            ),
            Err(_) => {
                self.end_node(index);
                return self.restart_node_later(index);
            }
        }
        process.volatile.read_queue =
            Queue::new(process.disk.queueing(), READ_QUEUE_DEPTH, IfBusy::Refuse).ok();
        if let Some(node) = &mut process.node {
            node.resume_disk_errors(reply.disk_errors);
            let is_always = self.setup.uncached_permille > 0 && self.disk_random.one_in(2);
            node.set_direct_reads(if is_always { DirectReads::Always } else { DirectReads::WhenCold });
        }
        process.volatile.agent = Some(Agent::new(registration.clone(), HEARTBEAT));
        process.volatile.ticked_at = now;
        self.check_accepted_disk(disk);
        self.watch(Process::Node(index));
        let incarnation = self.nodes[index].incarnation;
        self.queue.push(self.now, Event::NodeHeartbeat { node: index, incarnation });
        self.node_event(index, |_, _| Ok(()));
    }

    pub(super) fn restart_node_later(&mut self, index: usize) {
        let process = &mut self.nodes[index];
        process.volatile = Volatile::default();
        process.incarnation += 1;
        let incarnation = process.incarnation;
        self.queue.push(self.now + RESTART_AFTER, Event::NodeStart { node: index, incarnation });
    }

    /// Ends the process without a power failure, so the disk keeps everything that was written.
    pub(super) fn end_node(&mut self, index: usize) {
        self.close_all_of(Process::Node(index), false);
        // The kernel finishes the syncs that have begun.
        for job in self.syncs_begun(index) {
            job.run();
        }
        let process = &mut self.nodes[index];
        process.node = None;
        process.volatile = Volatile::default();
        process.incarnation += 1;
        process.paused_until = 0;
        process.disk = process.disk.process_crash();
        if process.disk.has_failed() {
            self.volumes.values_mut().for_each(|volume| volume.allocated.forget());
        }
        process.disk.process_ended();
    }

    /// Ends the process because its machine loses power.
    pub(super) fn end_node_by_power(&mut self, index: usize) {
        self.close_all_of(Process::Node(index), true);
        for job in self.syncs_begun(index) {
            self.nodes[index].disk.while_losing_power(|| job.run());
        }
        let seed = self.disk_random.next();
        let process = &mut self.nodes[index];
        process.cut_off = process.node.take().map(|node| node.engine().identity().disk).or(process.cut_off);
        process.volatile = Volatile::default();
        process.incarnation += 1;
        process.paused_until = 0;
        process.hung_until = 0;
        process.disk = process.disk.power_loss(seed);
        process.disk.free_lost_files();
        process.disk.process_ended();
        if seed.is_multiple_of(4) {
            process.remounts += 1;
            process.disk.remount();
        }
    }

    /// Takes the apply job that is open, if any.
    pub(super) fn take_apply_job(&mut self, index: usize) -> Option<ApplyJob> {
        let jobs = &mut self.nodes[index].volatile.jobs;
        match jobs.extract_if(.., |_, job| matches!(job, Job::Apply(_))).next()? {
            (_, Job::Apply(job)) => Some(job),
            _ => None,
        }
    }

    /// Drops all open disk jobs and returns the syncs that had begun: a random half.
    fn syncs_begun(&mut self, index: usize) -> Vec<SyncJob> {
        let jobs = std::mem::take(&mut self.nodes[index].volatile.jobs);
        let syncs = jobs.into_values().filter_map(|job| match job {
            Job::Sync(job) => Some(job),
            _ => None,
        });
        syncs.filter(|_| self.disk_random.permille(500)).collect()
    }

    pub(crate) fn node_moment(&self, index: usize) -> Moment {
        self.nodes[index].clock.at(self.now)
    }

    fn boot_of(&self, index: usize) -> BootId {
        let NodeProcess { machine, remounts, .. } = self.nodes[index];
        let mut boot = [machine as u8 + 1; 16];
        boot[..8].copy_from_slice(&(self.boot_number(machine) - remounts).to_le_bytes());
        BootId(boot)
    }

    /// Passes an event, or a batch of them, to the node and carries out its outputs, as `event` does in the shell.
    pub(super) fn node_event(
        &mut self,
        index: usize,
        event: impl FnOnce(&mut Node, Moment) -> Result<(), Fatal>,
    ) {
        let (now, has_lost_records) = (self.node_moment(index), self.nodes[index].has_lost_records);
        let Some(node) = self.nodes[index].node.as_mut() else { return };
        if let Err(fatal) = event(node, now).and_then(|()| node.end_batch(now)) {
            self.fail_if(only_failed_disks_end_nodes::check(&self.nodes[index], &fatal));
            self.end_node(index);
            return self.restart_node_later(index);
        }
        node.check_invariants();
        let (outputs, is_whole) = (
            node.outputs(),
            crate::checker::only_rot_damages::check(&self.setup, &self.observer.harm, node, has_lost_records),
        );
        self.fail_if(is_whole);
        self.arm_node_tick(index);
        self.carry_out_node(index, outputs);
    }

    fn carry_out_node(&mut self, index: usize, outputs: Vec<storage::Output>) {
        let mut outboxes: BTreeMap<(ConnId, usize), Outbox> = BTreeMap::new();
        for output in outputs {
            match output {
                storage::Output::Send(session, message) => {
                    self.observer.node_sends(&self.nodes[index], &message, self.now);
                    self.plan_sees_sent(index, &message);
                    self.trace.line(self.now, || format!("node {index} on {session}: {}", brief(&message)));
                    if let Some(conn) = self.nodes[index].volatile.sessions.get(&session) {
                        outboxes.entry((*conn, CALLED)).or_default().push(&message);
                    }
                }
                storage::Output::Close(session, reason) => {
                    // An intruder's session has no connection.
                    if let Some(conn) = self.nodes[index].volatile.sessions.get(&session).copied() {
                        self.fail(format!("node {index} closes a session: {reason}"));
                        self.close(conn, CALLED);
                    }
                }
                storage::Output::Place(job) => self.queue_job(index, Job::Place(job)),
                storage::Output::Sync(job) => self.queue_job(index, Job::Sync(job)),
                storage::Output::Apply(job) => self.queue_job(index, Job::Apply(job)),
                storage::Output::Checkpoint(job) => self.queue_job(index, Job::Checkpoint(job)),
                storage::Output::Read(job) => self.queue_read(index, job),
                storage::Output::Scrub(job) => self.queue_job(index, Job::Scrub(job)),
                storage::Output::ConnectPeer(id, source) => self.connect_peer(index, id, &source),
                storage::Output::SendPeer(id, message) => {
                    if let Some(conn) = self.pull_conn(index, id) {
                        outboxes.entry((conn, CALLER)).or_default().push(&message);
                    }
                }
                storage::Output::ClosePeer(id) => {
                    if let Some(conn) = self.pull_conn(index, id) {
                        self.nodes[index].volatile.pulls.remove(&conn);
                        self.nodes[index].volatile.inboxes.remove(&conn);
                        self.close(conn, CALLER);
                    }
                }
                storage::Output::Created(id) => {
                    self.nodes[index].volatile.agent.iter_mut().for_each(|agent| agent.created(id));
                }
                storage::Output::Dropped(id) => {
                    self.observer.node_dropped(id);
                    self.nodes[index].volatile.agent.iter_mut().for_each(|agent| agent.dropped(id));
                }
            }
        }
        for ((conn, side), outbox) in outboxes {
            self.send_on(conn, side, outbox.take());
        }
        self.report_replicas(index);
    }

    /// Reports created and dropped replicas to the managers, until they answer.
    fn report_replicas(&mut self, index: usize) {
        let process = &mut self.nodes[index];
        let running = process.node.as_ref().zip(process.volatile.agent.as_mut());
        if let Some(request) = running.and_then(|(node, agent)| agent.take_report(node)) {
            self.call_manager(Process::Node(index), Request::ReportReplicas(request));
        }
    }

    pub(super) fn node_sees(&mut self, index: usize, view: &v1::ReplicaAssignments) {
        let process = &mut self.nodes[index];
        if let Some(node) = &process.node {
            quoin_storage_node::catalog::update(&mut process.catalog, view, node.volumes_on_disk());
        }
        let assignments = quoin_storage_node::convert::assignments(view);
        self.node_event(index, |node, now| node.on_assignments(&assignments, now));
    }

    fn arm_node_tick(&mut self, index: usize) {
        let process = &mut self.nodes[index];
        let Some(next) = process.node.as_ref().map(|node| node.next_tick(process.volatile.ticked_at)) else {
            return;
        };
        if process.volatile.tick_at.is_none_or(|planned| next < planned) {
            process.volatile.tick_at = Some(next);
            process.tick_timer += 1;
            // Time must pass even if a node wants one tick after another.
            let at = process.clock.reaches(next, self.now).max(self.now + 10 * MICROSECOND);
            self.queue.push(at, Event::NodeTick { node: index, timer: process.tick_timer });
        }
    }

    pub(super) fn on_node_tick(&mut self, index: usize, timer: u64) {
        let now = self.node_moment(index);
        let process = &mut self.nodes[index];
        if process.tick_timer == timer {
            (process.volatile.ticked_at, process.volatile.tick_at) = (now, None);
            self.aim_at_fold(index);
            self.node_event(index, Node::tick);
        }
    }

    /// Handles bytes that arrive on a connection.
    pub(super) fn node_bytes(
        &mut self,
        index: usize,
        conn: ConnId,
        side: usize,
        is_new: bool,
        bytes: &Bytes,
    ) {
        let volatile = &mut self.nodes[index].volatile;
        if is_new && side == CALLED {
            volatile.inboxes.insert(conn, Inbox::default());
        }
        let Some(inbox) = volatile.inboxes.get_mut(&conn) else { return };
        let messages = match inbox.take(bytes) {
            Ok(messages) => messages,
            Err(error) => return self.fail(format!("node {index} received an invalid frame: {error}")),
        };
        if side == CALLER {
            return self.pulled(index, conn, messages);
        }
        let mut messages = messages.into_iter();
        let session = match self.nodes[index].volatile.conn_sessions.get(&conn) {
            Some(session) => *session,
            None => match messages.next() {
                Some(Message::Hello(hello)) => match self.accept(index, conn, &hello) {
                    Some(session) => session,
                    None => return self.close(conn, CALLED),
                },
                Some(_) => return self.fail(format!("node {index} received no hello first")),
                None => return,
            },
        };
        messages.as_slice().iter().for_each(|message| self.plan_sees_received(index, message));
        let (is_secure, mut problem) = (self.setup.is_secure, Ok(()));
        let mut shown = std::mem::take(&mut self.nodes[index].volatile.grants);
        self.node_event(index, |node, now| {
            messages.try_for_each(|message| {
                let checked = if is_secure {
                    grants::check(node, &mut shown, session, message)
                } else {
                    Ok(Some(message))
                };
                let allowed = checked.map_err(|error| problem = Err(format!("node {index}: {error}")));
                allowed.ok().flatten().map_or(Ok(()), |message| node.on_message(session, message, now))
            })
        });
        self.nodes[index].volatile.grants = shown;
        self.fail_if(problem);
    }

    fn accept(&mut self, index: usize, conn: ConnId, hello: &Hello) -> Option<SessionId> {
        let node = self.nodes[index].node.as_mut()?;
        node.check_hello(hello).ok()?;
        let session = node.on_session(hello.speaker);
        let volatile = &mut self.nodes[index].volatile;
        volatile.sessions.insert(session, conn);
        volatile.conn_sessions.insert(conn, session);
        Some(session)
    }

    pub(super) fn node_conn_ended(&mut self, index: usize, conn: ConnId) {
        let volatile = &mut self.nodes[index].volatile;
        volatile.inboxes.remove(&conn);
        if let Some(session) = volatile.conn_sessions.remove(&conn) {
            volatile.sessions.remove(&session);
            self.node_event(index, |node, _| {
                node.on_session_closed(session);
                Ok(())
            });
        } else if let Some(pull) = self.nodes[index].volatile.pulls.remove(&conn) {
            self.node_event(index, |node, _| {
                node.on_peer_closed(pull.id);
                Ok(())
            });
        }
    }

    fn pull_conn(&self, index: usize, id: PullId) -> Option<ConnId> {
        let mut pulls = self.nodes[index].volatile.pulls.iter();
        pulls.find(|(_, pull)| pull.id == id).map(|(conn, _)| *conn)
    }

    fn is_pull_granted(&self, index: usize, id: PullId) -> bool {
        self.nodes[index].node.as_ref().is_some_and(|node| !grants::leaves_out(node, id))
    }

    fn connect_peer(&mut self, index: usize, id: PullId, source: &Source) {
        let own = self.nodes[index].node.as_ref().map(|node| *node.identity());
        let peer = source.address.parse::<usize>().ok().filter(|peer| *peer < self.nodes.len());
        let (Some(own), Some(peer)) = (own, peer) else {
            return self.fail(format!("node {index} cannot pull from {}", source.address));
        };
        let conn = self.connect(Process::Node(index), Process::Node(peer));
        let was_granted = self.is_pull_granted(index, id);
        let pull = PullConn { id, source: source.node, was_granted, ready: false, heard: 0 };
        let volatile = &mut self.nodes[index].volatile;
        volatile.pulls.insert(conn, pull);
        volatile.inboxes.insert(conn, Inbox::default());
        let hello = Hello { cluster: own.cluster, speaker: Speaker::Peer(own.node), node: source.node };
        self.send_on(conn, CALLER, frame(&Message::Hello(hello)));
        self.arm_pull_timeout(index, conn, PEER_CONNECT_MAX, 0);
    }

    fn arm_pull_timeout(&mut self, index: usize, conn: ConnId, wait: Duration, heard: u64) {
        let process = &self.nodes[index];
        let at = self.now + process.clock.virtual_time(wait);
        let incarnation = process.incarnation;
        self.queue.push(at, Event::PullTimeout { node: index, incarnation, conn, heard });
    }

    /// Closes the connection of a pull if the peer has stayed silent, as the shell does.
    pub(super) fn on_pull_timeout(&mut self, index: usize, incarnation: u64, conn: ConnId, heard: u64) {
        let process = &self.nodes[index];
        let silent = process.volatile.pulls.get(&conn).is_some_and(|pull| pull.heard == heard);
        if process.incarnation == incarnation && silent {
            self.close(conn, CALLER);
            self.node_conn_ended(index, conn);
        }
    }

    /// Handles messages from a peer from which the node pulls.
    fn pulled(&mut self, index: usize, conn: ConnId, messages: Vec<Message>) {
        let Some(pull) = self.nodes[index].volatile.pulls.get_mut(&conn) else { return };
        pull.heard += 1;
        let (id, heard, was_ready, source) = (pull.id, pull.heard, pull.ready, pull.source);
        pull.ready = true;
        let was_granted = pull.was_granted;
        self.arm_pull_timeout(index, conn, PEER_SILENCE_MAX, heard);
        let mut messages = messages.into_iter();
        if !was_ready {
            // The node was removed from the volume while it connected, so the peer is right to end the connection.
            let is_removed = was_granted && !self.is_pull_granted(index, id);
            match messages.next() {
                Some(Message::HelloReply(reply)) if reply.node == source && !is_removed => {
                    let grant = self.nodes[index].node.as_ref().and_then(|node| node.grant_for_pull(id));
                    grant.iter().for_each(|grant| self.send_on(conn, CALLER, frame(grant)));
                    self.node_event(index, |node, now| node.on_peer_connected(id, now));
                }
                Some(_) => {
                    self.close(conn, CALLER);
                    return self.node_conn_ended(index, conn);
                }
                None => {
                    if let Some(pull) = self.nodes[index].volatile.pulls.get_mut(&conn) {
                        pull.ready = false;
                    }
                    return;
                }
            }
        }
        if messages.as_slice().iter().any(|message| matches!(message, Message::FetchReply(_))) {
            self.plan_sees_extent(index);
        }
        self.node_event(index, |node, now| {
            messages.try_for_each(|message| node.on_peer_message(id, message, now))
        });
    }

    fn queue_read(&mut self, index: usize, job: ReadJob) {
        let job = match &mut self.nodes[index].volatile.read_queue {
            Some(queue) if job.is_for_queue() => {
                job.add_to(queue);
                Job::Reap
            }
            _ => Job::Read(job),
        };
        self.queue_job(index, job);
    }

    fn queue_job(&mut self, index: usize, job: Job) {
        let latency = self.setup.disk_latency;
        let random = &mut self.disk_random;
        let (low, high) = match &job {
            Job::Sync(_) | Job::Synced(_) => (latency, latency * self.setup.sync_spread),
            Job::Checkpoint(_) => (latency * 2, latency * 20),
            Job::Place(_) | Job::Read(_) | Job::Reap | Job::Scrub(_) => (latency / 4, latency * 2),
            Job::Apply(_) => (latency / 8, latency),
        };
        let mut time = random.between(low, high);
        if random.permille(5) && !self.setup.counts_waits {
            time *= 20;
        }
        let thread = random.index(4);
        let lane = match &job {
            Job::Place(_) => Lane::Place(thread),
            Job::Sync(_) | Job::Synced(_) => self.sync_lane(index),
            Job::Apply(_) => Lane::Apply,
            Job::Checkpoint(_) => Lane::Checkpoint,
            Job::Read(_) | Job::Reap => Lane::Read(thread),
            Job::Scrub(_) => Lane::Scrub,
        };
        // A sync covers only what was written before it began. Run at its beginning, it exposes code that counts on
        // more; run at its end, it leaves everything volatile meanwhile.
        let at_once = self.disk_random.permille(500);
        let process = &mut self.nodes[index];
        let volatile = &mut process.volatile;
        let free = volatile.lanes.get(&lane).copied().unwrap_or_default();
        let idle = free <= self.now && process.hung_until <= self.now;
        let job = match job {
            Job::Sync(job) if at_once && idle => Job::Synced(job.run()),
            job => job,
        };
        let device_time =
            self.setup.disk_writes_per_second.map_or(0, |rate| device_time(process, lane, self.now, rate));
        let volatile = &mut process.volatile;
        let mut begins = free.max(self.now);
        if let Some(rate) = self.setup.disk_writes_per_second.filter(|_| self.setup.has_slow_large_writes()) {
            if let Job::Place(job) = &job {
                let writes = job.bytes().div_ceil(EXTENT_BYTES);
                volatile.placed_at = volatile.placed_at.max(self.now) + writes * SECOND / rate;
            }
            if lane != Lane::Apply {
                begins = begins.max(volatile.placed_at);
            }
        }
        let done = begins + (time * process.slowness).min(JOB_MAX) + device_time;
        volatile.lanes.insert(lane, done);
        volatile.next_job += 1;
        let number = volatile.next_job;
        volatile.jobs.insert(number, job);
        let incarnation = process.incarnation;
        self.queue.push(done, Event::Job { node: index, incarnation, number });
    }

    /// The thread for syncs that is free first. A disk with a limited rate takes one after the other.
    fn sync_lane(&self, index: usize) -> Lane {
        let threads = if self.setup.disk_writes_per_second.is_some() { 1 } else { storage::SYNCS_MAX };
        let lanes = &self.nodes[index].volatile.lanes;
        (0..threads).map(Lane::Sync).min_by_key(|lane| lanes.get(lane)).expect("a thread")
    }

    pub(super) fn on_job(&mut self, index: usize, incarnation: u64, number: u64) {
        let process = &mut self.nodes[index];
        if process.incarnation != incarnation {
            return;
        }
        if process.hung_until > self.now {
            return self.queue.push(process.hung_until, Event::Job { node: index, incarnation, number });
        }
        let never_ends = match process.volatile.jobs.get(&number) {
            Some(Job::Read(_) | Job::Reap | Job::Scrub(_)) => Some(Defect::ReadsHang),
            Some(Job::Sync(_) | Job::Synced(_)) => Some(Defect::SyncsHang),
            _ => None,
        };
        if never_ends.is_some() && never_ends == process.defect {
            return;
        }
        // Anything may happen between two steps of a checkpoint.
        if let Some(Job::Checkpoint(job)) = process.volatile.jobs.get(&number)
            && let Some(took) = job.step()
        {
            let next = self.now + self.setup.disk_latency + took.as_nanos() as Nanos;
            process.volatile.lanes.insert(Lane::Checkpoint, next);
            return self.queue.push(next, Event::Job { node: index, incarnation, number });
        }
        let Some(job) = process.volatile.jobs.remove(&number) else { return };
        let reaped = match (&job, &mut process.volatile.read_queue) {
            (Job::Reap, Some(queue)) => ReadJob::reap(queue, 1),
            _ => Vec::new(),
        };
        self.node_event(index, |node, now| match job {
            Job::Place(job) => node.on_placed(job.run(), now),
            Job::Sync(job) => node.on_synced(job.run(), now),
            Job::Synced(done) => node.on_synced(done, now),
            Job::Apply(job) => node.on_applied(job.run(), now),
            Job::Checkpoint(job) => node.on_checkpointed(job.run(), now),
            Job::Reap => reaped.into_iter().try_for_each(|job| node.on_read_done(job, now)),
            // The process has no queue.
            Job::Read(job) if job.is_for_queue() => node.on_read_done(job, now),
            Job::Read(mut job) => {
                job.run();
                node.on_read_done(job, now)
            }
            Job::Scrub(mut job) => {
                job.run();
                node.on_scrubbed(job)
            }
        });
    }

    /// Long enough for two checkpoints that are due by age.
    pub(crate) const TWO_CHECKPOINTS: Nanos = 34 * SECOND;
}

/// How long a disk that does only `rate` writes a second needs for a job. The journal's pages are one write. A checkpoint
/// begins with the maps, and then writes a few blocks in each step, so that syncs wait for those only.
fn device_time(process: &NodeProcess, lane: Lane, now: Nanos, rate: u64) -> Nanos {
    let has_checkpoint = process.volatile.lanes.get(&Lane::Checkpoint).is_some_and(|end| *end > now);
    let writes = match lane {
        Lane::Sync(_) if has_checkpoint => 1 + never_stalled::WRITES_AHEAD,
        Lane::Sync(_) => 1,
        Lane::Checkpoint => process.disk.unsynced_writes(),
        _ => 0,
    };
    writes * SECOND / rate
}
