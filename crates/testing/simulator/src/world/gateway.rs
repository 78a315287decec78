//! A gateway's process. Does what the gateway's shell does, with virtual time instead of sockets and timers.

mod portal;
mod served;

pub(super) use portal::writes_back;
pub(crate) use served::Due;

use super::frames::{Inbox, Outbox, brief, frame};
use super::manager::{HEARTBEAT, reply};
use super::network::{CALLED, CALLER, ConnId};
use super::{Event, Machine, Process, World};
use crate::clock::Clock;
use crate::queue::{MILLISECOND, Nanos};
use bytes::{Bytes, BytesMut};
use portal::Portal;
use quoin_api::v1;
use quoin_cluster_manager::member::{Answer, Reply as Told, Request as Asked};
use quoin_gateway::convert;
use quoin_gateway::core::{Attachment, Core, NodeKind, Output, Reply, Ticket};
use quoin_gateway::nbd::{self, ReplyTo};
use quoin_nbd::{
    BlockSizes, ExportError, ExportErrorKind, ExportInfo, Handshake, Limits, Received, ReplyEncoder, Step,
    Transmission,
};
use quoin_replication::writer::Failure;
use quoin_types::collections::HashMap;
use quoin_types::random::Random;
use quoin_types::{ClusterId, Epoch, GatewayId, Generation, InstanceId, Moment, NodeId, Purpose, VolumeId};
use quoin_wire::{Hello, LeaseHolder, Message, Speaker};
use served::Served;
use std::collections::BTreeMap;
use std::time::Duration;

/// The same as in the shell.
const CONNECT_MAX: Duration = Duration::from_secs(1);
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How soon a process that ended is started again.
const RESTART_AFTER: Nanos = 100 * MILLISECOND;
/// The name of the only volume that iSCSI serves.
const EXPORT: &str = "volume-0";

/// A gateway's link to a storage node.
struct NodeLink {
    address: String,
    conn: Option<ConnId>,
    up: bool,
    wait: Duration,
}

/// An attached volume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Export {
    pub(crate) id: VolumeId,
    pub(crate) epoch: Epoch,
    /// Whether the attachment has begun, so that its report is final about losses.
    judged: bool,
}

/// The stage of a client's session.
enum Stage {
    Handshake(Box<Handshake>),
    /// Waiting for the managers to attach the volume.
    Attaching(Box<Handshake>),
    Transmission(Box<Transmission>),
}

/// A client's session.
struct ClientSession {
    stage: Stage,
    name: String,
    input: BytesMut,
}

/// Where the answer to a request goes.
struct Waiting {
    conn: ConnId,
    volume: VolumeId,
    encoder: ReplyEncoder,
    reply_to: ReplyTo,
}

/// State that is lost when the process ends.
pub(crate) struct Running {
    pub(crate) core: Core,
    cluster: Option<ClusterId>,
    links: BTreeMap<NodeId, NodeLink>,
    inboxes: BTreeMap<ConnId, (NodeId, Inbox)>,
    exports: BTreeMap<String, Export>,
    attaching: std::collections::BTreeSet<String>,
    clients: BTreeMap<ConnId, ClientSession>,
    tickets: HashMap<Ticket, Waiting>,
    next_ticket: u64,
    portal: Portal,
    /// The generations that it has used, one for each segment, with the time until which it used them.
    ran: BTreeMap<VolumeId, Vec<(Nanos, Vec<Generation>)>>,
}

impl Running {
    /// Notes the present generations. A fenced gateway has none, but may still have answers to send: one batch of
    /// messages can bring the last position that an answer waits for, and then the refusal.
    fn note_generations(&mut self, now: Nanos) {
        for report in self.core.reports() {
            let generations: Vec<_> = report.segments.iter().map(|segment| segment.generation).collect();
            let ran = self.ran.entry(report.volume).or_default();
            if generations.is_empty() || ran.last().is_some_and(|(_, last)| *last == generations) {
                continue;
            }
            if let Some((until, _)) = ran.last_mut() {
                *until = now;
            }
            ran.push((Nanos::MAX, generations));
        }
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
    /// All instances so far, as the lock file on the machine's disk lists them. Every earlier one is proven gone.
    past: Vec<InstanceId>,
    tick_timer: u64,
    tick_busy: bool,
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
            past: Vec::new(),
            tick_timer: 0,
            tick_busy: false,
        }
    }

    /// The volume's attachment, as this process sees it.
    pub(crate) fn export(&self, volume: VolumeId) -> Option<Export> {
        self.exports().find(|export| export.id == volume)
    }

    pub(crate) fn exports(&self) -> impl Iterator<Item = Export> {
        self.running.iter().flat_map(|running| running.exports.values().copied())
    }
}

impl World {
    pub(super) fn start_gateway(&mut self, index: usize, incarnation: u64) {
        let process = &mut self.gateways[index];
        let machine = process.machine;
        if process.incarnation != incarnation || process.running.is_some() || !self.machine_is_up(machine) {
            return;
        }
        let instance = InstanceId(self.id_random.bytes_16());
        let core = Core::new(instance, self.setup.retained_bytes_max, self.setup.timing);
        let process = &mut self.gateways[index];
        process.running = Some(Running {
            core,
            cluster: None,
            links: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            exports: BTreeMap::new(),
            attaching: Default::default(),
            clients: BTreeMap::new(),
            tickets: HashMap::default(),
            next_ticket: 0,
            portal: Portal::default(),
            ran: BTreeMap::new(),
        });
        process.past.push(instance);
        self.watch(Process::Gateway(index));
        self.queue.push(self.now, Event::Heartbeat { who: Process::Gateway(index), incarnation });
        self.arm_gateway_tick(index, 0);
    }

    pub(super) fn end_gateway(&mut self, index: usize, power_lost: bool) {
        self.judge_attachment(index);
        self.close_all_of(Process::Gateway(index), power_lost);
        let process = &mut self.gateways[index];
        process.running = None;
        process.incarnation += 1;
        process.paused_until = 0;
    }

    pub(super) fn restart_gateway_later(&mut self, index: usize) {
        let process = &mut self.gateways[index];
        process.incarnation += 1;
        let incarnation = process.incarnation;
        self.queue.push(self.now + RESTART_AFTER, Event::GatewayStart { gateway: index, incarnation });
    }

    /// Passes an event, or a batch of them, to the core and carries out its outputs, as `event` does in the shell.
    pub(super) fn gateway_event<T: Default>(
        &mut self,
        index: usize,
        event: impl FnOnce(&mut Core, Moment) -> T,
    ) -> T {
        let now = self.gateways[index].clock.at(self.now);
        let Some(running) = self.gateways[index].running.as_mut() else { return T::default() };
        let was_busy = running.core.is_busy();
        let result = event(&mut running.core, now);
        let wakes = !was_busy && running.core.is_busy();
        let outputs = running.core.outputs();
        if wakes && !self.gateways[index].tick_busy {
            self.arm_gateway_tick(index, 0);
        }
        self.judge_attachment(index);
        self.carry_out_gateway(index, outputs);
        self.run_target(index);
        result
    }

    /// Tells the observer of a lossy attachment (rule A2) before it serves.
    fn judge_attachment(&mut self, index: usize) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        for export in running.exports.values_mut().filter(|export| !export.judged) {
            let Some(report) = running.core.reports().into_iter().find(|report| report.volume == export.id)
            else {
                continue;
            };
            // Only an attachment that has begun can have lost anything for good; until then it is checked again.
            export.judged = report.available;
            if report.lossy && report.available {
                self.observer.attachment_begins_lossy(export.id, export.epoch);
            }
        }
    }

    fn arm_gateway_tick(&mut self, index: usize, wait: Nanos) {
        let process = &mut self.gateways[index];
        process.tick_timer += 1;
        let timer = process.tick_timer;
        self.queue.push(self.now + wait, Event::GatewayTick { gateway: index, timer });
    }

    pub(super) fn on_gateway_tick(&mut self, index: usize, timer: u64) {
        if self.gateways[index].tick_timer != timer || self.gateways[index].running.is_none() {
            return;
        }
        self.gateways[index].tick_busy = true;
        self.gateway_event(index, Core::tick);
        let timing = self.setup.timing;
        let process = &mut self.gateways[index];
        let Some(running) = &process.running else { return };
        process.tick_busy = running.core.is_busy();
        let wait = if process.tick_busy { timing.hedge_min } else { timing.heartbeat };
        let wait = process.clock.virtual_time(wait);
        self.arm_gateway_tick(index, wait);
    }

    fn carry_out_gateway(&mut self, index: usize, outputs: Vec<Output>) {
        let mut outboxes: BTreeMap<ConnId, Outbox> = BTreeMap::new();
        let mut answers: BTreeMap<ConnId, BytesMut> = BTreeMap::new();
        for output in outputs {
            match output {
                Output::Send(node, message) => {
                    self.observer.gateway_says(&message, self.now);
                    if matches!(message, Message::Read(_)) {
                        self.last_reader = Some(node);
                    }
                    self.trace
                        .line(self.now, || format!("gateway {index} to node {node}: {}", brief(&message)));
                    let Some(running) = &self.gateways[index].running else { return };
                    if let Some(conn) = running.links.get(&node).filter(|link| link.up).and_then(|l| l.conn) {
                        outboxes.entry(conn).or_default().push(&message);
                    }
                }
                Output::Reply(ticket, reply) => self.answer_client(index, ticket, reply, &mut answers),
                Output::Connect(node, address) => self.keep_session(index, node, address),
                Output::Cut(node, _) => self.cut_later(index, node),
                Output::Fenced(volume) => self.lose_volume(index, volume),
                // These clients do not ask which attachment they use, and cache nothing.
                Output::Lossy(_) => {}
                // NBD has no word for a new size.
                Output::Resized(_, size_bytes) => {
                    self.served(index).into_iter().for_each(|served| served.target.resize(size_bytes));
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

    /// Disconnects the clients, because another gateway has the volume now.
    fn lose_volume(&mut self, index: usize, volume: VolumeId) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some((name, _)) = running.exports.extract_if(.., |_, export| export.id == volume).next() else {
            return;
        };
        let clients: BTreeMap<_, _> =
            running.clients.extract_if(.., |_, client| client.name == name).collect();
        running.tickets.retain(|_, waiting| !clients.contains_key(&waiting.conn));
        let initiators = running.portal.served.take().into_iter().flat_map(Served::conns);
        for conn in clients.into_keys().chain(initiators) {
            self.close(conn, CALLED);
        }
    }

    fn answer_client(
        &mut self,
        index: usize,
        ticket: Ticket,
        reply: Result<Reply, Failure>,
        answers: &mut BTreeMap<ConnId, BytesMut>,
    ) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some(waiting) = running.tickets.remove(&ticket) else {
            let now = self.gateways[index].clock.at(self.now);
            return self.served(index).map_or((), |served| served.on_reply(ticket, reply, now));
        };
        if matches!(reply, Ok(Reply::Done)) {
            running.note_generations(self.now);
            let ran = running.ran.get(&waiting.volume).cloned().unwrap_or_default();
            self.judge_answer(waiting.conn, waiting.reply_to.cookie.number, &ran);
        }
        let out = answers.entry(waiting.conn).or_default();
        waiting.reply_to.answer(waiting.encoder, reply, out);
    }

    // Sessions with storage nodes.

    fn keep_session(&mut self, index: usize, node: NodeId, address: String) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let link = NodeLink { address, conn: None, up: false, wait: RETRY_MIN };
        let former = running.links.insert(node, link);
        if let Some(conn) = former.and_then(|link| link.conn) {
            self.close(conn, CALLER);
        }
        let incarnation = self.gateways[index].incarnation;
        self.queue.push(self.now, Event::GatewayConnect { gateway: index, incarnation, node });
    }

    pub(super) fn gateway_connect(&mut self, index: usize, incarnation: u64, node: NodeId) {
        let process = &self.gateways[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        let Some(link) = running.links.get(&node).filter(|link| link.conn.is_none()) else { return };
        let (Some(cluster), Ok(peer)) = (running.cluster, link.address.parse::<usize>()) else { return };
        let speaker = Speaker::Gateway(running.core.instance());
        let conn = self.connect(Process::Gateway(index), Process::Node(peer));
        let hello = Message::Hello(Hello { cluster, speaker, node });
        let process = &mut self.gateways[index];
        let timeout = process.clock.virtual_time(CONNECT_MAX);
        let Some(running) = process.running.as_mut() else { return };
        if let Some(link) = running.links.get_mut(&node) {
            link.conn = Some(conn);
        }
        running.inboxes.insert(conn, (node, Inbox::default()));
        self.send_on(conn, CALLER, frame(&hello));
        let event = Event::GatewayConnectTimeout { gateway: index, incarnation, node, conn };
        self.queue.push(self.now + timeout, event);
    }

    pub(super) fn gateway_connect_timeout(
        &mut self,
        index: usize,
        incarnation: u64,
        node: NodeId,
        conn: ConnId,
    ) {
        let process = &self.gateways[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        if running.links.get(&node).is_some_and(|link| link.conn == Some(conn) && !link.up) {
            self.close(conn, CALLER);
            self.session_ended(index, conn);
        }
    }

    fn cut_later(&mut self, index: usize, node: NodeId) {
        let process = &self.gateways[index];
        let Some(running) = &process.running else { return };
        if let Some(conn) = running.links.get(&node).and_then(|link| link.conn) {
            if self.setup.disk_writes_per_second.is_some() {
                return self.fail(format!(
                    "gateway {index} gives up {node}, though no disk is slower than the others"
                ));
            }
            let event = Event::GatewayCut { gateway: index, incarnation: process.incarnation, node, conn };
            self.queue.push(self.now, event);
        }
    }

    pub(super) fn gateway_cut(&mut self, index: usize, incarnation: u64, node: NodeId, conn: ConnId) {
        let process = &self.gateways[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        if running.links.get(&node).is_some_and(|link| link.conn == Some(conn)) {
            self.close(conn, CALLER);
            self.session_ended(index, conn);
        }
    }

    /// Handles the end of a connection to a storage node, and connects again after a while.
    fn session_ended(&mut self, index: usize, conn: ConnId) {
        let process = &mut self.gateways[index];
        let Some(running) = process.running.as_mut() else { return };
        let Some((node, _)) = running.inboxes.remove(&conn) else { return };
        let Some(link) = running.links.get_mut(&node).filter(|link| link.conn == Some(conn)) else { return };
        let was_up = std::mem::replace(&mut link.up, false);
        link.conn = None;
        let wait = process.clock.virtual_time(link.wait);
        link.wait = (link.wait * 2).min(RETRY_MAX);
        let incarnation = process.incarnation;
        self.queue.push(self.now + wait, Event::GatewayConnect { gateway: index, incarnation, node });
        if was_up {
            self.session_is_over(node);
            self.observer.session_ended(index, node);
            self.gateway_event(index, |core, now| core.on_session_down(node, now));
        }
    }

    pub(super) fn gateway_bytes(&mut self, index: usize, conn: ConnId, side: usize, bytes: &Bytes) {
        if self.speaks_iscsi(conn) {
            return self.take_from_initiator(index, conn, bytes);
        }
        if side == CALLED {
            return self.take_from_client(index, conn, bytes);
        }
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some((node, inbox)) = running.inboxes.get_mut(&conn) else { return };
        let node = *node;
        let messages = match inbox.take(bytes) {
            Ok(messages) => messages,
            Err(error) => return self.fail(format!("gateway {index} received an invalid frame: {error}")),
        };
        let mut messages = messages.into_iter();
        let Some(link) = running.links.get_mut(&node).filter(|link| link.conn == Some(conn)) else { return };
        if !link.up {
            match messages.next() {
                Some(Message::HelloReply(reply)) if reply.node == node => {
                    link.up = true;
                    link.wait = RETRY_MIN;
                    let local = link
                        .address
                        .parse::<usize>()
                        .is_ok_and(|peer| self.nodes[peer].machine == self.gateways[index].machine);
                    let kind = NodeKind { local, knows_write_zeros: reply.knows_write_zeros };
                    self.gateway_event(index, |core, now| core.on_session_up(node, kind, now));
                }
                Some(_) => {
                    self.close(conn, CALLER);
                    return self.session_ended(index, conn);
                }
                None => return,
            }
        }
        let now = self.now;
        for message in messages.as_slice() {
            self.observer.gateway_hears(index, node, message, now);
        }
        self.gateway_event(index, |core, now| {
            messages.for_each(|message| core.on_message(node, message, now));
        });
    }

    pub(super) fn gateway_conn_ended(&mut self, index: usize, conn: ConnId) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        if running.clients.remove(&conn).is_some() {
            running.tickets.retain(|_, waiting| waiting.conn != conn);
        } else if self.speaks_iscsi(conn) {
            self.initiator_is_gone(index, conn);
        } else {
            self.session_ended(index, conn);
        }
    }

    // Attaching.

    /// Attaches the volume unless it is attached, and answers the clients that wait for it.
    pub(super) fn gateway_attach(&mut self, index: usize, incarnation: u64) {
        let process = &self.gateways[index];
        let Some(running) = process.running.as_ref().filter(|_| process.incarnation == incarnation) else {
            return;
        };
        let waiting = running.clients.values().filter(|client| matches!(client.stage, Stage::Attaching(_)));
        let logins = running.portal.has_logins().then(|| EXPORT.to_owned());
        let names: std::collections::BTreeSet<_> =
            waiting.map(|client| client.name.clone()).chain(logins).collect();
        names.iter().for_each(|name| self.attach_named(index, name));
    }

    fn attach_named(&mut self, index: usize, name: &str) {
        let process = &mut self.gateways[index];
        let Some(running) = process.running.as_mut() else { return };
        if running.exports.contains_key(name) {
            self.answer_logins(index, None);
            return self.answer_opens(index, name, true);
        }
        if !running.attaching.insert(name.into()) {
            return;
        }
        let instance = running.core.instance();
        let request = v1::AttachRequest {
            volume: name.into(),
            gateway: process.name.0.clone(),
            instance: instance.as_bytes().to_vec(),
            take_over: self.fault_random.permille(700),
            ..v1::AttachRequest::default()
        };
        // Some logins take the volume by force, as NBD's clients do here, so that live owners lose it, too.
        let is_polite = running.portal.has_logins() && (self.healed || self.fault_random.permille(700));
        let request = if is_polite { running.portal.request(request) } else { request };
        self.before_attach(index, name);
        self.call_manager(Process::Gateway(index), Asked::Attach(request));
    }

    /// Handles the managers' answer to a request. `None`: the request was given up.
    pub(super) fn gateway_is_answered(&mut self, index: usize, request: &Asked, answer: Option<Box<Answer>>) {
        if let Asked::SetReservations(request) = request {
            return self.reservations_answered(index, request, answer.as_deref());
        }
        let Asked::Attach(request) = request else { return };
        if let Some(running) = self.gateways[index].running.as_mut() {
            running.attaching.remove(&request.volume);
        }
        let (attached, redirect) = match reply(answer) {
            Some(Told::Attach(reply)) => (self.gateway_attached(index, &reply), reply.redirect),
            _ => (None, None),
        };
        self.answer_logins(index, redirect.as_ref());
        self.answer_opens(index, &request.volume, attached.is_some());
    }

    fn gateway_attached(&mut self, index: usize, reply: &v1::AttachReply) -> Option<()> {
        let process = &mut self.gateways[index];
        let running = process.running.as_mut()?;
        let volume = reply.volume.as_ref()?;
        let spec = convert::spec(volume, &reply.nodes)?;
        let given = volume.attachment.as_ref()?;
        let (epoch, unbroken_since) = (Epoch(given.epoch), convert::unbroken_since(given));
        let previous = InstanceId::from_slice(&reply.previous_instance)
            .map(|instance| LeaseHolder { instance, epoch: Epoch(reply.previous_epoch) });
        let own = running.core.instance();
        let void = previous.filter(|old| process.past.contains(&old.instance) && old.instance != own);
        running.cluster = ClusterId::from_slice(&reply.cluster_id);
        let export = Export { id: spec.id, epoch, judged: false };
        running.exports.insert(volume.name.clone(), export);
        running.portal.served = self.setup.iscsi.then(|| Served::new(export, reply)).flatten();
        let revision = volume.revision;
        self.gateway_event(index, |core, now| {
            for node in &reply.nodes {
                core.on_address(NodeId(node.node), &node.data_address);
            }
            core.attach(
                spec,
                Attachment { epoch, unbroken_since, void, purpose: Purpose::Clients, revision },
                now,
            );
        });
        self.gateways[index].running.as_mut()?.note_generations(self.now);
        Some(())
    }

    pub(super) fn gateway_sees(&mut self, index: usize, view: &v1::GatewayView) {
        if let Some(running) = self.gateways[index].running.as_mut() {
            running.cluster = ClusterId::from_slice(&view.cluster_id).or(running.cluster);
        }
        self.target_sees(index, view);
        let view = convert::view(view);
        self.gateway_event(index, |core, now| core.on_view(&view, now));
        if let Some(running) = self.gateways[index].running.as_mut() {
            running.note_generations(self.now);
        }
    }

    pub(super) fn gateway_heartbeat(&mut self, index: usize) {
        let process = &self.gateways[index];
        let Some(running) = &process.running else { return };
        let reports = running.core.reports();
        let reports = reports.iter().map(|report| {
            let in_use = running.clients.values().filter(|client| {
                matches!(client.stage, Stage::Transmission(_))
                    && running.exports.get(&client.name).is_some_and(|export| export.id == report.volume)
            });
            let nbd_clients = in_use.count() as u32;
            let usage = running
                .portal
                .served
                .as_ref()
                .map(|served| served.target.usage(process.clock.at(self.now)).beside(nbd_clients));
            let clients = nbd_clients + usage.as_ref().map_or(0, |usage| usage.clients);
            v1::AttachmentReport {
                iscsi: usage.map(Into::into),
                ..convert::attachment_report(report, clients)
            }
            .packed()
        });
        let request = v1::GatewayHeartbeatRequest {
            gateway: process.name.0.clone(),
            instance: running.core.instance().as_bytes().to_vec(),
            nbd_address: "-".into(),
            iscsi_addresses: self.setup.iscsi.then(|| portal::address(index)).into_iter().collect(),
            version: String::new(),
            attachments: reports.collect(),
            knows_publications: true,
            ..v1::GatewayHeartbeatRequest::default()
        };
        // The shell also reports at once when something changes. Half the interval stands for that.
        let (incarnation, wait) = (process.incarnation, process.clock.virtual_time(HEARTBEAT / 2));
        self.call_manager(Process::Gateway(index), Asked::GatewayHeartbeat(request));
        self.queue.push(self.now + wait, Event::Heartbeat { who: Process::Gateway(index), incarnation });
    }

    /// Answers the clients that wait for the volume.
    fn answer_opens(&mut self, index: usize, name: &str, attached: bool) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let size_bytes = running.exports.get(name).and_then(|export| running.core.size_bytes(export.id));
        let info = size_bytes.filter(|_| attached).map(|size_bytes| ExportInfo {
            name: name.into(),
            description: String::new(),
            size_bytes,
            read_only: false,
            multi_conn: true,
            block_sizes: BlockSizes::default(),
            attachment: None,
        });
        let mut waiting = Vec::new();
        for (conn, client) in running.clients.iter_mut().filter(|(_, client)| client.name == name) {
            let stage = std::mem::replace(
                &mut client.stage,
                Stage::Handshake(Box::new(Handshake::new(Limits::default()))),
            );
            client.stage = match stage {
                Stage::Attaching(mut handshake) => {
                    let refusal = || ExportError::new(ExportErrorKind::Shutdown, "not attached");
                    handshake.answer_open(info.clone().ok_or_else(refusal));
                    waiting.push(*conn);
                    Stage::Handshake(handshake)
                }
                other => other,
            };
        }
        for conn in waiting {
            self.handshake(index, conn);
        }
    }

    // Clients.

    fn take_from_client(&mut self, index: usize, conn: ConnId, bytes: &Bytes) {
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let new = || ClientSession {
            stage: Stage::Handshake(Box::new(Handshake::new(Limits::default()))),
            name: String::new(),
            input: BytesMut::new(),
        };
        let client = running.clients.entry(conn).or_insert_with(new);
        client.input.extend_from_slice(bytes);
        match client.stage {
            Stage::Handshake(_) => self.handshake(index, conn),
            Stage::Attaching(_) => {}
            Stage::Transmission(_) => self.take_requests(index, conn),
        }
    }

    fn handshake(&mut self, index: usize, conn: ConnId) {
        let mut sent = BytesMut::new();
        let mut over = false;
        let mut attach = false;
        loop {
            let Some(running) = self.gateways[index].running.as_mut() else { return };
            let Some(client) = running.clients.get_mut(&conn) else { return };
            let Stage::Handshake(handshake) = &mut client.stage else { break };
            match handshake.advance(&mut client.input) {
                Ok(Step::NeedMore { .. }) => break,
                Ok(Step::Send(bytes)) => sent.extend_from_slice(&bytes),
                Ok(Step::StartTls) => unreachable!("this session does not offer TLS"),
                Ok(Step::ListExports) => handshake.answer_list(Ok(&[])),
                Ok(Step::MetaContexts { .. }) => handshake.answer_contexts(Ok(&[])),
                Ok(Step::OpenExport { name, .. }) => {
                    client.name = name;
                    let fresh = Box::new(Handshake::new(Limits::default()));
                    if let Stage::Handshake(own) =
                        std::mem::replace(&mut client.stage, Stage::Handshake(fresh))
                    {
                        client.stage = Stage::Attaching(own);
                    }
                    attach = true;
                    break;
                }
                Ok(Step::Transmission { export, negotiated }) => {
                    let transmission = Transmission::new(&export, negotiated, Limits::default());
                    client.stage = Stage::Transmission(Box::new(transmission));
                    break;
                }
                Ok(Step::Close(_)) | Err(_) => {
                    running.clients.remove(&conn);
                    over = true;
                    break;
                }
            }
        }
        self.send_on(conn, CALLED, sent.freeze());
        if over {
            self.close(conn, CALLED);
        } else if attach {
            let incarnation = self.gateways[index].incarnation;
            self.queue.push(self.now, Event::GatewayAttach { gateway: index, incarnation });
        } else {
            self.take_requests(index, conn);
        }
    }

    /// Passes all complete requests to the core, as one batch.
    fn take_requests(&mut self, index: usize, conn: ConnId) {
        let now = self.gateways[index].clock.at(self.now);
        let Some(running) = self.gateways[index].running.as_mut() else { return };
        let Some(client) = running.clients.get_mut(&conn) else { return };
        let Stage::Transmission(transmission) = &mut client.stage else { return };
        let was_busy = running.core.is_busy();
        let mut answered = BytesMut::new();
        let mut over = false;
        let encoder = transmission.replies();
        loop {
            match transmission.next_request(&mut client.input) {
                Ok(Some(Received::Request(request))) => {
                    running.next_ticket += 1;
                    let ticket = Ticket(running.next_ticket);
                    let (operation, reply_to) = nbd::begin(request);
                    let volume = running.exports.get(&client.name).map_or(VolumeId(0), |export| export.id);
                    running.tickets.insert(ticket, Waiting { conn, volume, encoder, reply_to });
                    if !running.core.submit(volume, ticket, operation, now) {
                        running.tickets.remove(&ticket);
                        over = true;
                        break;
                    }
                }
                Ok(Some(Received::Answered(answer))) => answered.extend_from_slice(&answer.reply),
                Ok(None) => break,
                Ok(Some(Received::Disconnect)) | Err(_) => {
                    over = true;
                    break;
                }
            }
        }
        // As in the shell, a batch of requests is one event.
        let wakes = !was_busy && running.core.is_busy();
        if wakes && !self.gateways[index].tick_busy {
            self.arm_gateway_tick(index, 0);
        }
        self.gateway_event(index, |_, _| ());
        self.send_on(conn, CALLED, answered.freeze());
        if over {
            if let Some(running) = self.gateways[index].running.as_mut() {
                running.clients.remove(&conn);
                running.tickets.retain(|_, waiting| waiting.conn != conn);
            }
            self.close(conn, CALLED);
        }
    }
}
