//! The edges of the rules, each in a small exchange of messages.

use crate::support::replica::{open, replica, resync};
use crate::support::{self, Sent, at, opened, position, report, resynced, started, write_zeros};
use bytes::Bytes;
use quoin_replication::Timing;
use quoin_replication::replica::Puller;
use quoin_replication::writer::*;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::*;
use quoin_wire::*;
use std::time::Duration;

/// Enough for all writes of a test.
const RETAINED_BYTES_MAX: usize = 1 << 20;

/// Three voters, which were asked to promise this epoch.
pub(crate) fn opening(links: &mut Sent, epoch: u64) -> Segment {
    support::opening(links, epoch, RETAINED_BYTES_MAX)
}

/// Three new replicas, all live under this epoch and with leases.
pub(crate) fn running(links: &mut Sent, epoch: u64) -> Segment {
    support::running(links, epoch, &report(&[], 0), RETAINED_BYTES_MAX)
}

#[test]
fn r2_a_segment_is_untouched_only_as_long_as_nobody_else_can_write() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    assert!(segment.is_untouched(at(2)));
    assert!(!segment.is_untouched(at(60_000)), "its leases have ended");
    (1..3).for_each(|node| segment.session_down(NodeId(node), at(2), links));
    write_zeros(&mut segment, links, 1);
    assert!(!segment.is_untouched(at(2)), "a write waits for a majority");
    let mut segment = running(links, 1);
    write_zeros(&mut segment, links, 1);
    assert!(!segment.is_untouched(at(2)), "a write is on its way");
    // Writes of another gateway count as well.
    let next = support::running(links, 2, &report(&[(1, 1)], 1), RETAINED_BYTES_MAX);
    assert!(next.is_available() && !next.is_untouched(at(2)));
}

#[test]
fn a_read_waits_for_a_withdrawn_write_that_has_its_seq() {
    let links = &mut Sent::default();
    let mut segment = support::running(links, 1, &report(&[], 0), 64 << 20);
    // More than the voters' windows, so the last write is not sent yet.
    for number in 0..20 {
        let operation = Operation::Write {
            offset: number << 20,
            checksums: Vec::new(),
            data: zeros(1 << 20),
            marks: Marks::NONE,
        };
        segment.submit(Token(number), Request::Replicate { operation, durable: true }, at(2), links);
    }
    assert_eq!(segment.withdraw(|token| token == Token(19), at(2), links), []);
    for number in [19, 20] {
        let read = Request::Read { offset: number << 20, length: 4096, in_order: false };
        segment.submit(Token(100 + number), read, at(2), links);
    }
    let reads = |links: &Sent| -> Vec<u64> {
        let all = links.messages.iter();
        all.filter_map(
            |(_, sent)| if let Message::Read(read) = sent { Some(read.offset >> 20) } else { None },
        )
        .collect()
    };
    assert_eq!(reads(links), [20], "other blocks need not wait");
    (0..3).for_each(|replica| position(&mut segment, links, replica, 10, 10));
    segment.on_credit(NodeId(0), at(2), links);
    assert_eq!(reads(links), [20, 19]);
}

#[test]
fn a2_a_loss_is_certain_as_soon_as_all_have_answered() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2);
    let shaken = ReplicaReport { shaken: true, ..report(&[(1, 1)], 5) };
    (0..2).for_each(|replica| opened(&mut segment, links, 2, replica, shaken.clone()));
    assert!(!segment.is_promised(), "the third may have everything");
    opened(&mut segment, links, 2, 2, shaken);
    assert!(segment.is_promised() && segment.is_lossy());
}

#[test]
fn w3_nothing_that_a_failed_replica_had_counts() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    write_zeros(&mut segment, links, 1);
    (0..3).for_each(|replica| position(&mut segment, links, replica, 1, 0));
    position(&mut segment, links, 1, 1, 1);
    segment.submit(Token(2), Request::Flush, at(2), links);
    assert_eq!(segment.completions().collect::<Vec<_>>(), [Completion::Done(Token(1))]);
    // Replica 1 comes back without the write that it had made durable.
    segment.session_up(NodeId(1), at(3), links);
    opened(&mut segment, links, 1, 1, report(&[(1, 1)], 0));
    assert!(matches!(segment.status()[1].health, VoterHealth::Failed(_)));
    position(&mut segment, links, 0, 1, 1);
    assert_eq!(segment.completions().count(), 0, "one copy is not a majority");
    position(&mut segment, links, 2, 1, 1);
    assert_eq!(segment.completions().collect::<Vec<_>>(), [Completion::Done(Token(2))]);
}

#[test]
fn w3_a_new_session_may_lower_the_accepted_position() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    write_zeros(&mut segment, links, 1);
    position(&mut segment, links, 1, 1, 0);
    // Replica 1 comes back from a loss of power without it.
    segment.session_up(NodeId(1), at(3), links);
    opened(&mut segment, links, 1, 1, ReplicaReport { shaken: true, ..report(&[(1, 1)], 0) });
    position(&mut segment, links, 0, 1, 0);
    assert_eq!(segment.completions().count(), 0, "only replica 0 has it");
    position(&mut segment, links, 1, 1, 0);
    assert_eq!(segment.completions().collect::<Vec<_>>(), [Completion::Done(Token(1))]);
}

#[test]
fn positions_during_an_attach_fail_no_voter() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2);
    opened(&mut segment, links, 2, 0, report(&[(1, 1)], 7));
    opened(&mut segment, links, 2, 1, report(&[(1, 1)], 5));
    opened(&mut segment, links, 2, 2, report(&[(1, 1)], 5));
    let told =
        Position { replica: ReplicaId(1), epoch: Epoch(2), accepted: Seq(7), durable: Seq(5), times: None };
    segment.on_position(&told, at(2), links);
    assert!(!matches!(segment.status()[1].health, VoterHealth::Failed(_)));
}

/// When the order to join is sent, a position may still be on its way that includes a tail which has to go.
#[test]
fn a_position_from_before_a_join_fails_no_voter() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2);
    (0..2).for_each(|replica| opened(&mut segment, links, 2, replica, report(&[(1, 1)], 4)));
    segment.tick(at(200), links);
    (0..2).for_each(|replica| started(&mut segment, links, 2, replica));
    opened(&mut segment, links, 2, 2, report(&[(1, 1)], 9));
    assert!(links.resyncs().iter().any(|order| order.replica == ReplicaId(2)));
    let (replica, epoch) = (ReplicaId(2), Epoch(2));
    let stale = Position { replica, epoch, accepted: Seq(9), durable: Seq(9), times: None };
    segment.on_position(&stale, at(3), links);
    assert!(matches!(segment.status()[2].health, VoterHealth::CatchingUp { .. }), "{:?}", segment.status());
}

/// Nobody waits for an authority that cannot deliver damaged data, as long as a majority of the others answers.
#[test]
fn step_3_a_damaged_authority_counts_as_absent() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2);
    opened(&mut segment, links, 2, 0, report(&[(1, 1)], 6));
    (1..3).for_each(|replica| opened(&mut segment, links, 2, replica, report(&[(1, 1)], 4)));
    segment.tick(at(200), links);
    let sources = |links: &Sent| links.resyncs().iter().map(|order| order.source.replica).collect::<Vec<_>>();
    assert_eq!(sources(links), [ReplicaId(0); 2]);
    links.messages.clear();
    let failed = resynced(1, 2, ResyncState::Failed(Refusal::PeerDamaged));
    segment.on_resync_report(&failed, at(201), links);
    segment.tick(at(500), links);
    opened(&mut segment, links, 2, 0, report(&[(1, 1)], 6));
    let mixed = ReplicaReport { mixed: true, ..report(&[(1, 1)], 4) };
    (1..3).for_each(|replica| opened(&mut segment, links, 2, replica, mixed.clone()));
    segment.tick(at(700), links);
    assert!(!sources(links).contains(&ReplicaId(0)), "{:?}", links.messages);
    assert!(segment.is_promised());
}

#[test]
fn w2_a_write_onto_a_damaged_entry_makes_its_voter_pull() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..=2).for_each(|token| write_zeros(&mut segment, links, token));
    (0..2).for_each(|replica| position(&mut segment, links, replica, 2, 2));
    position(&mut segment, links, 2, 1, 1);
    links.messages.clear();
    let refused = Refused { replica: ReplicaId(2), epoch: Epoch(1), seq: Seq(2), reason: Refusal::Disk };
    segment.on_refused(&refused, at(3), links);
    opened(&mut segment, links, 1, 2, report(&[(1, 1)], 1));
    let orders: Vec<_> =
        links.resyncs().iter().map(|order| (order.replica.0, order.mode, order.common.seq)).collect();
    assert_eq!(
        orders,
        [(2, ResyncMode::Round, Seq(1))],
        "it must pull, because the write in memory would meet the damage again"
    );
    // It is mixed from then on. After the round it joins, and becomes live.
    segment.on_resync_report(&resynced(2, 1, ResyncState::RoundDone), at(4), links);
    opened(&mut segment, links, 1, 2, ReplicaReport { mixed: true, ..report(&[(1, 1)], 1) });
    segment.on_resync_report(&resynced(2, 1, ResyncState::Complete), at(5), links);
    assert_eq!(segment.status()[2].health, VoterHealth::InSync);
}

#[test]
fn w2_a_write_that_all_voters_refuse_is_sent_again_after_a_pause() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..=2).for_each(|token| write_zeros(&mut segment, links, token));
    for replica in 0..3 {
        position(&mut segment, links, replica, 1, 1);
        let refused =
            Refused { replica: ReplicaId(replica), epoch: Epoch(1), seq: Seq(2), reason: Refusal::Disk };
        segment.on_refused(&refused, at(3), links);
    }
    (0..3).for_each(|replica| opened(&mut segment, links, 1, replica, report(&[(1, 1)], 1)));
    segment.tick(at(4), links);
    assert!(!segment.is_available());

    segment.tick(at(500), links);
    (0..3).for_each(|replica| position(&mut segment, links, replica, 2, 2));
    assert!(links.resyncs().is_empty());
    assert!(segment.status().iter().all(|voter| voter.health == VoterHealth::InSync));
}

#[test]
fn r3_a_repair_names_a_live_voter_that_was_not_tried() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..=2).for_each(|token| write_zeros(&mut segment, links, token));
    position(&mut segment, links, 0, 1, 0);
    position(&mut segment, links, 2, 2, 0);
    let mut ask = |tried: &[u64], epoch: u64| {
        links.messages.clear();
        let tried = tried.iter().map(|replica| ReplicaId(*replica)).collect();
        let (replica, epoch, version) = (ReplicaId(1), Epoch(epoch), Some(Seq(1)));
        let damaged = Damaged { replica, epoch, extent: ExtentIndex(7), version, tried, snapshot: None };
        segment.on_damaged(&damaged, links);
        links.messages.iter().find_map(|(node, message)| match message {
            Message::Repair(order) if *node == NodeId(1) => Some((order.source.replica.0, order.version)),
            _ => None,
        })
    };
    assert_eq!(ask(&[], 1), Some((2, Some(Seq(1)))), "the one with the most data");
    assert_eq!(ask(&[2], 1), Some((0, Some(Seq(1)))));
    assert_eq!(ask(&[2, 0], 1), None);
    assert_eq!(ask(&[], 2), None);
}

fn answer_damaged(segment: &mut Segment, links: &mut Sent, now: Moment) -> usize {
    let reads: Vec<(NodeId, u64)> = std::mem::take(&mut links.messages)
        .into_iter()
        .filter_map(
            |(node, message)| if let Message::Read(read) = message { Some((node, read.id)) } else { None },
        )
        .collect();
    for (node, id) in &reads {
        let result = ReadResult::Mismatch { extent: ExtentIndex(0), version: None };
        segment.on_read_reply(
            ReadReply { id: *id, replica: ReplicaId(node.0), result, times: None },
            now,
            links,
        );
    }
    reads.len()
}

/// Reads while every copy is damaged. Returns how long the read waited for a repair, and how it failed.
fn read_damaged(segment: &mut Segment, links: &mut Sent) -> (u64, Completion) {
    links.messages.clear();
    segment.submit(Token(9), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
    for step in 0..2000 {
        let now = at(2 + step * 5);
        (0..3).for_each(|replica| segment.on_lease(ReplicaId(replica), now, now, links));
        segment.tick(now, links);
        while answer_damaged(segment, links, now) > 0 {}
        if let Some(completion) = segment.completions().next() {
            return (step * 5, completion);
        }
    }
    panic!("the read is never answered");
}

#[test]
fn r3_a_read_fails_only_when_no_copy_in_reach_is_good() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    let (waited, completion) = read_damaged(&mut segment, links);
    assert_eq!(completion, Completion::Failed(Token(9), Failure::Damaged));
    assert!((5_000..6_000).contains(&waited), "{waited}");
    segment.session_down(NodeId(2), at(2), links);
    let (_, completion) = read_damaged(&mut segment, links);
    assert_eq!(completion, Completion::Failed(Token(9), Failure::DamagedInReach));
    segment.submit(Token(10), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
    answer_damaged(&mut segment, links, at(2));
    answer_damaged(&mut segment, links, at(2));
    assert!(segment.is_busy());
    segment.fence();
    assert_eq!(segment.completions().last(), Some(Completion::Failed(Token(10), Failure::Fenced)));
}

/// Asks for the state of the first two blocks. Returns the node that was asked, and the request.
fn ask_status(segment: &mut Segment, links: &mut Sent, token: u64) -> (NodeId, BlockStatus) {
    links.messages.clear();
    let since = Some(SnapshotId(3));
    segment.submit(Token(token), Request::Status { offset: 0, length: 8192, since }, at(2), links);
    status_request(links)
}

fn status_request(links: &mut Sent) -> (NodeId, BlockStatus) {
    let messages = std::mem::take(&mut links.messages);
    let mut asked = messages.into_iter().filter_map(|(node, message)| match message {
        Message::BlockStatus(status) => Some((node, status)),
        _ => None,
    });
    asked.next().expect("a voter is asked")
}

fn answer_status(
    segment: &mut Segment,
    links: &mut Sent,
    (node, asked): (NodeId, BlockStatus),
    result: Result<u32, Refusal>,
) {
    let result = result.map(|blocks| vec![BlockRun { blocks, state: BlockState::Changed }]);
    let reply = BlockStatusReply { id: asked.id, replica: ReplicaId(node.0), result };
    segment.on_block_status_reply(reply, at(2), links);
}

#[test]
fn r0_the_state_of_blocks_is_asked_of_another_voter_if_one_is_behind() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    write_zeros(&mut segment, links, 1);
    (0..2).for_each(|replica| position(&mut segment, links, replica, 1, 0));
    assert_eq!(segment.completions().count(), 1);
    let first = ask_status(&mut segment, links, 2);
    assert_eq!((first.1.after, first.1.since), (Seq(1), Some(SnapshotId(3))));
    answer_status(&mut segment, links, first, Err(Refusal::Behind));
    let second = status_request(links);
    assert_ne!(first.0, second.0);
    // An answer about more blocks than were asked about is wrong, so another voter is asked.
    answer_status(&mut segment, links, second, Ok(3));
    let third = status_request(links);
    assert!(third.0 != first.0 && third.0 != second.0);
    answer_status(&mut segment, links, third, Ok(1));
    let told = vec![BlockRun { blocks: 1, state: BlockState::Changed }];
    assert_eq!(segment.completions().collect::<Vec<_>>(), [Completion::Status(Token(2), told)]);
}

#[test]
fn r1_the_state_of_blocks_is_held_back_until_the_writes_that_it_shows_are_committed() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    write_zeros(&mut segment, links, 1);
    let asked = ask_status(&mut segment, links, 2);
    answer_status(&mut segment, links, asked, Ok(2));
    assert_eq!(segment.completions().count(), 0);
    (0..2).for_each(|replica| position(&mut segment, links, replica, 1, 0));
    let tokens: Vec<Token> = segment.completions().map(|completion| completion.token()).collect();
    assert!(tokens.contains(&Token(1)) && tokens.contains(&Token(2)), "{tokens:?}");
}

#[test]
fn r2_the_state_of_blocks_is_held_back_without_leases() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    let asked = ask_status(&mut segment, links, 2);
    let (node, question) = asked;
    let told = Ok(vec![BlockRun { blocks: 2, state: BlockState::Changed }]);
    let reply = BlockStatusReply { id: question.id, replica: ReplicaId(node.0), result: told };
    segment.on_block_status_reply(reply, at(100_000), links);
    assert_eq!(segment.completions().count(), 0);
    assert!(segment.is_busy(), "it waits for leases");
}

#[test]
fn a_segment_is_idle_when_nothing_is_under_way_with_any_voter() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    assert!(segment.is_idle());
    write_zeros(&mut segment, links, 1);
    (0..2).for_each(|replica| position(&mut segment, links, replica, 1, 0));
    assert!(!segment.is_busy() && !segment.is_idle(), "one voter lacks a write");
    position(&mut segment, links, 2, 1, 0);
    assert!(segment.is_idle());
    segment.submit(Token(2), Request::Flush, at(2), links);
    assert!(!segment.is_idle(), "a client waits for a sync");
    (0..2).for_each(|replica| position(&mut segment, links, replica, 1, 1));
    assert!(segment.is_idle());
}

#[test]
fn a_status_since_a_deleted_snapshot_fails() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    let asked = ask_status(&mut segment, links, 2);
    answer_status(&mut segment, links, asked, Err(Refusal::LacksSnapshot));
    let failed = Completion::Failed(Token(2), Failure::NoSnapshot);
    assert_eq!(segment.completions().collect::<Vec<_>>(), [failed]);
    assert!(!segment.is_busy());
}

#[test]
fn step_3_a_late_answer_that_has_more_becomes_the_authority() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 2);
    opened(&mut segment, links, 2, 0, report(&[(1, 1)], 5));
    opened(&mut segment, links, 2, 1, report(&[(1, 1)], 3));
    segment.tick(at(200), links);
    links.messages.clear();
    opened(&mut segment, links, 2, 2, report(&[(1, 1)], 9));
    assert!(links.resyncs().is_empty(), "nothing may be copied over it");
    (0..3).for_each(|replica| {
        opened(&mut segment, links, 2, replica, report(&[(1, 1)], [5, 3, 9][replica as usize]));
    });
    segment.tick(at(400), links);
    let orders = links.resyncs();
    let sources = orders.iter().map(|order| (order.replica.0, order.source.replica.0));
    assert_eq!(sources.collect::<Vec<_>>(), [(0, 2), (1, 2)]);
}

#[test]
fn step_3_a_longer_tail_of_an_older_epoch_does_not_win() {
    let links = &mut Sent::default();
    let mut segment = opening(links, 3);
    segment.session_down(NodeId(2), at(0), links);
    opened(&mut segment, links, 3, 0, report(&[(1, 1)], 15));
    opened(&mut segment, links, 3, 1, report(&[(1, 1), (2, 11)], 11));
    segment.tick(at(200), links);
    let orders = links.resyncs();
    let [order] = orders.as_slice() else { panic!("one replica copies from the other: {orders:?}") };
    assert_eq!((order.replica, order.source.replica), (ReplicaId(0), ReplicaId(1)));
    assert_eq!(order.common, Point { epoch: Epoch(1), seq: Seq(10) });
}

fn read_sent(segment: &mut Segment, links: &mut Sent) -> Option<Read> {
    segment.submit(Token(9), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
    links
        .messages
        .iter()
        .find_map(|(_, message)| if let Message::Read(read) = message { Some(*read) } else { None })
}

#[test]
fn read_numbers_of_two_epochs_differ() {
    let number = |epoch: u64| {
        let links = &mut Sent::default();
        read_sent(&mut running(links, epoch), links).expect("a live voter is asked").id
    };
    assert_ne!(number(1), number(2));
}

#[test]
fn r0_a_read_names_the_last_write_that_was_sent() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..=3).for_each(|token| write_zeros(&mut segment, links, token));
    assert_eq!(read_sent(&mut segment, links).map(|read| read.after), Some(Seq(3)));
}

#[test]
fn a2_only_a_started_epoch_ends_being_shaken() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 3, true);
    replica.open(session, &open(2)).unwrap();
    let order = resync(2, 3, 6);
    replica.begin_resync(session, &order).unwrap();
    assert!(
        replica.finish_join(&order).meta.shaken,
        "the attach may still fail, and the authority may be shaken, too"
    );
    let start = StartEpoch {
        replica: ReplicaId(0),
        epoch: Epoch(2),
        history: report(&[(1, 1), (2, 6)], 0).history,
        expect: Point { epoch: Epoch(1), seq: Seq(5) },
        allow_mixed: false,
        skips: 0,
    };
    assert!(!replica.start_epoch(session, &start).unwrap().unwrap().meta.shaken);
}

#[test]
fn s2_no_reads_and_no_pulls_until_complete() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 3, false);
    replica.open(session, &open(1)).unwrap();
    let epoch = Epoch(1);
    let header =
        PullHeader { replica: ReplicaId(1), epoch, last_epoch: epoch, allow_mixed: false, after: Seq(3) };
    assert!(replica.may_read(Epoch(1), Seq(3)).is_ok() && replica.may_pull(header).is_ok());
    assert_eq!(replica.may_read(Epoch(1), Seq(4)), Err(Refusal::Behind), "R0");
    let order = resync(1, 3, 4);
    replica.begin_resync(session, &order).unwrap();
    for allow_mixed in [false, true] {
        assert_eq!(
            replica.may_pull(PullHeader { allow_mixed, after: Seq(0), ..header }),
            Err(Refusal::Behind)
        );
    }
    assert_eq!(replica.may_read(Epoch(1), Seq(0)), Err(Refusal::Behind));
    assert!(!replica.counts());
    replica.finish_join(&order);
    assert!(replica.may_read(Epoch(1), Seq(3)).is_ok() && replica.counts());
}

#[test]
fn a3_what_is_pulled_from_a_mixed_authority_stays_mixed() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 3, false);
    replica.open(session, &open(2)).unwrap();
    let order = Resync { source_mixed: true, ..resync(2, 3, 6) };
    replica.begin_resync(session, &order).unwrap();
    assert_eq!(replica.finish_join(&order).meta.mixed, Some(Point { epoch: Epoch(1), seq: Seq(5) }));
    assert!(replica.report(Seq::ZERO, at(0)).mixed);
}

#[test]
fn s6_what_was_pulled_counts_as_far_as_all_later_histories_share_it() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 3, false);
    let order = |epoch, history: &[(u64, u64)], join_at| Resync {
        history: report(history, 0).history,
        ..resync(epoch, 3, join_at)
    };
    let round = Resync { mode: ResyncMode::Round, ..order(2, &[(1, 1), (2, 6)], 10) };
    replica.open(session, &open(2)).unwrap();
    replica.begin_resync(session, &round).unwrap();
    let mut puller = Puller::new(round, Seq(3), EXTENT_BYTES);
    begin(&mut puller, Seq(9));
    puller.next_request(1).unwrap();
    puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(9), Vec::new())) }).unwrap();
    replica.finish_round(puller.rest());
    for (order, through, why) in [
        (order(2, &[(1, 1), (2, 6)], 12), 9, "the same epoch"),
        (order(3, &[(1, 1), (2, 6), (3, 12)], 20), 9, "a later one"),
        (order(4, &[(1, 1), (2, 6)], 9), 8, "an authority that has less"),
        (order(5, &[(1, 1), (5, 5)], 20), 4, "epoch 2 is discarded"),
        (order(6, &[(1, 1), (2, 6), (6, 12)], 20), 4, "it is back, but data of epoch 5 may have been stored"),
    ] {
        replica.open(session, &open(order.epoch.0)).unwrap();
        let (persist, _) = replica.begin_resync(session, &order).unwrap();
        assert_eq!(persist.meta.rest.unwrap().through(), Seq(through), "{why}");
    }
}

/// A puller where neither the peer nor the replica has snapshots.
fn puller(order: Resync, since: u64, extents: u64) -> Puller {
    let position = order.join_at.previous();
    let mut puller = Puller::new(order, Seq(since), extents * EXTENT_BYTES);
    assert_eq!(begin(&mut puller, position), Seq(since));
    puller
}

/// Begins the only stage, and returns the version above which extents are pulled.
fn begin(puller: &mut Puller, position: Seq) -> Version {
    assert!(matches!(puller.next_request(1), Some(Message::ListSnapshots(_))));
    let told = SnapshotList { replica: ReplicaId(1), result: Ok((position, vec![])) };
    let stage = puller.on_snapshots(told, &[], |_| true).unwrap().unwrap();
    puller.begin_stage([]);
    stage.since
}

/// A peer's answer: the extent is all zeros, with the peer's present position as its version.
fn trimmed(extent: u32, position: u64) -> FetchReply {
    let (position, data) = (Seq(position), Bytes::new());
    let fetched = FetchedExtent {
        position,
        version: position,
        zero_mask: u16::MAX,
        checksums: [0; 16],
        data,
        loss: Default::default(),
    };
    FetchReply { replica: ReplicaId(1), extent: ExtentIndex(extent), result: Ok(fetched) }
}

#[test]
fn s2_complete_at_the_highest_stated_position() {
    let mut puller = puller(resync(2, 3, 6), 3, 10);
    let replica = ReplicaId(1);
    assert!(puller.next_request(1).is_some());
    puller.on_list(ListReply { replica, result: Ok((Seq(6), vec![ExtentIndex(2)])) }).unwrap();
    assert!(puller.next_request(1).is_some());
    let reply = trimmed(2, 9);
    assert!(puller.on_fetch(reply).unwrap().is_some());
    assert!(puller.is_drained() && !puller.is_complete(Seq(8)), "what it pulled is newer than that");
    assert!(puller.is_complete(Seq(9)));
}

/// On a full disk, extents that were trimmed on the peer may come later, and free space for the next pull.
#[test]
fn an_extent_without_room_does_not_keep_others_from_being_pulled() {
    let mut puller = puller(resync(2, 3, 6), 3, 10);
    assert!(puller.next_request(1).is_some());
    let listed = vec![ExtentIndex(2), ExtentIndex(5)];
    puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(6), listed)) }).unwrap();
    for extent in [2, 5] {
        let asked = puller.next_request(1);
        assert!(matches!(asked, Some(Message::Fetch(fetch)) if fetch.extent == ExtentIndex(extent)));
        assert!(!puller.is_out_of_room());
        assert!(puller.on_fetch(trimmed(extent, 6)).unwrap().is_some());
        if extent == 2 {
            puller.not_stored(ExtentIndex(extent), Refusal::NoSpace).unwrap();
        } else {
            puller.stored(ExtentIndex(extent));
        }
    }
    assert!(puller.next_request(1).is_none() && puller.is_out_of_room());
    assert!(!puller.is_drained() && !puller.is_complete(Seq(9)), "one is missing");
    assert_eq!(puller.progress_bytes(), (EXTENT_BYTES, 2 * EXTENT_BYTES));
}

/// A disk may stay full for days, so a pull that runs out of room must not start over each time.
#[test]
fn a_pull_that_ran_out_of_room_goes_on_where_it_ended() {
    let list = |puller: &mut Puller, extents: &[u32]| {
        let Some(Message::List(list)) = puller.next_request(1) else { panic!("a list is due") };
        let extents = extents.iter().copied().map(ExtentIndex).collect();
        puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(9), extents)) }).unwrap();
        list.since
    };
    let fetch = |puller: &mut Puller| {
        let Some(Message::Fetch(fetch)) = puller.next_request(1) else { return None };
        puller.on_fetch(trimmed(fetch.extent.0, 9)).unwrap();
        Some(fetch.extent.0)
    };
    let mut first = puller(resync(1, 3, 6), 3, 10);
    assert_eq!(list(&mut first, &[2, 4, 5, 6, 7]), Seq(3));
    assert_eq!(fetch(&mut first), Some(2));
    first.not_stored(ExtentIndex(2), Refusal::NoSpace).unwrap();
    // Those that need room, too, are not even fetched.
    let fetched = std::iter::from_fn(|| {
        first.leave_out(|extent| extent != ExtentIndex(5));
        fetch(&mut first)
    });
    assert_eq!(fetched.collect::<Vec<_>>(), [5]);
    first.stored(ExtentIndex(5));
    let rest = first.rest();
    assert_eq!(rest.extents_without_room(), 4);
    assert_eq!(first.progress_bytes(), (EXTENT_BYTES, 5 * EXTENT_BYTES));

    let mut replica = replica(&[(1, 1)], 3, false);
    replica.open(SessionId(1), &open(1)).unwrap();
    replica.begin_resync(SessionId(1), first.order()).unwrap();
    replica.keep_rest(rest);
    let mut second = Puller::new(resync(1, 3, 10), Seq(3), 10 * EXTENT_BYTES);
    replica.begin_resync(SessionId(1), second.order()).unwrap();
    second.resume(&replica);
    let since = begin(&mut second, Seq(9));
    assert_eq!(since, Seq(5), "the peer was there when the first pull began");
    assert_eq!(list(&mut second, &[8]), Seq(5));
    let fetched: Vec<u32> = std::iter::from_fn(|| fetch(&mut second)).collect();
    assert_eq!(fetched, [2, 4, 6, 7, 8]);
    assert!(!second.is_out_of_room() && second.is_drained());
}

#[test]
fn an_older_session_of_an_epoch_does_not_take_the_replica_back() {
    let mut replica = replica(&[(1, 1)], 3, false);
    replica.open(SessionId(5), &open(2)).unwrap();
    assert_eq!(replica.open(SessionId(4), &open(2)).unwrap_err(), Refusal::StaleSession);
    assert!(replica.open(SessionId(4), &open(3)).is_ok(), "a higher epoch may use any session");
}

#[test]
fn a_replica_that_pulls_cannot_start_an_epoch() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 3, false);
    replica.open(session, &open(2)).unwrap();
    replica.begin_resync(session, &resync(2, 3, 6)).unwrap();
    let start = StartEpoch {
        replica: ReplicaId(0),
        epoch: Epoch(2),
        history: report(&[(1, 1), (2, 4)], 0).history,
        expect: Point { epoch: Epoch(1), seq: Seq(3) },
        allow_mixed: true,
        skips: 0,
    };
    assert_eq!(replica.start_epoch(session, &start), Err(Refusal::WrongState));
}

#[test]
fn a_peer_s_list_must_be_sorted_and_within_the_segment() {
    let list = |extents: Vec<u32>| {
        let mut puller = puller(resync(2, 3, 6), 3, 10);
        assert!(matches!(puller.next_request(4), Some(Message::List(_))));
        let extents = extents.into_iter().map(ExtentIndex).collect();
        puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(5), extents)) }).is_ok()
    };
    assert!(list(vec![0, 9]));
    assert!(!list(vec![10]));
    assert!(!list(vec![1, 1]));
    assert!(
        !list((u32::MAX - 8191..=u32::MAX).collect()),
        "a full page that ends at the highest possible number"
    );
}

fn reads_sent(links: &Sent) -> usize {
    links.messages.iter().filter(|(_, message)| matches!(message, Message::Read(_))).count()
}

#[test]
fn a_read_does_not_wait_for_a_change_that_waits_for_a_majority() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..3).for_each(|node| segment.session_down(NodeId(node), at(1), links));
    write_zeros(&mut segment, links, 1);
    segment.submit(Token(2), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
    assert_eq!(reads_sent(links), 1, "all three leases still run, and one replica is in reach");
}

/// To write part of a block, the whole block is read and written back. If that read overtook an earlier write of the
/// block, the write would be undone.
#[test]
fn a_read_in_order_stays_behind_the_changes_before_it() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    (1..3).for_each(|node| segment.session_down(NodeId(node), at(1), links));
    write_zeros(&mut segment, links, 1);
    segment.submit(Token(2), Request::Read { offset: 0, length: 4096, in_order: true }, at(2), links);
    assert_eq!(reads_sent(links), 0);
    segment.session_up(NodeId(1), at(3), links);
    opened(&mut segment, links, 1, 1, report(&[(1, 1)], 0));
    let sent: Vec<&Message> =
        links.messages.iter().filter(|(node, _)| *node == NodeId(0)).map(|(_, m)| m).collect();
    let zero = sent.iter().position(|message| matches!(message, Message::Zero(_)));
    let read = sent.iter().position(|message| matches!(message, Message::Read(_)));
    assert!(zero.is_some() && read > zero, "{sent:?}");
}

fn write_data(segment: &mut Segment, links: &mut Sent, token: u64, extents: usize) {
    let (data, offset) = (Bytes::from(vec![1; extents * EXTENT_BYTES as usize]), 0);
    let operation = Operation::Write { offset, checksums: block_checksums(&data), data, marks: Marks::NONE };
    segment.submit(Token(token), Request::Replicate { operation, durable: false }, at(2), links);
}

/// As above, but a voter was not even sent the earlier write, because it has no room.
#[test]
fn a_read_in_order_asks_only_voters_that_were_sent_the_changes_before_it() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    segment.set_distance(NodeId(2), quoin_replication::Distance::SameMachine);
    links.granted.insert(NodeId(2), 0);
    write_data(&mut segment, links, 1, 1);
    let readers = |links: &Sent| -> Vec<NodeId> {
        let is_read = |(_, message): &&(NodeId, Message)| matches!(message, Message::Read(_));
        links.messages.iter().filter(is_read).map(|(node, _)| *node).collect()
    };
    segment.submit(Token(2), Request::Read { offset: 0, length: 4096, in_order: false }, at(2), links);
    assert_eq!(readers(links), [NodeId(2)], "an unanswered write need not be seen");
    segment.submit(Token(3), Request::Read { offset: 0, length: 4096, in_order: true }, at(2), links);
    assert_ne!(readers(links)[1], NodeId(2));
    // The same holds when another voter is asked, and when the read has to wait.
    segment.session_down(NodeId(0), at(3), links);
    segment.session_down(NodeId(1), at(3), links);
    assert!(readers(links)[2..].iter().all(|node| *node != NodeId(2)), "{:?}", readers(links));
    let before = readers(links).len();
    links.granted.clear();
    segment.on_credit(NodeId(2), at(4), links);
    segment.tick(at(5), links);
    assert_eq!(readers(links)[before..], [NodeId(2)]);
}

/// A replica without room lags. It pulls instead of waiting in the stream, because the write that frees space may be
/// behind the one that it cannot take.
#[test]
fn w5_a_replica_without_room_for_what_the_others_took_lags() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    links.full = vec![NodeId(2)];
    write_data(&mut segment, links, 1, 1);
    position(&mut segment, links, 0, 1, 1);
    position(&mut segment, links, 1, 1, 1);
    assert_eq!(segment.completions().collect::<Vec<_>>(), [Completion::Done(Token(1))]);
    let health = |segment: &Segment| segment.status()[2].health.clone();
    segment.tick(at(3), links);
    assert_eq!(health(&segment), VoterHealth::InSync, "credit may be on its way");
    links.messages.clear();
    let limit = Timing::default().unanswered_max;
    segment.tick(at(4) + limit, links);
    assert!(matches!(health(&segment), VoterHealth::CatchingUp { .. }), "{:?}", health(&segment));
    assert!(matches!(links.messages.as_slice(), [(NodeId(2), Message::Open(_))]), "{:?}", links.messages);
    opened(&mut segment, links, 1, 2, report(&[(1, 1)], 0));
    let modes = |links: &Sent| links.resyncs().iter().map(|order| order.mode).collect::<Vec<_>>();
    assert_eq!(modes(links), [ResyncMode::Round], "the stream would stop at the same write");
    // After each pull that runs out of room, the next one waits longer.
    let mut now = at(5) + limit;
    for doublings in 0..3 {
        segment.on_resync_report(&resynced(2, 1, ResyncState::Failed(Refusal::NoSpace)), now, links);
        links.messages.clear();
        let pause = Timing::default().retry * (1 << doublings);
        segment.tick(now + pause - Duration::from_millis(1), links);
        assert_eq!(links.messages.len(), 0, "{doublings}");
        now = now + pause;
        segment.tick(now, links);
        let mixed = ReplicaReport { mixed: true, ..report(&[(1, 1)], 0) };
        opened(&mut segment, links, 1, 2, mixed);
        assert_eq!(links.resyncs().len(), 1);
    }
}

/// Without it, nothing would be acknowledged. So it is sent writes with a seq even if it has not granted credit.
#[test]
fn w5_a_replica_without_room_that_writes_cannot_do_without_still_gets_them() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    write_data(&mut segment, links, 1, 1);
    position(&mut segment, links, 0, 1, 0);
    links.granted = [(NodeId(1), 0), (NodeId(2), 0)].into();
    (1..3).for_each(|node| segment.session_up(NodeId(node), at(3), links));
    (1..3).for_each(|replica| opened(&mut segment, links, 1, replica, report(&[(1, 1)], 0)));
    // A write that may free space does not wait for credit, even behind one that does.
    write_zeros(&mut segment, links, 2);
    links.messages.clear();
    let limit = Timing::default().unanswered_max;
    segment.tick(at(1) + limit, links);
    assert_eq!(links.messages.len(), 0);
    segment.tick(at(2) + limit, links);
    let sent_to = |links: &Sent, node: u64| -> Vec<Message> {
        let to_it = links.messages.iter().filter(|(to, _)| *to == NodeId(node));
        to_it.map(|(_, message)| message.clone()).collect()
    };
    assert!(matches!(sent_to(links, 1).as_slice(), [Message::Write(_), Message::Zero(_)]));
    assert!(
        matches!(sent_to(links, 2).as_slice(), [Message::Open(_)]),
        "the other two are enough now, so it pulls"
    );
    position(&mut segment, links, 1, 2, 0);
    let done: Vec<Completion> = segment.completions().collect();
    assert_eq!(done, [Completion::Done(Token(1))], "the trim waits for replica 0");
    // Even its reserve is used up. It is sent the write again, because writes still need it.
    write_zeros(&mut segment, links, 3);
    let refused = Refused { replica: ReplicaId(1), epoch: Epoch(1), seq: Seq(3), reason: Refusal::NoSpace };
    links.messages.clear();
    segment.on_refused(&refused, at(3) + limit, links);
    assert!(links.messages.is_empty());
    segment.tick(at(3) + limit + Timing::default().retry, links);
    assert!(matches!(sent_to(links, 1).as_slice(), [Message::Zero(_)]));
}

/// It must not count as in sync before it has what it missed: an operator might then take another replica away.
#[test]
fn w2_a_replica_lags_until_it_was_sent_what_it_missed() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    let health = |segment: &Segment| segment.status()[2].health.clone();
    segment.session_down(NodeId(2), at(2), links);
    (1..=3).for_each(|token| write_zeros(&mut segment, links, token));
    (0..2).for_each(|replica| position(&mut segment, links, replica, 3, 3));
    segment.session_up(NodeId(2), at(3), links);
    opened(&mut segment, links, 1, 2, report(&[(1, 1)], 0));
    position(&mut segment, links, 2, 2, 0);
    assert!(matches!(health(&segment), VoterHealth::CatchingUp { .. }), "{:?}", health(&segment));
    position(&mut segment, links, 2, 3, 0);
    assert_eq!(health(&segment), VoterHealth::InSync);
    // Later writes do not make it lag again.
    write_zeros(&mut segment, links, 4);
    assert_eq!(health(&segment), VoterHealth::InSync);
}

/// Reads that can be served do not wait behind one that must see more writes.
#[test]
fn a_read_in_order_that_waits_keeps_no_other_read_waiting() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    links.granted = [(NodeId(1), 1), (NodeId(2), 0)].into();
    write_data(&mut segment, links, 1, 1);
    segment.submit(Token(2), Request::Read { offset: 0, length: 4096, in_order: true }, at(2), links);
    segment.session_down(NodeId(0), at(3), links);
    segment.session_down(NodeId(1), at(3), links);
    let before = reads_sent(links);
    segment.submit(Token(3), Request::Read { offset: 0, length: 4096, in_order: false }, at(3), links);
    assert_eq!(reads_sent(links), before + 1, "the third replica may serve it");
}

/// A later write cannot use the credit that an earlier one waits for, even if it is smaller.
#[test]
fn w5_what_a_replica_was_not_sent_yet_uses_its_credit_first() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    links.granted = [(NodeId(1), 1), (NodeId(2), 2)].into();
    write_data(&mut segment, links, 1, 2);
    write_data(&mut segment, links, 2, 1);
    let sent_to = |links: &Sent, node: u64| {
        let is_write =
            |(to, message): &&(NodeId, Message)| *to == NodeId(node) && matches!(message, Message::Write(_));
        links.messages.iter().filter(is_write).count()
    };
    assert_eq!([0, 1, 2].map(|node| sent_to(links, node)), [1, 0, 1], "the second one gets no seq");
    links.granted = [(NodeId(1), 3)].into();
    segment.on_credit(NodeId(1), at(3), links);
    assert_eq!([0, 1, 2].map(|node| sent_to(links, node)), [2, 2, 2]);
}

/// Without this, a replaced gateway whose clients only read might never learn of it, and wait for leases for ever.
#[test]
fn r2_voters_that_stop_granting_leases_are_asked_what_they_have_promised() {
    let links = &mut Sent::default();
    let mut segment = running(links, 1);
    let opens = |links: &Sent| {
        links.messages.iter().filter(|(_, message)| matches!(message, Message::Open(_))).count()
    };
    let lease = Timing::default().lease.as_millis() as u64;
    (0..3).for_each(|replica| segment.on_lease(ReplicaId(replica), at(1000), at(1000), links));
    links.messages.clear();
    segment.tick(at(1000 + 2 * lease), links);
    assert_eq!(opens(links), 0, "the next lease may only be late");
    segment.tick(at(1100 + 3 * lease), links);
    assert_eq!(opens(links), 3);
    segment.submit(Token(1), Request::Read { offset: 0, length: 4096, in_order: false }, at(9000), links);
    let refused =
        OpenReply { replica: ReplicaId(0), epoch: Epoch(1), result: Err(Refusal::HigherEpoch(Epoch(2))) };
    segment.on_open_reply(refused, at(9000), links);
    assert_eq!(
        segment.completions().collect::<Vec<_>>(),
        [Completion::Failed(Token(1), Failure::Fenced)],
        "its clients must be told"
    );
}
