//! The client's side of one NBD connection, written from proto.md and docs/reference/nbd.md alone: it shares no code
//! with the server under test.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_MAGIC: u32 = 0x6744_6698;
const STRUCTURED_MAGIC: u32 = 0x668e_33ef;
const OPTION_GO: u32 = 7;
const OPTION_STRUCTURED: u32 = 8;
const OPTION_NAME: u32 = 0x5155_0001;
const INFO_ATTACHMENT: u16 = 0x5155;

/// A command, with its number in the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Read = 0,
    Write = 1,
    Flush = 3,
    Trim = 4,
    WriteZeroes = 6,
}

/// What the server has sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ServerEvent {
    /// The export is open and has this size.
    Open(u64),
    /// The export was refused.
    Refused,
    /// The answer to the request with this cookie: the data read, or an error number.
    Answer(u64, Result<Bytes, u32>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Greeting,
    Options,
    Transmission,
}

/// A read in flight, with the data that has arrived so far.
#[derive(Debug)]
struct Read {
    offset: u64,
    length: u32,
    data: BytesMut,
}

/// One connection.
#[derive(Debug)]
pub(super) struct NbdClient {
    input: BytesMut,
    phase: Phase,
    wants_structured: bool,
    structured: bool,
    size_bytes: u64,
    /// The epochs from `unbroken_since` to the present one, if the server has named them.
    pub(super) unbroken: Option<RangeInclusive<u64>>,
    /// The reads in flight.
    reads: BTreeMap<u64, Read>,
}

impl NbdClient {
    pub(super) fn new(wants_structured: bool) -> Self {
        Self {
            input: BytesMut::new(),
            phase: Phase::Greeting,
            wants_structured,
            structured: false,
            size_bytes: 0,
            unbroken: None,
            reads: BTreeMap::new(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Transmission
    }

    /// The client's flags and options, which it sends without waiting for the server. If the connection has a name, the
    /// client also asks for the attachment.
    pub(super) fn hello(&self, export: &str, name: Option<&[u8]>) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u32(3);
        if self.wants_structured {
            option(OPTION_STRUCTURED, &[], &mut out);
        }
        let mut go = BytesMut::new();
        go.put_u32(export.len() as u32);
        go.put_slice(export.as_bytes());
        go.put_u16(u16::from(name.is_some()));
        if let Some(name) = name {
            option(OPTION_NAME, name, &mut out);
            go.put_u16(INFO_ATTACHMENT);
        }
        option(OPTION_GO, &go, &mut out);
        out.freeze()
    }

    pub(super) fn request(
        &mut self,
        command: Command,
        cookie: u64,
        fua: bool,
        (offset, length): (u64, u32),
        data: &[u8],
    ) -> Bytes {
        if command == Command::Read {
            self.reads.insert(cookie, Read { offset, length, data: BytesMut::new() });
        }
        let mut out = BytesMut::with_capacity(28 + data.len());
        out.put_u32(REQUEST_MAGIC);
        out.put_u16(u16::from(fua));
        out.put_u16(command as u16);
        out.put_u64(cookie);
        out.put_u64(offset);
        out.put_u32(length);
        out.put_slice(data);
        out.freeze()
    }

    /// Adds bytes and returns what is now complete.
    ///
    /// # Errors
    /// The server broke the protocol.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Result<Vec<ServerEvent>, String> {
        self.input.extend_from_slice(bytes);
        let mut events = Vec::new();
        loop {
            let step = match self.phase {
                Phase::Greeting => self.greeting(),
                Phase::Options => self.option_reply(&mut events)?,
                Phase::Transmission => self.reply(&mut events)?,
            };
            if !step {
                return Ok(events);
            }
        }
    }

    fn greeting(&mut self) -> bool {
        if self.input.len() < 18 {
            return false;
        }
        self.input.advance(18);
        self.phase = Phase::Options;
        true
    }

    fn option_reply(&mut self, events: &mut Vec<ServerEvent>) -> Result<bool, String> {
        let Some((mut head, length)) = self.head(20, 16) else { return Ok(false) };
        if head.get_u64() != OPTION_REPLY_MAGIC {
            return Err("an option reply begins with a wrong number".into());
        }
        let (option, kind) = (head.get_u32(), head.get_u32());
        if self.input.len() < 20 + length {
            return Ok(false);
        }
        self.input.advance(20);
        let payload = self.input.split_to(length);
        match (option, kind) {
            (OPTION_STRUCTURED, 1) => self.structured = true,
            (OPTION_GO, 3) if payload.len() == 12 && payload[..2] == [0, 0] => {
                self.size_bytes = (&payload[2..10]).get_u64();
            }
            (OPTION_GO, 3) if payload.len() == 42 && payload[..2] == INFO_ATTACHMENT.to_be_bytes() => {
                self.unbroken = Some((&payload[34..]).get_u64()..=(&payload[26..]).get_u64());
            }
            (OPTION_GO, 1) => {
                self.phase = Phase::Transmission;
                events.push(ServerEvent::Open(self.size_bytes));
            }
            (OPTION_GO, kind) if kind >> 31 == 1 => events.push(ServerEvent::Refused),
            _ => {}
        }
        Ok(true)
    }

    /// The first `bytes` of the input, and the length that they contain at `at`.
    fn head(&self, bytes: usize, at: usize) -> Option<(Bytes, usize)> {
        let head = Bytes::copy_from_slice(self.input.get(..bytes)?);
        let length = (&head[at..at + 4]).get_u32() as usize;
        Some((head, length))
    }

    fn reply(&mut self, events: &mut Vec<ServerEvent>) -> Result<bool, String> {
        let Some(magic) = self.input.get(..4).map(|mut bytes| bytes.get_u32()) else { return Ok(false) };
        match magic {
            SIMPLE_MAGIC => self.simple_reply(events),
            STRUCTURED_MAGIC if self.structured => self.chunk(events),
            _ => Err(format!("{magic:#x} does not begin a reply")),
        }
    }

    fn simple_reply(&mut self, events: &mut Vec<ServerEvent>) -> Result<bool, String> {
        let Some(head) = self.input.get(..16) else { return Ok(false) };
        let (errno, cookie) = ((&head[4..8]).get_u32(), (&head[8..16]).get_u64());
        let length =
            if errno == 0 { self.reads.get(&cookie).map_or(0, |read| read.length as usize) } else { 0 };
        if self.input.len() < 16 + length {
            return Ok(false);
        }
        self.input.advance(16);
        let data = self.input.split_to(length).freeze();
        self.reads.remove(&cookie);
        events.push(ServerEvent::Answer(cookie, if errno == 0 { Ok(data) } else { Err(errno) }));
        Ok(true)
    }

    /// Takes a chunk of a structured reply. Those of a read come in order.
    fn chunk(&mut self, events: &mut Vec<ServerEvent>) -> Result<bool, String> {
        let Some((mut head, length)) = self.head(20, 16) else { return Ok(false) };
        if self.input.len() < 20 + length {
            return Ok(false);
        }
        self.input.advance(20);
        let mut payload = self.input.split_to(length).freeze();
        head.advance(4);
        let (flags, kind, cookie) = (head.get_u16(), head.get_u16(), head.get_u64());
        let mut failed = None;
        match (kind, self.reads.get_mut(&cookie)) {
            (0, _) => {}
            (1 | 2, Some(read)) if payload.len() >= 8 => {
                let at = payload.get_u64();
                if at != read.offset + read.data.len() as u64 {
                    return Err(format!("a chunk of {read:?} is at {at}"));
                }
                match kind {
                    1 => read.data.extend_from_slice(&payload),
                    _ if payload.len() == 4 => read.data.put_bytes(0, payload.get_u32() as usize),
                    _ => return Err("a hole without a size".into()),
                }
            }
            _ if kind >> 15 == 1 && payload.len() >= 4 => failed = Some(payload.get_u32()),
            _ => return Err(format!("an unexpected chunk of kind {kind}")),
        }
        if flags & 1 == 0 {
            return Ok(true);
        }
        let answer = match (failed, self.reads.remove(&cookie)) {
            (Some(errno), _) => Err(errno),
            (None, Some(read)) if read.data.len() != read.length as usize => {
                return Err(format!("{} bytes answer {read:?}", read.data.len()));
            }
            (None, read) => Ok(read.map(|read| read.data.freeze()).unwrap_or_default()),
        };
        events.push(ServerEvent::Answer(cookie, answer));
        Ok(true)
    }
}

fn option(number: u32, data: &[u8], out: &mut BytesMut) {
    out.put_u64(OPTION_MAGIC);
    out.put_u32(number);
    out.put_u32(data.len() as u32);
    out.put_slice(data);
}
