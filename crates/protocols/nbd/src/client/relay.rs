//! Passes requests and replies between the kernel's client and a gateway, and remembers the unanswered ones.
//!
//! Requests and replies pass unchanged, byte for byte. Each request is kept until it is answered. If the gateway's
//! connection breaks, all unanswered requests are sent again on the next one, in order. That is safe, because an
//! unanswered request may or may not have been carried out, as with any disk.
//!
//! If a request exceeds the kernel's timeout, the kernel closes its end and repeats that request. The first one is
//! then disowned: it still counts as unanswered, because it may yet be carried out, but its answer is not passed on.
//! The kernel does not repeat the connection's younger requests until their own timeouts. Until then, it takes their
//! answers on the socket that replaces the closed one (`nbd_xmit_timeout` and `nbd_handle_reply` in
//! `drivers/block/nbd.c`). So they continue here as *leftovers*.

use super::carried_out::CarriedOut;
use crate::spec::{command, magic};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

pub(super) const REQUEST_BYTES: usize = 28;
pub(super) const REPLY_BYTES: usize = 16;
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

/// What [`Relay::pass_requests`] has done.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Passed {
    /// Some requests no longer wait.
    pub has_advanced: bool,
    /// Some of them have already been answered: call [`Relay::take_replies`].
    pub is_answered: bool,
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

/// When a request arrived, and for how long the kernel takes its answer.
#[derive(Clone, Copy, Debug)]
struct Times {
    arrived: Duration,
    /// `None` while its socket is open. The kernel repeats a leftover without any sign on this connection.
    awaited_until: Option<Duration>,
}

impl Times {
    fn is_awaited(self, now: Duration) -> bool {
        self.awaited_until.is_none_or(|until| now < until)
    }
}

/// Whole requests that arrived together, and have not been passed on.
#[derive(Debug)]
struct Batch {
    requests: Bytes,
    times: Times,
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
    times: Times,
}

/// What follows the last whole request from the kernel.
#[derive(Debug, Default)]
struct Rest {
    /// When its first byte arrived.
    begun: Option<Duration>,
    missing_bytes: usize,
    is_leaving: bool,
}

/// The unanswered requests of one connection. Moments are given as the time since any fixed one.
#[derive(Debug, Default)]
pub struct Relay {
    rest: Rest,
    waiting: VecDeque<Batch>,
    unanswered: BTreeMap<u64, Unanswered>,
    /// Replies to repeated requests that had already been carried out. Those requests are not sent to the gateway.
    known: BytesMut,
    next_order: u64,
}

impl Relay {
    /// Takes complete requests off the bytes that have just come from the kernel. They wait until they are
    /// [passed on](Self::pass_requests).
    ///
    /// # Errors
    ///
    /// [`RelayError`] if the input is not a sequence of requests.
    pub fn take_requests(&mut self, input: &mut BytesMut, now: Duration) -> Result<(), RelayError> {
        let (mut end, mut rest) = (0, Rest::default());
        while let Some(header) = input[end..].first_chunk::<REQUEST_BYTES>() {
            let request = Header::read(header)?;
            rest.is_leaving = request.kind == command::DISC;
            rest.missing_bytes = request.all_bytes().saturating_sub(input.len() - end);
            if rest.is_leaving || rest.missing_bytes > 0 {
                break;
            }
            end += request.all_bytes();
        }
        let arrived = self.rest.begun.unwrap_or(now);
        if end > 0 {
            let times = Times { arrived, awaited_until: None };
            self.waiting.push_back(Batch { requests: input.split_to(end).freeze(), times });
        }
        rest.begun = (!input.is_empty()).then_some(if end > 0 { now } else { arrived });
        self.rest = rest;
        Ok(())
    }

    /// How many more bytes complete the kernel's next request, if it has begun.
    pub fn missing_bytes(&self) -> usize {
        self.rest.missing_bytes
    }

    /// Whether the kernel disconnects. Its `NBD_CMD_DISC` is not passed on.
    pub fn is_leaving(&self) -> bool {
        self.rest.is_leaving
    }

    /// When the first request arrived that has not been passed on.
    pub fn waiting_since(&self) -> Option<Duration> {
        self.waiting.front().map(|batch| batch.times.arrived)
    }

    /// Gives the waiting requests to `send`, in order. It stops at the first one that changes data, if `may_change`
    /// refuses the moment of its arrival.
    ///
    /// # Errors
    ///
    /// [`RelayError::CookieInUse`].
    pub fn pass_requests(
        &mut self,
        may_change: impl Fn(Duration) -> bool,
        now: Duration,
        carried_out: &mut CarriedOut,
        mut send: impl FnMut(Bytes),
    ) -> Result<Passed, RelayError> {
        let (mut has_advanced, known_before) = (false, self.known.len());
        while let Some(mut batch) = self.waiting.pop_front() {
            let before = batch.requests.len();
            if batch.times.is_awaited(now) {
                let may_change = may_change(batch.times.arrived);
                send(self.pass_batch(&mut batch, may_change, carried_out)?);
            } else {
                batch.requests.clear();
            }
            has_advanced |= batch.requests.len() < before;
            if !batch.requests.is_empty() {
                self.waiting.push_front(batch);
                break;
            }
        }
        Ok(Passed { has_advanced, is_answered: self.known.len() > known_before })
    }

    /// Takes requests off a batch, and returns those that the gateway has to get.
    fn pass_batch(
        &mut self,
        batch: &mut Batch,
        may_change: bool,
        carried_out: &mut CarriedOut,
    ) -> Result<Bytes, RelayError> {
        let (mut end, mut known) = (0, Vec::new());
        while let Some(header) = batch.requests[end..].first_chunk::<REQUEST_BYTES>() {
            let request = Header::read(header)?;
            if request.changes_data() && !may_change {
                break;
            }
            let range = end..end + request.all_bytes();
            end = range.end;
            if carried_out.take(request.cookie, header) {
                put_reply(0, request.cookie, &mut self.known);
                known.push(range);
                continue;
            }
            let unanswered = Unanswered {
                order: self.next_order,
                request: batch.requests.slice(range),
                read_bytes: request.read_bytes(),
                changes_data: request.changes_data(),
                has_no_data: matches!(request.kind, command::TRIM | command::WRITE_ZEROES),
                times: batch.times,
            };
            self.next_order += 1;
            if self.unanswered.insert(request.cookie, unanswered).is_some() {
                return Err(RelayError::CookieInUse(request.cookie));
            }
        }
        Ok(without(batch.requests.split_to(end), &known))
    }

    /// Takes complete replies off the bytes from the gateway.
    ///
    /// # Errors
    ///
    /// [`RelayError`] if the input is not a sequence of replies to unanswered requests.
    pub fn take_replies(
        &mut self,
        input: &mut BytesMut,
        now: Duration,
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
                && !request.times.is_awaited(now)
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

    /// The kernel has closed its end. It waits at least `repeat_after` before it repeats a request.
    ///
    /// There are leftovers only if a request was that old. Otherwise the kernel has closed its end for another reason,
    /// perhaps because it did not expect the answer to a leftover, and more such answers would close the next socket
    /// too.
    pub fn closed(&mut self, now: Duration, repeat_after: Duration) {
        let waiting = self.waiting.iter_mut().map(|batch| &mut batch.times);
        let all: Vec<_> = waiting.chain(self.unanswered.values_mut().map(|one| &mut one.times)).collect();
        let has_timed_out =
            all.iter().any(|times| times.awaited_until.is_none() && times.arrived + repeat_after <= now);
        for times in all {
            let until = times.awaited_until.unwrap_or(times.arrived + repeat_after);
            times.awaited_until = Some(if has_timed_out { until } else { Duration::ZERO });
        }
        self.waiting.retain(|batch| batch.times.is_awaited(now));
        self.known.clear();
        self.rest = Rest::default();
    }

    /// All unanswered requests in their original order, to be sent on a new connection to the gateway. Disowned ones
    /// are forgotten, because they ended with the old connection.
    pub fn resend(&mut self, now: Duration) -> Vec<Bytes> {
        self.unanswered.retain(|_, unanswered| unanswered.times.is_awaited(now));
        let mut requests: Vec<_> = self.unanswered.values().collect();
        requests.sort_unstable_by_key(|unanswered| unanswered.order);
        requests.into_iter().map(|unanswered| unanswered.request.clone()).collect()
    }

    /// Answers all requests with `NBD_ESHUTDOWN`, which the kernel reports to its users as an I/O error. Repeated ones
    /// fail, too, even if they were carried out.
    ///
    /// # Errors
    ///
    /// [`RelayError::CookieInUse`].
    pub fn fail_all(&mut self, now: Duration) -> Result<Bytes, RelayError> {
        self.pass_requests(|_| true, now, &mut CarriedOut::default(), drop)?;
        let mut out = std::mem::take(&mut self.known);
        for (cookie, unanswered) in std::mem::take(&mut self.unanswered) {
            if unanswered.times.is_awaited(now) {
                put_reply(ESHUTDOWN, cookie, &mut out);
            }
        }
        Ok(out.freeze())
    }

    /// How many requests were passed on and are unanswered.
    pub fn in_flight(&self) -> usize {
        self.unanswered.len()
    }

    /// How many of those are not reads.
    pub fn in_flight_without_reads(&self) -> usize {
        self.unanswered.values().filter(|unanswered| unanswered.read_bytes == 0).count()
    }

    /// Whether everything is answered.
    pub fn is_empty(&self) -> bool {
        self.unanswered.is_empty() && self.waiting.is_empty()
    }

    /// When the oldest change arrived that was passed on and is unanswered. Zero if the socket of one is closed,
    /// because the kernel may already have repeated it.
    pub fn oldest_change(&self) -> Option<Duration> {
        let changes = self.unanswered.values().filter(|unanswered| unanswered.changes_data);
        changes
            .map(|change| change.times.awaited_until.map_or(change.times.arrived, |_| Duration::ZERO))
            .min()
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

    fn all_bytes(&self) -> usize {
        REQUEST_BYTES + self.data_bytes()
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
#[path = "relay_tests.rs"]
mod tests;
