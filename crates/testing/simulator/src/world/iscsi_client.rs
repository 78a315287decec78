//! The initiator's side of one iSCSI connection. It keeps to the window and the agreed bursts, and repeats a command
//! after a unit attention. It shares the layout of PDUs with the target; the golden conversations check that.

use super::cdbs::{self, Scsi};
use super::nbd_client::ServerEvent;
use bytes::{Buf, Bytes, BytesMut};
use quoin_iscsi::Isid;
use quoin_iscsi::initiator::{Request, Response, Stage};
use quoin_iscsi::pdu::{Digests, NO_TAG, field, flag, opcode};
use quoin_types::random::Random;
use std::collections::{BTreeMap, VecDeque};

/// The error number of a COMPARE AND WRITE that finds other data: its sense key, code and qualifier.
pub(super) const MISCOMPARE: u32 = 0x0e_1d_00;
const UNIT_ATTENTION: u8 = 0x06;
const MOVED_TEMPORARILY: u32 = 0x0101;
const ABORT_TASK_SET: u8 = 2;
/// The tags of its own requests. All others are the caller's cookies.
const CAPACITY_TAG: u32 = NO_TAG - 1;
const ABORT_TAG: u32 = NO_TAG - 2;
const LOGOUT_TAG: u32 = NO_TAG - 3;

/// What the target has sent.
#[derive(Debug)]
pub(super) enum TargetEvent {
    /// The same as an NBD server might.
    Common(ServerEvent),
    /// The volume is at the gateway with this index.
    Redirected(usize),
    /// The request with this cookie has ended without an answer.
    Aborted(u64),
}

/// A command that was sent.
struct Task {
    scsi: Scsi,
    cmd_sn: u32,
    data_in: BytesMut,
    is_aborting: bool,
}

/// One connection.
#[derive(Default)]
pub(super) struct IscsiClient {
    input: BytesMut,
    output: BytesMut,
    is_open: bool,
    is_aborting: bool,
    digests: Digests,
    /// The most data in a command, without an R2T, and in a Data-Out.
    immediate_bytes: usize,
    unsolicited_bytes: usize,
    segment_bytes: usize,
    cmd_sn: u32,
    max_cmd_sn: u32,
    /// Commands that wait for the window.
    backlog: VecDeque<(u32, Scsi)>,
    tasks: BTreeMap<u32, Task>,
}

impl IscsiClient {
    /// Begins a login with random offers.
    pub(super) fn new(name: &str, target: &str, isid: Isid, random: &mut Random) -> Self {
        let offers = [
            ("InitiatorName", name),
            ("TargetName", target),
            ("HeaderDigest", random.pick(&["None", "CRC32C"])),
            ("DataDigest", random.pick(&["None", "None", "CRC32C"])),
            ("InitialR2T", random.pick(&["No", "Yes"])),
            ("ImmediateData", random.pick(&["Yes", "Yes", "Yes", "No"])),
            ("FirstBurstLength", random.pick(&["8192", "65536"])),
            ("MaxBurstLength", random.pick(&["16384", "262144"])),
            ("MaxOutstandingR2T", random.pick(&["1", "4"])),
        ];
        let pairs = offers.map(|(key, value)| format!("{key}={value}"));
        let login = Request::login(
            isid,
            Stage::Operational,
            Some(Stage::FullFeature),
            &pairs.each_ref().map(String::as_str),
        );
        let cmd_sn = u32::MAX - random.below(100) as u32;
        let output = login.with(field::CMD_SN, cmd_sn).encode().into();
        Self { output, cmd_sn, segment_bytes: random.pick(&[4096, 65_536]), ..Self::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Takes what is to be sent.
    pub(super) fn output(&mut self) -> Bytes {
        while self.max_cmd_sn.wrapping_sub(self.cmd_sn).cast_signed() >= 0
            && let Some((tag, scsi)) = self.backlog.pop_front()
        {
            self.send_command(tag, scsi);
        }
        self.output.split().freeze()
    }

    pub(super) fn request(&mut self, cookie: u64, scsi: Scsi) -> Bytes {
        self.backlog.push_back((cookie as u32, scsi));
        self.output()
    }

    /// Aborts one command or all, unless an abort is in progress.
    pub(super) fn abort(&mut self, random: &mut Random) -> Bytes {
        let index = random.index(self.tasks.len() + 1);
        if !std::mem::replace(&mut self.is_aborting, true) {
            let request = if let Some((tag, task)) = self.tasks.iter_mut().nth(index) {
                task.is_aborting = true;
                Request::abort(ABORT_TAG, self.cmd_sn, *tag, task.cmd_sn)
            } else {
                self.tasks.values_mut().for_each(|task| task.is_aborting = true);
                Request::manage(ABORT_TAG, self.cmd_sn, ABORT_TASK_SET)
            };
            self.send(&request);
        }
        self.output()
    }

    /// Adds bytes and returns what is now complete.
    ///
    /// # Errors
    /// The target broke the protocol.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Result<Vec<TargetEvent>, String> {
        self.input.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(response) = Response::take_with(&mut self.input, self.digests) {
            self.max_cmd_sn = response.header.get(field::MAX_CMD_SN);
            self.take_pdu(&response, &mut events)
                .ok_or_else(|| format!("unexpected {:02x?}", response.header))?;
        }
        Ok(events)
    }

    fn take_pdu(&mut self, response: &Response, events: &mut Vec<TargetEvent>) -> Option<()> {
        let (header, tag) = (response.header, response.header.tag());
        let offset = header.get(field::BUFFER_OFFSET) as usize;
        match header.opcode() {
            opcode::LOGIN_RESPONSE if header.get(field::LOGIN_STATUS) == MOVED_TEMPORARILY => {
                events.push(TargetEvent::Redirected(
                    response.value("TargetAddress")?.split([':', '.']).nth(3)?.parse().ok()?,
                ));
            }
            opcode::LOGIN_RESPONSE => self.logged_in(response)?,
            opcode::R2T => {
                let data = self
                    .tasks
                    .get(&tag)?
                    .scsi
                    .data_out
                    .slice(..offset + header.get(field::DESIRED_LENGTH) as usize);
                self.send_burst(tag, header.get(field::TRANSFER_TAG), &data, offset);
            }
            opcode::DATA_IN => {
                let task = self.tasks.get_mut(&tag).filter(|task| task.data_in.len() == offset)?;
                task.data_in.extend_from_slice(&response.data);
            }
            opcode::MANAGEMENT_RESPONSE => {
                self.is_aborting = false;
                let aborted = self.tasks.extract_if(.., |_, task| task.is_aborting);
                events.extend(aborted.map(|(tag, _)| TargetEvent::Aborted(tag.into())));
            }
            opcode::ASYNC_MESSAGE => self.send(&Request::logout(LOGOUT_TAG, self.cmd_sn)),
            opcode::RESPONSE | opcode::NOP_IN | opcode::LOGOUT_RESPONSE => {}
            _ => return None,
        }
        if let Some(status) = response.status() {
            let task = self.tasks.remove(&tag)?;
            events.extend(self.ended(tag, task, status, response.sense()).map(TargetEvent::Common));
        }
        Some(())
    }

    fn logged_in(&mut self, response: &Response) -> Option<()> {
        let is = |key, value| response.value(key) == Some(value);
        let first_burst: usize = response.value("FirstBurstLength")?.parse().ok()?;
        self.digests = Digests { header: is("HeaderDigest", "CRC32C"), data: is("DataDigest", "CRC32C") };
        self.immediate_bytes =
            if is("ImmediateData", "Yes") { first_burst.min(self.segment_bytes) } else { 0 };
        self.unsolicited_bytes = if is("InitialR2T", "No") { first_burst } else { self.immediate_bytes };
        self.backlog.push_back((CAPACITY_TAG, cdbs::read_capacity()));
        Some(())
    }

    fn ended(&mut self, tag: u32, mut task: Task, status: u8, sense: Option<[u8; 3]>) -> Option<ServerEvent> {
        match (status, sense.unwrap_or_default()) {
            (_, [UNIT_ATTENTION, ..]) if !task.is_aborting => {
                self.backlog.push_back((tag, task.scsi));
                None
            }
            (0, _) if tag == CAPACITY_TAG => {
                self.is_open = true;
                Some(ServerEvent::Open((u64::from(task.data_in.get_u32()) + 1) * cdbs::SECTOR_BYTES))
            }
            (0, _) => Some(ServerEvent::Answer(tag.into(), Ok(task.data_in.freeze()))),
            (_, [UNIT_ATTENTION, ..]) => {
                // It ends with the abort.
                self.tasks.insert(tag, task);
                None
            }
            (_, [key, code, qualifier]) => {
                Some(ServerEvent::Answer(tag.into(), Err(u32::from_be_bytes([0, key, code, qualifier]))))
            }
        }
    }

    fn send_command(&mut self, tag: u32, scsi: Scsi) {
        let (direction, bytes) = match scsi.data_out.len() {
            0 => (flag::READ, scsi.data_in_bytes),
            bytes => (flag::WRITE, bytes as u32),
        };
        let unsolicited = scsi.data_out.slice(..scsi.data_out.len().min(self.unsolicited_bytes));
        let immediate = unsolicited.len().min(self.immediate_bytes);
        let command = Request::command(tag, self.cmd_sn, &scsi.cdb, direction, bytes);
        self.send(
            &command
                .with_flag(flag::FINAL, immediate == unsolicited.len())
                .with_data(unsolicited.slice(..immediate)),
        );
        self.send_burst(tag, NO_TAG, &unsolicited, immediate);
        self.tasks
            .insert(tag, Task { scsi, cmd_sn: self.cmd_sn, data_in: BytesMut::new(), is_aborting: false });
        self.cmd_sn = self.cmd_sn.wrapping_add(1);
    }

    /// Sends the data from `start` on.
    fn send_burst(&mut self, tag: u32, transfer_tag: u32, data: &Bytes, start: usize) {
        for (data_sn, at) in (0..).zip((start..data.len()).step_by(self.segment_bytes)) {
            let end = data.len().min(at + self.segment_bytes);
            let pdu = Request::data_out(tag, transfer_tag, data_sn, at as u32, data.slice(at..end));
            self.send(&pdu.with_flag(flag::FINAL, end == data.len()));
        }
    }

    fn send(&mut self, request: &Request) {
        self.output.extend_from_slice(&request.encode_with(self.digests));
    }
}
