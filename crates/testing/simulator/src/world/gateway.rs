//! A gateway's process. It stands in for the gateway's shell, with virtual time instead of sockets and timers. All
//! decisions are made by `quoin_gateway`.

mod attach;
mod heartbeats;
mod keys;
mod links;
mod login;
mod manager;
mod nbd;
mod probes;
mod shards;
mod snapshots;
mod target;
mod turns;

pub(super) use login::writes_back;

use super::frames::{Outbox, brief};
use super::manager::HEARTBEAT;
use super::network::{CALLED, CALLER, ConnId};
use super::{Event, Machine, Process, World};
use crate::clock::Clock;
use crate::queue::{MILLISECOND, Nanos};
use attach::AttachLock;
use bytes::{Bytes, BytesMut};
use keys::KeyWork;
use links::NodeLinks;
use login::PendingLogin;
use nbd::{NbdRequest, NbdSession};
use quoin_gateway::control::Profile;
use quoin_gateway::core::{Budget, Output, Ticket};
use quoin_gateway::iscsi::Probe;
use quoin_gateway::shards::{Router, Shard};
use quoin_types::collections::HashMap;
use quoin_types::random::Random;
use quoin_types::{Epoch, GatewayId, Generation, InstanceId, Moment, NodeId, VolumeId};
use quoin_wire::Message;
use shards::RunningShard;
use snapshots::SnapshotClient;
use std::collections::{BTreeMap, BTreeSet};
use target::Served;

/// How soon a process that ended is started again.
const RESTART_AFTER: Nanos = 100 * MILLISECOND;

/// What a gateway's timer is for. A number tells the current timer from those that it has replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    Tick(u64),
    Heartbeat(u64),
    /// The next attempt to connect to a storage node.
    Connect(Shard, NodeId),
    /// A connection to a storage node must be ready by now.
    ConnectTimeout(ConnId),
    /// The gateway ends this session with a storage node.
    Disconnect(ConnId),
    /// An NBD client's handshake continues.
    Handshake(ConnId),
    /// The socket of an NBD client is closed.
    HangUp(ConnId),
    /// A login's current step ends.
    LoginStep(ConnId, u64),
    LoginTimeout(ConnId),
    /// A target's deadline.
    Deadline(VolumeId),
    /// The peer's TCP reacts to the probe on this connection.
    Probe(ConnId, Probe),
    /// A client of a snapshot may act.
    SnapshotClient(u64),
    /// Keys have been fetched, or could not be.
    Keys(u64),
    /// The next message reaches a shard.
    Message(Shard),
    /// The first shard begins to ask for a turn.
    AskForTurn(VolumeId),
    /// Somebody who was put off asks again.
    AskAgain(u64),
    /// A turn's connections are checked.
    ServeTurn(VolumeId),
}

/// A volume that is attached for clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Export {
    pub(crate) id: VolumeId,
    pub(crate) epoch: Epoch,
}

/// The generations that a gateway has used for a volume, one for each segment, with the time until which it used them.
type UsedGenerations = Vec<(Nanos, Vec<Generation>)>;

/// State that is lost when the process ends.
pub(crate) struct Running {
    shards: Vec<RunningShard>,
    router: Router,
    budget: Budget,
    /// The shards that have opened each epoch, and each volume for clients.
    epochs: BTreeMap<(VolumeId, Epoch), Shard>,
    leaseholders: BTreeMap<VolumeId, Shard>,
    links: NodeLinks,
    attach_lock: AttachLock,
    key_work: BTreeMap<u64, KeyWork>,
    nbd_sessions: BTreeMap<ConnId, NbdSession>,
    nbd_requests: HashMap<Ticket, NbdRequest>,
    snapshot_clients: BTreeMap<u64, SnapshotClient>,
    logins: BTreeMap<ConnId, PendingLogin>,
    targets: BTreeMap<VolumeId, Served>,
    /// The last number given to a ticket or timer.
    last_number: u64,
    probed: Vec<quoin_api::v1::ProbeResult>,
    /// Attachments that have not been available yet, so that their reports are not final about losses.
    unchecked: BTreeSet<VolumeId>,
    generations: BTreeMap<VolumeId, UsedGenerations>,
}

impl Running {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Notes a volume's present generations, and returns all that were used. A fenced gateway has none, but may still
    /// have answers to send: one batch of messages can bring the last position that an answer waits for, and then the
    /// refusal.
    fn note_generations(&mut self, volume: VolumeId, now: Nanos) -> &UsedGenerations {
        let segments = self.home(volume).core.report(volume).into_iter().flat_map(|report| report.segments);
        let present: Vec<_> = segments.map(|segment| segment.generation).collect();
        let used = self.generations.entry(volume).or_default();
        if !present.is_empty() && used.last().is_none_or(|(_, last)| *last != present) {
            if let Some((until, _)) = used.last_mut() {
                *until = now;
            }
            used.push((Nanos::MAX, present));
        }
        used
    }
}

/// One gateway.
pub(crate) struct GatewayProcess {
    pub(crate) name: GatewayId,
    pub(crate) machine: Machine,
    clock: Clock,
    pub(crate) running: Option<Running>,
    pub(crate) incarnation: u64,
    pub(crate) paused_until: Nanos,
    /// The instances that the lock file proves gone: those since the machine's last boot.
    gone: Vec<InstanceId>,
}

impl GatewayProcess {
    pub(super) fn new(index: usize, machine: Machine, random: &mut Random) -> Self {
        Self {
            name: GatewayId(format!("gateway-{index}")),
            machine,
            clock: Clock::random(random),
            running: None,
            incarnation: 0,
            paused_until: 0,
            gone: Vec::new(),
        }
    }

    /// A volume's attachment, as this process sees it.
    pub(crate) fn export(&self, volume: VolumeId) -> Option<Export> {
        self.exports().find(|export| export.id == volume)
    }

    /// All its attachments for clients.
    pub(crate) fn exports(&self) -> impl Iterator<Item = Export> {
        let shards = self.running.iter().flat_map(|running| &running.shards);
        let attached = shards.flat_map(|shard| shard.control.all_attached());
        attached.map(|volume| Export { id: volume.id, epoch: volume.epoch })
    }
}

impl World {
    fn running_gateway(&mut self, index: usize) -> Option<&mut Running> {
        self.gateways[index].running.as_mut()
    }

    /// What the gateways have measured.
    pub(crate) fn figures(
        &self,
        request: &quoin_api::v1::MeasureRequest,
    ) -> Vec<quoin_api::v1::VolumeFigures> {
        let running = self
            .gateways
            .iter()
            .enumerate()
            .filter_map(|(index, gateway)| Some((index, gateway.running.as_ref()?)));
        let shards =
            running.flat_map(|(index, running)| running.shards.iter().map(move |shard| (index, shard)));
        shards.flat_map(|(index, shard)| shard.core.figures(request, self.gateway_moment(index))).collect()
    }

    fn gateway_moment(&self, index: usize) -> Moment {
        self.gateways[index].clock.at(self.now)
    }

    pub(super) fn start_gateway(&mut self, index: usize, incarnation: u64) {
        let process = &self.gateways[index];
        if process.incarnation != incarnation
            || process.running.is_some()
            || !self.machine_is_up(process.machine)
        {
            return;
        }
        let profile = Profile {
            name: process.name.0.clone(),
            machine: format!("machine-{}", process.machine),
            zone: String::new(),
            version: super::VERSION.into(),
            gone: process.gone.clone(),
            nbd_address: "-".into(),
            iscsi_addresses: self.setup.iscsi.then(|| login::portal(index).to_string()).into_iter().collect(),
            heartbeat_interval: HEARTBEAT,
        };
        let instance = InstanceId(self.id_random.bytes_16());
        self.gateways[index].gone.push(instance);
        let budget = Budget::new(self.setup.retained_total_bytes_max(), usize::MAX);
        self.gateways[index].running = Some(Running {
            shards: vec![self.new_shard(index, instance, profile, budget.clone())],
            budget,
            router: Router::new(self.setup.shards_max),
            epochs: BTreeMap::new(),
            leaseholders: BTreeMap::new(),
            links: NodeLinks::default(),
            attach_lock: AttachLock::default(),
            key_work: BTreeMap::new(),
            nbd_sessions: BTreeMap::new(),
            nbd_requests: HashMap::default(),
            snapshot_clients: BTreeMap::new(),
            logins: BTreeMap::new(),
            targets: BTreeMap::new(),
            last_number: 0,
            probed: Vec::new(),
            unchecked: BTreeSet::new(),
            generations: BTreeMap::new(),
        });
        self.watch(Process::Gateway(index));
        self.gateway_heartbeat(index);
    }

    pub(super) fn end_gateway(&mut self, index: usize, power_lost: bool) {
        self.close_all_of(Process::Gateway(index), power_lost);
        let process = &mut self.gateways[index];
        process.running = None;
        process.incarnation += 1;
        process.paused_until = 0;
        if power_lost {
            process.gone.clear();
        }
    }

    pub(super) fn restart_gateway_later(&mut self, index: usize) {
        let process = &mut self.gateways[index];
        process.incarnation += 1;
        let incarnation = process.incarnation;
        self.queue.push(self.now + RESTART_AFTER, Event::GatewayStart { gateway: index, incarnation });
    }

    /// Passes an event, or a batch of them, to the gateway and carries out the outputs of its cores.
    fn gateway_event<T>(&mut self, index: usize, event: impl FnOnce(&mut Running, Moment) -> T) -> Option<T> {
        let now = self.gateway_moment(index);
        let running = self.running_gateway(index)?;
        let result = event(running, now);
        running.shards.iter().for_each(|shard| shard.core.check_invariants());
        let outputs: Vec<_> = running
            .router
            .shards()
            .zip(&mut running.shards)
            .map(|(shard, one)| (shard, one.core.outputs()))
            .collect();
        outputs.iter().for_each(|(shard, _)| self.arm_gateway_tick(index, *shard));
        self.gateway_may_have_news(index);
        self.check_attachments(index);
        outputs.into_iter().for_each(|(shard, outputs)| self.carry_out_gateway(index, shard, outputs));
        self.run_targets(index);
        Some(result)
    }

    /// Tells the observer of a lossy attachment (rule A2) before it serves.
    fn check_attachments(&mut self, index: usize) {
        let Some(Running { shards, router, unchecked, .. }) = self.gateways[index].running.as_mut() else {
            return;
        };
        unchecked.retain(|volume| {
            let Some(report) = shards[router.home(*volume).0].core.report(*volume) else { return false };
            if report.lossy && report.available {
                self.observer.attachment_begins_lossy(*volume, report.epoch);
            }
            !report.available
        });
    }

    /// Starts a timer that ends at a moment of the gateway's own clock.
    fn arm_gateway(&mut self, index: usize, at: Moment, due: Due) {
        self.arm_gateway_at(index, self.gateways[index].clock.reaches(at, self.now), due);
    }

    fn arm_gateway_at(&mut self, gateway: usize, at: Nanos, due: Due) {
        let incarnation = self.gateways[gateway].incarnation;
        self.queue.push(at, Event::GatewayTimer { gateway, incarnation, due });
    }

    fn arm_gateway_tick(&mut self, index: usize, Shard(shard): Shard) {
        let Some(running) = self.running_gateway(index) else { return };
        let RunningShard { core, ticked_at, tick, .. } = &running.shards[shard];
        let Some(next) = core.next_tick(*ticked_at) else { return };
        if tick.is_none_or(|(_, planned)| next < planned) {
            let timer = running.next_number();
            running.shards[shard].tick = Some((timer, next));
            self.arm_gateway(index, next, Due::Tick(timer));
        }
    }

    pub(super) fn on_gateway_timer(&mut self, index: usize, incarnation: u64, due: Due) {
        let process = &self.gateways[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        match due {
            Due::Tick(timer) => {
                let is_current =
                    |shard: &RunningShard| shard.tick.is_some_and(|(current, _)| current == timer);
                let Some(shard) = running.shards.iter().position(is_current) else { return };
                self.gateway_event(index, |running, now| {
                    let shard = &mut running.shards[shard];
                    shard.core.tick(now);
                    (shard.ticked_at, shard.tick) = (now, None);
                });
            }
            Due::Heartbeat(timer) => match running.shards.iter().position(|one| one.heartbeat_timer == timer)
            {
                Some(0) => self.gateway_heartbeat(index),
                Some(shard) => self.pass_news_on(index, Shard(shard)),
                None => {}
            },
            Due::Message(shard) => self.take_message(index, shard),
            Due::Connect(shard, node) => self.connect_to_node(index, shard, node),
            Due::ConnectTimeout(conn) if running.links.is_up(conn) => {}
            Due::ConnectTimeout(conn) | Due::Disconnect(conn) => self.disconnect_node(index, conn),
            Due::Handshake(conn) => self.handshake(index, conn),
            Due::HangUp(conn) => self.hang_up(index, conn),
            Due::LoginStep(conn, timer) => self.on_login_timer(index, conn, timer),
            Due::LoginTimeout(conn) => self.on_login_timeout(index, conn),
            Due::Deadline(volume) => self.target_event(index, volume, |served, now| served.target.tick(now)),
            Due::Probe(conn, probe) => self.on_probe_result(index, conn, probe),
            Due::SnapshotClient(number) => self.snapshot_client_acts(index, number),
            Due::AskForTurn(volume) => self.ask_for_turn(index, volume),
            Due::AskAgain(number) => self.ask_for_turn_again(index, number),
            Due::ServeTurn(volume) => self.serve_turn(index, volume),
            Due::Keys(number) => self.keys_have_come(index, number),
        }
    }

    fn carry_out_gateway(&mut self, index: usize, shard: Shard, outputs: Vec<Output>) {
        let mut outboxes: BTreeMap<ConnId, Outbox> = BTreeMap::new();
        let mut answers: BTreeMap<ConnId, BytesMut> = BTreeMap::new();
        let now = self.gateway_moment(index);
        for output in outputs {
            let Some(running) = self.gateways[index].running.as_mut() else { return };
            match output {
                Output::Send(node, message) => {
                    if let Message::Open(open) = &message {
                        running.check_open(shard, open);
                    }
                    if let Some(conn) = running.links.session_with(shard, node) {
                        outboxes.entry(conn).or_default().push(&message);
                    }
                    self.observer.gateway_sends(&message, self.now);
                    if matches!(message, Message::Read(_)) {
                        self.last_reader = Some(node);
                    }
                    self.trace
                        .line(self.now, || format!("gateway {index} to node {node}: {}", brief(&message)));
                }
                Output::Reply(ticket, reply) => {
                    if let Some(request) = running.nbd_requests.remove(&ticket) {
                        self.answer_nbd(index, request, reply, &mut answers);
                    } else if let Some(served) = running.targets.values_mut().find(|one| one.awaits(ticket)) {
                        served.on_reply(ticket, reply, now);
                    } else {
                        self.answer_snapshot_client(index, ticket, reply);
                    }
                }
                Output::Connect(node, address) => self.keep_session(index, shard, node, &address),
                Output::Abandon(node) => self.abandon_node(index, shard, node),
                Output::Disconnect(node, _) => self.disconnect_node_later(index, shard, node),
                Output::Fenced(volume) => self.lose_volume(index, volume),
                Output::Lossy(volume) => {
                    let closed = running.shards[shard.0].connections.on_lossy(volume);
                    self.hang_up_later(index, &closed);
                }
                Output::AskForTurn(volume) => self.arm_gateway_at(index, self.now, Due::AskForTurn(volume)),
                Output::TurnReady(volume) => self.prepare_turn(index, volume),
                Output::Yielded(yielded) => self.report_yield(index, yielded),
                Output::Locate(of) => self.locate(index, of),
                Output::Unwrap(volume, keys) => self.fetch_keys(index, KeyWork::Steward(shard, volume, keys)),
                Output::Freezer(..) => unreachable!("no client offers to freeze"),
                Output::Resized(volume, size_bytes) => {
                    running
                        .targets
                        .get_mut(&volume)
                        .into_iter()
                        .for_each(|one| one.target.resize(size_bytes));
                    let closed = running.shards[shard.0].connections.on_resized(volume);
                    self.hang_up_later(index, &closed);
                }
            }
        }
        for (conn, outbox) in outboxes {
            self.send_on(conn, CALLER, outbox.take());
        }
        for (conn, bytes) in answers {
            self.send_on(conn, CALLED, bytes.freeze());
        }
    }

    /// Disconnects the clients of a volume whose attachment has ended.
    fn lose_volume(&mut self, index: usize, volume: VolumeId) {
        let Some(running) = self.running_gateway(index) else { return };
        running.home_mut(volume).control.forget(volume);
        let initiators = running.targets.remove(&volume).into_iter().flat_map(Served::conns);
        let closed = running.home_mut(volume).connections.on_fenced(volume);
        let nbd: BTreeSet<_> = closed.iter().map(|link| link.conn).collect();
        for conn in nbd.into_iter().chain(initiators) {
            self.hang_up(index, conn);
        }
    }

    pub(super) fn gateway_bytes(&mut self, index: usize, conn: ConnId, side: usize, bytes: &Bytes) {
        if side == CALLER {
            self.take_from_node(index, conn, bytes);
        } else if self.speaks_iscsi(conn) {
            self.take_from_initiator(index, conn, bytes);
        } else {
            self.take_from_nbd_client(index, conn, bytes);
        }
    }

    pub(super) fn gateway_conn_ended(&mut self, index: usize, conn: ConnId) {
        if self.overlooks_hang_up(index, conn) {
            return;
        }
        self.end_nbd_session(index, conn);
        self.initiator_is_gone(index, conn);
        self.node_session_ended(index, conn);
    }
}
