//! What clients do that speak iSCSI, besides what all clients do: they follow redirects, abort commands, repeat the
//! writes that they abandoned, compete for a lock with COMPARE AND WRITE, and register keys.

use super::{
    CELL_BYTES, CELLS, CELLS_FROM, Client, INITIATORS_MAX, Pending, Protocol, is_whole_blocks,
    is_written_in_parts,
};
use crate::checker::Swap;
use crate::queue::Nanos;
use crate::world::World;
use crate::world::allocated::Before;
use crate::world::cdbs;
use crate::world::gateway::writes_back;
use crate::world::iscsi_client::{IscsiClient, MISCOMPARE, TargetEvent};
use crate::world::nbd_client::{Command, ServerEvent};
use crate::world::network::{CALLED, CALLER, ConnId};
use bytes::Bytes;
use quoin_history::{Operation, What};
use quoin_iscsi::Isid;
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, VolumeId};
use std::collections::BTreeMap;

/// The lock is the first cell of this block.
const LOCK_BLOCK: u64 = 3;
pub(super) const LOCK: u64 = CELLS_FROM + LOCK_BLOCK * CELLS;
const _: () = assert!(is_written_in_parts(LOCK_BLOCK));

/// What an initiator keeps from one connection to the next.
pub(super) struct Initiator {
    pub(super) connection: IscsiClient,
    name: String,
    /// open-iscsi keeps its ISID. libiscsi has none of its own, and takes a random one each time.
    own_isid: Option<Isid>,
    /// The gateway that has redirected it, and to which it returns.
    portal: Option<usize>,
    /// The ranges of the writes that it has abandoned.
    unsure: Vec<(u64, u64)>,
    /// Its open requests about reservations: when each began, and the key if it registers one.
    reserving: BTreeMap<u64, (Nanos, Option<u64>)>,
}

impl Initiator {
    /// Clients with the same name are the paths of one host.
    pub(super) fn new(index: usize, random: &mut Random) -> Self {
        Self {
            connection: IscsiClient::default(),
            name: format!("host-{}", random.below(3)),
            own_isid: random.permille(500).then_some(Isid([index as u8; 6])),
            portal: None,
            unsure: Vec::new(),
            reserving: BTreeMap::new(),
        }
    }

    pub(super) fn log_in(&mut self, target: &str, random: &mut Random) -> Bytes {
        let isid = self.own_isid.unwrap_or_else(|| Isid(std::array::from_fn(|_| random.next() as u8)));
        self.connection = IscsiClient::new(&self.name, target, isid, random);
        self.connection.output()
    }

    /// Whether the answer to a request promises durability.
    pub(super) fn is_durable(&self, command: Command, fua: bool) -> bool {
        match command {
            Command::Read | Command::Flush => false,
            _ => !writes_back(&self.name) || fua && command == Command::Write,
        }
    }
}

impl World {
    /// Whether the client of a connection speaks iSCSI. It stands for the port that the client has called.
    pub(in crate::world) fn speaks_iscsi(&self, conn: ConnId) -> bool {
        self.client_of(conn).is_some_and(|index| matches!(self.clients[index].protocol, Protocol::Iscsi(_)))
    }

    /// An initiator leaves its connection with requests in it that the gateway does not read for a while.
    pub(crate) fn leave_unread(&mut self, volume: VolumeId, time: Nanos) {
        let clients = self.clients_of(volume);
        let index = clients.start + self.fault_random.index(clients.len().min(INITIATORS_MAX));
        let Some(conn) = self.clients[index].conn.filter(|_| self.clients[index].is_connected()) else {
            return;
        };
        self.network.hold(conn, CALLED, self.now + time);
        (0..4).for_each(|_| self.ask_something(index));
        self.close(conn, CALLER);
        self.client_conn_ended(index, conn);
    }

    /// Now and then does something that NBD does not have.
    pub(super) fn initiator_act(&mut self, index: usize, conn: ConnId) {
        let (client, random) = (&mut self.clients[index], &mut self.workload.random);
        let Protocol::Iscsi(initiator) = &mut client.protocol else { return };
        match random.below(100) {
            0..4 => {
                let bytes = initiator.connection.abort(random);
                self.send_on(conn, CALLER, bytes);
            }
            4..8 if initiator.reserving.is_empty() => self.ask_about_keys(index, conn),
            8..16 => self.clients_of(self.clients[index].volume).for_each(|rival| self.ask_for_lock(rival)),
            _ => {}
        }
    }

    fn ask_for_lock(&mut self, index: usize) {
        let expected = self.volumes[&self.clients[index].volume].lock;
        let (value, offset) = (self.new_value(index), LOCK_BLOCK * BLOCK_BYTES);
        let client = &mut self.clients[index];
        let conn = client.conn.filter(|_| client.is_connected() && client.pending.len() <= self.setup.depth);
        let (Protocol::Iscsi(initiator), Some(conn)) = (&mut client.protocol, conn) else { return };
        client.next_cookie += 1;
        let bytes = initiator
            .connection
            .request(client.next_cookie, cdbs::compare_and_write(offset, expected, value));
        let pending = Pending {
            command: Command::Write,
            fua: true,
            offset,
            length: CELL_BYTES,
            start: self.now,
            values: vec![(LOCK, value)],
            expected: Some(expected),
            is_last: false,
            may_need_source: true,
            turn: None,
            before: Before::default(),
        };
        client.pending.insert(client.next_cookie, pending);
        self.workload.requests += 1;
        self.send_on(conn, CALLER, bytes);
    }

    fn ask_about_keys(&mut self, index: usize, conn: ConnId) {
        let client = &mut self.clients[index];
        let Protocol::Iscsi(initiator) = &mut client.protocol else { return };
        let registers = initiator.own_isid.is_some() && self.workload.random.permille(400);
        let key = registers.then(|| self.observer.of(client.volume).registrations.new_key(index));
        client.next_cookie += 1;
        initiator.reserving.insert(client.next_cookie, (self.now, key));
        let bytes = initiator
            .connection
            .request(client.next_cookie, key.map_or_else(cdbs::read_keys, cdbs::register));
        self.send_on(conn, CALLER, bytes);
    }

    fn initiator(&mut self, index: usize) -> Option<&mut Initiator> {
        match &mut self.clients[index].protocol {
            Protocol::Iscsi(initiator) => Some(initiator),
            Protocol::Nbd(_) => None,
        }
    }

    pub(super) fn initiator_bytes(&mut self, index: usize, conn: ConnId, bytes: &[u8]) {
        let Some(initiator) = self.initiator(index) else { return };
        let (events, output) = (initiator.connection.take(bytes), initiator.connection.output());
        self.send_on(conn, CALLER, output);
        match events {
            Ok(events) => events.into_iter().for_each(|event| self.on_initiator_event(index, conn, event)),
            Err(reason) => self.fail(format!("client {index} received invalid iSCSI: {reason}")),
        }
        self.repeat_writes(index);
    }

    fn on_initiator_event(&mut self, index: usize, conn: ConnId, event: TargetEvent) {
        match event {
            TargetEvent::Redirected(owner) => {
                self.close(conn, CALLER);
                self.client_conn_ended(index, conn);
                let portal = std::mem::replace(&mut self.clients[index].target, owner);
                self.initiator(index).expect("it speaks iSCSI").portal = Some(portal);
            }
            TargetEvent::Aborted(cookie) => match self.clients[index].pending.remove(&cookie) {
                Some(pending) => self.abandon(index, &pending),
                None => self.keys_answered(index, cookie, None),
            },
            // Trouble that passes must never reach an initiator as an error, and there is no other here.
            TargetEvent::Common(ServerEvent::Answer(_, Err(sense))) if sense != MISCOMPARE => {
                self.fail(format!("a command of client {index} fails with sense {sense:06x}"));
            }
            TargetEvent::Common(ServerEvent::Answer(cookie, answer)) => {
                self.command_answered(index, cookie, answer.ok());
            }
            TargetEvent::Common(event) => self.on_client_event(index, conn, event),
        }
    }

    /// Without data, a comparison has failed.
    fn command_answered(&mut self, index: usize, cookie: u64, data: Option<Bytes>) {
        let client = &mut self.clients[index];
        let Some(pending) = client.pending.get(&cookie) else {
            return self.keys_answered(index, cookie, data);
        };
        if let Some(value) = pending.expected {
            let what = What::Read { block: LOCK, value };
            let comparison = Operation {
                client: index as u64,
                epoch: client.epoch,
                what,
                start_ns: pending.start,
                end_ns: Some(self.now),
            };
            self.observer.of(client.volume).swaps.push(Swap { comparison, has_matched: data.is_some() });
        }
        match data {
            Some(data) => self.answered(index, cookie, Ok(data)),
            None => {
                client.pending.remove(&cookie);
                self.workload.answered += 1;
                self.ask_read(index, LOCK_BLOCK * BLOCK_BYTES, BLOCK_BYTES, false);
            }
        }
    }

    /// Without data, the outcome is unknown.
    fn keys_answered(&mut self, index: usize, cookie: u64, data: Option<Bytes>) {
        let Some((start, key)) = self.initiator(index).and_then(|it| it.reserving.remove(&cookie)) else {
            return;
        };
        let Client { volume, epoch, .. } = self.clients[index];
        let is_current = self.managers.volume(volume).is_some_and(|volume| volume.epoch.0 == epoch);
        let registrations = &mut self.observer.of(volume).registrations;
        match (key, data) {
            (Some(key), data) => registrations.registered(key, start, data.map(|_| self.now)),
            (None, Some(data)) if is_current => {
                registrations.read(index, &cdbs::keys(&data), start, self.now);
            }
            (None, _) => {}
        }
    }

    /// A request gets no answer any more. With NBD it may happen at any later time; iSCSI promises more.
    pub(super) fn abandon(&mut self, index: usize, pending: &Pending) {
        let client = &mut self.clients[index];
        let (Protocol::Iscsi(initiator), Command::Write) = (&mut client.protocol, pending.command) else {
            return self.record(index, pending, None);
        };
        if is_whole_blocks(pending.offset, pending.length) {
            initiator.unsure.push((pending.offset, pending.length));
        }
        for (block, value) in pending.values.iter().copied() {
            let what = What::Write { block, value, durable: false };
            let write = Operation {
                client: index as u64,
                epoch: client.epoch,
                what,
                start_ns: pending.start,
                end_ns: None,
            };
            self.observer.of(client.volume).abandoned.push(write, self.now);
        }
    }

    /// Writes new values where writes were abandoned, so that a late one shows.
    fn repeat_writes(&mut self, index: usize) {
        let may_ask = self.workload.active && self.clients[index].is_connected();
        let unsure = self.initiator(index).filter(|_| may_ask).map(|it| std::mem::take(&mut it.unsure));
        for (offset, length) in unsure.unwrap_or_default() {
            self.ask_write(index, offset, length, false, false);
        }
    }

    pub(super) fn initiator_conn_ended(&mut self, index: usize) {
        let Some(initiator) = self.initiator(index) else { return };
        let (portal, cookies): (_, Vec<_>) =
            (initiator.portal.take(), initiator.reserving.keys().copied().collect());
        cookies.into_iter().for_each(|cookie| self.keys_answered(index, cookie, None));
        if let Some(portal) = portal.filter(|_| self.clients[index].target == self.clients[index].gateway) {
            self.clients[index].target = portal;
        }
    }
}
