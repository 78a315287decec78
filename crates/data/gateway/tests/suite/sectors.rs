//! W6: what writes of sectors cost, and when the gateway must not rely on a kept block.

use crate::compare_and_write::swap;
use crate::long_requests::{read, write};
use crate::world::World;
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_replication::writer::Failure;
use quoin_types::Durability;

const MIB: u64 = 1 << 20;
const OLD: u8 = 255;

/// Two segments that are full of data, with nothing in flight.
fn filled() -> World {
    let mut world = World::new(1, 3, 2, MIB, Durability::Flush);
    world.heal();
    for operation in [write(0, OLD, 2 * MIB as usize), ClientOperation::Flush] {
        let ticket = world.submit(operation);
        assert_eq!(world.answer(ticket), Ok(Reply::Done));
    }
    world.heal();
    read(&mut world, MIB - 4096, 8192);
    (0..10).for_each(|_| world.round_trip());
    world
}

#[test]
fn a_commit_to_a_log_takes_one_round_trip() {
    // One of them writes its last sector again each time.
    for (step, length) in [(512, 512), (4608, 4608), (1024, 1536), (16896, 16896)] {
        let mut world = filled();
        let mut expected = vec![OLD; MIB as usize];
        let mut reads = 0;
        for n in 0..50 {
            let written = world.cost_of([write((n * step) as u64, n as u8, length)]);
            let flushed = world.cost_of([ClientOperation::Flush]);
            assert!(n < 10 || written.round_trips + flushed.round_trips == 1, "commit {n} of {length} bytes");
            expected[n * step..][..length].fill(n as u8);
            reads += written.reads;
        }
        assert!(reads <= 4 + 50 * step / (32 << 10), "{reads} reads for records of {length} bytes");
        assert!(read(&mut world, 0, MIB) == expected);
    }
}

#[test]
fn logs_side_by_side_are_followed_across_segments_and_to_the_end_of_the_volume() {
    let mut world = filled();
    for n in 0..60 {
        for start in [0, MIB / 2, MIB - 40_000, 2 * MIB - 60 * 1536] {
            let cost = world.cost_of([write(start + n * 1536, 1, 1536)]);
            assert!(n < 2 || cost.round_trips == 1, "record {n} after byte {start}");
        }
        world.cost_of([ClientOperation::Flush]);
    }
}

#[test]
fn the_sectors_of_a_block_share_one_read() {
    let mut world = filled();
    let cost = world.cost_of((0..8).rev().map(|sector| write(u64::from(sector) * 512, sector, 512)));
    assert_eq!((cost.round_trips, cost.reads), (2, 1));
    assert!(read(&mut world, 0, 4096).into_iter().eq((0..8).flat_map(|sector| [sector; 512])));
}

#[test]
fn whole_blocks_and_scattered_sectors_are_not_read_ahead() {
    let mut world = filled();
    for n in 0..20 {
        assert_eq!(world.cost_of([write(n * 4096, 1, 4096)]).reads, 0);
        assert_eq!(world.cost_of([write(MIB + n * 4096, 1, 512)]).reads, 1);
    }
}

#[test]
fn a_comparison_reads_a_kept_block() {
    let mut world = filled();
    world.cost_of([write(0, 1, 512)]);
    assert_eq!(world.cost_of([swap(0, 1, 2)]).reads, 1);
}

#[test]
fn a_withdrawn_sector_is_not_written_with_the_next_one() {
    let mut world = filled();
    world.cost_of([write(0, 1, 512)]);
    (0..3).for_each(|node| world.disconnect(node));
    let withdrawn = world.submit(write(1024, 2, 512));
    let next = world.submit(write(2048, 3, 512));
    world.withdraw(withdrawn);
    assert_eq!(world.replies.pop(), Some((withdrawn, Ok(Reply::Withdrawn))));
    assert_eq!(world.answer(next), Ok(Reply::Done));
    assert!(read(&mut world, 0, 2560).into_iter().step_by(512).eq([1, OLD, OLD, OLD, 3]));
}

#[test]
fn the_sectors_of_a_lost_block_fail_together_unless_they_follow_a_write_of_all_of_it() {
    let mut world = filled();
    // Until the entries have left the journals.
    (0..20_000).for_each(|_| world.step());
    assert!((0..3).all(|node| world.rot_at(node, 0, 0, true)));
    let before = Vec::from_iter((0..8).map(|sector| world.submit(write(sector * 512, 1, 512))));
    let behind = [write(0, 2, 65536), write(512, 3, 512)].map(|operation| world.submit(operation));
    assert_eq!(world.answer(before[0]), Err(Failure::Damaged));
    let first_failed = world.now;
    for ticket in &before[1..] {
        assert_eq!(world.answer(*ticket), Err(Failure::Damaged));
    }
    assert_eq!(world.now, first_failed);
    assert_eq!(behind.map(|ticket| world.answer(ticket)), [Ok(Reply::Done), Ok(Reply::Done)]);
    assert!(read(&mut world, 0, 1536).into_iter().step_by(512).eq([2, 3, 2]));
}
