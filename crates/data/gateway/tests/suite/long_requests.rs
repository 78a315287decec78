//! Long requests without data: few of their pieces are in flight at once, other requests do not wait for them, and
//! changes of the same blocks keep their order.

use crate::world::{VOLUME, World};
use bytes::Bytes;
use quoin_gateway::core::{ClientOperation, Output, Reply};
use quoin_replication::writer::Failure;
use quoin_types::Durability;
use quoin_types::random::Random;

const MIB: u64 = 1 << 20;
const SEGMENT_BYTES: u64 = 24 * MIB;

pub(crate) fn zero(offset: u64, length: u64) -> ClientOperation {
    ClientOperation::Zero { offset, length, durable: false, allocate: true }
}

pub(crate) fn write(offset: u64, fill: u8, length: usize) -> ClientOperation {
    ClientOperation::Write { offset, data: Bytes::from(vec![fill; length]), durable: false }
}

pub(crate) fn read(world: &mut World, offset: u64, length: u64) -> Vec<u8> {
    let ticket = world.submit(ClientOperation::Read { offset, length: length as u32 });
    let Ok(Reply::Read(data)) = world.answer(ticket) else { panic!("no data") };
    data.into_iter().flatten().collect()
}

#[test]
fn others_do_not_wait_for_a_long_request() {
    let mut world = World::new(1, 3, 3, SEGMENT_BYTES, Durability::Flush);
    world.heal();
    for long in [zero(0, 60 * MIB), ClientOperation::Cache { offset: 0, length: 60 * MIB }] {
        let before = world.core.in_flight_bytes(VOLUME);
        let long = world.submit(long);
        assert!(world.queued() <= 3 * 8, "{} messages at once", world.queued());
        assert!(world.core.in_flight_bytes(VOLUME) - before < 4096, "it holds no data");
        let short = world.submit(write(70 * MIB, 7, 4096));
        assert_eq!(world.answer(short), Ok(Reply::Done));
        assert!(world.replies.is_empty(), "the long one is not done yet");
        assert_eq!(world.answer(long), Ok(Reply::Done));
    }
    assert!(read(&mut world, 70 * MIB, 4096) == [7; 4096]);
}

/// A client finds what it has written, even if an earlier request for the same blocks is still in flight. That may be
/// its own, sent on a connection that it has given up.
#[test]
fn changes_of_the_same_blocks_keep_their_order() {
    const SIZE: u64 = 3 * SEGMENT_BYTES;
    for seed in 0..6 {
        let mut world = World::new(seed, 3, 3, SEGMENT_BYTES, Durability::Flush);
        let mut random = Random::new(seed);
        let mut expected = vec![0; SIZE as usize];
        let mut tickets = Vec::new();
        for turn in 1..=40_u8 {
            let is_long = turn % 8 == 0;
            let length = if is_long { 10 * MIB } else { 0 } + random.below(200_000) + 1;
            // Where the long requests meet, and where a segment ends.
            let offset = SEGMENT_BYTES - 11 * MIB + random.below(12 * MIB);
            let range = offset as usize..(offset + length) as usize;
            let operation = match random.below(3) {
                _ if is_long => zero(offset, length),
                0 => zero(offset, length),
                1 => ClientOperation::Zero { offset, length, durable: true, allocate: false },
                _ => write(offset, turn, length as usize),
            };
            let fill = if matches!(operation, ClientOperation::Write { .. }) { turn } else { 0 };
            expected[range].fill(fill);
            tickets.push(world.submit(operation));
            (0..random.below(60)).for_each(|_| world.step());
        }
        for ticket in tickets {
            assert_eq!(world.answer(ticket), Ok(Reply::Done), "seed {seed}");
        }
        for offset in (0..SIZE).step_by(MIB as usize) {
            let found = read(&mut world, offset, MIB);
            let differs = found.iter().zip(&expected[offset as usize..]).position(|(a, b)| a != b);
            assert_eq!(differs, None, "seed {seed}: from byte {offset} on");
        }
    }
}

#[test]
fn a_long_request_ends_with_its_first_failure() {
    // More than the disks can hold.
    let mut world = World::new(2, 3, 3, 100 * MIB, Durability::Flush);
    let long = world.submit(zero(0, 300 * MIB));
    assert_eq!(world.answer(long), Err(Failure::NoSpace));
    let trim = ClientOperation::Trim { offset: 0, length: 300 * MIB, durable: false };
    let trim = world.submit(trim);
    assert_eq!(world.answer(trim), Ok(Reply::Done));
    let tickets =
        [zero(0, 60 * MIB), zero(MIB, 60 * MIB), write(50 * MIB, 1, 100)].map(|what| world.submit(what));
    world.core.detach(VOLUME, world.now);
    let answer = |output| match output {
        Output::Reply(ticket, answer) => Some((ticket, answer)),
        _ => None,
    };
    let mut answers: Vec<_> = world.core.outputs().into_iter().filter_map(answer).collect();
    answers.sort_unstable_by_key(|(ticket, _)| ticket.0);
    assert_eq!(answers, tickets.map(|ticket| (ticket, Err(Failure::Fenced))));
}
