//! Requests that their clients give up.

use crate::compare_and_write::swap;
use crate::long_requests::{read, write, zero};
use crate::world::{VOLUME, World};
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_types::Durability;

const MIB: u64 = 1 << 20;

#[test]
fn without_a_majority_they_leave_nothing_behind() {
    let mut world = World::new(1, 3, 2, 8 * MIB, Durability::Flush);
    world.submit(write(0, 1, 16384));
    world.heal();
    world.restart_gateway();
    let long = zero(0, 16 * MIB);
    let all = [swap(0, 1, 2), write(0, 3, 8192), write(9000, 4, 10), long, ClientOperation::Flush];
    let tickets = all.map(|operation| world.submit(operation));
    let kept = world.submit(write(100, 5, 1));
    for index in [1, 3, 0, 2, 4] {
        world.withdraw(tickets[index]);
        assert_eq!(world.replies.pop(), Some((tickets[index], Ok(Reply::Withdrawn))));
    }
    assert_eq!(world.core.in_flight_bytes(VOLUME), 1);
    assert_eq!(world.answer(kept), Ok(Reply::Done));
    let mut expected = [1; 16384];
    expected[100] = 5;
    assert!(read(&mut world, 0, 16384) == expected);
    let long = world.submit(zero(0, 16 * MIB));
    assert_eq!(world.answer(long), Ok(Reply::Done));
}

#[test]
fn nothing_changes_after_the_next_read() {
    let mut world = World::new(1, 3, 2, MIB, Durability::Flush);
    world.heal();
    for turn in 1..=40 {
        let ticket = world.submit(write(100, turn, 10_000));
        (0..u32::from(turn / 2).pow(2)).for_each(|_| world.step());
        world.withdraw(ticket);
        let seen = read(&mut world, 0, 12288);
        assert!(matches!(world.answer(ticket), Ok(Reply::Withdrawn | Reply::Done)));
        assert!(read(&mut world, 0, 12288) == seen, "turn {turn}");
    }
}
