//! Tests the relay with bytes and moments alone.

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

const START: Duration = Duration::ZERO;
const PATIENCE: Duration = Duration::from_secs(29);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn replies(relay: &mut Relay, input: &mut BytesMut) -> Result<Replies, RelayError> {
    relay.take_replies(input, START, &mut CarriedOut::default())
}

fn arrive(relay: &mut Relay, bytes: &[u8], now: Duration) {
    relay.take_requests(&mut BytesMut::from(bytes), now).unwrap();
}

/// What the gateway gets.
fn pass(relay: &mut Relay, may_change: bool, now: Duration) -> Vec<u8> {
    let mut sent = Vec::new();
    relay.pass_requests(|_| may_change, now, &mut CarriedOut::default(), |bytes| sent.extend(bytes)).unwrap();
    sent
}

fn take(relay: &mut Relay, bytes: &[u8]) -> Result<Passed, RelayError> {
    relay.take_requests(&mut BytesMut::from(bytes), START)?;
    relay.pass_requests(|_| true, START, &mut CarriedOut::default(), drop)
}

/// What the kernel gets.
fn answer(relay: &mut Relay, cookie: u64, now: Duration) -> Vec<u8> {
    let input = &mut BytesMut::from(&reply(0, cookie, b"")[..]);
    relay.take_replies(input, now, &mut CarriedOut::default()).unwrap().bytes.to_vec()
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
    relay.take_requests(&mut input, START).unwrap();
    assert_eq!((pass(&mut relay, true, START), relay.is_leaving()), ([&write[..], &read].concat(), false));
    input.extend_from_slice(&all[all.len() - 1..]);
    relay.take_requests(&mut input, START).unwrap();
    assert_eq!(pass(&mut relay, true, START), flush);
    assert_eq!(relay.resend(START).concat(), all);

    let answers = [reply(0, 3, b"ab"), reply(0, 9, b"")].concat();
    let mut input = BytesMut::from(&answers[..17]);
    let cut = replies(&mut relay, &mut input).unwrap();
    assert_eq!((cut.bytes.len(), cut.missing), (0, 1), "an incomplete reply is not passed on");
    input.extend_from_slice(&answers[17..]);
    assert_eq!(replies(&mut relay, &mut input).unwrap().bytes[..], answers[..]);
    assert_eq!(relay.resend(START).concat(), flush);
}

#[test]
fn an_incomplete_write_states_the_missing_bytes_and_an_error_has_no_data() {
    let mut relay = Relay::default();
    take(&mut relay, &request(1, 1, 1 << 20, b"ab")).unwrap();
    assert_eq!((relay.is_empty(), relay.missing_bytes()), (true, (1 << 20) - 2));
    take(&mut relay, &request(0, 1, 4096, b"")).unwrap();
    let mut input = BytesMut::from(&reply(5, 1, b"")[..]);
    assert_eq!(replies(&mut relay, &mut input).unwrap().bytes[..], reply(5, 1, b"")[..]);
    assert!(relay.is_empty());
}

#[test]
fn changes_are_held_back_and_reads_before_them_are_not() {
    let mut relay = Relay::default();
    let (read, write) = (request(0, 1, 512, b""), request(1, 2, 1, b"x"));
    let mut input = BytesMut::from(&[&read[..], &write[..5]].concat()[..]);
    relay.take_requests(&mut input, at(7)).unwrap();
    input.extend([&write[5..], &request(3, 3, 0, b"")].concat());
    relay.take_requests(&mut input, at(8)).unwrap();
    assert_eq!((pass(&mut relay, false, at(9)), relay.oldest_change()), (read, None));
    assert!(pass(&mut relay, true, at(9)).starts_with(&write));
    assert_eq!(relay.oldest_change(), Some(at(7)), "the kernel's timeout began with its first byte");
}

/// The first write times out. The second one was passed on, and the others are held back.
fn closed_after_a_time_out() -> Relay {
    let mut relay = Relay::default();
    for (cookie, seconds) in [(1, 0), (2, 10), (3, 20), (4, 25)] {
        arrive(&mut relay, &request(1, cookie, 1, b"x"), at(seconds));
        pass(&mut relay, seconds < 15, at(seconds));
    }
    relay.closed(at(30), PATIENCE);
    relay
}

#[test]
fn leftovers_are_answered_for_as_long_as_the_kernel_waits_for_them() {
    let mut relay = closed_after_a_time_out();
    assert_eq!(answer(&mut relay, 1, at(31)), []);
    assert_eq!(relay.oldest_change(), Some(Duration::ZERO), "a leftover holds other changes back");
    assert_eq!(answer(&mut relay, 2, at(31)), reply(0, 2, b""));
    assert_eq!(pass(&mut relay, true, at(49)), request(1, 4, 1, b"x"), "the kernel repeats the third one");
    assert_eq!(relay.resend(at(53)).len(), 1);
    assert_eq!(answer(&mut relay, 4, at(54)), []);
    assert!(relay.is_empty());
}

#[test]
fn nothing_is_left_over_if_the_kernel_closes_its_end_without_a_time_out() {
    let mut relay = closed_after_a_time_out();
    arrive(&mut relay, &request(1, 5, 1, b"x"), at(30));
    relay.closed(at(31), PATIENCE);
    assert_eq!((answer(&mut relay, 2, at(31)), pass(&mut relay, true, at(31))), (vec![], vec![]));
}

#[test]
fn answers_to_disowned_requests_are_dropped() {
    let mut relay = Relay::default();
    take(&mut relay, &[request(0, 1, 2, b""), request(1, 2, 1, b"x"), request(3, 3, 0, b"")].concat())
        .unwrap();
    let mut input = BytesMut::from(&reply(0, 3, b"")[..]);
    assert_eq!(replies(&mut relay, &mut input).unwrap().bytes.len(), REPLY_BYTES);
    relay.closed(START, PATIENCE);
    take(&mut relay, &request(0, 4, 2, b"")).unwrap();
    assert!(relay.oldest_change().is_some(), "a disowned write may yet happen");
    let answers = [reply(0, 1, b"no"), reply(0, 4, b"ab"), reply(5, 2, b"")].concat();
    let passed_on = replies(&mut relay, &mut BytesMut::from(&answers[..])).unwrap();
    assert_eq!(passed_on.bytes[..], reply(0, 4, b"ab")[..]);
    take(&mut relay, &request(3, 5, 0, b"")).unwrap();
    relay.closed(START, PATIENCE);
    assert!(relay.resend(START).is_empty() && relay.is_empty(), "they end with the gateway's connection");
}

/// The kernel does this when a request exceeds its timeout: it repeats it on any connection, with the same tag and
/// another count.
#[test]
fn a_slow_request_is_not_repeated_once_it_was_carried_out() {
    let cookie =
        |count: u32, tag: u32| u64::from_be_bytes((u64::from(count) << 32 | u64::from(tag)).to_ne_bytes());
    let (mut slow, mut other, mut done) = (Relay::default(), Relay::default(), CarriedOut::default());
    let take = |relay: &mut Relay, bytes: &[u8], done: &mut CarriedOut| {
        arrive(relay, bytes, START);
        let mut sent = Vec::new();
        let passed = relay.pass_requests(|_| true, START, done, |bytes| sent.extend(bytes)).unwrap();
        (sent, passed.is_answered)
    };
    let first = [
        request(6, cookie(1, 7), u32::MAX, b""),
        request(4, cookie(1, 8), u32::MAX, b""),
        request(6, cookie(1, 9), u32::MAX, b""),
        request(1, cookie(1, 10), 1, b"x"),
    ];
    take(&mut slow, &first.concat(), &mut done);
    slow.closed(START, PATIENCE);
    let answers = [(0, 7), (0, 8), (5, 9), (0, 10)].map(|(errno, tag)| reply(errno, cookie(1, tag), b""));
    let passed_on = slow.take_replies(&mut BytesMut::from(&answers.concat()[..]), START, &mut done).unwrap();
    assert!(passed_on.bytes.is_empty());

    let zeroing = request(6, cookie(2, 7), u32::MAX, b"");
    let others = [
        request(4, cookie(2, 8), 4096, b""),
        request(6, cookie(2, 9), u32::MAX, b""),
        request(1, cookie(2, 10), 1, b"x"),
    ];
    let again = take(&mut other, &[&zeroing[..], &others.concat()].concat(), &mut done);
    assert_eq!(again, (others.concat(), true));
    let told = other.take_replies(&mut BytesMut::new(), START, &mut done).unwrap();
    assert_eq!(told.bytes[..], reply(0, cookie(2, 7), b"")[..]);
    // Only once: the next request with that tag is another one.
    let next = request(6, cookie(3, 7), u32::MAX, b"");
    assert_eq!(take(&mut other, &next, &mut done), (next, false));
    assert!(done.0.is_empty());
}

#[test]
fn disconnects_and_shutdowns_are_noticed() {
    let mut relay = Relay::default();
    arrive(&mut relay, &[request(3, 1, 0, b""), request(2, 0, 0, b"")].concat(), START);
    assert_eq!((pass(&mut relay, true, START).len(), relay.is_leaving()), (REQUEST_BYTES, true));
    arrive(&mut relay, &request(3, 2, 0, b""), START);
    let mut input = BytesMut::from(&reply(108, 1, b"")[..]);
    assert!(replies(&mut relay, &mut input).unwrap().is_shut_down);
    assert_eq!(relay.fail_all(START).unwrap()[..], [reply(108, 1, b""), reply(108, 2, b"")].concat());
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
    assert_eq!(relay.resend(START).concat(), [&write[..], &read].concat());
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
