//! Clients. Each has one connection to a gateway and a few open requests, and records in the history what it sees.

mod initiator;

use super::allocated::{Allocated, Before};
use super::cdbs;
use super::full::NO_SPACE;
use super::gateway::EXPORT;
use super::nbd_client::{Command, NbdClient, ServerEvent};
use super::network::{CALLER, ConnId};
use super::{Event, Process, World};
use crate::checker::{Acknowledged, never_stalled};
use crate::queue::{MILLISECOND, Nanos};
use crate::setup::Setup;
use bytes::{BufMut, Bytes, BytesMut};
use initiator::{Initiator, LOCK};
use quoin_history::{Operation, What};
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, Durability, EXTENT_BYTES, Generation};
use std::collections::BTreeMap;

/// The unit in which parts of blocks are written. In blocks where that may happen, each cell is a register of its own.
const CELL_BYTES: u64 = 512;
const CELLS: u64 = BLOCK_BYTES / CELL_BYTES;
/// The registers of cells begin here, above all block numbers.
const CELLS_FROM: u64 = 1 << 32;

/// Whether parts of a block may be written.
const fn is_written_in_parts(block: u64) -> bool {
    block % 7 == 3
}

/// Whether a range consists of whole blocks.
pub(super) fn is_whole_blocks(offset: u64, length: u64) -> bool {
    offset.is_multiple_of(BLOCK_BYTES) && length.is_multiple_of(BLOCK_BYTES)
}

/// What all clients share.
pub(crate) struct Workload {
    random: Random,
    next_value: u64,
    /// The value that a client last saw in the cell for which initiators compete.
    lock: u64,
    /// The blocks that are used most.
    hot: Vec<u64>,
    /// The gateway that each client should use.
    pub(crate) targets: Vec<usize>,
    /// The blocks that each client may use, if it is limited: the first one and a count.
    pub(crate) bounds: Vec<Option<(u64, u64)>>,
    /// Whether new requests are made.
    pub(crate) active: bool,
    pub(crate) requests: u64,
    pub(crate) answered: u64,
    pub(crate) failed: u64,
    /// Requests that failed for lack of space.
    pub(crate) refused_for_space: u64,
    /// Extents that clients must be able to overwrite.
    pub(super) allocated: Allocated,
    /// Requests of the last round that have not been answered.
    pub(crate) last_open: u64,
    /// No client connects before this time.
    away_until: Nanos,
}

impl Workload {
    pub(crate) fn new(mut random: Random, setup: &Setup) -> Self {
        let size_bytes = setup.segment_bytes * u64::from(setup.segments);
        let blocks = size_bytes / BLOCK_BYTES;
        let hot = (0..setup.hot_blocks).map(|_| random.below(blocks)).collect();
        let targets = vec![0; setup.clients];
        Self {
            random,
            next_value: 1,
            lock: 0,
            hot,
            targets,
            bounds: vec![None; setup.clients],
            active: true,
            requests: 0,
            answered: 0,
            failed: 0,
            refused_for_space: 0,
            allocated: Allocated::default(),
            last_open: 0,
            away_until: 0,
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
    pub(super) before: Before,
}

/// How many reads a client may have open beyond its usual number of requests.
const READS_BESIDES: usize = 4;

/// In a run with iSCSI, this many clients speak it. Any others share the volume through NBD.
const INITIATORS_MAX: usize = 3;

/// What a client speaks.
enum Protocol {
    Nbd(NbdClient),
    Iscsi(Initiator),
}

/// One client.
pub(crate) struct Client {
    conn: Option<ConnId>,
    gateway: usize,
    protocol: Protocol,
    epoch: u64,
    size_bytes: u64,
    pending: BTreeMap<u64, Pending>,
    next_cookie: u64,
    timer: u64,
    opened_at: Nanos,
}

impl Client {
    pub(crate) fn new(index: usize, setup: &Setup, random: &mut Random) -> Self {
        let protocol = if setup.iscsi && index < INITIATORS_MAX {
            Protocol::Iscsi(Initiator::new(index, random))
        } else {
            Protocol::Nbd(NbdClient::new(EXPORT, false))
        };
        Self {
            conn: None,
            gateway: 0,
            protocol,
            epoch: 0,
            size_bytes: 0,
            pending: BTreeMap::new(),
            next_cookie: 0,
            timer: 0,
            opened_at: 0,
        }
    }

    /// Whether it has no open requests.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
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
    /// Starts all clients.
    pub(crate) fn start_clients(&mut self) {
        for client in 0..self.clients.len() {
            self.arm_client(client, 0);
        }
    }

    fn arm_client(&mut self, client: usize, wait: Nanos) {
        self.clients[client].timer += 1;
        let timer = self.clients[client].timer;
        self.queue.push(self.now + wait, Event::ClientAct { client, timer });
    }

    pub(super) fn client_act(&mut self, index: usize, timer: u64) {
        if self.clients[index].timer != timer {
            return;
        }
        let client_timeout = self.setup.client_timeout;
        let client = &self.clients[index];
        let Some(conn) = client.conn else { return self.open_export(index) };
        let oldest = client.pending.values().map(|pending| pending.start).min();
        let waits_since = if client.is_connected() { oldest } else { Some(client.opened_at) };
        if waits_since.is_some_and(|since| self.now - since > client_timeout) {
            if self.is_steady(waits_since.unwrap_or_default()) {
                self.fail_if(never_stalled::timed_out(&self.setup, client_timeout));
            }
            // Another gateway may answer.
            if !self.healed {
                self.workload.targets[index] = self.workload.random.index(self.setup.gateways);
            }
            self.close(conn, CALLER);
            return self.client_conn_ended(index, conn);
        }
        let moves = self.clients[index].gateway != self.workload.targets[index];
        if moves && (self.healed || self.workload.random.permille(300)) {
            self.close(conn, CALLER);
            return self.client_conn_ended(index, conn);
        }
        if self.clients[index].is_connected() && self.workload.active {
            self.initiator_act(index, conn);
            let pending = self.clients[index].pending.len();
            if pending < self.setup.depth {
                self.ask_something(index);
            } else if pending < self.setup.depth + READS_BESIDES {
                // Its writes wait, perhaps at a gateway that is cut off. Reads find out whether that one still shows
                // old data (rule R2).
                let block = self.workload.random.pick(&self.workload.hot);
                self.ask_read(index, block * BLOCK_BYTES, BLOCK_BYTES, false);
            }
        }
        let gap = if self.workload.active { self.setup.request_gap } else { 100 * MILLISECOND };
        let wait = self.workload.random.wait(gap);
        self.arm_client(index, wait.min(client_timeout));
    }

    /// Disconnects all clients until a given time.
    pub(super) fn send_clients_away(&mut self, until: Nanos) {
        self.workload.away_until = until;
        for index in 0..self.clients.len() {
            if let Some(conn) = self.clients[index].conn {
                self.close(conn, CALLER);
                self.client_conn_ended(index, conn);
            }
        }
    }

    fn open_export(&mut self, index: usize) {
        if self.workload.away_until > self.now && !self.healed {
            let wait = self.workload.away_until - self.now;
            return self.arm_client(index, wait);
        }
        let gateway = self.workload.targets[index];
        let conn = self.connect(Process::Client(index), Process::Gateway(gateway));
        let client = &mut self.clients[index];
        client.gateway = gateway;
        client.conn = Some(conn);
        client.opened_at = self.now;
        let hello = match &mut client.protocol {
            Protocol::Nbd(nbd) => {
                *nbd = NbdClient::new(EXPORT, self.workload.random.permille(500));
                nbd.hello()
            }
            Protocol::Iscsi(initiator) => initiator.log_in(&mut self.workload.random),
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
        let pending = std::mem::take(&mut client.pending);
        pending.values().for_each(|pending| self.abandon(index, pending));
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
            Ok(events) => events.into_iter().for_each(|event| self.client_hears(index, conn, event)),
            Err(reason) => self.fail(format!("client {index} received invalid NBD: {reason}")),
        }
    }

    fn client_hears(&mut self, index: usize, conn: ConnId, event: ServerEvent) {
        match event {
            ServerEvent::Open(size_bytes) => {
                let gateway = self.clients[index].gateway;
                let epoch = self.gateways[gateway].export().map_or(0, |export| export.epoch.0);
                let client = &mut self.clients[index];
                (client.epoch, client.size_bytes) = (epoch, size_bytes);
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
        let Some(mut pending) = self.clients[index].pending.remove(&cookie) else {
            return self.fail(format!("client {index} received an answer without a request"));
        };
        if self.is_steady(pending.start) {
            let in_time = never_stalled::answered(&self.setup, self.now - pending.start);
            self.fail_if(
                in_time.map_err(|problem| format!("client {index}: {problem}: {:?}", pending.command)),
            );
        }
        match answer {
            Ok(data) => {
                self.workload.answered += 1;
                let Pending { command, offset, length, before, .. } = pending;
                self.workload.allocated.done(command, offset, length, before);
                if matches!(command, Command::Read | Command::Write) {
                    self.fail_if(self.observer.fences.served(self.clients[index].epoch, pending.start));
                }
                if pending.command == Command::Read {
                    match registers(pending.offset, &data) {
                        Ok(values) => pending.values = values,
                        Err(problem) => return self.fail(format!("client {index}: {problem}")),
                    }
                }
                if let Some((_, value)) = pending.values.iter().find(|(register, _)| *register == LOCK) {
                    self.workload.lock = *value;
                }
                self.workload.last_open -= u64::from(pending.is_last);
                self.record(index, &pending, Some(self.now), pending.fua);
                if pending.command != Command::Read {
                    let told = told(&pending, self.clients[index].epoch, self.now);
                    let is_flush = pending.command == Command::Flush;
                    self.observer.acknowledged(&told, is_flush);
                    if !is_flush {
                        self.write_is_acknowledged(self.clients[index].epoch);
                    }
                }
            }
            // The request may have changed something all the same, because it can have several parts.
            Err(errno) => {
                self.workload.failed += 1;
                if pending.is_last {
                    self.fail(format!("the last round failed: {pending:?}"));
                }
                let has_no_effect = errno == NO_SPACE && self.told_no_space(index, &pending);
                if !has_no_effect {
                    self.record(index, &pending, None, false);
                }
            }
        }
    }

    /// Whether a request was made after the cluster was set up and before it was healed.
    fn is_steady(&self, start: Nanos) -> bool {
        !self.healed && self.steady_since.is_some_and(|since| start >= since)
    }

    /// Checks an answer of a gateway against the configurations that the gateway has used since the request.
    pub(super) fn judge_answer(&mut self, conn: ConnId, cookie: u64, ran: &[(Nanos, Vec<Generation>)]) {
        let Some(client) = self.clients.iter().find(|client| client.conn == Some(conn)) else { return };
        let Some(pending) = client.pending.get(&cookie) else { return };
        let is_flush = pending.command == Command::Flush;
        if pending.command != Command::Read {
            let told = told(pending, client.epoch, self.now);
            self.observer.answers(&told, is_flush, ran);
            self.observer.gateway_acknowledges(&pending.values);
        }
    }

    fn record(&mut self, index: usize, pending: &Pending, end_ns: Option<Nanos>, fua: bool) {
        let (client, epoch, start_ns) = (index as u64, self.clients[index].epoch, pending.start);
        let durable = end_ns.is_some() && (fua || self.setup.durability == Durability::WriteThrough);
        let mut push = |what| {
            self.observer.history.push(Operation { client, epoch, what, start_ns, end_ns });
        };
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

    fn ask_something(&mut self, index: usize) {
        let size_bytes = self.clients[index].size_bytes;
        let random = &mut self.workload.random;
        let block = if random.permille(800) {
            random.pick(&self.workload.hot)
        } else {
            random.below(size_bytes / BLOCK_BYTES)
        };
        let fua = random.permille(150);
        let block = match self.workload.bounds[index] {
            Some((first, count)) => (first + block % count).min(size_bytes / BLOCK_BYTES - 1),
            None => block,
        };
        let offset = block * BLOCK_BYTES;
        let left = size_bytes - offset;
        let several = random.pick(&[1, 1, 1, 1, 1, 1, 2, 3]) * BLOCK_BYTES;
        let several = several.min(left);
        let (extent, extent_bytes) = (offset / EXTENT_BYTES * EXTENT_BYTES, EXTENT_BYTES);
        if self.setup.fills && random.permille(200) {
            let extent = random.below(size_bytes / EXTENT_BYTES) * EXTENT_BYTES;
            return self.ask_write(index, extent, EXTENT_BYTES, fua, false);
        }
        if self.setup.trims && random.permille(150) {
            // Any number of blocks from here, not aligned to extents.
            let length = random.between(1, left / BLOCK_BYTES) * BLOCK_BYTES;
            let command = random.pick(&[Command::Trim, Command::Trim, Command::WriteZeroes]);
            return self.ask_zero(index, command, offset, length, fua, false);
        }
        match random.below(100) {
            0..=39 => self.ask_write(index, offset, several, fua, false),
            40..=44 => self.ask_write(index, extent, extent_bytes.min(size_bytes - extent), fua, false),
            45..=47 => {
                let length = self.workload.random.between(2, 40) * BLOCK_BYTES;
                self.ask_write(index, offset, length.min(left), fua, false);
            }
            48..=53 => self.ask_part(index, block, fua),
            54..=57 => self.ask_zero(index, Command::Trim, offset, several, fua, false),
            58 => {
                self.ask_zero(
                    index,
                    Command::Trim,
                    extent,
                    extent_bytes.min(size_bytes - extent),
                    fua,
                    false,
                );
            }
            59..=61 => self.ask_zero(index, Command::WriteZeroes, offset, several, fua, false),
            62..=67 => self.ask(index, Command::Flush, (0, 0), false, Vec::new(), &[], false),
            68..=70 => self.ask_read(index, extent, extent_bytes.min(size_bytes - extent), false),
            _ => self.ask_read(index, offset, several, false),
        }
    }

    pub(super) fn ask_write(&mut self, index: usize, offset: u64, length: u64, fua: bool, is_last: bool) {
        let mut values = Vec::new();
        let mut data = BytesMut::with_capacity(length as usize);
        for block in offset / BLOCK_BYTES..(offset + length) / BLOCK_BYTES {
            let value = self.new_value();
            push_registers(block, value, &mut values);
            (0..BLOCK_BYTES / 8).for_each(|_| data.put_u64_le(value));
        }
        self.ask(index, Command::Write, (offset, length as u32), fua, values, &data, is_last);
    }

    /// Lets a client write across the end of an extent, and then make a few other requests.
    pub(super) fn write_across(&mut self, segment: usize, extent: u64) {
        let clients = self.connected_clients();
        if clients.is_empty() {
            return;
        }
        let client = self.workload.random.pick(&clients);
        self.ask_write(client, self.end_of(segment, extent) - BLOCK_BYTES, 2 * BLOCK_BYTES, false, false);
        for _ in 0..3 {
            self.ask_something(client);
        }
    }

    /// Lets all clients read the block behind the end of an extent.
    pub(super) fn read_across(&mut self, segment: usize, extent: u64) {
        for client in self.connected_clients() {
            self.ask_read(client, self.end_of(segment, extent), BLOCK_BYTES, false);
        }
    }

    /// Lets all clients open as many requests as they may.
    pub(super) fn fill_queues(&mut self) {
        for client in self.connected_clients() {
            let open = self.clients[client].pending.len();
            (open..self.setup.depth.max(3)).for_each(|_| self.ask_something(client));
        }
    }

    fn end_of(&self, segment: usize, extent: u64) -> u64 {
        segment as u64 * self.setup.segment_bytes + (extent + 1) * EXTENT_BYTES
    }

    /// The clients that can send requests.
    fn connected_clients(&self) -> Vec<usize> {
        let connected = |client: &usize| self.workload.active && self.clients[*client].is_connected();
        (0..self.clients.len()).filter(connected).collect()
    }

    /// Writes some cells of the next block of which parts may be written.
    fn ask_part(&mut self, index: usize, block: u64, fua: bool) {
        let block =
            (0..7).map(|step| block + step).find(|block| is_written_in_parts(*block)).unwrap_or(block);
        let cell = self.workload.random.below(CELLS);
        let cells = self.workload.random.between(1, CELLS - cell);
        let offset = block * BLOCK_BYTES + cell * CELL_BYTES;
        if offset + cells * CELL_BYTES > self.clients[index].size_bytes {
            return;
        }
        let zero = self.workload.random.permille(200);
        let value = if zero { 0 } else { self.new_value() };
        let values = (cell..cell + cells).map(|cell| (CELLS_FROM + block * CELLS + cell, value)).collect();
        let range = (offset, (cells * CELL_BYTES) as u32);
        if zero {
            return self.ask(index, Command::WriteZeroes, range, fua, values, &[], false);
        }
        let mut data = BytesMut::new();
        (0..cells * CELL_BYTES / 8).for_each(|_| data.put_u64_le(value));
        self.ask(index, Command::Write, range, fua, values, &data, false);
    }

    pub(super) fn ask_zero(
        &mut self,
        index: usize,
        command: Command,
        offset: u64,
        length: u64,
        fua: bool,
        is_last: bool,
    ) {
        let mut values = Vec::new();
        for block in offset / BLOCK_BYTES..(offset + length) / BLOCK_BYTES {
            push_registers(block, 0, &mut values);
        }
        self.ask(index, command, (offset, length as u32), fua, values, &[], is_last);
    }

    fn ask_read(&mut self, index: usize, offset: u64, length: u64, is_last: bool) {
        self.ask(index, Command::Read, (offset, length as u32), false, Vec::new(), &[], is_last);
    }

    /// Reads everything, for the last round.
    pub(crate) fn read_everything(&mut self) {
        let (index, size_bytes) = self.largest_view();
        for offset in (0..size_bytes).step_by(EXTENT_BYTES as usize) {
            self.ask_read(index, offset, EXTENT_BYTES.min(size_bytes - offset), true);
        }
    }

    /// Trims everything, for the last round.
    pub(crate) fn trim_everything(&mut self) {
        let (index, size_bytes) = self.largest_view();
        self.ask(index, Command::Trim, (0, size_bytes as u32), true, Vec::new(), &[], true);
    }

    /// The client that knows the greatest size of the volume, and that size. The others connected before the volume
    /// grew. No client has written beyond it.
    pub(super) fn largest_view(&self) -> (usize, u64) {
        let sizes = self.clients.iter().map(|client| client.size_bytes).enumerate();
        sizes.max_by_key(|(index, size_bytes)| (*size_bytes, std::cmp::Reverse(*index))).expect("a client")
    }

    #[expect(clippy::too_many_arguments, reason = "a request's own fields")]
    fn ask(
        &mut self,
        index: usize,
        command: Command,
        range: (u64, u32),
        fua: bool,
        values: Vec<(u64, u64)>,
        data: &[u8],
        is_last: bool,
    ) {
        let start = self.now;
        let client = &mut self.clients[index];
        let Some(conn) = client.conn else { return };
        client.next_cookie += 1;
        let cookie = client.next_cookie;
        let fua = fua && command != Command::Read && command != Command::Flush;
        let (bytes, fua) = match &mut client.protocol {
            Protocol::Nbd(nbd) => (nbd.request(command, cookie, fua, range, data), fua),
            Protocol::Iscsi(initiator) => {
                let bytes = initiator.connection.request(cookie, cdbs::block(command, fua, range, data));
                (bytes, initiator.is_durable(command, fua))
            }
        };
        let (offset, length) = (range.0, u64::from(range.1));
        let before = self.workload.allocated.asked(command, offset, length);
        client.pending.insert(
            cookie,
            Pending { command, fua, offset, length, start, values, expected: None, is_last, before },
        );
        self.workload.requests += 1;
        self.workload.last_open += u64::from(is_last);
        self.send_on(conn, CALLER, bytes);
    }

    fn new_value(&mut self) -> u64 {
        self.workload.next_value += 1;
        self.workload.next_value
    }
}

/// The acknowledgement that answers a request.
fn told(pending: &Pending, epoch: u64, end: Nanos) -> Acknowledged<'_> {
    Acknowledged { epoch, start: pending.start, end, values: &pending.values, durable: pending.fua }
}

fn push_registers(block: u64, value: u64, values: &mut Vec<(u64, u64)>) {
    if is_written_in_parts(block) {
        values.extend((0..CELLS).map(|cell| (CELLS_FROM + block * CELLS + cell, value)));
    } else {
        values.push((block, value));
    }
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
