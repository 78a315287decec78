//! Compare-and-write among other changes of the same block.

use crate::long_requests::{read, write};
use crate::world::World;
use bytes::Bytes;
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_types::Durability;
use quoin_types::random::Random;

const SEGMENT_BYTES: u64 = 1 << 20;
const BLOCK: u64 = SEGMENT_BYTES + 8192;

pub(crate) fn swap(offset: u64, expected: u8, new: u8) -> ClientOperation {
    let [expected, data] = [expected, new].map(|fill| Bytes::from(vec![fill; 512]));
    ClientOperation::CompareAndWrite { offset, expected, data }
}

#[test]
fn concurrent_changes_of_a_block_act_as_if_they_came_one_by_one() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 2, SEGMENT_BYTES, Durability::Flush);
        let (mut random, mut block, mut answers) = (Random::new(seed), [0; 4096], Vec::new());
        for _ in 0..60 {
            let [expected, new, sector] = [(); 3].map(|()| random.below(2) as u8);
            let from = usize::from(sector) * 512;
            let differs = block[from..from + 512].iter().position(|byte| *byte != expected);
            let (operation, range, differs) = match random.below(5) {
                0 => (write(BLOCK, new, 4096), 0..4096, None),
                1 => (write(BLOCK + 500, new, 100), 500..600, None),
                _ => (swap(BLOCK + from as u64, expected, new), from..from + 512, differs),
            };
            if differs.is_none() {
                block[range].fill(new);
            }
            let answer = differs.map_or(Reply::Done, |at| Reply::Differs { at: at as u32 });
            answers.push((world.submit(operation), answer));
            (0..random.below(30)).for_each(|_| world.step());
        }
        for (ticket, answer) in answers {
            assert_eq!(world.answer(ticket), Ok(answer), "seed {seed}");
        }
        assert!(read(&mut world, BLOCK, 4096) == block, "seed {seed}");
    }
}

#[test]
fn what_it_wrote_survives_a_power_cut() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 2, SEGMENT_BYTES, Durability::Flush);
        let ticket = world.submit(swap(BLOCK, 0, 7));
        assert_eq!(world.answer(ticket), Ok(Reply::Done));
        (0..3).for_each(|node| world.kill(node, true));
        (0..3).for_each(|node| world.start(node));
        world.restart_gateway_after_outage();
        assert!(read(&mut world, BLOCK, 512) == [7; 512], "seed {seed}");
    }
}
