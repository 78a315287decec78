//! Clones and rollbacks (rules F1–F6) over real storage nodes. Every byte is compared with a plain array.

use crate::world::World;
use bytes::Bytes;
use quoin_gateway::core::{ClientOperation, Reply, SourceSpec, Ticket};
use quoin_replication::writer::Failure;
use quoin_store::{DiskFormat, View};
use quoin_types::block::BlockState;
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES as BLOCK, Durability, EXTENT_BYTES as EXTENT, SnapshotId};
use std::ops::Range;

/// A volume, and what it must contain.
pub(crate) struct Run {
    pub(crate) world: World,
    pub(crate) bytes: Vec<u8>,
}

impl Run {
    pub(crate) fn new(seed: u64, nodes: usize, segments: u32, segment_extents: u64) -> Self {
        let world = World::new(seed, nodes, segments, segment_extents * EXTENT, Durability::Flush);
        Self { world, bytes: vec![0; (u64::from(segments) * segment_extents * EXTENT) as usize] }
    }

    /// A clone of eight extents in two segments. Its source has data in all but the last two.
    fn cloned(nodes: usize) -> Self {
        let mut run = Self::new(1, nodes, 2, 4);
        (0..6).for_each(|extent| run.write(extent * EXTENT..(extent + 1) * EXTENT, extent as u8 + 1));
        let source = run.world.freeze();
        run.world.clone_from(source);
        run
    }

    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn at(&mut self, range: &Range<u64>) -> &mut [u8] {
        &mut self.bytes[range.start as usize..range.end as usize]
    }

    pub(crate) fn ask(&mut self, operation: ClientOperation) -> Result<Reply, Failure> {
        let ticket = self.world.submit(operation);
        self.world.answer(ticket)
    }

    fn begin_write(&mut self, range: &Range<u64>, value: u8) -> Ticket {
        let data = vec![value; (range.end - range.start) as usize].into();
        self.world.submit(ClientOperation::Write { offset: range.start, data, durable: false })
    }

    pub(crate) fn write(&mut self, range: Range<u64>, value: u8) {
        let ticket = self.begin_write(&range, value);
        assert_eq!(self.world.answer(ticket), Ok(Reply::Done));
        self.at(&range).fill(value);
    }

    fn trim(&mut self, range: Range<u64>) {
        let trim =
            ClientOperation::Trim { offset: range.start, length: range.end - range.start, durable: false };
        assert_eq!(self.ask(trim), Ok(Reply::Done));
        self.at(&range).fill(0);
    }

    fn begin_read(&mut self, range: &Range<u64>) -> Ticket {
        self.world
            .submit(ClientOperation::Read { offset: range.start, length: (range.end - range.start) as u32 })
    }

    #[track_caller]
    fn end_read(&mut self, ticket: Ticket, range: &Range<u64>) {
        let Ok(Reply::Read(data)) = self.world.answer(ticket) else { panic!("{range:?} cannot be read") };
        let data = data.concat();
        let differs = data.iter().zip(self.at(range).iter()).position(|(read, expected)| read != expected);
        assert_eq!((differs, data.len() as u64), (None, range.end - range.start), "a read of {range:?}");
    }

    #[track_caller]
    fn check(&mut self, range: Range<u64>) {
        let ticket = self.begin_read(&range);
        self.end_read(ticket, &range);
    }

    #[track_caller]
    pub(crate) fn check_all(&mut self) {
        self.check(0..self.size());
    }

    /// The state of each block.
    fn states(&mut self, since: Option<SnapshotId>) -> Vec<BlockState> {
        let mut states = Vec::new();
        while let offset = states.len() as u64 * BLOCK
            && offset < self.size()
        {
            let status = ClientOperation::Status { offset, length: self.size() - offset, about: vec![since] };
            let Ok(Reply::Status(answers)) = self.ask(status) else { panic!("no status at {offset}") };
            states
                .extend(answers[0].iter().flat_map(|part| vec![part.state; (part.length / BLOCK) as usize]));
        }
        states
    }

    /// The extents whose first block is in this state.
    pub(crate) fn extents_in(&mut self, state: BlockState, since: Option<SnapshotId>) -> Vec<usize> {
        let firsts = self.states(since).into_iter().step_by(16).enumerate();
        firsts.filter(|(_, found)| *found == state).map(|(extent, _)| extent).collect()
    }

    pub(crate) fn steps(&mut self, steps: u32) {
        (0..steps).for_each(|_| self.world.step());
    }

    pub(crate) fn fill(&mut self) {
        self.world.begin_filling();
        self.world.until("the fill", World::is_filled);
    }

    /// Makes several requests at once. Their bytes differ, but they often share extents and blocks.
    pub(crate) fn work(&mut self, random: &mut Random) {
        let (mut begun, mut offset) = (Vec::new(), random.below(self.size()));
        for _ in 0..6 {
            let grain = random.pick(&[1, BLOCK, BLOCK, EXTENT]);
            offset = offset.next_multiple_of(grain);
            let longest = random.pick(&[100, 9000, 150_000]);
            let length = (random.below(longest) + 1).next_multiple_of(grain);
            let range = offset..self.size().min(offset + length);
            if range.is_empty() {
                break;
            }
            let (length, value) = (range.end - offset, random.below(255) as u8 + 1);
            let (ticket, value) = match random.below(8) {
                0..=2 => (self.begin_write(&range, value), Some(value)),
                3 | 4 => {
                    let zero = ClientOperation::Zero { offset, length, durable: false, allocate: false };
                    (self.world.submit(zero), Some(0))
                }
                5 if offset % BLOCK + length <= BLOCK => {
                    let (expected, data) =
                        (Bytes::copy_from_slice(self.at(&range)), vec![value; length as usize].into());
                    (
                        self.world.submit(ClientOperation::CompareAndWrite { offset, expected, data }),
                        Some(value),
                    )
                }
                _ => (self.begin_read(&range), None),
            };
            offset = range.end;
            begun.push((ticket, range, value));
        }
        for (ticket, range, value) in begun {
            match value {
                Some(value) => {
                    assert_eq!(self.world.answer(ticket), Ok(Reply::Done), "a change of {range:?}");
                    self.at(&range).fill(value);
                }
                None => self.end_read(ticket, &range),
            }
        }
    }

    /// Checks that all blocks in these states are as in `other`, which continues with zeros.
    fn check_states(&mut self, since: Option<SnapshotId>, states: &[BlockState], other: &[u8]) {
        let found = self.states(since);
        for (index, block) in self.bytes.chunks(BLOCK as usize).enumerate() {
            let expected = other.chunks(BLOCK as usize).nth(index).unwrap_or(&[0; BLOCK as usize]);
            assert!(
                !states.contains(&found[index]) || block == expected,
                "block {index} is {:?}",
                found[index]
            );
        }
    }
}

/// A snapshot, its volume's source at the time, and its contents.
type Frozen = (SourceSpec, Option<SourceSpec>, Vec<u8>);

#[test]
fn every_byte_is_right_through_clones_rollbacks_and_fills() {
    for seed in 0..12 {
        println!("seed {seed}");
        let (mut run, random) = (Run::new(seed, 3, 3, 4), &mut Random::new(seed ^ 0x50));
        // The snapshots of the present volume, and the source that it has after the fill.
        let (mut snapshots, mut next): (Vec<Frozen>, _) = (Vec::new(), None);
        for _ in 0..50 {
            run.work(random);
            let may_freeze = run.world.source().is_none_or(|source| source.mark.is_none());
            let is_filling = run.world.source().is_some_and(|source| source.fill);
            match random.below(12) {
                0 | 1 if may_freeze => {
                    snapshots.push((run.world.freeze(), run.world.source(), run.bytes.clone()));
                }
                2 if !snapshots.is_empty() => {
                    let (source, _, mut bytes) = snapshots.swap_remove(random.index(snapshots.len()));
                    bytes.resize(run.bytes.len(), 0);
                    (snapshots, next, run.bytes) = (Vec::new(), None, bytes);
                    run.world.clone_from(source);
                }
                3 | 4 if !snapshots.is_empty() && !is_filling => {
                    let (to, source, mut bytes) = snapshots[random.index(snapshots.len())].clone();
                    bytes.resize(run.bytes.len(), 0);
                    (next, run.bytes) = (source.map(|source| SourceSpec { fill: false, ..source }), bytes);
                    run.world.roll_back(to);
                }
                5 => run.world.begin_filling(),
                6 => {
                    run.world.disk_format = random.pick(&[0, 6, 6]);
                    run.world.restart_gateway();
                }
                7 => run.world.kill_for_a_while(false),
                8 if run.size() < 16 * EXTENT => {
                    let size_bytes = run.size() + random.between(1, 40) * BLOCK;
                    run.bytes.resize(size_bytes as usize, 0);
                    run.world.grow_to(size_bytes);
                }
                9 => run.check_states(None, &[BlockState::Hole, BlockState::Zero], &[]),
                _ => {
                    for (source, _, bytes) in snapshots.iter().rev().take(3) {
                        run.check_states(Some(source.snapshot.snapshot), &[BlockState::Unchanged], bytes);
                    }
                }
            }
            if run.world.is_filled() {
                run.world.show_source(next.take());
            }
        }
        run.check_all();
    }
}

#[test]
fn a_clone_takes_space_only_for_what_it_changes_and_shows_what_it_inherits() {
    let mut run = Run::cloned(1);
    run.check_all();
    assert_eq!((run.extents_in(BlockState::Hole, None), run.world.allocated_extents()), (vec![6, 7], 0));
    run.write(EXTENT + 100..EXTENT + 200, 9);
    run.trim(2 * EXTENT..3 * EXTENT);
    run.trim(6 * EXTENT..8 * EXTENT);
    // F3: the next gateway has only the versions.
    run.world.restart_gateway();
    run.check_all();
    assert_eq!((run.extents_in(BlockState::Hole, None), run.world.allocated_extents()), (vec![2, 6, 7], 1));
}

impl Run {
    /// How many bytes the first node has been sent since it started, and the format of its disk.
    fn sent_and_format(&self) -> (u64, DiskFormat) {
        let node = self.world.node(0);
        (node.counters().write_bytes, node.engine().disk_format())
    }
}

#[test]
fn f6_a_small_write_to_a_clone_sends_only_its_own_blocks_once_the_managers_allow_that() {
    for (allowed, sent, format) in
        [(6, 5 * BLOCK, DiskFormat::V6), (0, 3 * EXTENT + 5 * BLOCK, DiskFormat::V5)]
    {
        let mut run = Run::cloned(1);
        run.world.disk_format = allowed;
        run.world.restart_gateway();
        let (before, _) = run.sent_and_format();
        run.write(BLOCK..2 * BLOCK, 7);
        run.write(5 * BLOCK..6 * BLOCK, 8);
        run.write(2 * EXTENT - BLOCK..2 * EXTENT + 2 * BLOCK, 9);
        assert_eq!(run.sent_and_format(), (before + sent, format));
        run.check_all();
        run.world.restart_gateway();
        run.check_all();
        run.check_states(None, &[BlockState::Hole, BlockState::Zero], &[]);
    }
}

#[test]
fn f6_only_the_first_write_to_an_extent_holds_up_the_others() {
    let mut run = Run::cloned(1);
    run.write(0..BLOCK, 7);
    let tickets: Vec<_> =
        (1..16).map(|block| run.begin_write(&(block * BLOCK..(block + 1) * BLOCK), 8)).collect();
    assert_eq!(run.world.writes_to(0), tickets.len());
    tickets.into_iter().for_each(|ticket| assert_eq!(run.world.answer(ticket), Ok(Reply::Done)));
    run.at(&(BLOCK..EXTENT)).fill(8);
    run.check_all();
}

#[test]
fn f6_inherited_blocks_survive_a_resync_and_end_with_a_trim_or_a_fill() {
    let mut run = Run::cloned(3);
    run.world.kill(2, false);
    (0..4).for_each(|extent| run.write(extent * EXTENT + BLOCK..extent * EXTENT + 2 * BLOCK, 9));
    run.trim(EXTENT..2 * EXTENT);
    run.trim(2 * EXTENT + BLOCK..2 * EXTENT + 3 * BLOCK);
    // The next gateway has none of these writes in memory, so the copy has to pull them.
    run.world.restart_gateway();
    run.world.start(2);
    run.world.until("the copy to be in sync", World::is_in_sync);
    assert_eq!(run.world.node(2).engine().disk_format(), DiskFormat::V6);
    for node in 0..3 {
        run.world.kill(node, false);
        run.world.restart_gateway();
        run.check_all();
        run.world.start(node);
        run.world.until("the copy to be back", World::is_in_sync);
    }
    run.fill();
    run.world.show_source(None);
    run.check_all();
}

#[test]
fn f9_a_fill_around_a_lost_block_keeps_what_the_clone_has_written() {
    let (mut run, source) = Run::with_a_loss(false);
    run.world.clone_from(source);
    let lost = run.lost_blocks();
    let neighbour = lost[0] ^ BLOCK;
    run.write(neighbour..neighbour + BLOCK, 9);
    run.fill();
    run.world.show_source(None);
    assert_eq!(run.lost_blocks(), lost);
}

#[test]
fn an_extent_stays_inherited_if_its_write_is_withdrawn() {
    let mut run = Run::cloned(1);
    run.check_all();
    run.world.kill(0, false);
    let write = run.begin_write(&(0..EXTENT), 9);
    let (later, read) = (run.begin_write(&(0..BLOCK), 8), run.begin_read(&(BLOCK..EXTENT)));
    run.world.withdraw(write);
    assert_eq!(run.world.answer(write), Ok(Reply::Withdrawn));
    run.world.start(0);
    run.end_read(read, &(BLOCK..EXTENT));
    assert_eq!(run.world.answer(later), Ok(Reply::Done));
    run.at(&(0..BLOCK)).fill(8);
    run.check_all();
}

#[test]
fn only_what_is_inherited_waits_for_the_source() {
    let mut run = Run::cloned(1);
    run.world.sources.are_hidden = true;
    run.world.restart_gateway();
    let (read, given_up) = (run.begin_read(&(0..BLOCK)), run.begin_read(&(0..EXTENT)));
    let partial = run.begin_write(&(EXTENT..EXTENT + BLOCK), 7);
    run.write(2 * EXTENT..3 * EXTENT, 9);
    run.write(2 * EXTENT + 1..2 * EXTENT + 2, 8);
    run.check(2 * EXTENT..3 * EXTENT);
    assert_eq!(run.world.replies, []);
    run.world.withdraw(given_up);
    assert_eq!(run.world.answer(given_up), Ok(Reply::Withdrawn));
    run.world.sources.are_hidden = false;
    run.end_read(read, &(0..BLOCK));
    assert_eq!(run.world.answer(partial), Ok(Reply::Done));
}

#[test]
fn nothing_inherited_is_answered_without_a_lease() {
    let mut run = Run::cloned(3);
    run.check_all();
    // The source can still be read.
    (0..2).for_each(|node| run.world.kill(node, false));
    run.steps(5000);
    let reads = [0..BLOCK, 6 * EXTENT..7 * EXTENT].map(|range| (run.begin_read(&range), range));
    let trim = run.world.submit(ClientOperation::Trim { offset: 7 * EXTENT, length: EXTENT, durable: false });
    run.steps(5000);
    assert_eq!(run.world.replies, []);
    run.world.start(0);
    reads.iter().for_each(|(ticket, range)| run.end_read(*ticket, range));
    assert_eq!(run.world.answer(trim), Ok(Reply::Done));
}

#[test]
fn a_source_that_is_gone_gives_errors_and_no_zeros() {
    let mut run = Run::cloned(1);
    run.write(0..EXTENT, 9);
    run.world.lose_source(run.world.source().unwrap().snapshot);
    for offset in [EXTENT, 4 * EXTENT] {
        let range = offset..offset + BLOCK;
        for ticket in [run.begin_read(&range), run.begin_write(&range, 1)] {
            assert_eq!(run.world.answer(ticket), Err(Failure::Damaged));
        }
    }
    run.check(0..EXTENT);
    run.world.begin_filling();
    run.world.until("the obstacle", |world| world.report().fill.unwrap().detail.contains("cannot be read"));
    run.steps(20_000);
    assert!(!run.world.is_filled());
}

fn has_only_damage_left(world: &World) -> bool {
    world.report().fill.unwrap().detail == "only what cannot be read is left"
}

#[test]
fn a_fill_says_when_giving_up_a_backup_would_lose_only_what_is_damaged() {
    let mut run = Run::new(1, 1, 1, 4);
    (0..4).for_each(|extent| run.write(extent * EXTENT..(extent + 1) * EXTENT, extent as u8 + 1));
    let source = SourceSpec { is_backup: true, ..run.world.freeze() };
    run.steps(20_000);
    run.world.store_entries(0);
    assert!(run.world.rot_at(0, 0, 1, false));
    run.world.clone_from(source);
    run.world.begin_filling();
    run.world
        .until("the obstacle", |world| world.report().fill.unwrap().detail.contains("still being copied"));
    run.world.until("the rest", has_only_damage_left);
    run.world.show_source(None);
    run.at(&(EXTENT..2 * EXTENT)).fill(0);
    run.check_all();
}

impl Run {
    /// Four extents on one node, and a snapshot of them. A block or the map entry of the second is lost in both.
    fn with_a_loss(in_map: bool) -> (Self, SourceSpec) {
        let mut run = Self::new(1, 1, 1, 4);
        (0..4).for_each(|extent| run.write(extent * EXTENT..(extent + 1) * EXTENT, extent as u8 + 1));
        let source = run.world.freeze();
        run.steps(20_000);
        run.world.store_entries(0);
        assert!(run.world.rot_at(0, 0, 1, in_map));
        (run, source)
    }

    /// The offsets of the blocks that cannot be read. All others must be right.
    fn lost_blocks(&mut self) -> Vec<u64> {
        let is_lost =
            |offset: &u64| match self.ask(ClientOperation::Read { offset: *offset, length: BLOCK as u32 }) {
                Err(failure) => {
                    assert_eq!(failure, Failure::Damaged);
                    true
                }
                Ok(_) => {
                    self.check(*offset..offset + BLOCK);
                    false
                }
            };
        (0..4 * EXTENT).step_by(BLOCK as usize).filter(is_lost).collect()
    }
}

#[test]
fn f9_a_lost_block_of_a_source_costs_that_block_and_holds_up_no_fill() {
    for (in_map, count) in [(false, 1), (true, 16)] {
        let (mut run, source) = Run::with_a_loss(in_map);
        run.world.clone_from(source);
        let lost = run.lost_blocks();
        assert_eq!(lost.len(), count);
        run.fill();
        run.world.show_source(None);
        assert_eq!(run.lost_blocks(), lost);
        lost.into_iter().for_each(|offset| run.write(offset..offset + BLOCK, 9));
        run.check_all();
    }
}

#[test]
fn f9_a_lost_block_of_a_source_and_its_neighbours_can_be_overwritten() {
    for (in_map, block) in (0..16).map(|block| (false, block)).chain([(true, 3)]) {
        let (mut run, source) = Run::with_a_loss(in_map);
        run.world.clone_from(source);
        let (mut lost, offset) = (run.lost_blocks(), EXTENT + block * BLOCK);
        run.write(offset..offset + BLOCK, 9);
        lost.retain(|other| *other != offset);
        assert_eq!(run.lost_blocks(), lost);
    }
}

#[test]
fn a_fill_passes_the_lost_index_of_a_backup_by_pages() {
    let mut run = Run::new(1, 1, 1, 1024);
    let source = SourceSpec { is_backup: true, ..run.world.freeze() };
    run.world.clone_from(source);
    run.world.lose_source(source.snapshot);
    let start = run.world.now;
    run.world.begin_filling();
    run.world.until("two sweeps", has_only_damage_left);
    // Each failure is followed by a pause of a second.
    assert!(run.world.now.since(start).as_secs() < 20);
}

#[test]
fn a_damaged_map_entry_is_never_guessed_and_hides_no_other_extent() {
    for nodes in [1, 3] {
        let mut run = Run::cloned(nodes);
        run.write(EXTENT..2 * EXTENT, 9);
        run.steps(20_000);
        run.world.store_entries(0);
        assert!(run.world.rot_at(0, 0, 1, true));
        run.world.restart_gateway();
        run.check(2 * EXTENT..4 * EXTENT);
        if nodes == 1 {
            let read = run.begin_read(&(EXTENT..EXTENT + BLOCK));
            assert_eq!(run.world.answer(read), Err(Failure::Damaged));
            run.write(EXTENT..2 * EXTENT, 8);
        }
        run.check_all();
    }
}

#[test]
fn a_steward_flattens_thinly_and_durably() {
    let mut run = Run::cloned(3);
    run.write(0..BLOCK, 9);
    run.world.hand_to_steward(false);
    run.fill();
    run.world.heal();
    (0..3).for_each(|node| run.world.kill(node, true));
    (0..3).for_each(|node| run.world.start(node));
    run.world.show_source(None);
    run.world.restart_gateway_after_outage();
    run.check_all();
    assert_eq!(run.extents_in(BlockState::Hole, None), [6, 7]);
}

#[test]
fn a_fill_yields_to_clients_and_still_ends() {
    let [alone, beside_a_client] = [false, true].map(|has_client| {
        let mut run = Run::new(1, 1, 16, 1);
        (0..16).for_each(|extent| run.write(extent * EXTENT..extent * EXTENT + BLOCK, extent as u8 + 1));
        let source = run.world.freeze();
        run.world.clone_from(source);
        run.write(0..EXTENT, 99);
        // Until that write no longer counts as work.
        run.steps(20_000);
        let begun = run.world.now;
        if has_client {
            run.check(0..BLOCK);
        }
        run.world.begin_filling();
        // So few requests that they do not slow the fill down by themselves.
        for _ in 0..1000 {
            if run.world.is_filled() {
                break;
            }
            if has_client {
                run.check(0..BLOCK);
            }
            run.steps(200);
        }
        let time = run.world.now.since(begun);
        assert!(run.world.is_filled() && run.world.contents()[0] == run.bytes);
        time
    });
    // Alone, it is held back by the first window of its links (rule O1), so the pauses do not show in full.
    assert!(beside_a_client > 2 * alone, "{beside_a_client:?} with a client, and {alone:?} without");
}

#[test]
fn a_flattened_clone_needs_neither_its_source_nor_the_news_that_it_is_gone() {
    let mut run = Run::cloned(1);
    run.fill();
    let source = run.world.source().unwrap();
    run.world.lose_source(source.snapshot);
    run.write(7 * EXTENT..7 * EXTENT + 1, 9);
    run.world.show_source(None);
    // An outdated view does not bring it back.
    run.world.show_source(Some(source));
    run.check_all();
    assert_eq!(run.world.report().fill, None);
}

#[test]
fn a_rollback_fills_only_what_has_changed_and_says_so_meanwhile() {
    let mut run = Run::cloned(1);
    let parent = run.world.source();
    run.write(0..EXTENT, 9);
    let (monday, bytes) = (run.world.freeze(), run.bytes.clone());
    [0, 2, 7].into_iter().for_each(|extent| run.write(extent * EXTENT..extent * EXTENT + 1, 8));
    let tuesday = Some(run.world.freeze().snapshot.snapshot);
    run.world.roll_back(monday);
    run.bytes = bytes;
    run.check_all();
    assert_eq!(run.extents_in(BlockState::Changed, tuesday), [0, 2, 7], "F5");
    let before = run.world.allocated_extents();
    run.fill();
    assert_eq!(
        (run.extents_in(BlockState::Changed, tuesday), run.world.allocated_extents()),
        (vec![0, 2, 7], before + 2)
    );
    // The managers may delete the snapshot before the gateway hears that it has another source.
    run.world.lose_source(monday.snapshot);
    let read = run.begin_read(&(0..8 * EXTENT));
    run.steps(2000);
    assert_eq!(run.world.replies, []);
    run.world.show_source(parent);
    run.end_read(read, &(0..8 * EXTENT));
}

#[test]
fn a_fill_asks_about_its_data_and_not_about_all_of_a_thin_volume() {
    const GIB: u64 = 1 << 30;
    const PLACES: [u64; 3] = [EXTENT, 9 * GIB - EXTENT, 48 * GIB - BLOCK];
    let write = |run: &mut Run, value| {
        for offset in PLACES {
            let ticket = run.begin_write(&(offset..offset + BLOCK), value);
            assert_eq!(run.world.answer(ticket), Ok(Reply::Done));
        }
    };
    for begin in [World::roll_back, World::clone_from] {
        let mut run = Run { world: World::new(1, 1, 3, 16 * GIB, Durability::Flush), bytes: Vec::new() };
        write(&mut run, 1);
        let monday = run.world.freeze();
        write(&mut run, 2);
        begin(&mut run.world, monday);
        run.fill();
        // One for each segment, and two for each place.
        assert!(run.world.sources.questions <= 9, "{} questions", run.world.sources.questions);
        run.world.show_source(None);
        for offset in PLACES {
            let read = run.ask(ClientOperation::Read { offset, length: 1 });
            assert_eq!(read, Ok(Reply::Read(vec![vec![1].into()])));
        }
    }
}

#[test]
fn a_fill_shows_all_as_done_only_when_it_is_over() {
    let mut run = Run::cloned(3);
    run.world.begin_filling();
    run.world
        .until("100 %", |world| world.report().fill.is_some_and(|fill| fill.done_bytes == fill.total_bytes));
    assert!(run.world.is_filled());
}

#[test]
fn facts_that_are_forgotten_are_found_again() {
    // Far more regions than the world's gateway has memory for.
    let mut run = Run::new(1, 1, 60, 1);
    let size = run.size();
    (0..30).for_each(|pair| run.write(2 * pair * EXTENT..2 * pair * EXTENT + 9000, pair as u8 + 1));
    let source = run.world.freeze();
    run.world.clone_from(source);
    let random = &mut Random::new(1);
    for _ in 0..10 {
        run.check_all();
        (0..3).for_each(|_| run.work(random));
    }
    run.trim(BLOCK..size / 2);
    run.fill();
    assert!(run.world.contents()[0] == run.bytes);
}

#[test]
fn a_steward_trims_a_retained_volume_and_its_snapshots_stay() {
    let mut run = Run::new(1, 3, 2, 4);
    run.write(BLOCK..3 * EXTENT, 9);
    let kept = run.world.freeze().snapshot.snapshot;
    run.write(2 * EXTENT..4 * EXTENT + BLOCK, 8);
    run.world.hand_to_steward(true);
    run.world.until("the trim", |world| world.report().trimmed);
    run.world.heal();
    run.steps(2000);
    assert!(run.world.contents().concat().iter().all(|byte| *byte == 0));
    assert_eq!(
        run.world.contents_of(View::Snapshot(kept))[0].iter().filter(|byte| **byte == 9).count() as u64,
        3 * EXTENT - BLOCK
    );
}
