//! One gateway's turns on a shared volume (rules T1 to T7).

use crate::control::Gateway;
use crate::long_requests::write;
use crate::world::{VOLUME, World};
use quoin_gateway::connections::ClientId;
use quoin_gateway::control::AttachFor;
use quoin_gateway::core::{ClientOperation, Freezer, Published, Reply, View};
use quoin_types::{Durability, Epoch, IoLimits};
use std::time::Duration;

const SEGMENT_BYTES: u64 = 256 << 10;

/// In its first turn, which has epoch 2, and in which the client has written ones.
fn serving(seed: u64) -> (World, ClientId) {
    let mut world = World::new(seed, 3, 2, SEGMENT_BYTES, Durability::Flush);
    world.share();
    world.heal();
    let client = world.open_connection();
    let ticket = world.submit_as(client, write(0, 1, 4096));
    assert_eq!(world.answer(ticket), Ok(Reply::Done));
    (world, client)
}

fn between_turns() -> (World, ClientId) {
    let (mut world, client) = serving(1);
    yield_turn(&mut world);
    (world, client)
}

fn until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    for _ in 0..400_000 {
        if is_done(world) {
            return;
        }
        world.step();
        world.core.check_invariants();
    }
    panic!("it never happens: {:#?}", world.core.reports());
}

fn pass_a_second(world: &mut World) {
    let end = world.now + Duration::from_secs(1);
    until(world, |world| world.now >= end);
}

fn yield_turn(world: &mut World) {
    world.name_successor();
    until(world, |world| world.core.is_between_turns(VOLUME));
}

fn byte_at(world: &mut World, offset: u64) -> u8 {
    let client = world.open_connection();
    let ticket = world.submit_as(client, ClientOperation::Read { offset, length: 4096 });
    let Ok(Reply::Read(data)) = world.answer(ticket) else { panic!("no data") };
    data[0][0]
}

#[test]
fn a_request_asks_for_a_turn_until_it_gets_one() {
    let (mut world, client) = between_turns();
    let ticket = world.submit_as(client, write(0, 2, 4096));
    pass_a_second(&mut world);
    assert!(world.replies.is_empty());
    assert_eq!(world.turns.asked, 1, "one attempt at a time");
    world.core.on_asked_for_turn(VOLUME);
    until(&mut world, |world| world.turns.asked == 2);
    world.give_turn(1);
    assert_eq!(world.answer(ticket), Ok(Reply::Done));
    assert!(world.core.report(VOLUME).unwrap().exclusive, "T7");
    assert_eq!(byte_at(&mut world, 0), 2);
}

#[test]
fn what_has_waited_is_served_and_durable_before_the_gateway_yields() {
    for seed in 0..8 {
        let (mut world, client) = serving(seed);
        yield_turn(&mut world);
        let ticket = world.submit_as(client, write(SEGMENT_BYTES, 2, 4096));
        world.give_turn(1);
        yield_turn(&mut world);
        assert_eq!(world.replies, [(ticket, Ok(Reply::Done))]);
        (0..3).for_each(|node| world.kill(node, true));
        (0..3).for_each(|node| world.start(node));
        assert!(world.contents().iter().filter(|copy| copy[SEGMENT_BYTES as usize] == 2).count() >= 2);
    }
}

#[test]
fn a_busy_gateway_yields_too() {
    let (mut world, client) = serving(1);
    world.name_successor();
    let yields = (0..1000).any(|_| {
        world.submit_as(client, write(0, 2, 4096));
        until(&mut world, |world| !world.replies.is_empty() || world.core.wants_turn(VOLUME));
        world.replies.pop().is_none()
    });
    assert!(yields);
    assert_eq!(world.turns.asked, 1);
}

#[test]
fn a_gateway_that_cannot_finish_keeps_its_turn_and_loses_it_without_error_replies() {
    let (mut world, client) = serving(1);
    (0..2).for_each(|node| world.kill(node, false));
    world.submit_as(client, write(0, 2, 4096));
    world.name_successor();
    pass_a_second(&mut world);
    world.submit_as(client, ClientOperation::Flush);
    assert!(world.core.is_attached(VOLUME) && world.replies.is_empty());
    world.show_shared(Vec::new(), vec![world.published()]);
    assert!(world.turns.connections.get(&client).is_none());
    assert_eq!(world.replies.len(), 2, "their tickets are freed");
    assert_eq!(world.core.last_turn(VOLUME), None);
}

#[test]
fn a_flush_between_turns_needs_no_turn() {
    let (mut world, client) = between_turns();
    let ticket = world.submit_as(client, ClientOperation::Flush);
    assert_eq!(world.replies, [(ticket, Ok(Reply::Done))]);
    assert_eq!(world.turns.asked, 0);
}

#[test]
fn waiting_requests_count_as_in_flight_until_their_connection_ends() {
    let (mut world, client) = between_turns();
    world.submit_as(client, write(0, 2, 4096));
    assert_eq!(world.core.in_flight_bytes(VOLUME), 4096);
    world.turns.connections.remove(client);
    until(&mut world, |world| !world.core.wants_turn(VOLUME));
    assert_eq!(world.core.in_flight_bytes(VOLUME), 0);
}

#[test]
fn a_waiting_write_never_lands_after_a_hang_up_or_in_another_run() {
    for (has_hung_up, run_since) in [(true, 1), (false, 3)] {
        let (mut world, client) = between_turns();
        let ticket = world.submit_as(client, write(0, 2, 4096));
        world.turns.connections.get(&client).unwrap().has_hung_up.set(has_hung_up);
        world.give_turn(run_since);
        assert!(world.answer(ticket).is_err());
        assert_eq!(byte_at(&mut world, 0), 1);
    }
}

#[test]
fn idle_clients_learn_of_growth_and_of_the_end_of_their_run() {
    for is_withdrawn in [false, true] {
        let (mut world, client) = between_turns();
        let grown = Published { size_bytes: 3 * SEGMENT_BYTES, ..world.published() };
        world.core.on_view(&View::default(), world.now);
        world.show_shared(Vec::new(), vec![grown]);
        assert!(world.turns.connections.get(&client).is_some(), "an old view ends nothing");
        assert_eq!([world.resized, world.core.size_bytes(VOLUME)], [Some(grown.size_bytes); 2]);
        let published =
            if is_withdrawn { Vec::new() } else { vec![Published { run_since: Epoch(3), ..grown }] };
        world.show_shared(Vec::new(), published);
        assert!(world.turns.connections.get(&client).is_none());
    }
}

#[test]
fn a_new_turn_brings_no_new_burst() {
    let (mut world, client) = serving(1);
    world.show_limits(IoLimits { iops: 0, bytes_per_second: 1024, burst_ms: 1000 });
    let first = world.submit_as(client, write(0, 2, 64 << 10));
    world.submit_as(client, write(0, 3, 4096));
    yield_turn(&mut world);
    world.give_turn(1);
    yield_turn(&mut world);
    assert_eq!(world.replies, [(first, Ok(Reply::Done))]);
}

#[test]
fn offers_to_freeze_and_figures_outlive_a_turn() {
    let (mut world, _) = serving(1);
    world.core.add_freezer(VOLUME, Freezer(1), world.now);
    let totals = world.core.totals().requests;
    yield_turn(&mut world);
    assert_eq!(world.core.totals().requests, totals);
    world.give_turn(1);
    assert_eq!(world.core.totals().requests, totals);
    assert!(world.core.report(VOLUME).unwrap().freeze.is_offered);
    yield_turn(&mut world);
    assert_eq!(world.turns.dismissed, 0);
    world.show_shared(Vec::new(), Vec::new());
    assert_eq!(world.turns.dismissed, 1);
}

#[test]
fn the_next_turn_is_requested_with_the_keys_of_the_last() {
    let mut world = World::new(1, 3, 1, SEGMENT_BYTES, Durability::Flush);
    world.encrypt();
    world.share();
    let client = world.open_connection();
    yield_turn(&mut world);
    let control = Gateway::new().control;
    assert_eq!(control.attach_request(&world.core, &AttachFor::Turn(VOLUME), &[]), None);
    world.submit_as(client, write(0, 2, 4096));
    let request = control.attach_request(&world.core, &AttachFor::Turn(VOLUME), &[]).unwrap();
    assert_eq!(request.data_keys, [world.keys.ciphers[0].id().0.to_vec()]);
    assert!(world.core.is_encrypted(VOLUME), "K1 also holds for writes that wait");
}
