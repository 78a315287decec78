//! Opens an export with `NBD_OPT_GO` (proto.md, "Fixed newstyle negotiation").
//!
//! It asks for structured replies only on request, because the kernel's client only supports simple ones.

use crate::connection::ConnectionName;
use crate::export::AttachmentInfo;
use crate::limits::{PAYLOAD_BYTES_MAX, STRING_BYTES_MAX};
use crate::spec::{handshake_flag, info, magic, option, option_reply, transmission_flag};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

const GREETING_BYTES: usize = 18;
const REPLY_HEADER_BYTES: usize = 20;
/// The most data in one reply: two strings and a little more. A server that announces more is not trusted.
const REPLY_BYTES_MAX: usize = 2 * STRING_BYTES_MAX + 16;
/// The length of the attachment information, without its type.
const ATTACHMENT_BYTES: usize = 40;
/// The most information replies to one request. There are five kinds.
const INFOS_MAX: usize = 64;
const ALLOCATION: &[u8] = b"base:allocation";

/// An export that a server has opened, as the server described it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenedExport {
    /// The size, in bytes.
    pub size_bytes: u64,
    /// The transmission flags, as received.
    pub flags: u16,
    /// The unit of offsets and lengths, in bytes; 1 unless the server states another one.
    pub block_bytes_min: u32,
    /// The most data of one request, in bytes.
    pub payload_bytes_max: u32,
    /// The attachment under which it is served; `None` if the server does not send it, as only Quoin does.
    pub attachment: Option<AttachmentInfo>,
}

impl OpenedExport {
    /// Whether several connections see each other's writes (`NBD_FLAG_CAN_MULTI_CONN`).
    pub const fn can_multi_conn(self) -> bool {
        self.flags & transmission_flag::CAN_MULTI_CONN != 0
    }

    /// Whether it refuses writes (`NBD_FLAG_READ_ONLY`).
    pub const fn is_read_only(self) -> bool {
        self.flags & transmission_flag::READ_ONLY != 0
    }

    /// The flags to give to the kernel's client: only those that it knows, and `READ_ONLY` if `read_only`.
    pub const fn kernel_flags(self, read_only: bool) -> u64 {
        let known = transmission_flag::HAS_FLAGS
            | transmission_flag::READ_ONLY
            | transmission_flag::SEND_FLUSH
            | transmission_flag::SEND_FUA
            | transmission_flag::SEND_TRIM
            | transmission_flag::SEND_WRITE_ZEROES
            | transmission_flag::CAN_MULTI_CONN;
        let flags = self.flags & known;
        (if read_only { flags | transmission_flag::READ_ONLY } else { flags }) as u64
    }
}

/// Why an export could not be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// The server does not have the export.
    #[error("the export does not exist: {0}")]
    Unknown(String),
    /// The export exists, but this client may not have it now.
    #[error("the export is refused: {0}")]
    Refused(String),
    /// The export exists, but another server has it.
    #[error("the export is refused: {message}")]
    Elsewhere {
        /// The server's message.
        message: String,
        /// The attachment under which the other server has it.
        attachment: AttachmentInfo,
    },
    /// The server is shutting down, or lacks something that it needs. A later attempt may succeed.
    #[error("the server cannot open it now: {0}")]
    Unavailable(String),
    /// The server violated the protocol, or does not support fixed newstyle.
    #[error("the server does not speak NBD as expected: {0}")]
    Protocol(&'static str),
}

/// What the shell must do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientStep {
    /// Receive more bytes.
    NeedMore {
        /// How many more bytes allow progress; never 0.
        missing: usize,
    },
    /// Send these bytes.
    Send(Bytes),
    /// The export is open, and transmission begins.
    Opened(OpenedExport),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Greeting,
    Replies(Told),
    Opened,
}

/// An option that is sent before the export is opened. The server may refuse it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wish {
    Name(ConnectionName),
    StructuredReplies,
    Allocation,
}

/// What the server has sent about the export so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Told {
    size_and_flags: Option<(u64, u16)>,
    block_bytes_min: u32,
    payload_bytes_max: u32,
    attachment: Option<AttachmentInfo>,
    infos: usize,
}

/// The client's side of one handshake. Call [`advance`](Self::advance) with the bytes received so far, in a loop, until
/// it returns [`ClientStep::Opened`] or an error. Do not call it after that.
#[derive(Debug)]
pub struct ClientHandshake {
    export: String,
    /// Those that the server has not answered yet. After the greeting, the first one has been sent.
    wishes: VecDeque<Wish>,
    tells_allocation: bool,
    state: State,
}

impl ClientHandshake {
    /// Begins to open an export.
    ///
    /// # Panics
    ///
    /// If the name is longer than the protocol allows. The caller must check what a user entered.
    pub fn new(export: &str) -> Self {
        assert!(export.len() <= STRING_BYTES_MAX, "the caller checks names");
        Self {
            export: export.to_owned(),
            wishes: VecDeque::new(),
            tells_allocation: false,
            state: State::Greeting,
        }
    }

    /// Sends the connection's name first. Servers that do not know the option refuse it, which does no harm.
    #[must_use]
    pub fn named(mut self, name: ConnectionName) -> Self {
        self.wishes.push_back(Wish::Name(name));
        self
    }

    /// Asks for structured replies, and for the context that says which ranges read as zeroes.
    #[must_use]
    pub fn with_allocation(mut self) -> Self {
        self.wishes.extend([Wish::StructuredReplies, Wish::Allocation]);
        self
    }

    /// Whether the server has selected that context, so that [`Command::BlockStatus`](super::Command) may be sent.
    pub const fn tells_allocation(&self) -> bool {
        self.tells_allocation
    }

    /// Returns the next step, and removes the processed bytes from the input.
    ///
    /// # Errors
    ///
    /// The export could not be opened, and the connection is of no more use.
    pub fn advance(&mut self, input: &mut BytesMut) -> Result<ClientStep, OpenError> {
        loop {
            match self.state {
                State::Greeting => {
                    if input.len() < GREETING_BYTES {
                        return Ok(ClientStep::NeedMore { missing: GREETING_BYTES - input.len() });
                    }
                    return self.greeted(input);
                }
                State::Replies(_) => match self.reply(input)? {
                    Some(step) => return Ok(step),
                    None => continue,
                },
                State::Opened => panic!("the handshake is over"),
            }
        }
    }

    fn greeted(&mut self, input: &mut BytesMut) -> Result<ClientStep, OpenError> {
        if input.get_u64() != magic::INIT_PASSWD || input.get_u64() != magic::IHAVEOPT {
            return Err(OpenError::Protocol("its greeting is not that of the newstyle handshake"));
        }
        let offered = input.get_u16();
        if offered & handshake_flag::FIXED_NEWSTYLE == 0 {
            return Err(OpenError::Protocol("it does not support fixed newstyle"));
        }
        let flags = handshake_flag::FIXED_NEWSTYLE | (offered & handshake_flag::NO_ZEROES);
        let mut out = BytesMut::with_capacity(64 + self.export.len());
        out.put_u32(u32::from(flags));
        self.put_option(&mut out);
        self.state = State::Replies(Told {
            size_and_flags: None,
            block_bytes_min: 1,
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            attachment: None,
            infos: 0,
        });
        Ok(ClientStep::Send(out.freeze()))
    }

    /// The option whose turn it is.
    fn option(&self) -> u32 {
        match self.wishes.front() {
            Some(Wish::Name(_)) => option::CONNECTION,
            Some(Wish::StructuredReplies) => option::STRUCTURED_REPLY,
            Some(Wish::Allocation) => option::SET_META_CONTEXT,
            None => option::GO,
        }
    }

    fn put_option(&self, out: &mut BytesMut) {
        let put_string = |data: &mut BytesMut, text: &[u8]| {
            data.put_u32(text.len() as u32);
            data.put_slice(text);
        };
        let mut data = BytesMut::new();
        match self.wishes.front() {
            Some(Wish::Name(connection)) => connection.put(&mut data),
            Some(Wish::StructuredReplies) => {}
            Some(Wish::Allocation) => {
                put_string(&mut data, self.export.as_bytes());
                data.put_u32(1);
                put_string(&mut data, ALLOCATION);
            }
            None => {
                put_string(&mut data, self.export.as_bytes());
                data.put_u16(2);
                data.put_u16(info::BLOCK_SIZE);
                // "The server MUST ignore any information requests it does not understand."
                data.put_u16(info::ATTACHMENT);
            }
        }
        out.put_u64(magic::IHAVEOPT);
        out.put_u32(self.option());
        put_string(out, &data);
    }

    /// Takes a reply to the first wish. The next option may only be sent after the final one ("Option haggling").
    fn wish_answered(&mut self, kind: u32, data: &[u8]) -> Option<ClientStep> {
        let names_allocation = kind == option_reply::META_CONTEXT && data.get(4..) == Some(ALLOCATION);
        if names_allocation && self.wishes.front() == Some(&Wish::Allocation) && !self.tells_allocation {
            self.tells_allocation = true;
            return None;
        }
        match self.wishes.pop_front() {
            _ if kind == option_reply::ACK => {}
            Some(Wish::StructuredReplies) => self.wishes.retain(|wish| *wish != Wish::Allocation),
            Some(Wish::Allocation) => self.tells_allocation = false,
            _ => {}
        }
        let mut out = BytesMut::new();
        self.put_option(&mut out);
        Some(ClientStep::Send(out.freeze()))
    }

    /// Takes one reply to an option; `None` if another one follows.
    fn reply(&mut self, input: &mut BytesMut) -> Result<Option<ClientStep>, OpenError> {
        let Some(header) = input.first_chunk::<REPLY_HEADER_BYTES>() else {
            return Ok(Some(ClientStep::NeedMore { missing: REPLY_HEADER_BYTES - input.len() }));
        };
        let mut header = &header[..];
        let is_reply = header.get_u64() == magic::OPTION_REPLY && header.get_u32() == self.option();
        let (kind, len_bytes) = (header.get_u32(), header.get_u32() as usize);
        if !is_reply || len_bytes > REPLY_BYTES_MAX {
            return Err(OpenError::Protocol("its reply does not match the option that was sent"));
        }
        let all = REPLY_HEADER_BYTES + len_bytes;
        if input.len() < all {
            return Ok(Some(ClientStep::NeedMore { missing: all - input.len() }));
        }
        let mut data = input.split_to(all).freeze();
        data.advance(REPLY_HEADER_BYTES);
        if !self.wishes.is_empty() {
            return Ok(self.wish_answered(kind, &data));
        }
        match kind {
            option_reply::INFO => self.information(data).map(|()| None),
            option_reply::ACK => self.opened().map(Some),
            _ => Err(self.refused(kind, &data)),
        }
    }

    fn information(&mut self, mut data: Bytes) -> Result<(), OpenError> {
        const CUT: OpenError = OpenError::Protocol("its information about the export is incomplete");
        let State::Replies(told) = &mut self.state else {
            unreachable!("called for this state only");
        };
        told.infos += 1;
        if told.infos > INFOS_MAX {
            return Err(OpenError::Protocol("it sends too much information about the export"));
        }
        match data.try_get_u16().map_err(|_| CUT)? {
            info::EXPORT => {
                let size_bytes = data.try_get_u64().map_err(|_| CUT)?;
                told.size_and_flags = Some((size_bytes, data.try_get_u16().map_err(|_| CUT)?));
            }
            info::BLOCK_SIZE => {
                told.block_bytes_min = data.try_get_u32().map_err(|_| CUT)?;
                let _preferred = data.try_get_u32().map_err(|_| CUT)?;
                told.payload_bytes_max = data.try_get_u32().map_err(|_| CUT)?;
            }
            // With another length, it is not Quoin's information, and the number means something else.
            info::ATTACHMENT if data.len() == ATTACHMENT_BYTES => {
                let mut cluster = [0; 16];
                data.copy_to_slice(&mut cluster);
                let (volume, epoch, unbroken_since) = (data.get_u64(), data.get_u64(), data.get_u64());
                told.attachment = Some(AttachmentInfo { cluster, volume, epoch, unbroken_since });
            }
            _ => {}
        }
        Ok(())
    }

    fn refused(&self, kind: u32, message: &[u8]) -> OpenError {
        let message = String::from_utf8_lossy(message).into_owned();
        let elsewhere = match self.state {
            State::Replies(told) => told.attachment,
            State::Greeting | State::Opened => None,
        };
        match (kind, elsewhere) {
            (option_reply::ERR_UNKNOWN, _) => OpenError::Unknown(message),
            (option_reply::ERR_SHUTDOWN, _) => OpenError::Unavailable(message),
            (option_reply::ERR_UNSUP, _) => OpenError::Protocol("it does not know NBD_OPT_GO"),
            (_, Some(attachment)) => OpenError::Elsewhere { message, attachment },
            (_, None) => OpenError::Refused(message),
        }
    }

    fn opened(&mut self) -> Result<ClientStep, OpenError> {
        let State::Replies(told) = self.state else {
            unreachable!("called for this state only");
        };
        let (size_bytes, flags) = told
            .size_and_flags
            .ok_or(OpenError::Protocol("it opened the export without sending its size"))?;
        self.state = State::Opened;
        let Told { block_bytes_min, payload_bytes_max, attachment, .. } = told;
        Ok(ClientStep::Opened(OpenedExport {
            size_bytes,
            flags,
            block_bytes_min,
            payload_bytes_max,
            attachment,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\x00\x03";
    const REPLY: &[u8] = b"\x00\x03\xe8\x89\x04\x55\x65\xa9\x00\x00\x00\x07";

    /// Sends the greeting, takes the client's request, then passes these replies to `advance`.
    fn answered(replies: &[&[u8]]) -> Result<ClientStep, OpenError> {
        let mut handshake = ClientHandshake::new("vol1");
        let mut input = BytesMut::from(GREETING);
        let ClientStep::Send(sent) = handshake.advance(&mut input)? else { panic!("no request") };
        assert_eq!(
            sent[..],
            *b"\0\0\0\x03IHAVEOPT\0\0\0\x07\0\0\0\x0e\0\0\0\x04vol1\0\x02\0\x03QU",
            "client flags, then NBD_OPT_GO that asks for the block sizes and the attachment"
        );
        input.extend_from_slice(&replies.concat());
        handshake.advance(&mut input)
    }

    #[test]
    fn an_export_is_opened() {
        let export = [REPLY, b"\0\0\0\x03\0\0\0\x0c\0\0", b"\0\0\0\0\x04\0\0\0", b"\x0d\xed"].concat();
        let sizes =
            [REPLY, b"\0\0\0\x03\0\0\0\x0e\0\x03", b"\0\0\x02\0", b"\0\0\x10\0", b"\x02\0\0\0"].concat();
        let ack = [REPLY, b"\0\0\0\x01\0\0\0\0"].concat();
        let expected = OpenedExport {
            size_bytes: 64 << 20,
            flags: 0xded,
            block_bytes_min: 512,
            payload_bytes_max: 32 << 20,
            attachment: None,
        };
        assert_eq!(answered(&[&export, &sizes, &ack]), Ok(ClientStep::Opened(expected)));
        assert!(expected.can_multi_conn() && !expected.is_read_only());
        assert_eq!((expected.kernel_flags(false), expected.kernel_flags(true)), (0x16d, 0x16f));
        let silent = [&ack[..]];
        assert_eq!(
            answered(&silent),
            Err(OpenError::Protocol("it opened the export without sending its size"))
        );
        let whole = [&export[..], &sizes, &ack].concat();
        for cut in 0..whole.len() {
            assert!(
                matches!(answered(&[&whole[..cut]]), Ok(ClientStep::NeedMore { missing: 1.. })),
                "cut to {cut}"
            );
        }
    }

    #[test]
    fn the_attachment_is_read_only_in_quoins_format() {
        let export = [REPLY, b"\0\0\0\x03\0\0\0\x0c\0\0", b"\0\0\0\0\x04\0\0\0", b"\x0d\xed"].concat();
        let numbers = b"\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x04";
        let told = [REPLY, b"\0\0\0\x03\0\0\0\x2aQU", b"0123456789abcdef", &numbers[..]].concat();
        let ack = [REPLY, b"\0\0\0\x01\0\0\0\0"].concat();
        let opened = |replies: &[&[u8]]| match answered(replies) {
            Ok(ClientStep::Opened(export)) => export.attachment,
            other => panic!("{other:?}"),
        };
        let expected =
            AttachmentInfo { cluster: *b"0123456789abcdef", volume: 9, epoch: 5, unbroken_since: 4 };
        assert_eq!(opened(&[&export, &told, &ack]), Some(expected));
        // Another server may use the same number for something else.
        let other = [REPLY, b"\0\0\0\x03\0\0\0\x2bQU", &[0; 41]].concat();
        assert_eq!(opened(&[&export, &other, &ack]), None);
        let shorter = [REPLY, b"\0\0\0\x03\0\0\0\x29QU", &[0; 39]].concat();
        assert_eq!(opened(&[&export, &shorter, &ack]), None);
    }

    #[test]
    fn allocation_is_told_only_if_the_server_grants_both_options() {
        let reply = |option: u8, kind: &[u8], data: &[u8]| {
            [&REPLY[..11], &[option], kind, &(data.len() as u32).to_be_bytes(), data].concat()
        };
        let (ack, unknown) = (b"\0\0\0\x01", b"\x80\0\0\x01");
        let context = reply(10, b"\0\0\0\x04", b"\0\0\0\x09base:allocation");
        for (replies, options, is_told) in [
            (vec![reply(8, ack, b""), context.clone(), reply(10, ack, b"")], &[8, 10, 7][..], true),
            (vec![reply(8, ack, b""), context, reply(10, unknown, b"")], &[8, 10, 7], false),
            (vec![reply(8, ack, b""), reply(10, ack, b"")], &[8, 10, 7], false),
            (vec![reply(8, unknown, b"")], &[8, 7], false),
        ] {
            let mut handshake = ClientHandshake::new("vol1").with_allocation();
            let mut input = BytesMut::from(&[GREETING, &replies.concat()].concat()[..]);
            let mut sent = Vec::new();
            while let ClientStep::Send(bytes) = handshake.advance(&mut input).unwrap() {
                sent.push(bytes[if sent.is_empty() { 15 } else { 11 }]);
            }
            assert_eq!((&sent[..], handshake.tells_allocation()), (options, is_told));
        }
    }

    #[test]
    fn refusals_are_distinguished() {
        let refused = |kind: u8| {
            let reply = [REPLY, &[0x80, 0, 0, kind], b"\0\0\0\x02no"].concat();
            answered(&[&reply]).unwrap_err()
        };
        assert_eq!(refused(6), OpenError::Unknown("no".into()));
        assert_eq!(refused(2), OpenError::Refused("no".into()));
        assert_eq!(refused(7), OpenError::Unavailable("no".into()));
        assert!(matches!(refused(1), OpenError::Protocol(_)));
    }

    #[test]
    fn invalid_replies_are_errors() {
        let long = [REPLY, b"\0\0\0\x03\x7f\0\0\0"].concat();
        assert!(matches!(answered(&[&long]), Err(OpenError::Protocol(_))));
        let chatter = [REPLY, b"\0\0\0\x03\0\0\0\x02\0\x09"].concat().repeat(INFOS_MAX + 1);
        assert!(matches!(answered(&[&chatter]), Err(OpenError::Protocol(_))));
        let mut handshake = ClientHandshake::new("");
        let mut http = BytesMut::from(&b"HTTP/1.1 400 Bad Request"[..]);
        assert!(matches!(handshake.advance(&mut http), Err(OpenError::Protocol(_))));
    }
}
