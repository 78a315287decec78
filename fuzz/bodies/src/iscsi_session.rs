//! The target for iSCSI sessions: an initiator whose PDUs are nearly right, and a gateway that acts at any moment.

use crate::iscsi_login::pair;
use crate::source::Source;
use bytes::{Bytes, BytesMut};
use quoin_iscsi::initiator::{Request, Response, Stage};
use quoin_iscsi::pdu::{HEADER_BYTES, Header, NO_TAG, field, flag, opcode};
use quoin_iscsi::{
    Authentication, Buffer, Command, Event, IMMEDIATE_TASKS_MAX, Isid, Login, Managed, RANDOM_BYTES,
    SEGMENT_BYTES_MAX, Session, Step, Target, TaskId,
};
use std::num::NonZeroU16;

const WINDOW_MAX: u32 = 4;
/// The first `CmdSN`, shortly before it wraps around.
const FIRST: u32 = u32::MAX - 2;
const LENGTHS: [u32; 8] = [0, 0, 3, 512, 512, 1024, 2000, 33_000];
/// Each bit of the first byte switches one on.
const OFFERS: [&str; 8] = [
    "HeaderDigest=CRC32C",
    "DataDigest=CRC32C",
    "InitialR2T=No",
    "ImmediateData=No",
    "FirstBurstLength=512",
    "MaxBurstLength=777",
    "MaxOutstandingR2T=2",
    "MaxRecvDataSegmentLength=513",
];

pub(crate) fn session(input: &[u8]) {
    let mut source = Source(input);
    let Some(offers) = source.u8() else { return };
    let mut peers = Peers {
        session: log_in(offers),
        wire: BytesMut::new(),
        input: BytesMut::new(),
        output: BytesMut::new(),
        tasks: Vec::new(),
        r2ts: Vec::new(),
        stat_sn: 1,
        window: [FIRST, FIRST.wrapping_add(WINDOW_MAX - 1)],
        cmd_sn: FIRST,
    };
    while peers.step(&mut source).is_some() {}
}

fn log_in(offers: u8) -> Session {
    let mut pairs = vec![
        "InitiatorName=host",
        if offers == u8::MAX { "SessionType=Discovery" } else { "TargetName=disk" },
    ];
    pairs.extend((0..8).filter(|bit| offers >> bit & 1 == 1).map(|bit| OFFERS[bit]));
    let request = Request::login(Isid([1; 6]), Stage::Operational, Some(Stage::FullFeature), &pairs);
    let mut input = request.with(field::CMD_SN, FIRST).encode().into();
    let mut login = Login::new([0; RANDOM_BYTES], WINDOW_MAX);
    loop {
        match login.advance(&mut input) {
            Ok(Step::Introduced(_)) => login.require(Authentication::None),
            Ok(Step::Open(_)) => login.accept(NonZeroU16::MIN),
            Ok(Step::Send(_)) => {}
            Ok(Step::FullFeature(session)) => return *session,
            other => panic!("{other:?}"),
        }
    }
}

fn length(source: &mut Source) -> Option<u32> {
    Some(LENGTHS[source.pick(LENGTHS.len())?])
}

fn zeros(bytes: u32) -> Bytes {
    vec![0; bytes as usize].into()
}

/// Memory, and how much of it is filled.
struct Memory(Vec<u8>, usize);

impl Buffer for Memory {
    fn unfilled(&mut self) -> &mut [u8] {
        &mut self.0[self.1..]
    }

    fn advance(&mut self, bytes: usize) {
        self.1 += bytes;
    }

    fn freeze(self: Box<Self>) -> Bytes {
        assert_eq!(self.1, self.0.len(), "former content would be written");
        self.0.into()
    }
}

struct Peers {
    session: Session,
    /// What the initiator has sent, and the gateway has not read.
    wire: BytesMut,
    input: BytesMut,
    output: BytesMut,
    /// What the gateway owes an answer, with how much data it has asked for.
    tasks: Vec<(Command, Option<u32>)>,
    r2ts: Vec<Header>,
    stat_sn: u32,
    /// `ExpCmdSN` and `MaxCmdSN`.
    window: [u32; 2],
    cmd_sn: u32,
}

impl Peers {
    /// `None`: the input or the session has ended.
    fn step(&mut self, source: &mut Source) -> Option<()> {
        let choice = source.u8()?;
        if choice.is_multiple_of(3) {
            self.act(source)?;
        } else {
            self.send(source)?;
        }
        self.take_events()?;
        let mut arrived = self.wire.split_to(self.wire.len() / if choice < 200 { 1 } else { 2 });
        if let Some(room) = self.session.landing() {
            assert!(self.input.is_empty());
            let bytes = arrived.split_to(room.len().min(arrived.len())).len();
            self.session.landed(bytes);
        }
        self.input.unsplit(arrived);
        self.take_events()?;
        self.check();
        Some(())
    }

    fn send(&mut self, source: &mut Source) -> Option<()> {
        let mut request = self.request(source)?;
        let harm = source.pick(64)?;
        match harm {
            0..4 => request.header.0[source.pick(HEADER_BYTES)?] = source.u8()?,
            4..8 => request = request.immediate(),
            8..12 => request = request.with_flag(flag::FINAL, false),
            12 => request.data = source.slice()?.to_vec().into(),
            13 => self.wire.extend_from_slice(source.slice()?),
            14..24 => self.cmd_sn = self.window[0].wrapping_add(u32::from(harm == 14)),
            _ => {}
        }
        self.wire.extend_from_slice(&request.encode_with(self.session.parameters().digests));
        *self.wire.last_mut()? ^= u8::from(harm == 24);
        Some(())
    }

    fn request(&mut self, source: &mut Source) -> Option<Request> {
        let (kind, tag, cmd_sn) = (source.pick(32)?, source.pick(6)? as u32, self.cmd_sn);
        self.cmd_sn = cmd_sn.wrapping_add(u32::from(kind < 14));
        Some(match kind {
            0..3 => Request::command(tag, cmd_sn, &[], flag::READ, length(source)?),
            3..11 => Request::command(tag, cmd_sn, &[], flag::WRITE, length(source)?)
                .with_flag(flag::FINAL, kind > 5)
                .with_data(zeros(length(source)?)),
            11 => Request::text(tag, cmd_sn, &["SendTargets="]),
            12 => Request::text(tag, cmd_sn, &[&pair(source)?]),
            13 => Request::text(tag, cmd_sn, &[]).with(field::TRANSFER_TAG, source.pick(3)? as u32),
            14 => Request::nop(tag, cmd_sn).with_data(zeros(length(source)?)),
            15 => Request::new(source.u8()?, source.u8()?, tag, cmd_sn),
            16 => Request::manage(tag, cmd_sn, source.pick(10)? as u8),
            17 | 18 => Request::abort(9, cmd_sn, tag, cmd_sn.wrapping_sub(source.pick(4)? as u32)),
            22.. if !self.r2ts.is_empty() => {
                let r2t = self.r2ts.remove(0);
                let bytes = if kind == 22 { length(source)? } else { r2t.get(field::DESIRED_LENGTH) };
                Request::data_out(
                    r2t.tag(),
                    r2t.get(field::TRANSFER_TAG),
                    0,
                    r2t.get(field::BUFFER_OFFSET),
                    zeros(bytes),
                )
            }
            _ => {
                Request::data_out(tag, NO_TAG, u32::from(kind == 19), length(source)?, zeros(length(source)?))
            }
        })
    }

    fn act(&mut self, source: &mut Source) -> Option<()> {
        let (kind, index, bytes) = (source.pick(10)?, source.pick(self.tasks.len())?, length(source)?);
        let (session, sink) = (&mut self.session, &mut self.output);
        let Some((Command { task, data_out_bytes, .. }, asked)) =
            self.tasks.get(index).copied().filter(|_| kind > 0)
        else {
            session.set_window(source.pick(WINDOW_MAX as usize + 1)? as u32, sink);
            return Some(());
        };
        match kind {
            1 => session.abort(task, sink),
            2 => session.respond(task, 2, &[0x70; 18], bytes.into(), sink),
            3 => session.send_data(task, [zeros(length(source)?), zeros(bytes / 2)], bytes.into(), sink),
            _ if asked.is_some() => session.respond(task, 0, &[], bytes.into(), sink),
            _ => {
                let wanted = bytes.min(data_out_bytes);
                self.tasks[index].1 = Some(wanted);
                let buffer = (kind > 6).then(|| Box::new(Memory(vec![0; wanted as usize], 0)) as _);
                assert!(
                    session
                        .receive(task, bytes, buffer, sink)
                        .is_none_or(|data| data.len() == wanted as usize)
                );
                return Some(());
            }
        }
        self.tasks.remove(index);
        Some(())
    }

    fn index_of(&self, task: TaskId) -> usize {
        self.tasks.iter().position(|(command, _)| command.task == task).expect("the gateway knows the task")
    }

    fn take_events(&mut self) -> Option<()> {
        while let Some(event) = self.session.next_event(&mut self.input, &mut self.output).ok()? {
            match event {
                Event::Command(command) => self.tasks.push((command, None)),
                Event::Data { task, data } => {
                    assert_eq!(self.tasks[self.index_of(task)].1, Some(data.len() as u32));
                }
                Event::Aborted(task) => _ = self.tasks.remove(self.index_of(task)),
                Event::Manage(management) => {
                    self.tasks
                        .drain(..)
                        .for_each(|(command, _)| self.session.abort(command.task, &mut self.output));
                    self.session.managed(management, Managed::Complete, &mut self.output);
                }
                Event::SendTargets(_) => {
                    let target = Target { name: "disk".into(), addresses: vec!["portal:3260".into(); 20] };
                    self.session.send_targets(&[target], &mut self.output);
                }
                Event::LoggedOut => return None,
            }
        }
        Some(())
    }

    /// Memory is bounded, the output consists of whole PDUs, statuses are counted, and the window never goes back.
    fn check(&mut self) {
        let (places, segment_bytes) =
            ((WINDOW_MAX + IMMEDIATE_TASKS_MAX) as usize, SEGMENT_BYTES_MAX as usize);
        assert!((self.tasks.len()..=places).contains(&self.session.tasks()));
        assert!(self.session.held_bytes() <= places * segment_bytes);
        let missing = self.session.missing(&self.input);
        assert!(missing > 0 && self.input.len() + missing <= segment_bytes + 2048);
        while !self.output.is_empty() {
            let digests = self.session.parameters().digests;
            let Response { header, .. } =
                Response::take_with(&mut self.output, digests).expect("a whole PDU");
            let window = [field::EXP_CMD_SN, field::MAX_CMD_SN].map(|field| header.get(field));
            assert!(
                window.iter().zip(self.window).all(|(new, old)| new.wrapping_sub(old).cast_signed() >= 0)
            );
            assert!(window[1].wrapping_sub(window[0]).wrapping_add(1) <= WINDOW_MAX);
            self.window = window;
            match header.opcode() {
                opcode::R2T => self.r2ts.push(header),
                opcode::DATA_IN if !header.has(flag::STATUS) => {}
                opcode::NOP_IN if header.tag() == NO_TAG => {}
                _ => {
                    assert_eq!(header.get(field::STAT_SN), self.stat_sn);
                    self.stat_sn += 1;
                }
            }
        }
    }
}
