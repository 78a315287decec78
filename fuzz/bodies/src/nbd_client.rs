//! The target for what Quoin's own NBD clients read from a server: the handshake, and the replies to a relay, a drill and an
//! import.

use crate::source::Source;
use bytes::{Buf, Bytes, BytesMut};
use quoin_nbd::ConnectionName;
use quoin_nbd::client::{CarriedOut, ClientHandshake, ClientStep, Command, OpenError, Reads, Relay};
use quoin_nbd::client::{Content, Malformed, ReplyPart};
use std::time::Duration;

const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REPLY_MAGIC: u32 = 0x6744_6698;
const CHUNK_MAGIC: u32 = 0x668e_33ef;
const REPLY_BYTES: usize = 16;
const PAYLOAD_BYTES_MAX: usize = 32 << 20;
const ESHUTDOWN: u32 = 108;
/// More than two strings of the longest kind, with their headers.
const OPTION_REPLY_BYTES_MAX: usize = 9 << 10;
const COMMANDS: [Command; 5] =
    [Command::Read, Command::Write { fua: false }, Command::Flush, Command::Trim, Command::WriteZeroes];

pub(crate) fn client(input: &[u8]) {
    let mut source = Source(input);
    let Some(mode) = source.u8() else { return };
    match mode % 4 {
        0 => handshake(source.0, mode),
        1 => handshake(&option_replies(&mut source, mode), mode),
        2 => _ = relay(&mut source),
        _ if mode & 8 == 0 => _ = reads(&mut source),
        _ if mode & 4 == 0 => parts(source.0),
        _ => parts(&chunks(&mut source)),
    }
}

/// Two bits of the mode say which options it sends before `NBD_OPT_GO`.
fn new_handshake(mode: u8) -> ClientHandshake {
    let (handshake, name) =
        (ClientHandshake::new("disk"), ConnectionName { client: [1; 16], process: 2, number: 3 });
    let handshake = if mode & 4 != 0 { handshake.named(name) } else { handshake };
    if mode & 8 != 0 { handshake.with_allocation() } else { handshake }
}

/// A greeting, and replies with correct headers to the options that the client sends.
fn option_replies(source: &mut Source<'_>, mode: u8) -> Vec<u8> {
    let mut client = new_handshake(mode);
    let Ok(ClientStep::Send(sent)) = client.advance(&mut GREETING.into()) else {
        panic!("the greeting is refused");
    };
    let (mut stream, mut option) = (GREETING.to_vec(), (&sent[12..]).get_u32());
    while let (Some(kind), Some(data)) = (source.u8(), source.slice()) {
        let (start, kind) = (stream.len(), u32::from(kind & 15) | u32::from(kind >> 7) << 31);
        stream.extend(OPTION_REPLY_MAGIC.to_be_bytes());
        stream.extend([option, kind, data.len() as u32].into_iter().flat_map(u32::to_be_bytes));
        stream.extend(data);
        match client.advance(&mut stream[start..].into()) {
            Ok(ClientStep::Send(sent)) => option = (&sent[8..]).get_u32(),
            Ok(ClientStep::NeedMore { .. }) => {}
            Ok(ClientStep::Opened(_)) | Err(_) => break,
        }
    }
    stream
}

/// The outcome does not depend on how the stream is cut.
fn handshake(stream: &[u8], mode: u8) {
    assert_eq!(steps(stream, mode, 1), steps(stream, mode, stream.len().max(1)));
}

fn steps(stream: &[u8], mode: u8, piece_bytes: usize) -> Vec<Result<ClientStep, OpenError>> {
    let (mut client, mut input, mut steps) = (new_handshake(mode), BytesMut::new(), Vec::new());
    for piece in stream.chunks(piece_bytes) {
        input.extend_from_slice(piece);
        loop {
            match client.advance(&mut input) {
                Ok(ClientStep::NeedMore { missing }) => {
                    assert!(missing > 0 && input.len() + missing <= OPTION_REPLY_BYTES_MAX);
                    break;
                }
                sent @ Ok(ClientStep::Send(_)) => steps.push(sent),
                end => return steps.into_iter().chain([end]).collect(),
            }
            assert!(steps.len() <= 2 + usize::from(mode & 8) / 4, "it has no more options to send");
        }
    }
    steps
}

/// Adds what a server sends next: any bytes, or a reply with a correct header and some data.
fn receive(source: &mut Source<'_>, input: &mut BytesMut) -> Option<()> {
    let Some(errno) = [0, 0, 0, 0, 5, ESHUTDOWN].get(source.pick(7)?) else {
        input.extend_from_slice(source.slice()?);
        return Some(());
    };
    let (cookie, data_bytes) = (source.pick(4)? as u64, source.pick(2)? * 8);
    input.extend([REPLY_MAGIC, *errno].into_iter().flat_map(u32::to_be_bytes).chain(cookie.to_be_bytes()));
    input.resize(input.len() + data_bytes, 0);
    Some(())
}

/// The kernel gets at most one reply to each request, and it is whole. All others are sent again, in their order.
fn relay(source: &mut Source<'_>) -> Option<()> {
    let (mut relay, mut carried_out, now) = (Relay::default(), CarriedOut::default(), Duration::ZERO);
    let mut unanswered: Vec<(u64, Command, Bytes)> = Vec::new();
    let mut input = BytesMut::new();
    loop {
        let (cookie, command) = (source.pick(4)? as u64, COMMANDS[source.pick(COMMANDS.len())?]);
        if unanswered.iter().all(|(other, ..)| *other != cookie) {
            let mut request = command.header(cookie, 0, 8);
            request.resize(request.len() + if matches!(command, Command::Write { .. }) { 8 } else { 0 }, 7);
            unanswered.push((cookie, command, request.clone().freeze()));
            relay.take_requests(&mut request, now).expect("a valid request");
            relay.pass_requests(|_| true, now, &mut carried_out, drop).expect("a free cookie");
        }
        receive(source, &mut input)?;
        match relay.take_replies(&mut input, now, &mut carried_out) {
            Ok(replies) => {
                assert!(replies.missing <= 8, "it waits for more than was asked for");
                pass_to_kernel(replies.bytes, &mut unanswered);
            }
            // The connection is opened again.
            Err(_) => input.clear(),
        }
        assert!(relay.resend(now).iter().eq(unanswered.iter().map(|(.., request)| request)));
    }
}

fn pass_to_kernel(mut replies: Bytes, unanswered: &mut Vec<(u64, Command, Bytes)>) {
    while !replies.is_empty() {
        let (magic, errno, cookie) = (replies.get_u32(), replies.get_u32(), replies.get_u64());
        assert!(magic == REPLY_MAGIC && errno != ESHUTDOWN);
        let index = unanswered.iter().position(|(other, ..)| *other == cookie);
        let (_, command, _) = unanswered.remove(index.expect("the kernel waits for this reply"));
        replies.advance(if command == Command::Read && errno == 0 { 8 } else { 0 });
    }
}

/// A read ends once, and succeeds only with all its data.
fn reads(source: &mut Source<'_>) -> Option<()> {
    let (mut reads, mut input, mut unanswered) = (Reads::default(), BytesMut::new(), vec![0, 8, 16]);
    unanswered.iter().for_each(|offset| drop(reads.begin(*offset, 8)));
    loop {
        receive(source, &mut input)?;
        let before = input.len();
        let Some(end) = reads.take_reply(&mut input).ok()? else { continue };
        assert_eq!(before - input.len(), REPLY_BYTES + if end.errno == 0 { 8 } else { 0 });
        unanswered
            .remove(unanswered.iter().position(|offset| *offset == end.offset).expect("a read that waits"));
        assert_eq!(reads.in_flight(), unanswered.len());
    }
}

/// Chunks of structured replies with correct headers.
fn chunks(source: &mut Source<'_>) -> Vec<u8> {
    let mut stream = Vec::new();
    while let (Some(kind), Some(flags), Some(payload)) = (source.u8(), source.u8(), source.slice()) {
        let kind = u16::from(kind & 7) | u16::from(kind >> 7) << 15;
        stream.extend(CHUNK_MAGIC.to_be_bytes());
        stream.extend([flags.into(), kind].into_iter().flat_map(u16::to_be_bytes).chain(1u64.to_be_bytes()));
        stream.extend((payload.len() as u32).to_be_bytes().iter().chain(payload));
    }
    stream
}

/// Memory is limited, a chunk takes as many bytes as it has announced, and a list of extents always makes progress.
fn parts(mut stream: &[u8]) {
    loop {
        let before = stream;
        let Ok(part) = ReplyPart::read(|buffer| {
            assert!(buffer.len() <= PAYLOAD_BYTES_MAX);
            stream.try_copy_to_slice(buffer).map_err(|_| Malformed)
        }) else {
            return;
        };
        let data_bytes = match part.content {
            Content::Data { len, .. } => len as usize,
            Content::Extents(extents) if extents.is_empty() || extents.iter().any(|one| one.len == 0) => {
                panic!("an import would ask about the same place for ever")
            }
            _ => 0,
        };
        let is_chunk = before.starts_with(&CHUNK_MAGIC.to_be_bytes());
        let announced = if is_chunk { 4 + (&before[REPLY_BYTES..]).get_u32() as usize } else { 0 };
        assert_eq!(before.len() - stream.len() + data_bytes, REPLY_BYTES + announced);
        stream = stream.get(data_bytes..).unwrap_or_default();
    }
}
