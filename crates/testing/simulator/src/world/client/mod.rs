//! Clients. Each uses one volume through one connection to a gateway, has a few open requests, and records what it sees
//! in the volume's history. `requests.rs` chooses the requests.

mod device;
mod guest;
mod habits;
mod initiator;
mod log;
mod relay;
mod requests;
mod waits;

pub(crate) use guest::Role;
pub(crate) use habits::Habit;

use super::allocated::Before;
use super::full::NO_SPACE;
use super::nbd_client::{Command, NbdClient, ServerEvent};
use super::network::{CALLER, ConnId};
use super::{Event, Process, World};
use crate::checker::{Acknowledged, never_stalled};
use crate::faults::Kind;
use crate::queue::{MILLISECOND, Nanos};
use crate::setup::VolumeSetup;
use bytes::Bytes;
use device::Device;
use initiator::{Initiator, LOCK};
use quoin_history::{Operation, What};
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, Durability, Generation, VolumeId};
use relay::Relay;
use std::collections::BTreeMap;
use std::ops::Range;
use waits::Delays;

/// The unit in which parts of blocks are written. In blocks where that may happen, each cell is a register of its own.
const CELL_BYTES: u64 = 512;
const CELLS: u64 = BLOCK_BYTES / CELL_BYTES;
/// The registers of cells begin here, above all block numbers.
const CELLS_FROM: u64 = 1 << 32;

/// NBD's error number for data that cannot be read (`EIO`).
const IO_ERROR: u32 = 5;

/// Whether parts of a block may be written.
pub(super) const fn is_written_in_parts(block: u64) -> bool {
    block % 7 == 3 || (log::BLOCKS.start <= block && block < log::BLOCKS.end)
}

/// Whether a range consists of whole blocks.
pub(super) fn is_whole_blocks(offset: u64, length: u64) -> bool {
    offset.is_multiple_of(BLOCK_BYTES) && length.is_multiple_of(BLOCK_BYTES)
}

/// What all clients share.
pub(crate) struct Workload {
    pub(super) random: Random,
    /// Whether new requests are made.
    pub(crate) active: bool,
    pub(crate) requests: u64,
    pub(crate) answered: u64,
    /// What those have covered.
    pub(crate) answered_bytes: u64,
    /// Requests that failed for lack of space.
    pub(crate) refused_for_space: u64,
    /// Those that failed with an I/O error.
    pub(super) io_errors: u64,
    /// Requests of the last round that have not been answered.
    pub(crate) last_open: u64,
    /// The most that a client with [`Habit::Bulk`] asks for in a second.
    pub(crate) bulk_bytes_per_second_max: u64,
    relay: Relay,
}

impl Workload {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            random,
            active: true,
            requests: 0,
            answered: 0,
            answered_bytes: 0,
            refused_for_space: 0,
            io_errors: 0,
            last_open: 0,
            bulk_bytes_per_second_max: u64::MAX,
            relay: Relay::default(),
        }
    }
}

/// A request in flight.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) command: Command,
    fua: bool,
    pub(super) offset: u64,
    pub(super) length: u64,
    start: Nanos,
    /// Registers with the values written to them.
    pub(super) values: Vec<(u64, u64)>,
    /// The value that must be there, if a write compares first.
    expected: Option<u64>,
    /// Whether the request belongs to the last round, where none may fail.
    is_last: bool,
    may_need_source: bool,
    /// On a shared volume, the turn that has answered it.
    turn: Option<u64>,
    pub(super) before: Before,
}

/// How many reads a client may have open beyond its usual number of requests.
const READS_BESIDES: usize = 4;

/// In a run with iSCSI, this many clients of each volume speak it. Any others share the volume through NBD.
const INITIATORS_MAX: usize = 3;

/// What a client speaks.
enum Protocol {
    Nbd(NbdClient),
    Iscsi(Initiator),
}

/// One client.
pub(crate) struct Client {
    pub(crate) volume: VolumeId,
    /// The gateway that it should use.
    pub(crate) target: usize,
    /// The blocks that it may use, if they are limited: the first one and a count.
    pub(super) bounds: Option<(u64, u64)>,
    /// Whether a plan keeps it from writing.
    pub(super) only_reads: bool,
    /// Whether it only writes single blocks in the first extent.
    pub(super) is_confined: bool,
    /// What it does instead of random requests, if anything.
    pub(crate) habit: Option<Habit>,
    /// How much of its first burst it has asked for, with [`Habit::Bulk`].
    asked_in_bulk: usize,
    pub(super) role: Role,
    /// How many answers it has got.
    pub(crate) answers: u64,
    conn: Option<ConnId>,
    gateway: usize,
    protocol: Protocol,
    device: Option<Device>,
    epoch: u64,
    size_bytes: u64,
    pending: BTreeMap<u64, Pending>,
    next_cookie: u64,
    timer: u64,
    opened_at: Nanos,
    delays: Delays,
    /// Whether its volume is deleted, so that it does nothing any more.
    pub(crate) is_retired: bool,
}

impl Client {
    fn new(volume: VolumeId, target: usize, protocol: Protocol) -> Self {
        Self {
            volume,
            target,
            bounds: None,
            only_reads: false,
            is_confined: false,
            habit: None,
            asked_in_bulk: 0,
            role: Role::Works,
            answers: 0,
            conn: None,
            gateway: 0,
            protocol,
            device: None,
            epoch: 0,
            size_bytes: 0,
            pending: BTreeMap::new(),
            next_cookie: 0,
            timer: 0,
            opened_at: 0,
            delays: Delays::default(),
            is_retired: false,
        }
    }

    /// Its present connection.
    pub(crate) fn connection(&self) -> Option<ConnId> {
        self.conn
    }

    /// Whether it has no open requests.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether it has no open requests, and is not about to move to another gateway.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_idle() && (self.conn.is_none() || self.gateway == self.target)
    }

    /// Whether it can send requests for the bytes up to here. It may have connected before the volume grew.
    pub(super) fn can_reach(&self, end: u64) -> bool {
        self.is_connected() && end <= self.size_bytes
    }

    /// Whether it can send requests.
    pub(crate) fn is_connected(&self) -> bool {
        let is_open = match &self.protocol {
            Protocol::Nbd(nbd) => nbd.is_open(),
            Protocol::Iscsi(initiator) => initiator.connection.is_open(),
        };
        self.conn.is_some() && is_open
    }
}

impl World {
    /// Starts the clients of a volume, and returns their indices.
    pub(super) fn add_clients(&mut self, volume: VolumeId, setup: &VolumeSetup) -> Range<usize> {
        // Volumes often begin at the same gateway, so that they share its sessions.
        let any = self.workload.random.index(self.setup.gateways);
        let target = self.workload.random.pick(&[0, any]);
        // Groups are hardest across gateways.
        let has_groups = self.setup.faults.contains(&Kind::Group);
        let target = if has_groups { self.volumes.len() % self.setup.gateways } else { target };
        let indices = self.clients.len()..self.clients.len() + setup.clients;
        for index in indices.clone() {
            let protocol = if self.setup.iscsi && index - indices.start < INITIATORS_MAX {
                Protocol::Iscsi(Initiator::new(index, &mut self.id_random))
            } else {
                Protocol::Nbd(NbdClient::new(false))
            };
            let device = self.setup.has_reconnects.then(Device::default);
            self.clients.push(Client { habit: setup.habit, device, ..Client::new(volume, target, protocol) });
            self.arm_client(index, 0);
        }
        indices
    }

    fn arm_client(&mut self, client: usize, wait: Nanos) {
        self.clients[client].timer += 1;
        let timer = self.clients[client].timer;
        self.queue.push(self.now + wait, Event::ClientAct { client, timer });
    }

    pub(super) fn client_act(&mut self, index: usize, timer: u64) {
        if self.clients[index].timer != timer || self.clients[index].is_retired {
            return;
        }
        let gives_up = self.loses_patience(index);
        let client = &self.clients[index];
        let Some(conn) = client.conn else { return self.open_export(index) };
        let persists = self.setup.shared && self.healed && !client.is_idle();
        if gives_up {
            // Another gateway may answer.
            if !self.healed {
                self.clients[index].target = self.workload.random.index(self.setup.gateways);
            }
            self.close(conn, CALLER);
            return self.client_conn_ended(index, conn);
        }
        let moves = self.clients[index].gateway != self.clients[index].target;
        if moves && !persists && (self.healed || self.workload.random.permille(300)) {
            self.close(conn, CALLER);
            return self.client_conn_ended(index, conn);
        }
        if self.setup.shared && (self.clients[index].role != Role::Works || !self.workload.active) {
            self.stand_by(index);
        } else if self.clients[index].is_connected() && self.workload.active {
            if let Some(habit) = self.clients[index].habit {
                let gap = self.follow_habit(index, habit);
                let wait = self.workload.random.wait(gap);
                return self.arm_client(index, wait);
            }
            if self.device_act(index, conn) {
                return;
            }
            self.initiator_act(index, conn);
            self.continue_relay();
            let pending = self.clients[index].pending.len();
            if self.clients[index].is_confined {
                if pending < self.setup.depth {
                    let offset = self.workload.random.below(16) * BLOCK_BYTES;
                    self.ask_write(index, offset, BLOCK_BYTES, false, false);
                }
            } else if pending < self.setup.depth {
                self.ask_something(index);
            } else if pending < self.setup.depth + READS_BESIDES {
                // Its writes wait, perhaps at a gateway that is cut off. Reads find out whether that one still shows
                // old data (rule R2).
                let block = self.workload.random.pick(&self.volumes[&self.clients[index].volume].hot);
                self.ask_read(index, block * BLOCK_BYTES, BLOCK_BYTES, false);
            }
        }
        let gap = if self.workload.active { self.setup.request_gap } else { 100 * MILLISECOND };
        let wait = self.workload.random.wait(gap);
        self.arm_client(index, wait.min(never_stalled::patience(&self.setup, 0)));
    }

    /// Disconnects a volume's clients until a given time.
    pub(crate) fn send_clients_away(&mut self, volume: VolumeId, until: Nanos) {
        self.volume_mut(volume).away_until = until;
        for index in self.clients_of(volume) {
            if let Some(conn) = self.clients[index].conn {
                self.close(conn, CALLER);
                self.client_conn_ended(index, conn);
            }
        }
    }

    /// Disconnects a volume's clients for good.
    pub(super) fn retire_clients(&mut self, volume: VolumeId) {
        self.send_clients_away(volume, Nanos::MAX);
        self.clients_of(volume).for_each(|index| self.clients[index].is_retired = true);
    }

    fn open_export(&mut self, index: usize) {
        if self.clients[index].role == Role::Away || self.volumes[&self.clients[index].volume].is_resting {
            return self.arm_client(index, 20 * MILLISECOND);
        }
        let volume = &self.volumes[&self.clients[index].volume];
        if volume.away_until > self.now && !self.healed {
            return self.arm_client(index, volume.away_until - self.now);
        }
        let name = volume.setup.name.clone();
        let name = match self.clients[index].protocol {
            Protocol::Nbd(_) => Some(name),
            Protocol::Iscsi(_) => self.target_name(self.clients[index].volume, &name),
        };
        let Some(name) = name else { return self.arm_client(index, 20 * MILLISECOND) };
        let gateway = self.clients[index].target;
        let conn = self.connect(Process::Client(index), Process::Gateway(gateway));
        let client = &mut self.clients[index];
        client.gateway = gateway;
        client.conn = Some(conn);
        client.opened_at = self.now;
        let hello = match &mut client.protocol {
            Protocol::Nbd(nbd) => {
                *nbd = NbdClient::new(self.workload.random.permille(500));
                let own = client.device.as_mut().map(|one| one.next_name(index, &mut self.workload.random));
                nbd.hello(&name, own.as_deref())
            }
            Protocol::Iscsi(initiator) => initiator.log_in(&name, &mut self.workload.random),
        };
        self.send_on(conn, CALLER, hello);
        self.arm_client(index, self.setup.client_timeout / 2);
    }

    /// Handles the end of a connection. The outcome of its open requests is unknown.
    pub(super) fn client_conn_ended(&mut self, index: usize, conn: ConnId) {
        let client = &mut self.clients[index];
        if client.conn != Some(conn) {
            return;
        }
        client.conn = None;
        client.delays.connection_ended();
        let pending = std::mem::take(&mut client.pending);
        for pending in pending.values() {
            self.device_leaves(index, pending);
            self.abandon(index, pending);
        }
        self.initiator_conn_ended(index);
        let wait = self.workload.random.between(5, 60) * MILLISECOND;
        self.arm_client(index, wait);
    }

    pub(super) fn client_bytes(&mut self, index: usize, conn: ConnId, bytes: &Bytes) {
        if self.clients[index].conn != Some(conn) {
            return;
        }
        let Protocol::Nbd(nbd) = &mut self.clients[index].protocol else {
            return self.initiator_bytes(index, conn, bytes);
        };
        match nbd.take(bytes) {
            Ok(events) => events.into_iter().for_each(|event| self.on_client_event(index, conn, event)),
            Err(reason) => self.fail(format!("client {index} received invalid NBD: {reason}")),
        }
    }

    fn on_client_event(&mut self, index: usize, conn: ConnId, event: ServerEvent) {
        match event {
            ServerEvent::Open(size_bytes) => {
                let client = &mut self.clients[index];
                let export = self.gateways[client.gateway].export(client.volume);
                (client.epoch, client.size_bytes) = (export.map_or(0, |export| export.epoch.0), size_bytes);
                if let Some(told) = self.observer.of(client.volume).turns.told.get(&conn) {
                    client.epoch = *told;
                }
                self.device_opens(index);
                self.arm_client(index, 0);
            }
            ServerEvent::Refused => {
                self.close(conn, CALLER);
                self.client_conn_ended(index, conn);
            }
            ServerEvent::Answer(cookie, answer) => self.answered(index, cookie, answer),
        }
    }

    fn answered(&mut self, index: usize, cookie: u64, answer: Result<Bytes, u32>) {
        let Some(pending) = self.clients[index].pending.remove(&cookie) else {
            return self.fail(format!("client {index} received an answer without a request"));
        };
        self.clients[index].answers += 1;
        self.check_answer_time(index, &pending);
        match answer {
            Ok(data) => {
                self.succeeded(index, pending, &data);
                self.continue_relay();
            }
            // The request may have changed something all the same, because it can have several parts.
            Err(errno) => {
                if pending.is_last {
                    self.fail(format!("the last round failed: {pending:?}"));
                }
                if errno == IO_ERROR && matches!(self.clients[index].protocol, Protocol::Nbd(_)) {
                    self.workload.io_errors += 1;
                    let bytes = pending.offset..pending.offset + pending.length;
                    self.fail_if(self.observer.harm.failed(
                        self.clients[index].volume,
                        bytes,
                        pending.command == Command::Read,
                        self.setup.has_sources,
                    ));
                }
                let has_no_effect = errno == NO_SPACE && self.on_no_space(index, &pending);
                if !has_no_effect {
                    self.record(index, &pending, None);
                }
            }
        }
    }

    fn succeeded(&mut self, index: usize, mut pending: Pending, data: &[u8]) {
        let Acknowledged { volume: id, epoch, .. } = self.acknowledgement(index, &pending);
        let Pending { command, offset, length, before, start, .. } = pending;
        self.workload.answered += 1;
        self.workload.answered_bytes += length;
        self.clients[index].delays.succeeded(&pending);
        self.workload.last_open -= u64::from(pending.is_last);
        if matches!(command, Command::Read | Command::Write) {
            let result = self.observer.of(id).fences.served(epoch, start);
            self.fail_if(result);
        }
        if command == Command::Read {
            match registers(offset, data) {
                Ok(values) => pending.values = values,
                Err(problem) => return self.fail(format!("client {index}: {problem}")),
            }
            pending.values.iter().for_each(|(_, value)| self.observer.found_in(id, *value));
        }
        let volume = self.volume_mut(id);
        volume.has_answered = true;
        volume.allocated.done(command, offset, length, before);
        if let Some((_, value)) = pending.values.iter().find(|(register, _)| *register == LOCK) {
            volume.lock = *value;
        }
        self.record(index, &pending, Some(self.now));
        if command != Command::Read {
            let ack = self.acknowledgement(index, &pending);
            self.observer.acknowledged(&ack, command == Command::Flush);
            if command != Command::Flush {
                self.plan_sees_acknowledgement(id, epoch);
            }
        }
    }

    /// The acknowledgement that answers a client's request now.
    fn acknowledgement<'a>(&self, index: usize, pending: &'a Pending) -> Acknowledged<'a> {
        let Client { volume, epoch, .. } = self.clients[index];
        let epoch = pending.turn.unwrap_or(epoch);
        let durable = pending.fua || self.volumes[&volume].setup.durability == Durability::WriteThrough;
        Acknowledged { volume, epoch, start: pending.start, end: self.now, values: &pending.values, durable }
    }

    /// Checks an answer of a gateway against the configurations that the gateway has used since the request.
    pub(super) fn check_answer(&mut self, conn: ConnId, cookie: u64, ran: &[(Nanos, Vec<Generation>)]) {
        let Some(index) = self.clients.iter().position(|client| client.conn == Some(conn)) else { return };
        let Some(pending) = self.clients[index].pending.get(&cookie) else { return };
        if pending.command != Command::Read {
            let ack = self.acknowledgement(index, pending);
            self.observer.answers(&ack, pending.command == Command::Flush, ran);
            let epoch = ack.epoch;
            self.check_device(index, epoch);
        }
    }

    /// Adds a request to its volume's history. Without an end, its outcome is unknown.
    fn record(&mut self, index: usize, pending: &Pending, end_ns: Option<Nanos>) {
        let Acknowledged { volume, epoch, start: start_ns, durable, .. } =
            self.acknowledgement(index, pending);
        let durable = durable && end_ns.is_some();
        let history = &mut self.observer.of(volume).history;
        let mut push = |what| history.push(Operation { client: index as u64, epoch, what, start_ns, end_ns });
        if let Some(value) = pending.expected {
            push(What::Read { block: LOCK, value });
        }
        match pending.command {
            Command::Read if end_ns.is_none() => {}
            Command::Read => {
                for (block, value) in pending.values.iter().copied() {
                    push(What::Read { block, value });
                }
            }
            Command::Flush if end_ns.is_none() => {}
            Command::Flush => push(What::Flush),
            Command::Write | Command::Trim | Command::WriteZeroes => {
                for (block, value) in pending.values.iter().copied() {
                    push(What::Write { block, value, durable });
                }
            }
        }
    }
}

/// The offset of the block that a register lies in.
pub(crate) fn offset_of(register: u64) -> u64 {
    register.checked_sub(CELLS_FROM).map_or(register, |cell| cell / CELLS) * BLOCK_BYTES
}

/// The registers in data that was read, with their values.
pub(crate) fn registers(offset: u64, data: &[u8]) -> Result<Vec<(u64, u64)>, String> {
    let mut values = Vec::new();
    for (index, bytes) in data.chunks(BLOCK_BYTES as usize).enumerate() {
        let block = offset / BLOCK_BYTES + index as u64;
        if is_written_in_parts(block) {
            for (cell, bytes) in bytes.chunks(CELL_BYTES as usize).enumerate() {
                values.push((CELLS_FROM + block * CELLS + cell as u64, value_of(block, bytes)?));
            }
        } else {
            values.push((block, value_of(block, bytes)?));
        }
    }
    Ok(values)
}

/// The value of a block or cell. Each is written whole, so all of it must show the same value.
fn value_of(block: u64, bytes: &[u8]) -> Result<u64, String> {
    let mut words = bytes.chunks(8).map(|word| u64::from_le_bytes(word.try_into().unwrap_or_default()));
    let first = words.next().unwrap_or_default();
    match words.find(|word| *word != first) {
        None => Ok(first),
        Some(other) => Err(format!("block {block} is torn: it shows {first} and {other}")),
    }
}
