//! The gateway's side of full disks (rule W5): writes that need no space succeed, others are refused before they get a
//! seq, and reads always go on.

use crate::support::{self, Sent, at, position, report};
use bytes::Bytes;
use quoin_replication::Timing;
use quoin_replication::writer::*;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::*;
use quoin_wire::*;

/// Three replicas, live under epoch 1, with leases.
fn running(links: &mut Sent) -> Segment {
    support::running(links, 1, &report(&[], 0), 16 << 20)
}

fn write(segment: &mut Segment, links: &mut Sent, token: u64, extent: u64, extents: u64) {
    let data = Bytes::from(vec![1; (extents * EXTENT_BYTES) as usize]);
    let operation = Operation::Write {
        offset: extent * EXTENT_BYTES,
        checksums: block_checksums(&data),
        data,
        marks: Marks::NONE,
    };
    segment.submit(Token(token), Request::Replicate { operation, durable: false }, at(2), links);
}

fn accepted(segment: &mut Segment, links: &mut Sent, replica: u64, seq: u64) {
    position(segment, links, replica, seq, seq);
}

fn refused(segment: &mut Segment, links: &mut Sent, replica: u64, seq: u64, reason: Refusal) {
    let refused = Refused { replica: ReplicaId(replica), epoch: Epoch(1), seq: Seq(seq), reason };
    segment.on_refused(&refused, at(3), links);
}

fn completions(segment: &mut Segment) -> Vec<Completion> {
    segment.completions().collect()
}

/// The questions about space that were sent since the last call. All other messages are dropped.
fn questions(links: &mut Sent) -> Vec<BlockStatus> {
    let of = |(_, message)| match message {
        Message::BlockStatus(status) if status.for_write => Some(status),
        _ => None,
    };
    std::mem::take(&mut links.messages).into_iter().filter_map(of).collect()
}

/// Answers a question with runs of extents in the given states.
fn answer(segment: &mut Segment, links: &mut Sent, question: &BlockStatus, runs: &[(u32, BlockState)]) {
    let runs = runs.iter().map(|(extents, state)| BlockRun { blocks: extents * 16, state: *state }).collect();
    let reply = BlockStatusReply { id: question.id, replica: question.replica, result: Ok(runs) };
    segment.on_block_status_reply(reply, at(3), links);
}

fn writes_to(links: &Sent, node: u64) -> Vec<u64> {
    let of = |(to, message): &(NodeId, Message)| match message {
        Message::Write(write) if to.0 == node => Some(write.seq.0),
        _ => None,
    };
    links.messages.iter().filter_map(of).collect()
}

#[test]
fn extents_in_place_are_overwritten_on_full_disks() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    links.full = (0..3).map(NodeId).collect();
    questions(links);
    write(&mut segment, links, 1, 1030, 2);
    let [question] = &questions(links)[..] else { panic!("one voter is asked, once") };
    assert_eq!((question.offset, question.length), (64 << 20, 64 << 20), "including the extents around it");
    segment.tick(at(3), links);
    assert!(questions(links).is_empty() && completions(&mut segment).is_empty(), "it waits for the answer");
    answer(&mut segment, links, question, &[(9, BlockState::InPlace), (1015, BlockState::Hole)]);
    assert_eq!([0, 1, 2].map(|node| writes_to(links, node)), [[1], [1], [1]]);
    // Other extents that are known to be in place need no question.
    write(&mut segment, links, 2, 1024, 9);
    assert_eq!(writes_to(links, 0), [1, 2]);
    assert!(questions(links).is_empty());
    (0..3).for_each(|replica| accepted(&mut segment, links, replica, 2));
    assert_eq!(completions(&mut segment), [1, 2].map(|token| Completion::Done(Token(token))));
    // One more extent needs space.
    write(&mut segment, links, 3, 1032, 2);
    let [question] = &questions(links)[..] else { panic!("it may have its place by now") };
    answer(&mut segment, links, question, &[(9, BlockState::InPlace), (1015, BlockState::Hole)]);
    assert_eq!(completions(&mut segment), [Completion::Failed(Token(3), Failure::NoSpace)]);
    assert!(writes_to(links, 0).is_empty());
}

#[test]
fn extents_that_are_trimmed_or_shared_with_a_snapshot_need_space_again() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    links.full = (0..3).map(NodeId).collect();
    for (round, change) in ["trim", "snapshot"].into_iter().enumerate() {
        questions(links);
        write(&mut segment, links, 1, 0, 1);
        let [question] = &questions(links)[..] else { panic!("{round}: one voter is asked") };
        answer(&mut segment, links, question, &[(1024, BlockState::InPlace)]);
        assert_eq!(writes_to(links, 0).len(), 1);
        if change == "trim" {
            let operation = Operation::Zero { offset: 4096, length: 4096 };
            segment.submit(Token(2), Request::Replicate { operation, durable: false }, at(2), links);
        } else {
            segment.place_snapshot(SnapshotId(1), at(2), links);
        }
        questions(links);
        write(&mut segment, links, 3, 0, 1);
        let [question] = &questions(links)[..] else { panic!("{change}: a voter is asked again") };
        assert_eq!(question.after.0, round as u64 * 2 + 2, "behind the change");
        answer(&mut segment, links, question, &[(1024, BlockState::Hole)]);
        assert_eq!(completions(&mut segment), [Completion::Failed(Token(3), Failure::NoSpace)]);
    }
}

#[test]
fn another_voter_is_asked_if_one_does_not_answer() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    links.full = (0..3).map(NodeId).collect();
    questions(links);
    write(&mut segment, links, 1, 0, 1);
    let first = questions(links)[0].replica;
    segment.session_down(NodeId(first.0), at(3), links);
    segment.tick(at(4), links);
    let second = questions(links)[0];
    assert_ne!(second.replica, first);
    let result = Err(Refusal::Behind);
    segment.on_block_status_reply(
        BlockStatusReply { id: second.id, replica: second.replica, result },
        at(4),
        links,
    );
    let third = questions(links)[0];
    assert!(third.replica != first && third.replica != second.replica);
    answer(&mut segment, links, &third, &[(1, BlockState::InPlace)]);
    assert_eq!(writes_to(links, third.replica.0), [1]);
}

/// Others may have filled the filesystems after the write got its seq. Earlier data can still be read.
#[test]
fn reads_go_on_while_nobody_has_room_for_a_write_with_a_seq() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    write(&mut segment, links, 1, 0, 1);
    (0..3).for_each(|replica| accepted(&mut segment, links, replica, 1));
    assert_eq!(completions(&mut segment), [Completion::Done(Token(1))]);
    (2..5).for_each(|token| write(&mut segment, links, token, token, 1));
    let read = |segment: &mut Segment, links: &mut Sent, extent: u64| {
        links.messages.clear();
        let (offset, length) = (extent * EXTENT_BYTES, 4096);
        segment.submit(Token(9), Request::Read { offset, length, in_order: false }, at(3), links);
        let [(_, Message::Read(read))] = &links.messages[..] else { panic!("{:?}", links.messages) };
        assert_eq!(read.after, Seq(1), "nobody has more than that");
        let data = Bytes::from(vec![0; 4096]);
        let result = ReadResult::Data { checksums: block_checksums(&data), data };
        segment.on_read_reply(
            ReadReply { id: read.id, replica: read.replica, result, times: None },
            at(3),
            links,
        );
        segment.completions().any(|completion| matches!(completion, Completion::Read(Token(9), _)))
    };
    for replica in 0..3 {
        refused(&mut segment, links, replica, 2, Refusal::NoSpace);
        (3..5).for_each(|seq| refused(&mut segment, links, replica, seq, Refusal::Gap(Seq(1))));
    }
    assert!(read(&mut segment, links, 0));
    assert!(read(&mut segment, links, 2), "no replica has that write");
    let is_behind = |status: &VoterStatus| matches!(status.health, VoterHealth::CatchingUp { .. });
    assert!(segment.status().iter().all(is_behind));
    // The write is sent again by itself, and the others follow after its first answer. The first replica that refused
    // it was not needed at that moment, so it pulls.
    links.messages.clear();
    segment.tick(at(3) + Timing::default().retry, links);
    assert_eq!([0, 1, 2].map(|node| writes_to(links, node)), [vec![], vec![2], vec![2]]);
    for replica in [1, 2] {
        links.messages.clear();
        accepted(&mut segment, links, replica, 2);
        segment.tick(at(4) + Timing::default().retry, links);
        assert_eq!(writes_to(links, replica), [3, 4]);
        accepted(&mut segment, links, replica, 4);
    }
    let done: Vec<Completion> = (2..5).map(|token| Completion::Done(Token(token))).collect();
    assert_eq!(completions(&mut segment), done);
}

#[test]
fn w5_a_write_fails_when_no_majority_has_or_expects_space() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    links.granted = [(NodeId(0), 0), (NodeId(1), 0)].into();
    links.full = vec![NodeId(2)];
    write(&mut segment, links, 1, 0, 1);
    assert!(completions(&mut segment).is_empty(), "two of three expect credit");
    links.full.push(NodeId(1));
    questions(links);
    segment.on_credit(NodeId(1), at(3), links);
    let [question] = &questions(links)[..] else { panic!("it may need no space") };
    answer(&mut segment, links, question, &[(1, BlockState::Hole)]);
    assert_eq!(completions(&mut segment), [Completion::Failed(Token(1), Failure::NoSpace)]);
}
