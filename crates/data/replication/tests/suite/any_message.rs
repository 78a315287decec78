//! No message from a peer causes a panic, however wrong it is.

use crate::rules::{opening, running};
use crate::support::replica::{open, replica, resync};
use crate::support::{Sent, at, report, write_zeros};
use bytes::Bytes;
use proptest::prelude::*;
use quoin_replication::replica::Puller;
use quoin_replication::writer::*;
use quoin_types::*;
use quoin_wire::*;
use std::time::Duration;

fn some_number() -> impl Strategy<Value = u64> {
    prop_oneof![0_u64..4, Just(u64::MAX), Just(u64::MAX - 1), any::<u64>()]
}

fn some_report() -> impl Strategy<Value = ReplicaReport> {
    let starts = proptest::collection::vec((some_number(), some_number()), 0..4);
    (starts, some_number(), some_number(), any::<bool>(), any::<bool>()).prop_map(
        |(starts, last, nanos, a, b)| {
            let lease_remainder = Duration::from_nanos(nanos);
            ReplicaReport { lease_remainder, mixed: a, shaken: b, ..report(&starts, last) }
        },
    )
}

fn some_refusal() -> impl Strategy<Value = Refusal> {
    (0..6, some_number()).prop_map(|(kind, number)| match kind {
        0 => Refusal::HigherEpoch(Epoch(number)),
        1 => Refusal::Gap(Seq(number)),
        2 => Refusal::StaleSession,
        3 => Refusal::Behind,
        4 => Refusal::NoSpace,
        _ => Refusal::WrongState,
    })
}

fn message_of_a_node() -> impl Strategy<Value = Message> {
    let state = prop_oneof![
        Just(ResyncState::Running),
        Just(ResyncState::Complete),
        Just(ResyncState::RoundDone),
        some_refusal().prop_map(ResyncState::Failed)
    ];
    let result = prop_oneof![
        Just(ReadResult::Data { checksums: vec![1], data: Bytes::from_static(b"short") }),
        some_refusal().prop_map(ReadResult::Refused),
        (any::<u32>(), some_number())
            .prop_map(|(e, v)| ReadResult::Mismatch { extent: ExtentIndex(e), version: Some(Seq(v)) }),
    ];
    let who = || (0_u64..4).prop_map(ReplicaId);
    let epoch = || prop_oneof![4 => Just(Epoch(2)), 1 => some_number().prop_map(Epoch)];
    prop_oneof![
        4 => (who(), epoch(), proptest::result::maybe_ok(some_report(), some_refusal()))
            .prop_map(|(replica, epoch, result)| Message::OpenReply(OpenReply { replica, epoch, result })),
        3 => (who(), epoch(), proptest::result::maybe_ok(Just(()), some_refusal()))
            .prop_map(|(replica, epoch, result)| Message::StartEpochReply(StartEpochReply { replica, epoch, result })),
        3 => (who(), epoch(), some_number(), some_number()).prop_map(|(replica, epoch, accepted, durable)| {
            let position = Position { replica, epoch, accepted: Seq(accepted), durable: Seq(durable), times: None };
            Message::Positions(Positions { replicas: vec![position], ..Positions::default() })
        }),
        1 => (who(), epoch(), some_number(), some_refusal())
            .prop_map(|(replica, epoch, seq, reason)| Message::Refused(Refused { replica, epoch, seq: Seq(seq), reason })),
        2 => (who(), epoch(), some_number(), some_number(), state).prop_map(|(replica, epoch, a, b, state)| {
            Message::ResyncReport(ResyncReport { replica, epoch, done_bytes: a, total_bytes: b, state })
        }),
        2 => (0_u64..3, who(), result).prop_map(|(id, replica, result)| {
            Message::ReadReply(ReadReply { id: (2 << 32) + id, replica, result, times: None })
        }),
    ]
}

fn deliver(segment: &mut Segment, message: Message, now: Moment, links: &mut Sent) {
    match message {
        Message::OpenReply(reply) => segment.on_open_reply(reply, now, links),
        Message::StartEpochReply(reply) => segment.on_start_epoch_reply(&reply, now, links),
        Message::Positions(positions) => segment.on_position(&positions.replicas[0], now, links),
        Message::Refused(refused) => segment.on_refused(&refused, now, links),
        Message::ResyncReport(report) => segment.on_resync_report(&report, now, links),
        Message::ReadReply(reply) => segment.on_read_reply(reply, now, links),
        other => unreachable!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn no_message_of_a_node_makes_a_gateway_panic(
        messages in proptest::collection::vec(message_of_a_node(), 0..40), honest in any::<bool>(),
    ) {
        let links = &mut Sent::default();
        let mut segment = if honest { running(links, 2) } else { opening(links, 2) };
        for (step, message) in messages.into_iter().enumerate() {
            let now = at(step as u64 * 40);
            if step % 3 == 0 {
                write_zeros(&mut segment, links, step as u64);
                segment.submit(Token(1000 + step as u64), Request::Read { offset: 0, length: 4096, in_order: false }, now, links);
            }
            deliver(&mut segment, message, now, links);
            segment.check_invariants();
            segment.tick(now, links);
            segment.check_invariants();
            let _ = (segment.status(), segment.is_busy(), segment.completions().count());
        }
    }

    #[test]
    fn no_message_of_a_gateway_makes_a_replica_panic(
        steps in proptest::collection::vec((0..6, [some_number(), some_number(), some_number(), some_number()], some_report(), any::<bool>()), 0..30),
    ) {
        let session = SessionId(1);
        let mut replica = replica(&[(1, 1)], 3, false);
        replica.open(session, &open(2)).unwrap();
        for (kind, [a, b, c, d], other, flag) in steps {
            match kind {
                0 => drop(replica.open(SessionId(a), &Open { generation: Generation(b % 3), ..open(c) })),
                1 => {
                    let (expect, epoch) = (Point { epoch: Epoch(b), seq: Seq(c) }, Epoch(2));
                    let (id, history) = (ReplicaId(0), other.history);
                    let start = StartEpoch { replica: id, epoch, history, expect, allow_mixed: flag, skips: 0 };
                    let _ = replica.start_epoch(session, &start);
                }
                2 => if replica.take(session, Epoch(2), Seq(a)).is_ok_and(|take| take == quoin_replication::replica::Take::Append) {
                    replica.appended(Seq(a));
                    replica.made_durable(Seq(b));
                },
                3 => drop(replica.settle(session, Epoch(2), Seq(a))),
                4 => {
                    let mode = if flag { ResyncMode::Join } else { ResyncMode::Round };
                    let common = Point { epoch: Epoch(a), seq: Seq(b) };
                    let order = Resync { mode, common, history: other.history, ..resync(2, 0, c) };
                    if let Ok((_, since)) = replica.begin_resync(session, &order) {
                        let mut puller = Puller::new(order, since, 5 * EXTENT_BYTES);
                        let _ = puller.next_request(2);
                        let point = |seq| SnapshotPoint { id: SnapshotId(1), seq: Seq(seq) };
                        let told = SnapshotList { replica: ReplicaId(1), result: Ok((Seq(d), vec![point(a)])) };
                        if let Ok(Some(_)) = puller.on_snapshots(told, &[point(b)], |_| flag) {
                            puller.begin_stage([ExtentIndex(a as u32)]);
                        }
                        let _ = puller.next_request(2);
                        puller.wrote_live(b, d);
                        let _ = puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(d), vec![])) });
                        let _ = (puller.next_request(2), puller.is_complete(replica.position()), puller.progress_bytes());
                    }
                }
                _ => {
                    let (epoch, last_epoch) = (Epoch(a), Epoch(b));
                    let header = PullHeader { replica: ReplicaId(1), epoch, last_epoch, allow_mixed: flag, after: Seq(c) };
                    let _ = (replica.may_read(epoch, Seq(b)), replica.may_pull(header));
                    let _ = replica.grant_lease(at(a), session, InstanceId([1; 16]), Epoch(2));
                }
            }
            replica.check_invariants();
            let _ = (replica.report(Seq::ZERO, at(0)), replica.state());
        }
    }
}
