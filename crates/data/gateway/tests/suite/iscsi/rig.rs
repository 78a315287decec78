//! A target, and a record of what it asks for.

use bytes::{Bytes, BytesMut};
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_gateway::iscsi::{
    Action, Ending, Entry, FIRST_WINDOW, Kept, Link, Probe, Room, SessionId, SessionMemory, Target, TaskId,
};
use quoin_iscsi::initiator::{Request, Response, Stage};
use quoin_iscsi::pdu::{NO_TAG, field, flag, opcode};
use quoin_iscsi::{Authentication, Isid, Login, RANDOM_BYTES, Session, Sink, Step};
use quoin_replication::writer::Failure;
use quoin_scsi::{Access, Identity, InitiatorPort, LogicalUnit, Reservations, WriteCache};
use quoin_types::Moment;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;
use std::rc::Rc;
use std::time::Duration;

pub(super) const NAME: &str = "iqn.2026-12.test:7.volume";
pub(super) const REVISION: u64 = 40;
pub(super) const GOOD: u8 = 0;
pub(super) const CONFLICT: u8 = 0x18;
pub(super) const SIMPLE: u8 = 1;
pub(super) const TEST_UNIT_READY: [u8; 6] = [0; 6];
pub(super) const RESERVE_6: [u8; 6] = [0x16, 0, 0, 0, 0, 0];

#[derive(Debug)]
pub(super) struct Pipe {
    output: BytesMut,
    pub(super) room: Room,
    pub(super) held: SessionMemory,
    /// What all sessions of the rig keep.
    all: Rc<Cell<Kept>>,
    pub(super) is_silent: bool,
    pub(super) unsent_max: usize,
}

impl Sink for Pipe {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        put(&mut self.output);
    }

    fn data(&mut self, data: Bytes) {
        self.output.extend_from_slice(&data);
    }
}

impl Link for Pipe {
    fn room(&self) -> Room {
        Room { all: self.all.get(), ..self.room }
    }

    fn is_silent(&self) -> bool {
        self.is_silent
    }

    fn hold(&mut self, held: SessionMemory) {
        self.all.set(self.all.get().with_part_changed(self.held.kept, held.kept));
        self.held = held;
    }

    fn is_congested(&self) -> bool {
        self.output.len() > self.unsent_max
    }
}

pub(super) struct Rig {
    pub(super) target: Target<Pipe>,
    pub(super) now: Moment,
    /// For the next login.
    pub(super) room: Room,
    pub(super) access: Access,
    pub(super) all: Rc<Cell<Kept>>,
    pub(super) running: VecDeque<(SessionId, TaskId, ClientOperation)>,
    pub(super) withdrawn: Vec<TaskId>,
    pub(super) commits: Vec<(u64, Reservations)>,
    pub(super) probes: Vec<Probe>,
    pub(super) releases: usize,
    closed: BTreeMap<SessionId, (Pipe, Ending)>,
    cmd_sns: BTreeMap<SessionId, u32>,
}

pub(super) fn initiator(host: &str) -> String {
    format!("iqn.2026-12.test:{host}")
}

fn negotiate(port: &InitiatorPort) -> Box<Session> {
    let names = [format!("InitiatorName={}", port.name), format!("TargetName={NAME}")];
    let keys = [&names[0], &names[1], "InitialR2T=No", "FirstBurstLength=262144", "MaxBurstLength=1048576"];
    let request = Request::login(Isid(port.isid), Stage::Operational, Some(Stage::FullFeature), &keys);
    let (mut login, mut input) = (Login::new([0; RANDOM_BYTES], FIRST_WINDOW), request.encode().into());
    loop {
        match login.advance(&mut input).unwrap() {
            Step::Introduced(_) => login.require(Authentication::None),
            Step::Open(_) => login.accept(NonZeroU16::MIN),
            Step::Send(_) => {}
            Step::FullFeature(session) => return session,
            step => panic!("{step:?}"),
        }
    }
}

pub(super) fn write_10(blocks: u16) -> [u8; 10] {
    let [high, low] = blocks.to_be_bytes();
    [0x2a, 0, 0, 0, 0, 8, 0, high, low, 0]
}

impl Rig {
    pub(super) fn new() -> Self {
        let identity = Identity { cluster: [1; 16], volume: 7, company: None, target_name: NAME.into() };
        let listing = quoin_iscsi::Target { name: NAME.into(), addresses: vec!["192.0.2.1:3260".into()] };
        Self {
            target: Target::new(
                listing,
                LogicalUnit::new(identity, 1 << 30, Reservations::default()),
                REVISION,
            ),
            now: Moment::ZERO,
            room: Room::UNLIMITED,
            access: Access::ReadWrite,
            all: Rc::default(),
            running: VecDeque::new(),
            withdrawn: Vec::new(),
            commits: Vec::new(),
            probes: Vec::new(),
            releases: 0,
            closed: BTreeMap::new(),
            cmd_sns: BTreeMap::new(),
        }
    }

    /// With a session for each host, whose first unit attention is cleared.
    pub(super) fn with<const N: usize>(hosts: [&str; N]) -> (Self, [SessionId; N]) {
        let mut rig = Self::new();
        let sessions = hosts.map(|host| rig.ready(host));
        (rig, sessions)
    }

    pub(super) fn ready(&mut self, host: &str) -> SessionId {
        let id = self.log_in(host, 0);
        assert_eq!(self.attentions(id), [[6, 0x29, 0]]);
        id
    }

    pub(super) fn log_in(&mut self, host: &str, isid: u8) -> SessionId {
        let port = InitiatorPort { name: initiator(host), isid: [isid; 6] };
        let session = negotiate(&port);
        let entry = Entry { port, tsih: 1, access: self.access, cache: WriteCache::Disabled, session };
        let pipe = Pipe {
            output: BytesMut::new(),
            room: self.room,
            held: SessionMemory::default(),
            all: self.all.clone(),
            is_silent: false,
            unsent_max: usize::MAX,
        };
        self.event(|target, now| target.open(entry, pipe, now))
    }

    pub(super) fn event<T>(&mut self, event: impl FnOnce(&mut Target<Pipe>, Moment) -> T) -> T {
        let result = event(&mut self.target, self.now);
        while let Some(action) = self.target.next_action() {
            match action {
                Action::Submit { session, task, operation } => {
                    self.running.push_back((session, task, operation));
                }
                Action::Withdraw { tasks, .. } => self.withdrawn.extend(tasks),
                Action::Commit { revision, table } => self.commits.push((revision, table)),
                Action::Probe(probe) => self.probes.push(probe),
                Action::Close { session, link, reason } => {
                    assert!(self.closed.insert(session, (link, reason)).is_none());
                }
                Action::Release => self.releases += 1,
            }
        }
        result
    }

    pub(super) fn pass_ms(&mut self, time_ms: u64) {
        self.now = self.now + Duration::from_millis(time_ms);
        if self.target.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.event(Target::tick);
        }
    }

    pub(super) fn send(&mut self, id: SessionId, requests: &[Request]) {
        let mut input = requests.iter().flat_map(Request::encode).collect();
        self.event(|target, now| target.on_input(id, &mut input, now));
    }

    pub(super) fn cmd_sn(&self, id: SessionId) -> u32 {
        self.cmd_sns.get(&id).copied().unwrap_or(0)
    }

    /// The next command of a session. Its tag is its number.
    pub(super) fn request(&mut self, id: SessionId, cdb: &[u8], flags: u8, expected_bytes: u32) -> Request {
        let number = self.cmd_sn(id);
        self.cmd_sns.insert(id, number + 1);
        Request::command(number, number, cdb, flags, expected_bytes)
    }

    /// Sends a command without data, and returns its tag.
    pub(super) fn command(&mut self, id: SessionId, cdb: &[u8], flags: u8, expected_bytes: u32) -> u32 {
        let request = self.request(id, cdb, flags, expected_bytes);
        self.send(id, &[request]);
        self.cmd_sn(id) - 1
    }

    pub(super) fn command_with(&mut self, id: SessionId, cdb: &[u8], data: &[u8]) -> u32 {
        let request = self.request(id, cdb, flag::WRITE | SIMPLE, data.len() as u32).with_data(data.to_vec());
        self.send(id, &[request]);
        self.cmd_sn(id) - 1
    }

    pub(super) fn write(&mut self, id: SessionId) -> u32 {
        self.command_with(id, &write_10(8), &[7; 4096])
    }

    pub(super) fn read(&mut self, id: SessionId, attribute: u8) -> u32 {
        self.command(id, &[0x28, 0, 0, 0, 0, 8, 0, 0, 8, 0], flag::READ | attribute, 4096)
    }

    /// Sends a task management function, and returns the response's code.
    pub(super) fn manage(&mut self, id: SessionId, function: u8) -> u32 {
        self.send(id, &[Request::manage(1 << 20, self.cmd_sn(id), function)]);
        self.one(id).header.get(field::RESPONSE)
    }

    /// Ends the oldest operation.
    pub(super) fn reply(&mut self, reply: Result<Reply, Failure>) {
        let (session, task, _) = self.running.pop_front().expect("an operation");
        self.event(|target, now| target.on_reply(session, task, reply, now));
    }

    /// Lets the oldest operation succeed.
    pub(super) fn finish(&mut self) {
        self.reply(Ok(match self.running[0].2 {
            ClientOperation::Read { length, .. } => Reply::Read(vec![vec![9; length as usize].into()]),
            _ => Reply::Done,
        }));
    }

    /// For each running operation, whether it was withdrawn.
    pub(super) fn withdrawals(&self) -> Vec<bool> {
        self.running.iter().map(|(_, task, _)| self.withdrawn.contains(task)).collect()
    }

    pub(super) fn pipe(&mut self, id: SessionId) -> &mut Pipe {
        self.target.link(id).or(self.closed.get_mut(&id).map(|(pipe, _)| pipe)).unwrap()
    }

    pub(super) fn heard(&mut self, id: SessionId) -> Vec<Response> {
        std::iter::from_fn(|| Response::take(&mut self.pipe(id).output)).collect()
    }

    #[track_caller]
    pub(super) fn one(&mut self, id: SessionId) -> Response {
        let [response] = self.heard(id).try_into().expect("one PDU");
        response
    }

    /// Without the NOP-Ins that only open the window.
    pub(super) fn heard_besides_window(&mut self, id: SessionId) -> Vec<Response> {
        let mut heard = self.heard(id);
        heard.retain(|pdu| {
            pdu.header.opcode() != opcode::NOP_IN || pdu.header.get(field::TRANSFER_TAG) != NO_TAG
        });
        heard
    }

    /// The tag and status of each new answer.
    pub(super) fn answers(&mut self, id: SessionId) -> Vec<(u32, u8)> {
        self.heard(id).iter().filter_map(|pdu| Some((pdu.header.tag(), pdu.status()?))).collect()
    }

    /// Takes all unit attentions.
    pub(super) fn attentions(&mut self, id: SessionId) -> Vec<[u8; 3]> {
        let next = || {
            self.command(id, &TEST_UNIT_READY, SIMPLE, 0);
            let [answer] = self.heard_besides_window(id).try_into().expect("one answer");
            answer.sense()
        };
        std::iter::from_fn(next).take(10).collect()
    }

    pub(super) fn ending(&self, id: SessionId) -> Option<&Ending> {
        self.closed.get(&id).map(|(_, reason)| reason)
    }
}
