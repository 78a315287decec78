//! What holds for any parameters, lengths and cuts of the stream, and for numbers that wrap around.

use crate::shell;
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use quoin_iscsi::initiator::{Request, Response, Stage};
use quoin_iscsi::pdu::{NO_TAG, field, flag, opcode};
use quoin_iscsi::{Buffer, CloseReason, Event, Isid, Refusal, Session, Sink, Step, TaskId};

/// Numbers begin shortly before they wrap around.
const FIRST: u32 = u32::MAX - 1;

fn length() -> impl Strategy<Value = u32> {
    prop_oneof![512..3000_u32, (9..18).prop_map(|bits| 1_u32 << bits), 512..150_000_u32]
}

prop_compose! {
    fn keys()(flags: [bool; 4], [segment, burst, first] in [length(), length(), length()], r2ts in 1..6) -> String {
        let [header, data] = [flags[0], flags[1]].map(|is_on| if is_on { "CRC32C" } else { "None" });
        let [initial, immediate] = [flags[2], flags[3]].map(|is_on| if is_on { "Yes" } else { "No" });
        format!(
            "HeaderDigest={header} DataDigest={data} InitialR2T={initial} ImmediateData={immediate} \
             MaxRecvDataSegmentLength={segment} MaxBurstLength={burst} FirstBurstLength={first} \
             MaxOutstandingR2T={r2ts}"
        )
    }
}

fn pattern(seed: u32, bytes: u32) -> Bytes {
    (0..bytes).map(|at| ((at + seed) % 251) as u8).collect()
}

struct Memory(Vec<u8>, usize);

impl Buffer for Memory {
    fn unfilled(&mut self) -> &mut [u8] {
        &mut self.0[self.1..]
    }

    fn advance(&mut self, bytes: usize) {
        self.1 += bytes;
    }

    fn freeze(self: Box<Self>) -> Bytes {
        assert_eq!(self.1, self.0.len(), "only a full buffer is used");
        self.0.into()
    }
}

#[derive(Clone, Copy, Debug)]
struct Write {
    offered: u32,
    wanted: u32,
    has_buffer: bool,
    /// How many reads from the socket pass before its memory is granted.
    delay: u32,
}

prop_compose! {
    fn write()(offered in length(), other in prop::option::of(length()), has_buffer: bool, delay in 0..3_u32) -> Write {
        Write { offered, wanted: other.unwrap_or(offered), has_buffer, delay }
    }
}

/// An initiator that writes by the rules, and a gateway that compares what it gets. A tag is an index of `writes`.
struct Writing {
    session: Session,
    writes: Vec<Write>,
    segment_bytes: u32,
    wire: BytesMut,
    input: BytesMut,
    output: BytesMut,
    /// With the reads that are left until the grant.
    tasks: Vec<(TaskId, Option<u32>)>,
    answered: usize,
    landed_bytes: usize,
}

impl Writing {
    /// Returns how many bytes went straight into buffers.
    fn run(keys: &str, writes: Vec<Write>, segment_bytes: u32, cuts: &[u32]) -> usize {
        let (session, [wire, input, output]) = (shell::session(keys, FIRST, 8), Default::default());
        let mut this = Self {
            session,
            writes,
            segment_bytes,
            wire,
            input,
            output,
            tasks: Vec::new(),
            answered: 0,
            landed_bytes: 0,
        };
        (0..this.writes.len() as u32).for_each(|tag| this.command(tag));
        for cut in cuts.iter().cycle() {
            if this.wire.is_empty() && this.tasks.iter().all(|(_, delay)| delay.is_none()) {
                break;
            }
            this.read_socket(*cut as usize);
            this.take_events();
            this.grant();
            this.take_events();
            this.take_responses();
        }
        assert_eq!((this.answered, this.session.tasks(), this.input.len()), (this.writes.len(), 0, 0));
        this.landed_bytes
    }

    fn command(&mut self, tag: u32) {
        let (agreed, offered) = (*self.session.parameters(), self.writes[tag as usize].offered);
        let first_burst = offered.min(agreed.first_burst_bytes);
        let immediate = if agreed.immediate_data { first_burst.min(self.segment_bytes) } else { 0 };
        let unsolicited = if agreed.initial_r2t { immediate } else { first_burst };
        let command = Request::command(tag, FIRST.wrapping_add(tag), &[], flag::WRITE, offered)
            .with_flag(flag::FINAL, unsolicited == immediate)
            .with_data(pattern(tag, immediate));
        self.wire.data(command.encode_with(agreed.digests));
        self.burst(tag, NO_TAG, immediate, unsolicited);
    }

    fn burst(&mut self, tag: u32, transfer_tag: u32, start: u32, end: u32) {
        for (data_sn, at) in (0..).zip((start..end).step_by(self.segment_bytes as usize)) {
            let bytes = self.segment_bytes.min(end - at);
            let pdu = Request::data_out(tag, transfer_tag, data_sn, at, pattern(tag + at, bytes));
            self.wire.data(
                pdu.with_flag(flag::FINAL, at + bytes == end).encode_with(self.session.parameters().digests),
            );
        }
    }

    fn read_socket(&mut self, most: usize) {
        if let Some(room) = self.session.landing() {
            assert!(self.input.is_empty());
            let bytes = room.len().min(most);
            room[..bytes].copy_from_slice(&self.wire.split_to(bytes));
            self.session.landed(bytes);
            self.landed_bytes += bytes;
        } else {
            let missing = self.session.missing(&self.input);
            assert!(missing > 0 && (self.wire.is_empty() || missing <= self.wire.len()));
            self.input.extend_from_slice(&self.wire.split_to(most.min(self.wire.len())));
        }
    }

    fn take_events(&mut self) {
        while let Some(event) = self.session.next_event(&mut self.input, &mut self.output).unwrap() {
            match event {
                Event::Command(command) => {
                    self.tasks.push((command.task, Some(self.writes[self.tasks.len()].delay)));
                }
                Event::Data { task, data } => self.compare(task, &data),
                other => panic!("{other:?}"),
            }
        }
    }

    fn grant(&mut self) {
        for index in 0..self.tasks.len() {
            let ((task, delay), write) = (self.tasks[index], self.writes[index]);
            self.tasks[index].1 = delay.and_then(|delay| delay.checked_sub(1));
            let memory = || Box::new(Memory(vec![0; write.wanted.min(write.offered) as usize], 0)) as _;
            if delay == Some(0)
                && let Some(data) =
                    self.session.receive(task, write.wanted, write.has_buffer.then(memory), &mut self.output)
            {
                self.compare(task, &data);
            }
        }
    }

    fn compare(&mut self, task: TaskId, data: &Bytes) {
        let tag = self.tasks.iter().position(|(other, _)| *other == task).unwrap();
        let Write { offered, wanted, .. } = self.writes[tag];
        assert!(*data == pattern(tag as u32, offered.min(wanted)), "the data of write {tag} differs");
        self.session.respond(task, 0, &[], wanted.into(), &mut self.output);
    }

    fn take_responses(&mut self) {
        let agreed = *self.session.parameters();
        while let Some(response) = Response::take_with(&mut self.output, agreed.digests) {
            let (header, index) = (response.header, response.header.tag() as usize);
            let Write { offered, wanted, .. } = self.writes[index];
            if header.opcode() == opcode::R2T {
                let (at, bytes) = (header.get(field::BUFFER_OFFSET), header.get(field::DESIRED_LENGTH));
                assert!(self.tasks[index].1.is_none(), "an R2T needs a grant");
                assert!((1..=agreed.burst_bytes).contains(&bytes) && at + bytes <= offered.min(wanted));
                self.burst(header.tag(), header.get(field::TRANSFER_TAG), at, at + bytes);
            } else {
                assert_good(&response, wanted, offered);
                assert_eq!(header.get(field::STAT_SN), FIRST.wrapping_add(self.answered as u32));
                self.answered += 1;
            }
        }
    }
}

fn assert_good(response: &Response, own: u32, expected: u32) {
    let header = response.header;
    assert_eq!((response.status(), header.get(field::RESIDUAL)), (Some(0), own.abs_diff(expected)));
    assert_eq!((header.has(flag::OVERFLOW), header.has(flag::UNDERFLOW)), (own > expected, own < expected));
}

/// Accepts only data that lies in the original's memory.
struct Uncopied {
    original: Bytes,
    data_bytes: usize,
    output: BytesMut,
}

impl Sink for Uncopied {
    fn header(&mut self, put: impl FnOnce(&mut BytesMut)) {
        put(&mut self.output);
    }

    fn data(&mut self, data: Bytes) {
        assert_eq!(data.as_ptr(), self.original[self.data_bytes..].as_ptr());
        self.data_bytes += data.len();
        self.output.data(data);
    }
}

fn read(keys: &str, lengths: &[u32], expected: Option<u32>) {
    let mut session = shell::session(keys, FIRST, 8);
    let (agreed, own) = (*session.parameters(), lengths.iter().sum());
    let (expected, mut rest) = (expected.unwrap_or(own), pattern(0, own));
    let mut sink = Uncopied { original: rest.clone(), data_bytes: 0, output: BytesMut::new() };
    let mut input = Request::command(1, FIRST, &[], flag::READ, expected).encode_with(agreed.digests).into();
    let Ok(Some(Event::Command(command))) = session.next_event(&mut input, &mut sink) else { panic!() };
    let pieces: Vec<_> = lengths.iter().map(|bytes| rest.split_to(*bytes as usize)).collect();
    session.send_data(command.task, pieces, own.into(), &mut sink);

    let pdus: Vec<_> = std::iter::from_fn(|| Response::take_with(&mut sink.output, agreed.digests)).collect();
    let (mut at, mut burst_start) = (0, 0);
    for (data_sn, Response { header, data }) in (0..).zip(&pdus) {
        assert_eq!((header.get(field::DATA_SN), header.get(field::BUFFER_OFFSET)), (data_sn, at));
        assert!(data.len() as u32 <= agreed.segment_bytes && sink.original[at as usize..].starts_with(data));
        at += data.len() as u32;
        assert!(at - burst_start <= agreed.burst_bytes);
        assert_eq!(header.has(flag::STATUS), at == own.min(expected));
        burst_start = if header.has(flag::FINAL) { at } else { burst_start };
    }
    assert_eq!((burst_start, sink.data_bytes as u32, sink.output.len()), (at, at, 0));
    assert_good(pdus.last().unwrap(), own, expected);
}

proptest! {
    #[test]
    fn writes_arrive_whole(
        keys in keys(),
        writes in vec(write(), 1..5),
        segment_bytes in length(),
        cuts in vec(prop_oneof![1..100_u32, length()], 1..6),
    ) {
        Writing::run(&keys, writes, segment_bytes, &cuts);
    }

    #[test]
    fn reads_keep_the_limits_and_copy_nothing(
        keys in keys(),
        lengths in vec(length(), 1..5),
        expected in prop::option::of(length()),
    ) {
        read(&keys, &lengths, expected);
    }

    #[test]
    fn commands_of_the_window_begin_once_and_in_order(numbers in vec(-3..12_i8, 0..60)) {
        let mut session = shell::session("", FIRST, 8);
        let (mut input, mut output, mut begun) = (BytesMut::new(), BytesMut::new(), Vec::new());
        for (tag, number) in (0..).zip(&numbers) {
            let cmd_sn = FIRST.wrapping_add_signed((*number).into());
            input.data(Request::command(tag, cmd_sn, &number.to_be_bytes(), 0, 0).encode());
        }
        while let Some(Event::Command(command)) = session.next_event(&mut input, &mut output)? {
            begun.push(command.cdb[0].cast_signed());
        }
        prop_assert_eq!(begun, (0..8).take_while(|number| numbers.contains(number)).collect::<Vec<_>>());
        prop_assert!(input.is_empty() && output.is_empty());
    }
}

#[test]
fn a_large_write_lands_with_its_immediate_data() {
    let write = Write { offered: 1 << 20, wanted: 1 << 20, has_buffer: true, delay: 0 };
    assert_eq!(Writing::run("FirstBurstLength=262144", vec![write], 1 << 18, &[48]), 1 << 20);
}

#[test]
fn a_login_cannot_go_on_for_ever() {
    for (bytes, allowed, refusal) in [(8192, 8, Refusal::OutOfResources), (0, 256, Refusal::InitiatorError)] {
        let request =
            Request::login(Isid([0; 6]), Stage::Security, None, &[]).with_flag(flag::CONTINUE, true);
        let mut input = BytesMut::from(&request.with_data(vec![b'a'; bytes]).encode().repeat(300)[..]);
        let mut output = BytesMut::new();
        let end = shell::drive(&mut shell::new_login(1), &mut input, &mut output, &mut Vec::new());
        assert!(matches!(end, Ok(Step::Close(CloseReason::Refused(given))) if given == refusal), "{end:?}");
        assert_eq!(output.len(), (allowed + 1) * 48);
    }
}
