//! Passes requests and replies between the kernel's client and a gateway, and remembers the unanswered ones.
//!
//! Requests and replies pass unchanged, byte for byte. Each request is kept until it is answered. If the gateway's
//! connection breaks, all unanswered requests are sent again on the next one, in order. That is safe, because an
//! unanswered request may or may not have been carried out, as with any disk.
//!
//! If the kernel's time-out expires, it closes its end and sends the requests again on another connection. The old
//! requests are then disowned: they still count as unanswered, because they may yet be carried out, but their answers
//! are not passed on. Trims and zeroing are an exception, because they may cover terabytes and take longer than any
//! time-out. If the kernel repeats one that has been carried out meanwhile, it gets the answer at once. Otherwise it
//! would time out again and again ([`CarriedOut`]).

use crate::spec::{command, magic};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

const REQUEST_BYTES: usize = 28;
const REPLY_BYTES: usize = 16;
/// The longest request that is accepted. The kernel's client sends no more than 65,535 sectors and a few.
const LENGTH_BYTES_MAX: usize = 64 << 20;
const ESHUTDOWN: u32 = 108;
/// The first bytes of every reply to the kernel.
pub const REPLY_BEGINNING: [u8; 4] = magic::SIMPLE_REPLY.to_be_bytes();

/// The other side violated the protocol. The connection is of no more use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RelayError {
    /// The bytes are not the start of a request.
    #[error("{0:#x} is not the start of a request")]
    RequestMagic(u32),
    /// A request is longer than any that a kernel sends.
    #[error("a request of {0} bytes")]
    RequestTooLong(usize),
    /// Two unanswered requests have the same cookie.
    #[error("cookie {0:#x} is in use by an unanswered request")]
    CookieInUse(u64),
    /// The bytes are not the start of a simple reply.
    #[error("{0:#x} is not the start of a simple reply")]
    ReplyMagic(u32),
    /// A reply does not belong to any unanswered request.
    #[error("no unanswered request has cookie {0:#x}")]
    CookieUnknown(u64),
}

/// Requests to pass on to the gateway.
#[derive(PartialEq, Eq, Debug)]
pub struct Requests {
    /// The bytes; may be empty.
    pub bytes: Bytes,
    /// Some requests have already been answered: call [`Relay::take_replies`].
    pub is_answered: bool,
    /// The kernel disconnects (`NBD_CMD_DISC`, which is not in `bytes`).
    pub is_leaving: bool,
    /// How many more bytes complete the next request, if it has begun.
    pub missing: usize,
}

/// Replies to pass on to the kernel.
#[derive(PartialEq, Eq, Debug)]
pub struct Replies {
    /// The bytes; may be empty.
    pub bytes: Bytes,
    /// The gateway is shutting down or has lost the volume (`NBD_ESHUTDOWN`). Such replies are not in `bytes`, and
    /// their requests still count as unanswered: the requests may or may not have been carried out, as after a broken
    /// connection.
    pub is_shut_down: bool,
    /// How many more bytes complete the next reply, if it has begun.
    pub missing: usize,
}

#[derive(Debug)]
struct Unanswered {
    order: u64,
    request: Bytes,
    /// The length of the data behind a successful reply.
    read_bytes: usize,
    changes_data: bool,
    /// A trim or write-zeroes. Carrying it out twice has the same effect as once.
    has_no_data: bool,
    taken_at: Duration,
    is_disowned: bool,
}

/// Requests that were carried out after the kernel had stopped waiting. They are shared by all connections of a device,
/// because the kernel may repeat a request on another one.
///
/// A repeated request is the same and has the same tag, which no other request gets before this one is answered. So if
/// a different request arrives with that tag, the old one is forgotten. With an I/O scheduler, a repeated request may
/// get another tag, and its entry stays. So a write to its range makes it forgotten, too.
#[derive(Debug, Default)]
pub struct CarriedOut(BTreeMap<u32, [u8; REQUEST_BYTES]>);

impl CarriedOut {
    fn note(&mut self, cookie: u64, request: &[u8]) {
        if let Some(header) = request.first_chunk() {
            self.0.insert(tag(cookie), without_cookie(header));
        }
    }

    /// Whether this request was already carried out before the kernel repeated it.
    fn take(&mut self, cookie: u64, header: &[u8; REQUEST_BYTES]) -> bool {
        if header[6..8] == command::WRITE.to_be_bytes() {
            let written = range(header);
            self.0.retain(|_, done| range(done).end <= written.start || written.end <= range(done).start);
        }
        self.0.remove(&tag(cookie)) == Some(without_cookie(header))
    }
}

/// The part of the cookie that stays the same when the kernel repeats a request (`nbd_cmd_handle` in
/// `drivers/block/nbd.c`): one half, in the machine's own byte order. The other half is a counter.
fn tag(cookie: u64) -> u32 {
    u64::from_ne_bytes(cookie.to_be_bytes()) as u32
}

fn range(header: &[u8; REQUEST_BYTES]) -> Range<u64> {
    let mut fields = &header[16..];
    let offset = fields.get_u64();
    offset..offset.saturating_add(fields.get_u32().into())
}

fn without_cookie(header: &[u8; REQUEST_BYTES]) -> [u8; REQUEST_BYTES] {
    let mut header = *header;
    header[8..16].fill(0);
    header
}

/// The unanswered requests of one connection. Moments are given as the time since any fixed one.
#[derive(Debug, Default)]
pub struct Relay {
    unanswered: BTreeMap<u64, Unanswered>,
    /// Replies to repeated requests that had already been carried out. Those requests are not sent to the gateway.
    known: BytesMut,
    next_order: u64,
}

impl Relay {
    /// Takes complete requests off the bytes from the kernel. With `hold_changes`, it stops before the first one that
    /// changes data.
    ///
    /// # Errors
    ///
    /// [`RelayError`] if the input is not a sequence of requests.
    pub fn take_requests(
        &mut self,
        input: &mut BytesMut,
        hold_changes: bool,
        now: Duration,
        carried_out: &mut CarriedOut,
    ) -> Result<Requests, RelayError> {
        let (mut end, mut is_leaving, mut missing) = (0, false, 0);
        let (mut taken, mut known) = (Vec::new(), Vec::new());
        while let Some(header) = input[end..].first_chunk::<REQUEST_BYTES>() {
            let request = Header::read(header)?;
            if request.kind == command::DISC {
                is_leaving = true;
                break;
            }
            if hold_changes && request.changes_data() {
                break;
            }
            let all = REQUEST_BYTES + request.data_bytes();
            if input.len() - end < all {
                missing = all - (input.len() - end);
                break;
            }
            if carried_out.take(request.cookie, header) {
                put_reply(0, request.cookie, &mut self.known);
                known.push(end..end + all);
            } else {
                taken.push((request, end..end + all));
            }
            end += all;
        }
        let bytes = input.split_to(end).freeze();
        for (request, range) in taken {
            let unanswered = Unanswered {
                order: self.next_order,
                request: bytes.slice(range),
                read_bytes: request.read_bytes(),
                changes_data: request.changes_data(),
                has_no_data: matches!(request.kind, command::TRIM | command::WRITE_ZEROES),
                taken_at: now,
                is_disowned: false,
            };
            self.next_order += 1;
            if self.unanswered.insert(request.cookie, unanswered).is_some() {
                return Err(RelayError::CookieInUse(request.cookie));
            }
        }
        let is_answered = !known.is_empty();
        Ok(Requests { bytes: without(bytes, &known), is_answered, is_leaving, missing })
    }

    /// Takes complete replies off the bytes from the gateway.
    ///
    /// # Errors
    ///
    /// [`RelayError`] if the input is not a sequence of replies to unanswered requests.
    pub fn take_replies(
        &mut self,
        input: &mut BytesMut,
        carried_out: &mut CarriedOut,
    ) -> Result<Replies, RelayError> {
        let (mut end, mut is_shut_down, mut missing) = (0, false, 0);
        let mut dropped = Vec::new();
        while let Some(header) = input[end..].first_chunk::<REPLY_BYTES>() {
            let (cookie, errno, all) = match self.announced(header) {
                Ok(reply) => reply,
                // Pass on the valid replies first. The next call returns the error.
                Err(_) if end > 0 => break,
                Err(error) => return Err(error),
            };
            if input.len() - end < all {
                missing = all - (input.len() - end);
                break;
            }
            if errno == ESHUTDOWN {
                is_shut_down = true;
                dropped.push(end..end + all);
            } else if let Some(request) = self.unanswered.remove(&cookie)
                && request.is_disowned
            {
                if errno == 0 && request.has_no_data {
                    carried_out.note(cookie, &request.request);
                }
                dropped.push(end..end + all);
            }
            end += all;
        }
        let mut bytes = without(input.split_to(end).freeze(), &dropped);
        if !self.known.is_empty() {
            self.known.extend_from_slice(&bytes);
            bytes = self.known.split().freeze();
        }
        Ok(Replies { bytes, is_shut_down, missing })
    }

    /// The cookie, error number and total length of the reply with this header.
    fn announced(&self, mut header: &[u8]) -> Result<(u64, u32, usize), RelayError> {
        let (magic, errno, cookie) = (header.get_u32(), header.get_u32(), header.get_u64());
        if magic != magic::SIMPLE_REPLY {
            return Err(RelayError::ReplyMagic(magic));
        }
        let request = self.unanswered.get(&cookie).ok_or(RelayError::CookieUnknown(cookie))?;
        Ok((cookie, errno, REPLY_BYTES + if errno == 0 { request.read_bytes } else { 0 }))
    }

    /// The kernel has closed its end, and no longer waits for any answer.
    pub fn disown(&mut self) {
        self.known.clear();
        self.unanswered.values_mut().for_each(|unanswered| unanswered.is_disowned = true);
    }

    /// All unanswered requests in their original order, to be sent on a new connection to the gateway. Disowned ones
    /// are forgotten, because they ended with the old connection.
    pub fn resend(&mut self) -> Vec<Bytes> {
        self.unanswered.retain(|_, unanswered| !unanswered.is_disowned);
        let mut requests: Vec<_> = self.unanswered.values().collect();
        requests.sort_unstable_by_key(|unanswered| unanswered.order);
        requests.into_iter().map(|unanswered| unanswered.request.clone()).collect()
    }

    /// Answers all unanswered requests with `NBD_ESHUTDOWN`, which the kernel reports to its users as an I/O error.
    pub fn fail_all(&mut self) -> Bytes {
        let mut out = std::mem::take(&mut self.known);
        for (cookie, unanswered) in std::mem::take(&mut self.unanswered) {
            if unanswered.is_disowned {
                continue;
            }
            put_reply(ESHUTDOWN, cookie, &mut out);
        }
        out.freeze()
    }

    /// Whether everything is answered.
    pub fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// When the oldest unanswered request that changes data arrived. Zero if one is disowned, because the kernel has
    /// already repeated it.
    pub fn oldest_change(&self) -> Option<Duration> {
        let changes = self.unanswered.values().filter(|unanswered| unanswered.changes_data);
        changes.map(|change| if change.is_disowned { Duration::ZERO } else { change.taken_at }).min()
    }
}

fn put_reply(errno: u32, cookie: u64, out: &mut BytesMut) {
    out.put_u32(magic::SIMPLE_REPLY);
    out.put_u32(errno);
    out.put_u64(cookie);
}

/// The bytes without these ranges. Usually there are none, and nothing is copied.
fn without(bytes: Bytes, ranges: &[Range<usize>]) -> Bytes {
    if ranges.is_empty() {
        return bytes;
    }
    let mut kept = BytesMut::new();
    let mut from = 0;
    for range in ranges {
        kept.extend_from_slice(&bytes[from..range.start]);
        from = range.end;
    }
    kept.extend_from_slice(&bytes[from..]);
    kept.freeze()
}

struct Header {
    kind: u16,
    cookie: u64,
    len_bytes: usize,
}

impl Header {
    fn read(mut bytes: &[u8]) -> Result<Self, RelayError> {
        let magic = bytes.get_u32();
        if magic != magic::REQUEST {
            return Err(RelayError::RequestMagic(magic));
        }
        let _flags = bytes.get_u16();
        let (kind, cookie, _offset) = (bytes.get_u16(), bytes.get_u64(), bytes.get_u64());
        let header = Self { kind, cookie, len_bytes: bytes.get_u32() as usize };
        if header.data_bytes().max(header.read_bytes()) > LENGTH_BYTES_MAX {
            return Err(RelayError::RequestTooLong(header.len_bytes));
        }
        Ok(header)
    }

    fn data_bytes(&self) -> usize {
        if self.kind == command::WRITE { self.len_bytes } else { 0 }
    }

    fn read_bytes(&self) -> usize {
        if self.kind == command::READ { self.len_bytes } else { 0 }
    }

    fn changes_data(&self) -> bool {
        !matches!(self.kind, command::READ | command::FLUSH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: u16, cookie: u64, len_bytes: u32, data: &[u8]) -> Vec<u8> {
        let (magic, flags) = (0x2560_9513_u32.to_be_bytes(), [0, 0]);
        let (kind, cookie, offset) = (kind.to_be_bytes(), cookie.to_be_bytes(), [0; 8]);
        [&magic[..], &flags, &kind, &cookie, &offset, &len_bytes.to_be_bytes(), data].concat()
    }

    fn reply(errno: u32, cookie: u64, data: &[u8]) -> Vec<u8> {
        let magic = 0x6744_6698_u32.to_be_bytes();
        [&magic[..], &errno.to_be_bytes(), &cookie.to_be_bytes(), data].concat()
    }

    fn replies(relay: &mut Relay, input: &mut BytesMut) -> Result<Replies, RelayError> {
        relay.take_replies(input, &mut CarriedOut::default())
    }

    fn take(relay: &mut Relay, bytes: &[u8]) -> Result<Requests, RelayError> {
        relay.take_requests(&mut BytesMut::from(bytes), false, Duration::ZERO, &mut CarriedOut::default())
    }

    #[test]
    fn zeroing_no_longer_counts_as_done_after_a_write_to_its_range() {
        let header = |kind: u16, offset: u8| {
            let mut header = [0; REQUEST_BYTES];
            (header[7], header[23], header[27]) = (kind as u8, offset, 8);
            header
        };
        for (offset, is_done) in [(0, true), (1, false), (15, false), (16, true)] {
            let (mut carried_out, zeroing) = (CarriedOut::default(), header(command::WRITE_ZEROES, 8));
            carried_out.note(0, &zeroing);
            assert!(!carried_out.take(u64::MAX, &header(command::WRITE, offset)));
            assert_eq!(carried_out.take(0, &zeroing), is_done, "{offset}");
        }
    }

    #[test]
    fn unanswered_requests_are_sent_again_in_order() {
        let mut relay = Relay::default();
        let (write, read, flush) = (request(1, 9, 4, b"data"), request(0, 3, 2, b""), request(3, 7, 0, b""));
        let all = [&write[..], &read, &flush].concat();
        let mut input = BytesMut::from(&all[..all.len() - 1]);
        let taken =
            relay.take_requests(&mut input, false, Duration::ZERO, &mut CarriedOut::default()).unwrap();
        assert_eq!((taken.bytes.to_vec(), taken.is_leaving), ([&write[..], &read].concat(), false));
        input.extend_from_slice(&all[all.len() - 1..]);
        assert_eq!(
            relay.take_requests(&mut input, false, Duration::ZERO, &mut CarriedOut::default()).unwrap().bytes
                [..],
            flush[..]
        );
        assert_eq!(relay.resend().concat(), all);

        let answers = [reply(0, 3, b"ab"), reply(0, 9, b"")].concat();
        let mut input = BytesMut::from(&answers[..17]);
        let cut = replies(&mut relay, &mut input).unwrap();
        assert_eq!((cut.bytes.len(), cut.missing), (0, 1), "an incomplete reply is not passed on");
        input.extend_from_slice(&answers[17..]);
        assert_eq!(replies(&mut relay, &mut input).unwrap().bytes[..], answers[..]);
        assert_eq!(relay.resend().concat(), flush);
    }

    #[test]
    fn an_incomplete_write_states_the_missing_bytes_and_an_error_has_no_data() {
        let mut relay = Relay::default();
        let taken = take(&mut relay, &request(1, 1, 1 << 20, b"ab")).unwrap();
        assert_eq!((taken.bytes.len(), taken.missing), (0, (1 << 20) - 2));
        take(&mut relay, &request(0, 1, 4096, b"")).unwrap();
        let mut input = BytesMut::from(&reply(5, 1, b"")[..]);
        assert_eq!(replies(&mut relay, &mut input).unwrap().bytes[..], reply(5, 1, b"")[..]);
        assert!(relay.is_empty());
    }

    #[test]
    fn changes_are_held_back_and_reads_before_them_are_not() {
        let mut relay = Relay::default();
        let (read, write) = (request(0, 1, 512, b""), request(1, 2, 1, b"x"));
        let mut input = BytesMut::from(&[&read[..], &write, &read].concat()[..]);
        let moment = Duration::from_secs(7);
        let taken = relay.take_requests(&mut input, true, moment, &mut CarriedOut::default()).unwrap();
        assert_eq!((&taken.bytes[..], relay.oldest_change()), (&read[..], None));
        input.truncate(write.len());
        let taken = relay.take_requests(&mut input, false, moment, &mut CarriedOut::default()).unwrap();
        assert_eq!((&taken.bytes[..], relay.oldest_change()), (&write[..], Some(moment)));
    }

    #[test]
    fn answers_to_disowned_requests_are_dropped() {
        let mut relay = Relay::default();
        take(&mut relay, &[request(0, 1, 2, b""), request(1, 2, 1, b"x"), request(3, 3, 0, b"")].concat())
            .unwrap();
        let mut input = BytesMut::from(&reply(0, 3, b"")[..]);
        assert_eq!(replies(&mut relay, &mut input).unwrap().bytes.len(), REPLY_BYTES);
        relay.disown();
        take(&mut relay, &request(0, 4, 2, b"")).unwrap();
        assert!(relay.oldest_change().is_some(), "a disowned write may yet happen");
        let answers = [reply(0, 1, b"no"), reply(0, 4, b"ab"), reply(5, 2, b"")].concat();
        let passed_on = replies(&mut relay, &mut BytesMut::from(&answers[..])).unwrap();
        assert_eq!(passed_on.bytes[..], reply(0, 4, b"ab")[..]);
        take(&mut relay, &request(3, 5, 0, b"")).unwrap();
        relay.disown();
        assert!(relay.resend().is_empty() && relay.is_empty(), "they end with the gateway's connection");
    }

    /// The kernel does this when a request exceeds its time-out: it repeats it on any connection, with the same tag and
    /// another count.
    #[test]
    fn a_slow_request_is_not_repeated_once_it_was_carried_out() {
        let cookie = |count: u32, tag: u32| {
            u64::from_be_bytes((u64::from(count) << 32 | u64::from(tag)).to_ne_bytes())
        };
        let (mut slow, mut other, mut done) = (Relay::default(), Relay::default(), CarriedOut::default());
        let take = |relay: &mut Relay, bytes: &[u8], done: &mut CarriedOut| {
            relay.take_requests(&mut BytesMut::from(bytes), false, Duration::ZERO, done).unwrap()
        };
        let first = [
            request(6, cookie(1, 7), u32::MAX, b""),
            request(4, cookie(1, 8), u32::MAX, b""),
            request(6, cookie(1, 9), u32::MAX, b""),
            request(1, cookie(1, 10), 1, b"x"),
        ];
        take(&mut slow, &first.concat(), &mut done);
        slow.disown();
        let answers = [(0, 7), (0, 8), (5, 9), (0, 10)].map(|(errno, tag)| reply(errno, cookie(1, tag), b""));
        let passed_on = slow.take_replies(&mut BytesMut::from(&answers.concat()[..]), &mut done).unwrap();
        assert!(passed_on.bytes.is_empty());

        let zeroing = request(6, cookie(2, 7), u32::MAX, b"");
        let others = [
            request(4, cookie(2, 8), 4096, b""),
            request(6, cookie(2, 9), u32::MAX, b""),
            request(1, cookie(2, 10), 1, b"x"),
        ];
        let again = take(&mut other, &[&zeroing[..], &others.concat()].concat(), &mut done);
        assert_eq!((&again.bytes[..], again.is_answered), (&others.concat()[..], true));
        let told = other.take_replies(&mut BytesMut::new(), &mut done).unwrap();
        assert_eq!(told.bytes[..], reply(0, cookie(2, 7), b"")[..]);
        // Only once: the next request with that tag is another one.
        let next = request(6, cookie(3, 7), u32::MAX, b"");
        let next = take(&mut other, &next, &mut done);
        assert_eq!((next.bytes.len(), next.is_answered), (REQUEST_BYTES, false));
        assert!(done.0.is_empty());
    }

    #[test]
    fn disconnects_and_shutdowns_are_noticed() {
        let mut relay = Relay::default();
        let taken = take(&mut relay, &[request(3, 1, 0, b""), request(2, 0, 0, b"")].concat()).unwrap();
        assert_eq!((taken.bytes.len(), taken.is_leaving), (REQUEST_BYTES, true));
        take(&mut relay, &request(3, 2, 0, b"")).unwrap();
        let mut input = BytesMut::from(&reply(108, 1, b"")[..]);
        assert!(replies(&mut relay, &mut input).unwrap().is_shut_down);
        assert_eq!(relay.fail_all()[..], [reply(108, 1, b""), reply(108, 2, b"")].concat());
        assert!(relay.is_empty());
    }

    #[test]
    fn requests_answered_with_eshutdown_stay_unanswered() {
        let mut relay = Relay::default();
        let (write, read, flush) = (request(1, 1, 1, b"x"), request(0, 2, 2, b""), request(3, 3, 0, b""));
        take(&mut relay, &[&write[..], &read, &flush].concat()).unwrap();
        let said = [reply(108, 1, b""), reply(0, 3, b""), reply(108, 2, b"")].concat();
        let replies = replies(&mut relay, &mut BytesMut::from(&said[..])).unwrap();
        assert_eq!((&replies.bytes[..], replies.is_shut_down), (&reply(0, 3, b"")[..], true));
        assert_eq!(relay.resend().concat(), [&write[..], &read].concat());
    }

    #[test]
    fn invalid_messages_are_refused() {
        let mut relay = Relay::default();
        assert_eq!(take(&mut relay, &[0; 28]), Err(RelayError::RequestMagic(0)));
        let long = request(1, 1, u32::MAX, b"");
        assert_eq!(take(&mut relay, &long), Err(RelayError::RequestTooLong(u32::MAX as usize)));
        take(&mut relay, &request(3, 1, 0, b"")).unwrap();
        assert_eq!(take(&mut relay, &request(3, 1, 0, b"")), Err(RelayError::CookieInUse(1)));
        let unknown = &reply(0, 5, b"")[..];
        assert_eq!(replies(&mut relay, &mut unknown.into()), Err(RelayError::CookieUnknown(5)));
        assert_eq!(replies(&mut relay, &mut (&[0; 16][..]).into()), Err(RelayError::ReplyMagic(0)));
        let mut late = BytesMut::from(&[&reply(0, 1, b"")[..], &[0; 16]].concat()[..]);
        assert_eq!(
            replies(&mut relay, &mut late).unwrap().bytes[..],
            reply(0, 1, b"")[..],
            "the valid reply is passed on"
        );
        assert_eq!(replies(&mut relay, &mut late), Err(RelayError::ReplyMagic(0)));
        // A trim may be longer than any payload.
        assert!(take(&mut relay, &request(4, 8, u32::MAX, b"")).is_ok());
    }
}
