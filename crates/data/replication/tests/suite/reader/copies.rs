//! Which copy is asked, and what happens when copies are late, away, damaged or moved.

use super::*;
use quoin_types::ExtentIndex;
use quoin_wire::READER_BYTES_MAX;

const FIRST_BLOCK: Request = Request::Read { offset: 0, length: BLOCK_BYTES };
const SECOND: Duration = Duration::from_secs(1);

fn rig() -> Rig {
    Rig::connected(vec![Model::full(128)], Vec::new())
}

fn mismatch(message: &Message) -> Message {
    let Message::ReadSnapshot(read) = message else { panic!("{message:?}") };
    let result = ReadResult::Mismatch { extent: ExtentIndex(0), version: None };
    Message::ReadSnapshotReply(ReadReply { id: read.id, replica: read.replica, result, times: None })
}

#[test]
fn the_local_copy_is_asked_and_another_when_it_is_late() {
    let mut rig = rig();
    rig.submit(1, FIRST_BLOCK);
    rig.pass(Duration::from_millis(15));
    assert_eq!(rig.asked(), [NODES[0]]);
    rig.pass(Duration::from_millis(15));
    assert_eq!(rig.asked(), [NODES[0], NODES[1]]);
    rig.sent.remove(0);
    rig.answer();
    assert_eq!(rig.fills(), [1]);
    rig.submit(2, FIRST_BLOCK);
    assert_eq!(rig.asked(), [NODES[1]], "the local one still owes an answer");
    rig.answer();
    assert_eq!(rig.disconnected, []);
    rig.pass(11 * SECOND);
    assert_eq!(rig.disconnected, [NODES[0]]);
}

#[test]
fn a_node_is_asked_for_no_more_than_it_allows() {
    let mut rig = rig();
    rig.submit(1, Request::Read { offset: 0, length: 2 * READER_BYTES_MAX });
    assert_eq!(rig.asked(), [NODES[0]; 4]);
    // The node counts what it was asked until it answers, whoever waits for it.
    rig.reader.withdraw(|_| true);
    rig.submit(2, FIRST_BLOCK);
    assert_eq!(rig.sent.len(), 4);
    rig.answer();
    assert_eq!(rig.fills(), [1]);
    assert!(rig.reader.next_tick().is_some_and(|next| next > rig.now + SECOND), "it is idle");
}

#[test]
fn a_read_does_not_wait_for_a_fill_from_a_mover() {
    let (mut rig, mover) = (Rig::new(vec![Model::full(128)], Vec::new()), NodeId::of_mover(0));
    rig.locate(Located::At(rig.location(&[mover])));
    rig.up(mover);
    rig.reader.submit_in_background(
        OF,
        1,
        Request::Read { offset: 0, length: 2 * READER_BYTES_MAX },
        rig.now,
    );
    rig.submit(2, Request::Read { offset: 0, length: 2 * EXTENT_BYTES });
    assert_eq!(rig.asked(), [mover; 5]);
    rig.answer();
    assert_eq!(rig.done.iter().map(|(token, _)| *token).collect::<Vec<_>>(), [2, 1]);
}

#[test]
fn small_reads_stay_with_one_of_several_remote_copies_and_large_ones_use_all() {
    let mut rig = Rig::new(vec![Model::full(128)], Vec::new());
    NODES[1..].iter().for_each(|node| rig.up(*node));
    (0..32).for_each(|token| rig.submit(token, FIRST_BLOCK));
    assert_eq!(rig.asked(), [NODES[1]; 32]);
    rig.answer();
    rig.submit(32, Request::Read { offset: 0, length: 2 << 20 });
    assert_eq!(rig.asked(), NODES[1..]);
}

#[test]
fn small_reads_overtake_a_bulk_reader_but_do_not_stop_it() {
    let mut rig = rig();
    rig.submit(0, Request::Read { offset: 0, length: 2 * READER_BYTES_MAX });
    (1..=40).for_each(|token| rig.submit(token, Request::Read { offset: 0, length: EXTENT_BYTES }));
    let mut extents = Vec::new();
    rig.answer_with(|rig, _, message| {
        let Message::ReadSnapshot(read) = message else { unreachable!() };
        extents.push(u64::from(read.length) / EXTENT_BYTES);
        rig.reply(message, u64::MAX)
    });
    assert_eq!(extents, [&[16; 4][..], &[1; 16], &[16], &[1; 16], &[16], &[1; 8], &[16; 2]].concat());
}

#[test]
fn what_waits_for_a_late_node_is_fetched_elsewhere_and_only_once() {
    let mut rig = rig();
    rig.submit(1, Request::Read { offset: 0, length: 2 * READER_BYTES_MAX });
    rig.pass(Duration::from_millis(30));
    let mut asked = Vec::new();
    rig.answer_with(|rig, node, message| {
        asked.push(node);
        rig.reply(message, u64::MAX)
    });
    assert_eq!(NODES.map(|node| asked.iter().filter(|other| **other == node).count()), [4, 4, 4]);
    assert_eq!(rig.fills().len(), 128 * 16);
}

#[test]
fn a_broken_session_loses_no_read() {
    let mut rig = rig();
    rig.submit(1, FIRST_BLOCK);
    rig.sent.clear();
    rig.reader.on_session_down(NODES[0], rig.now);
    rig.collect();
    rig.answer();
    assert_eq!(rig.fills(), [1]);
}

#[test]
fn only_the_managers_can_say_that_a_snapshot_is_deleted() {
    let mut rig = rig();
    rig.submit(1, FIRST_BLOCK);
    rig.pass_with(20 * SECOND, |rig| {
        rig.answer_with(|_, _, message| refusal(message, Refusal::LacksSnapshot));
    });
    assert_eq!(rig.done, []);
    assert!((18..=20).contains(&rig.locates), "{}", rig.locates);
    rig.locate(Located::Deleted);
    rig.submit(2, FIRST_BLOCK);
    assert_eq!(rig.done, [(1, Err(Failure::SnapshotDeleted)), (2, Err(Failure::SnapshotDeleted))]);
}

#[test]
fn a_read_follows_copies_that_have_moved() {
    let mut rig = rig();
    rig.pass(95 * SECOND);
    assert_eq!(rig.locates, 3);
    rig.submit(1, FIRST_BLOCK);
    rig.answer_with(|_, _, message| refusal(message, Refusal::UnknownReplica));
    rig.pass(Duration::ZERO);
    assert_eq!(rig.locates, 4);
    rig.locate(Located::At(rig.location(&[NodeId(4)])));
    rig.up(NodeId(4));
    assert_eq!(rig.asked(), [NodeId(4)]);
    rig.answer();
    assert_eq!(rig.fills(), [1]);
}

#[test]
fn requests_wait_for_the_first_location() {
    let mut rig = rig();
    rig.reader.close(OF);
    rig.reader.open(OF, None, rig.now);
    rig.submit(1, FIRST_BLOCK);
    let mut incomplete = rig.location(&NODES);
    incomplete.levels[0].segments.clear();
    rig.locate(Located::At(incomplete));
    rig.pass(2 * SECOND);
    assert_eq!((rig.locates, rig.sent.len()), (3, 0));
    rig.locate(Located::At(rig.location(&NODES)));
    rig.answer();
    assert_eq!(rig.fills(), [1]);
}

#[test]
fn a_comparison_fails_once_the_earlier_snapshot_is_gone() {
    let earlier = SizedSnapshot { id: SnapshotId(7), size_bytes: EXTENT_BYTES };
    let mut rig = Rig::connected(vec![Model::full(1)], vec![earlier]);
    let since = |id| Request::Status { offset: 0, length: BLOCK_BYTES, since: Some(SnapshotId(id)) };
    rig.submit(1, since(7));
    rig.submit(2, since(8));
    rig.answer_with(|_, _, message| refusal(message, Refusal::LacksSnapshot));
    assert_eq!(rig.done, [(2, Err(Failure::NoSnapshot))]);
    rig.earlier.clear();
    rig.locate(Located::At(rig.location(&NODES)));
    assert_eq!(rig.done[1..], [(1, Err(Failure::NoSnapshot))]);
}

#[test]
fn a_point_is_compared_with_if_any_copy_knows_it_and_otherwise_all_levels_are_asked() {
    use BlockState::{Data, Unchanged};
    let clone = Model { extents: [(1, (5, 9)), (2, (8, 9))].into(), ..Model::full(3) };
    let mut rig = Rig::connected(vec![clone, Model::full(3)], Vec::new());
    let blocks = (EXTENT_BYTES / BLOCK_BYTES) as u32;
    for (knowing, expected) in [(Some(NODES[2]), vec![(2, Unchanged), (1, Data)]), (None, vec![(3, Data)])] {
        rig.submit(1, Request::Changes { offset: 0, length: 3 * EXTENT_BYTES, since: Some(point(7)) });
        rig.answer_with(|rig, node, message| match message {
            Message::Changes(asked) if matches!(asked.since, Since::Point(_)) && Some(node) != knowing => {
                refusal(message, Refusal::WrongState)
            }
            _ => rig.reply(message, u64::MAX),
        });
        let runs = expected.into_iter().map(|(extents, state)| BlockRun { blocks: extents * blocks, state });
        let answer = Answer::Changes { runs: runs.collect(), point: Some(point(SNAPSHOT.0)) };
        assert_eq!(std::mem::take(&mut rig.done), [(1, Ok(answer))]);
    }
}

#[test]
fn wrong_answers_are_not_passed_on() {
    let mut rig = rig();
    rig.submit(1, FIRST_BLOCK);
    rig.answer_with(|rig, node, message| {
        let Message::ReadSnapshotReply(mut reply) = rig.reply(message, 1) else { unreachable!() };
        let (other, longer) = (Bytes::from(vec![9; 4096]), Bytes::from(vec![9; 8192]));
        match (node.0, &mut reply.result) {
            (1, ReadResult::Data { data, .. }) => *data = other,
            (2, result) => *result = ReadResult::Data { checksums: block_checksums(&longer), data: longer },
            _ => {}
        }
        Message::ReadSnapshotReply(reply)
    });
    assert_eq!(rig.fills(), [1]);
    rig.submit(2, Request::Status { offset: 0, length: BLOCK_BYTES, since: None });
    rig.answer_with(|rig, node, message| {
        let Message::ChangesReply(mut reply) = rig.reply(message, 1) else { unreachable!() };
        let run = &mut reply.result.as_mut().unwrap().runs[0];
        match node.0 {
            1 => run.blocks += 1,
            2 => run.state = BlockState::Changed,
            _ => {}
        }
        Message::ChangesReply(reply)
    });
    assert_eq!(rig.states(), [BlockState::Data]);
}

#[test]
fn copies_with_damage_in_different_extents_make_up_for_each_other() {
    let mut rig = rig();
    rig.submit(1, Request::Read { offset: 0, length: 4 * EXTENT_BYTES });
    rig.answer_with(|rig, node, message| {
        let Message::ReadSnapshot(read) = message else { unreachable!() };
        let is_damaged =
            (read.offset..read.offset + u64::from(read.length)).contains(&(node.0 * EXTENT_BYTES));
        if is_damaged { mismatch(message) } else { rig.reply(message, 1) }
    });
    assert_eq!(rig.fills(), [[1; 16], [2; 16], [3; 16], [4; 16]].concat());
}

#[test]
fn damage_on_all_copies_in_reach_fails_a_read_after_a_while() {
    let mut rig = rig();
    for failure in [Failure::Damaged, Failure::DamagedInReach] {
        rig.submit(1, FIRST_BLOCK);
        rig.pass_with(4 * SECOND, |rig| rig.answer_with(|_, _, message| mismatch(message)));
        assert_eq!(rig.done, []);
        rig.pass_with(2 * SECOND, |rig| rig.answer_with(|_, _, message| mismatch(message)));
        assert_eq!(std::mem::take(&mut rig.done), [(1, Err(failure))]);
        rig.reader.on_session_down(NODES[2], rig.now);
    }
}

/// A disk may take seconds to give up on a sector.
#[test]
fn damage_that_is_reported_slowly_fails_a_read_too() {
    for copies in 1..=3 {
        let mut rig = Rig::new(vec![Model::full(1)], Vec::new());
        NODES[..copies].iter().for_each(|node| rig.up(*node));
        rig.submit(1, FIRST_BLOCK);
        let mut owed = Vec::new();
        rig.pass_with(20 * SECOND, |rig| {
            let due = |node: NodeId| rig.now + Duration::from_millis(1300 + 470 * node.0);
            owed.extend(rig.sent.iter().map(|(node, message)| (due(*node), *node, mismatch(message))));
            rig.sent.clear();
            for (_, node, reply) in owed.extract_if(.., |(due, ..)| *due <= rig.now) {
                rig.reader.on_message(node, reply, rig.now);
            }
            rig.collect();
        });
        let failure = if copies == 3 { Failure::Damaged } else { Failure::DamagedInReach };
        assert_eq!(rig.done, [(1, Err(failure))]);
    }
}

#[test]
fn a_copy_on_the_machine_or_in_the_zone_gets_all_reads_unless_it_is_slow() {
    let bulk = Request::Read { offset: 0, length: READER_BYTES_MAX };
    for (on_machine, in_zone) in [(vec![3], vec![2, 3]), (vec![], vec![3])] {
        let mut rig = Rig::new(vec![Model::full(128)], Vec::new());
        NODES[1..].iter().for_each(|node| rig.up(*node));
        rig.reader.set_nearby((&quoin_api::v1::Nearby { on_machine, in_zone, has_zone: true }).into());
        let mut asked = |request, takes| {
            rig.submit(1, request);
            let asked = rig.asked();
            rig.now = rig.now + takes;
            rig.answer();
            asked
        };
        assert_eq!(asked(bulk, SECOND / 10), [NODES[2]; 4]);
        assert_eq!(asked(bulk, Duration::ZERO), [NODES[1], NODES[2], NODES[1], NODES[2]]);
        assert_eq!(asked(FIRST_BLOCK, 2 * SECOND), [NODES[1]]);
        assert_eq!(asked(FIRST_BLOCK, Duration::ZERO), [NODES[2]]);
    }
}
