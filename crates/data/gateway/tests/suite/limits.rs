//! Limits on requests and bytes per second, in virtual time.

use crate::long_requests::{read, write};
use crate::world::{VOLUME, World};
use quoin_gateway::core::{ClientOperation, HeldBack, Output, Reply, Ticket};
use quoin_replication::writer::Failure;
use quoin_types::{Durability, IoLimits, Moment};
use std::time::Duration;

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
const LOWEST: IoLimits = IoLimits { iops: 100, bytes_per_second: 0, burst_ms: 10 };

fn limited(limits: IoLimits) -> World {
    let mut world = World::new(1, 3, 1, 32 * MIB, Durability::Flush);
    world.heal();
    read(&mut world, 0, 4096);
    world.show_limits(limits);
    world
}

fn read_of(length: u64) -> ClientOperation {
    ClientOperation::Read { offset: 0, length: length as u32 }
}

fn held_back(world: &World) -> HeldBack {
    world.core.report(VOLUME).unwrap().held_back.unwrap()
}

/// A client that always wants more, at a gateway that is only woken when it asks for that. The storage nodes stand
/// still, so the client takes back each request that has begun.
struct Greedy {
    world: World,
    request: ClientOperation,
    waiting: Option<Ticket>,
}

impl Greedy {
    fn new(limits: IoLimits, request: ClientOperation) -> Self {
        let mut world = limited(limits);
        (0..3).for_each(|node| world.disconnect(node));
        Self { world, request, waiting: None }
    }

    /// How many requests begin in this time.
    fn run(&mut self, time: Duration) -> u64 {
        let (world, mut begun) = (&mut self.world, 0);
        let end: Moment = world.now + time;
        while world.now < end {
            while !world.core.is_holding_back(VOLUME) {
                if let Some(ticket) = self.waiting.take() {
                    world.withdraw(ticket);
                    begun += 1;
                }
                self.waiting = Some(world.submit(self.request.clone()));
            }
            world.now = world.core.next_tick(world.now).unwrap().min(end);
            world.core.tick(world.now);
        }
        begun
    }

    #[track_caller]
    fn expect(&mut self, time: Duration, requests: u64) {
        let begun = self.run(time);
        assert!(begun.abs_diff(requests) <= 1 + requests / 100, "{begun} requests instead of {requests}");
    }
}

#[test]
fn after_the_burst_requests_begin_evenly_at_the_lower_of_both_limits() {
    let both = IoLimits { iops: 3000, bytes_per_second: 125 * MIB, burst_ms: 2000 };
    for (request, per_second) in [
        (read_of(4096), 3000),
        (read_of(MIB / 8), 1000),
        (write(0, 1, MIB as usize / 8), 1000),
        (ClientOperation::Cache { offset: 0, length: MIB / 8 }, 1000),
        (ClientOperation::Trim { offset: 0, length: MIB, durable: false }, 3000),
    ] {
        let mut client = Greedy::new(both, request);
        client.expect(SECOND / 10, per_second * 21 / 10);
        (0..50).for_each(|_| client.expect(SECOND / 50, per_second / 50));
        client.expect(SECOND, per_second);
    }
}

#[test]
fn a_pause_saves_up_no_more_than_the_burst() {
    let mut client = Greedy::new(IoLimits { iops: 500, burst_ms: 3000, ..LOWEST }, read_of(4096));
    client.expect(SECOND, 2000);
    client.world.now = client.world.now + 60 * SECOND;
    client.world.core.tick(client.world.now);
    client.expect(SECOND, 2000);
    client.expect(SECOND, 500);
}

#[test]
fn a_request_that_is_larger_than_the_burst_begins_and_is_paid_for_afterwards() {
    let limits = IoLimits { iops: 0, bytes_per_second: 10 * MIB, burst_ms: 10 };
    let mut client = Greedy::new(limits, read_of(20 * MIB));
    assert_eq!([client.run(SECOND), client.run(SECOND / 2), client.run(SECOND)], [1, 0, 1]);
}

#[test]
fn changed_limits_apply_at_once_and_give_no_new_burst() {
    let mut client = Greedy::new(IoLimits { burst_ms: 1000, ..LOWEST }, read_of(4096));
    client.expect(SECOND, 200);
    for iops in [2000, 300, 301, 100] {
        client.world.show_limits(IoLimits { iops, bytes_per_second: 0, burst_ms: 5000 });
        client.expect(SECOND, iops.into());
    }
}

#[test]
fn the_time_counts_in_which_any_request_waits() {
    let mut client = Greedy::new(LOWEST, read_of(4096));
    assert_eq!(held_back(&client.world), HeldBack::default());
    client.run(3 * SECOND);
    let world = &mut client.world;
    world.withdraw(client.waiting.unwrap());
    for lately in [true, false] {
        world.now = world.now + 6 * SECOND;
        world.core.tick(world.now);
        assert_eq!(held_back(world), HeldBack { time: 3 * SECOND, lately });
    }
}

#[test]
fn writes_keep_their_order_when_the_limits_go() {
    for stops in [false, true] {
        let mut world = limited(LOWEST);
        let mut tickets: Vec<Ticket> = (1..=20).map(|fill| world.submit(write(0, fill, 4096))).collect();
        assert_eq!(world.core.in_flight_bytes(VOLUME), 20 * 4096);
        if stops {
            world.core.lift_limits(world.now);
        } else {
            world.show_limits(IoLimits::default());
        }
        tickets.push(world.submit(write(0, 21, 2048)));
        assert!(!world.core.is_holding_back(VOLUME));
        tickets.into_iter().for_each(|ticket| assert_eq!(world.answer(ticket), Ok(Reply::Done)));
        assert!(read(&mut world, 0, 4096) == [[21; 2048], [20; 2048]].concat());
        assert_eq!(world.core.report(VOLUME).unwrap().held_back, None);
    }
}

#[test]
fn a_flush_does_not_wait_for_the_queue_and_covers_what_was_answered() {
    let mut world = limited(LOWEST);
    let tickets: Vec<Ticket> = (0..200).map(|block| world.submit(write(block * 4096, 7, 4096))).collect();
    assert_eq!(world.answer(tickets[9]), Ok(Reply::Done));
    let flush = world.submit(ClientOperation::Flush);
    assert_eq!(world.answer(flush), Ok(Reply::Done));
    assert!(world.core.is_holding_back(VOLUME));
    (0..3).for_each(|node| world.kill(node, true));
    world.restart_gateway_after_outage();
    world.heal();
    assert!(read(&mut world, 0, 10 * 4096) == [7; 10 * 4096]);
}

#[test]
fn a_request_that_is_withdrawn_from_the_queue_never_happens() {
    let mut world = limited(LOWEST);
    let [first, second, third] = [1, 2, 3].map(|fill| world.submit(write(0, fill, 4096)));
    world.withdraw(third);
    assert_eq!(world.replies.pop(), Some((third, Ok(Reply::Withdrawn))));
    assert_eq!(world.core.in_flight_bytes(VOLUME), 2 * 4096);
    assert!(read(&mut world, 0, 4096) == [2; 4096]);
    assert_eq!([first, second].map(|ticket| world.answer(ticket)), [Ok(Reply::Done), Ok(Reply::Done)]);
}

#[test]
fn the_end_of_the_attachment_fails_each_request_once() {
    let mut world = limited(LOWEST);
    let tickets = [1, 2, 3].map(|fill| world.submit(write(0, fill, 4096)).0);
    world.core.detach(VOLUME, world.now);
    let failed = |output| match output {
        Output::Reply(ticket, Err(Failure::Fenced)) => Some(ticket.0),
        _ => None,
    };
    let mut failed: Vec<u64> = world.core.outputs().into_iter().filter_map(failed).collect();
    failed.sort_unstable();
    assert_eq!(failed, tickets);
}
