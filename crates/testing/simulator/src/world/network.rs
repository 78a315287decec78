//! Connections like TCP's: bytes arrive in order after a delay. Connections can break, and partitions hold them up.

use super::bandwidth::{Bandwidth, Share};
use super::{Event, World};
use crate::queue::{MICROSECOND, Nanos};
use bytes::Bytes;
use quoin_types::random::Random;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of a machine.
pub(crate) type Machine = usize;
/// The number of a connection.
pub(crate) type ConnId = usize;

/// The two ends of a connection: the one that connected, and the one that accepts.
pub(crate) const CALLER: usize = 0;
pub(crate) const CALLED: usize = 1;

/// A simulated process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Process {
    Gateway(usize),
    Node(usize),
    Client(usize),
    Manager(usize),
    Mover(usize),
    /// The operator, who asks the managers for changes.
    Operator,
}

/// What a connection carries.
#[derive(Clone, Debug)]
enum Item {
    Bytes(Bytes),
    /// The other end has closed, or the connection broke.
    End,
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    items: VecDeque<(Nanos, Item)>,
    last_arrival: Nanos,
    bytes: usize,
    /// What has not crossed links with a rate yet. The first packet of that is on its way.
    unsent: VecDeque<Item>,
    share: Share,
}

impl Pipe {
    fn clear(&mut self) {
        self.items.clear();
        self.bytes = 0;
    }
}

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
struct End {
    process: Process,
    /// The incarnation of the process that has this end; `None` until it accepts the connection.
    incarnation: Option<u64>,
    open: bool,
}

struct Conn {
    ends: [End; 2],
    /// Each under the end that it leads to.
    pipes: [Pipe; 2],
}

/// All connections, and the state of the links between machines.
pub(crate) struct Network {
    random: Random,
    conns: BTreeMap<ConnId, Conn>,
    next: ConnId,
    /// From, to: nothing gets through, and neither side is told.
    blocked: BTreeSet<(Machine, Machine)>,
    /// The same, but only [`Network::end_severed`] ends it.
    severed: BTreeSet<(Machine, Machine)>,
    /// From, to: the additional delay.
    slow: BTreeMap<(Machine, Machine), Nanos>,
    /// The shortest and the longest delay of a message.
    delay: (Nanos, Nanos),
    /// Without it, links carry any amount.
    pub(super) bandwidth: Option<Bandwidth>,
    /// The most bytes that waited in one direction of a connection between a gateway and a storage node.
    pub(crate) queued_bytes_max: usize,
}

impl Network {
    pub(crate) fn new(random: Random, delay: (Nanos, Nanos)) -> Self {
        Self {
            random,
            conns: BTreeMap::new(),
            next: 0,
            blocked: BTreeSet::new(),
            severed: BTreeSet::new(),
            slow: BTreeMap::new(),
            delay,
            bandwidth: None,
            queued_bytes_max: 0,
        }
    }

    fn delay(&mut self, from: Machine, to: Machine) -> Nanos {
        if from == to {
            return self.random.between(5, 30) * MICROSECOND;
        }
        let slow = self.slow.get(&(from, to)).copied().unwrap_or_default();
        self.random.between(self.delay.0, self.delay.1) + slow + slow / 4 * self.random.below(2)
    }

    /// The delay of a call to the managers, one way.
    pub(crate) fn call_delay(&mut self) -> Nanos {
        self.random.between(self.delay.0, self.delay.1)
    }

    pub(crate) fn is_blocked(&self, from: Machine, to: Machine) -> bool {
        self.blocked.contains(&(from, to)) || self.severed.contains(&(from, to))
    }

    /// Blocks one direction of a link, whatever other faults begin and end.
    pub(super) fn sever(&mut self, from: Machine, to: Machine) {
        self.severed.extend((from != to).then_some((from, to)));
    }

    /// Turns those into ordinary partitions, which can be ended.
    pub(super) fn end_severed(&mut self) {
        self.blocked.append(&mut self.severed);
    }

    pub(crate) fn set_slow(&mut self, from: Machine, to: Machine, by: Nanos) {
        self.slow.insert((from, to), by);
        self.slow.insert((to, from), by);
    }

    pub(crate) fn no_longer_slow(&mut self) {
        self.slow.clear();
    }

    /// What is sent to this end from now on is not read before that time.
    pub(super) fn hold(&mut self, id: ConnId, side: usize, until: Nanos) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.pipes[side].last_arrival = conn.pipes[side].last_arrival.max(until);
        }
    }

    pub(super) fn is_open(&self, id: ConnId, side: usize) -> bool {
        self.conns.get(&id).is_some_and(|conn| conn.ends[side].open)
    }
}

impl World {
    pub(crate) fn machine_of(&self, process: Process) -> Machine {
        match process {
            Process::Gateway(index) => self.gateways[index].machine,
            Process::Node(index) => self.nodes[index].machine,
            Process::Manager(index) => self.managers.members[index].machine,
            Process::Mover(index) => self.movers[index].machine,
            Process::Client(_) | Process::Operator => self.client_machine,
        }
    }

    pub(super) fn incarnation_of(&self, process: Process) -> u64 {
        match process {
            Process::Gateway(index) => self.gateways[index].incarnation,
            Process::Node(index) => self.nodes[index].incarnation,
            Process::Manager(index) => self.managers.members[index].incarnation,
            Process::Mover(index) => self.movers[index].incarnation,
            Process::Client(_) | Process::Operator => 0,
        }
    }

    /// The client that has opened a connection.
    pub(super) fn client_of(&self, id: ConnId) -> Option<usize> {
        match self.network.conns.get(&id)?.ends[CALLER].process {
            Process::Client(index) => Some(index),
            _ => None,
        }
    }

    /// Opens a connection. The other end accepts it when the first bytes arrive.
    pub(super) fn connect(&mut self, from: Process, to: Process) -> ConnId {
        self.network.next += 1;
        let id = self.network.next;
        let incarnation = Some(self.incarnation_of(from));
        let ends = [
            End { process: from, incarnation, open: true },
            End { process: to, incarnation: None, open: true },
        ];
        self.network.conns.insert(id, Conn { ends, pipes: Default::default() });
        id
    }

    pub(super) fn send_on(&mut self, id: ConnId, side: usize, bytes: Bytes) {
        if self.network.is_open(id, side) && !bytes.is_empty() {
            self.push(id, side, Item::Bytes(bytes));
        }
    }

    fn push(&mut self, id: ConnId, side: usize, item: Item) {
        let has_rate = self.network.bandwidth.is_some() && self.machines_of(id, side).is_some();
        let Some(conn) = self.network.conns.get_mut(&id).filter(|_| has_rate) else {
            return self.propagate(id, side, item);
        };
        let unsent = &mut conn.pipes[1 - side].unsent;
        unsent.push_back(item);
        if unsent.len() == 1 {
            self.send_packet(id, side);
        }
    }

    /// From which machine to which other one an end sends. Clients count as being on their gateway's.
    fn machines_of(&self, id: ConnId, side: usize) -> Option<(Machine, Machine)> {
        let ends = self.network.conns.get(&id).filter(|_| self.client_of(id).is_none())?.ends;
        Some((self.machine_of(ends[side].process), self.machine_of(ends[1 - side].process)))
            .filter(|(from, to)| from != to)
    }

    fn send_packet(&mut self, id: ConnId, side: usize) {
        let Some((from, _)) = self.machines_of(id, side) else { return };
        let Network { conns, bandwidth: Some(bandwidth), .. } = &mut self.network else { return };
        let Some(Pipe { unsent, share, .. }) = conns.get_mut(&id).map(|conn| &mut conn.pipes[1 - side])
        else {
            return;
        };
        let most = bandwidth.packet_bytes(share, self.now);
        let mut bytes = 0;
        for item in unsent.iter() {
            bytes += if let Item::Bytes(data) = item { data.len() } else { 0 };
            if bytes >= most {
                break;
            }
        }
        if !unsent.is_empty() {
            let (bytes, has_left) = (bytes.min(most), false);
            self.queue.push(
                bandwidth.send(from, bytes, self.now),
                Event::Packet { conn: id, side, bytes, has_left },
            );
        }
    }

    /// A packet has crossed the sender's link, or if it `has_left` before, the receiver's.
    pub(super) fn on_packet(&mut self, id: ConnId, side: usize, mut bytes: usize, has_left: bool) {
        let Some(((_, to), bandwidth)) = self.machines_of(id, side).zip(self.network.bandwidth.as_mut())
        else {
            return;
        };
        if !has_left {
            let at = bandwidth.receive(to, bytes, self.now);
            return self.queue.push(at, Event::Packet { conn: id, side, bytes, has_left: true });
        }
        while let Some(unsent) = self.network.conns.get_mut(&id).map(|conn| &mut conn.pipes[1 - side].unsent)
        {
            let item = match unsent.front_mut() {
                Some(Item::Bytes(_)) if bytes == 0 => break,
                Some(Item::Bytes(data)) if data.len() > bytes => Item::Bytes(data.split_to(bytes)),
                Some(_) => unsent.pop_front().expect("it is not empty"),
                None => break,
            };
            bytes -= if let Item::Bytes(data) = &item { data.len() } else { 0 };
            self.propagate(id, side, item);
        }
        self.send_packet(id, side);
    }

    /// Makes a machine's link slower than the others by this factor.
    pub(crate) fn slow_down_link(&mut self, machine: Machine, factor: u64) {
        self.network.bandwidth.as_mut().expect("links have a rate").slow_down(machine, factor);
    }

    /// Lets links carry almost any amount from now on.
    pub(crate) fn lift_link_rates(&mut self) {
        self.network.bandwidth.iter_mut().for_each(Bandwidth::lift);
    }

    /// Lets an item arrive after the network's delay.
    fn propagate(&mut self, id: ConnId, side: usize, item: Item) {
        let Some(conn) = self.network.conns.get(&id) else { return };
        let other = 1 - side;
        let (from, to) = (conn.ends[side].process, conn.ends[other].process);
        let (from_machine, to_machine) = (self.machine_of(from), self.machine_of(to));
        let delay = self.network.delay(from_machine, to_machine);
        let Some(conn) = self.network.conns.get_mut(&id) else { return };
        let pipe = &mut conn.pipes[other];
        let arrival = (self.now + delay).max(pipe.last_arrival);
        pipe.last_arrival = arrival;
        if let Item::Bytes(bytes) = &item {
            pipe.bytes += bytes.len();
            if matches!((from, to), (Process::Gateway(_), Process::Node(_))) {
                self.network.queued_bytes_max = self.network.queued_bytes_max.max(pipe.bytes);
            }
        }
        pipe.items.push_back((arrival, item));
        self.queue.push(arrival, Event::Arrival { conn: id, side: other });
    }

    /// Closes one end. The other end learns of it after everything that was sent before.
    pub(super) fn close(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.network.conns.get_mut(&id) else { return };
        if std::mem::replace(&mut conn.ends[side].open, false) {
            conn.pipes[side].clear();
            self.push(id, side, Item::End);
        }
        self.forget_if_over(id);
    }

    fn forget_if_over(&mut self, id: ConnId) {
        let over = self.network.conns.get(&id).is_some_and(|conn| conn.ends.iter().all(|end| !end.open));
        if over {
            self.network.conns.remove(&id);
        }
    }

    /// Whether the end of a connection has reached this side's machine, even if its process has not read that far.
    pub(super) fn has_hung_up(&self, id: ConnId, side: usize) -> bool {
        let Some(conn) = self.network.conns.get(&id) else { return true };
        let [from, to] = [1 - side, side].map(|end| self.machine_of(conn.ends[end].process));
        let has_ended =
            conn.pipes[side].items.iter().any(|(at, item)| *at <= self.now && matches!(item, Item::End));
        has_ended && !self.network.is_blocked(from, to)
    }

    /// Hands over everything that has arrived, as one batch.
    pub(super) fn on_arrival(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.network.conns.get(&id) else { return };
        let (here, there) = (conn.ends[side], conn.ends[1 - side]);
        let (to, from) = (self.machine_of(here.process), self.machine_of(there.process));
        if self.network.is_blocked(from, to) {
            return;
        }
        if !self.machine_is_up(to) {
            // The machine is down, so what was sent is lost.
            if let Some(conn) = self.network.conns.get_mut(&id) {
                conn.pipes[side].clear();
            }
            return;
        }
        if let Some(until) = self.paused_until(here.process) {
            self.queue.push(until, Event::Arrival { conn: id, side });
            return;
        }
        let alive = self.is_listening(here.process)
            && here.open
            && here.incarnation.is_none_or(|incarnation| incarnation == self.incarnation_of(here.process));
        if !alive {
            self.refuse(id, side);
            return;
        }
        let incarnation = self.incarnation_of(here.process);
        let now = self.now;
        let Some(conn) = self.network.conns.get_mut(&id) else { return };
        let is_new = conn.ends[side].incarnation.replace(incarnation).is_none();
        let mut batch: Vec<Bytes> = Vec::new();
        let mut ended = false;
        let pipe = &mut conn.pipes[side];
        while let Some((_, item)) = pipe.items.pop_front_if(|(at, _)| *at <= now) {
            match item {
                Item::Bytes(bytes) => {
                    pipe.bytes -= bytes.len();
                    batch.push(bytes);
                }
                Item::End => {
                    ended = true;
                    break;
                }
            }
        }
        if ended {
            conn.ends[side].open = false;
            conn.pipes[side].clear();
        }
        if !batch.is_empty() {
            let bytes = if batch.len() == 1 { batch.swap_remove(0) } else { batch.concat().into() };
            self.on_bytes(here.process, id, side, is_new, &bytes);
        }
        if ended {
            self.on_end(here.process, id);
            self.forget_if_over(id);
        }
    }

    /// No process has this end, so the other end is told that the connection is over.
    fn refuse(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.network.conns.get_mut(&id) else { return };
        conn.ends[side].open = false;
        conn.pipes[side].clear();
        if conn.ends[1 - side].open {
            self.push(id, side, Item::End);
        } else {
            self.network.conns.remove(&id);
        }
    }

    /// Closes the connections of a process that is gone. Part of what it sent may still arrive; unless power was lost,
    /// the kernel then closes the connections.
    pub(super) fn close_all_of(&mut self, process: Process, power_lost: bool) {
        let ids: Vec<ConnId> = self.network.conns.keys().copied().collect();
        for id in ids {
            for side in [CALLER, CALLED] {
                let Some(conn) = self.network.conns.get_mut(&id) else { continue };
                let end = &mut conn.ends[side];
                if end.process != process || !end.open || end.incarnation.is_none() {
                    continue;
                }
                end.open = false;
                conn.pipes[side].clear();
                self.lose_a_part(id, 1 - side);
                if !power_lost {
                    self.push(id, side, Item::End);
                }
            }
            self.forget_if_over(id);
        }
    }

    /// Loses everything on its way to an end from a random point on.
    fn lose_a_part(&mut self, id: ConnId, side: usize) {
        let Some(conn) = self.network.conns.get_mut(&id) else { return };
        let items = &mut conn.pipes[side].items;
        let keep = self.network.random.below(items.len() as u64 + 1) as usize;
        items.truncate(keep);
        conn.pipes[side].bytes = 0;
        for (_, item) in &conn.pipes[side].items {
            if let Item::Bytes(bytes) = item {
                conn.pipes[side].bytes += bytes.len();
            }
        }
    }

    /// Breaks the connections between two machines: everything on its way is lost from a random point on, and both ends
    /// learn of it.
    pub(crate) fn break_connections(&mut self, a: Machine, b: Machine) {
        let ids: Vec<ConnId> = self.network.conns.keys().copied().collect();
        for id in ids {
            let Some(conn) = self.network.conns.get(&id) else { continue };
            let machines = conn.ends.map(|end| self.machine_of(end.process));
            if machines != [a, b] && machines != [b, a] {
                continue;
            }
            for side in [CALLER, CALLED] {
                self.lose_a_part(id, side);
                // Sent in the name of the other end, so that it arrives at this one.
                self.push(id, 1 - side, Item::End);
            }
        }
    }

    pub(crate) fn block(&mut self, from: Machine, to: Machine) {
        if from != to {
            self.network.blocked.insert((from, to));
        }
    }

    /// Ends a partition in one direction: what it held up arrives.
    pub(crate) fn unblock(&mut self, from: Machine, to: Machine) {
        if !self.network.blocked.remove(&(from, to)) {
            return;
        }
        let ids: Vec<ConnId> = self.network.conns.keys().copied().collect();
        for id in ids {
            for side in [CALLER, CALLED] {
                let conn = &self.network.conns[&id];
                let is_on_it = self.machine_of(conn.ends[1 - side].process) == from
                    && self.machine_of(conn.ends[side].process) == to;
                if is_on_it && !conn.pipes[side].items.is_empty() {
                    self.queue.push(self.now, Event::Arrival { conn: id, side });
                }
            }
        }
    }

    pub(crate) fn unblock_all(&mut self) {
        let blocked: Vec<(Machine, Machine)> = self.network.blocked.iter().copied().collect();
        for (from, to) in blocked {
            self.unblock(from, to);
        }
    }

    /// A machine has restarted: tells those who still have connections to its former processes that these are over.
    pub(super) fn reset_old_connections(&mut self, machine: Machine) {
        let ids: Vec<ConnId> = self.network.conns.keys().copied().collect();
        for id in ids {
            for side in [CALLER, CALLED] {
                let conn = &self.network.conns[&id];
                let end = conn.ends[side];
                if !end.open && conn.ends[1 - side].open && self.machine_of(end.process) == machine {
                    self.push(id, side, Item::End);
                }
            }
        }
    }
}
