//! The edges of the rules for snapshots (N1–N6), each in a small exchange of messages.

use crate::support::replica::{open, replica, resync};
use crate::support::{self, Sent, at, opened, position, report, resynced, started, write_zeros};
use bytes::Bytes;
use quoin_replication::replica::{PullError, Puller, Stage, Take};
use quoin_replication::writer::*;
use quoin_types::*;
use quoin_wire::*;

impl Sent {
    /// What was sent to a voter in the stream since the last call: each seq, with the snapshot's id if it is one.
    fn stream(&mut self, voter: u64) -> Vec<(u64, Option<u64>)> {
        let of = |(node, message): &(NodeId, Message)| match message {
            Message::Zero(zero) if node.0 == voter => Some((zero.seq.0, None)),
            Message::Snapshot(snapshot) if node.0 == voter => {
                Some((snapshot.seq.0, Some(snapshot.snapshot.0)))
            }
            _ => None,
        };
        let stream = self.messages.iter().filter_map(of).collect();
        self.messages.retain(|message| of(message).is_none());
        stream
    }

    fn last_resync(&self) -> Option<&Resync> {
        self.resyncs().pop()
    }
}

fn durable(segment: &mut Segment, links: &mut Sent, replica: u64, seq: u64) {
    position(segment, links, replica, seq, seq);
}

/// What is kept in memory, in bytes: two writes without data.
const RETAINED_BYTES_MAX: usize = 600;

/// Three new replicas that are live under epoch 1.
fn running(links: &mut Sent) -> Segment {
    support::running(links, 1, &report(&[], 0), RETAINED_BYTES_MAX)
}

/// What a replica reports in the middle of a resync.
fn mixed() -> ReplicaReport {
    ReplicaReport { mixed: true, ..report(&[(1, 1)], 0) }
}

fn zero(segment: &mut Segment, links: &mut Sent) {
    write_zeros(segment, links, 0);
}

fn place(segment: &mut Segment, links: &mut Sent, id: u64) -> Option<Seq> {
    segment.place_snapshot(SnapshotId(id), at(2), links)
}

#[test]
fn n1_a_snapshot_has_the_same_seq_in_every_stream() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    zero(&mut segment, links);
    assert_eq!(place(&mut segment, links, 7), Some(Seq(2)));
    zero(&mut segment, links);
    for voter in 0..3 {
        assert_eq!(links.stream(voter), [(1, None), (2, Some(7)), (3, None)]);
    }
}

#[test]
fn n1_no_snapshot_is_placed_before_the_epoch_s_start_is_decided() {
    let links = &mut Sent::default();
    let mut segment = support::opening(links, 1, RETAINED_BYTES_MAX);
    assert!(!segment.can_place_snapshot());
    assert_eq!(place(&mut segment, links, 7), None);
    (0..2).for_each(|replica| opened(&mut segment, links, 1, replica, report(&[], 0)));
    // A majority is equal, so the start is decided, although no replica has it yet.
    assert_eq!(place(&mut segment, links, 7), Some(Seq(1)));
    started(&mut segment, links, 1, 0);
    assert_eq!(links.stream(0), [(1, Some(7))]);
}

#[test]
fn n1_a_snapshot_is_durable_when_it_is_durable_on_a_majority() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    let seq = place(&mut segment, links, 7).unwrap();
    durable(&mut segment, links, 0, 1);
    assert!(!segment.is_durable(seq));
    durable(&mut segment, links, 2, 1);
    assert!(segment.is_durable(seq));
}

#[test]
fn w2_a_snapshot_is_re_sent_like_a_write() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    zero(&mut segment, links);
    place(&mut segment, links, 7);
    segment.session_down(NodeId(1), at(3), links);
    links.stream(1);
    segment.session_up(NodeId(1), at(3), links);
    opened(&mut segment, links, 1, 1, report(&[(1, 1)], 1));
    assert_eq!(links.stream(1), [(2, Some(7))]);
}

#[test]
fn w5_a_snapshot_does_not_wait_for_space() {
    let links = &mut Sent::default();
    let mut segment = running(links);
    links.full = (0..3).map(NodeId).collect();
    assert_eq!(place(&mut segment, links, 7), Some(Seq(1)));
    assert_eq!(links.stream(0), [(1, Some(7))]);
}

/// Replica 2 has missed more than the gateway keeps in memory, and joins the live stream.
fn with_one_joining(links: &mut Sent) -> Segment {
    let mut segment = running(links);
    segment.session_down(NodeId(2), at(3), links);
    for seq in 1..=9 {
        zero(&mut segment, links);
        (0..2).for_each(|replica| durable(&mut segment, links, replica, seq));
    }
    segment.session_up(NodeId(2), at(3), links);
    opened(&mut segment, links, 1, 2, report(&[(1, 1)], 0));
    assert_eq!(
        links.last_resync().map(|order| (order.mode, order.join_at)),
        Some((ResyncMode::Join, Seq(10)))
    );
    links.stream(2);
    segment
}

#[test]
fn n3_a_joining_voter_is_sent_no_snapshot_and_goes_through_a_round() {
    let links = &mut Sent::default();
    let mut segment = with_one_joining(links);
    zero(&mut segment, links);
    links.messages.clear();
    place(&mut segment, links, 7);
    assert_eq!(links.stream(1), [(11, Some(7))]);
    assert_eq!(links.stream(2), []);
    assert!(
        links
            .messages
            .iter()
            .any(|(node, message)| *node == NodeId(2) && matches!(message, Message::Open(_)))
    );
    opened(&mut segment, links, 1, 2, mixed());
    assert_eq!(
        links.last_resync().map(|order| (order.mode, order.join_at)),
        Some((ResyncMode::Round, Seq(12)))
    );
}

#[test]
fn n5_a_join_that_lacks_a_snapshot_is_followed_by_a_round() {
    let links = &mut Sent::default();
    let mut segment = with_one_joining(links);
    let failed = resynced(2, 1, ResyncState::Failed(Refusal::LacksSnapshot));
    segment.on_resync_report(&failed, at(4), links);
    segment.tick(at(900), links);
    opened(&mut segment, links, 1, 2, mixed());
    assert_eq!(links.last_resync().map(|order| order.mode), Some(ResyncMode::Round));
}

/// Damage takes time to repair. So a source on which the data is damaged is not used twice in a row.
#[test]
fn n5_another_source_is_used_if_a_snapshot_is_damaged() {
    let links = &mut Sent::default();
    let mut segment = with_one_joining(links);
    let mut sources = vec![links.last_resync().unwrap().source.replica.0];
    for round in 1..=2 {
        let failed = resynced(2, 1, ResyncState::Failed(Refusal::PeerDamaged));
        segment.on_resync_report(&failed, at(1000 * round), links);
        segment.tick(at(1000 * round + 500), links);
        opened(&mut segment, links, 1, 2, mixed());
        sources.push(links.last_resync().unwrap().source.replica.0);
    }
    assert_eq!(sources, [1, 0, 1]);
}

fn order(mode: ResyncMode) -> Resync {
    Resync { mode, history: report(&[(1, 1), (2, 6)], 0).history, ..resync(2, 5, 12) }
}

#[test]
fn n3_a_joining_replica_takes_writes_but_no_snapshots() {
    let session = SessionId(1);
    let mut replica = replica(&[(1, 1)], 5, false);
    replica.open(session, &open(1)).unwrap();
    assert_eq!(replica.take_snapshot(session, Epoch(1), Seq(6)), Ok(Take::Append));
    assert_eq!(replica.take_snapshot(session, Epoch(1), Seq(5)), Ok(Take::Known), "sent again");
    assert_eq!(replica.take_snapshot(session, Epoch(1), Seq(7)), Err(Refusal::Gap(Seq(5))));
    replica.open(session, &open(2)).unwrap();
    assert_eq!(replica.take_snapshot(session, Epoch(1), Seq(6)), Err(Refusal::HigherEpoch(Epoch(2))));
    replica.begin_resync(session, &order(ResyncMode::Join)).unwrap();
    assert_eq!(replica.take(session, Epoch(2), Seq(12)), Ok(Take::Append));
    assert_eq!(replica.take_snapshot(session, Epoch(2), Seq(12)), Err(Refusal::WrongState));
}

fn points(points: &[(u64, u64)]) -> Vec<SnapshotPoint> {
    points.iter().map(|(id, seq)| SnapshotPoint { id: SnapshotId(*id), seq: Seq(*seq) }).collect()
}

fn puller(mode: ResyncMode) -> Puller {
    let mut puller = Puller::new(order(mode), Seq(5), 4 * EXTENT_BYTES);
    assert!(matches!(puller.next_request(4), Some(Message::ListSnapshots(list)) if list.after == Seq(11)));
    assert_eq!(puller.next_request(4), None, "one request at a time");
    puller
}

fn told(
    puller: &mut Puller,
    position: u64,
    theirs: &[(u64, u64)],
    own: &[(u64, u64)],
) -> Result<Option<Stage>, PullError> {
    let reply = SnapshotList { replica: ReplicaId(1), result: Ok((Seq(position), points(theirs))) };
    puller.on_snapshots(reply, &points(own), |id| id != SnapshotId(99))
}

/// Answers the next request for a list. Returns the view and the version that it asked for.
fn listed(puller: &mut Puller, position: u64, extents: &[u32]) -> (Option<u64>, u64) {
    let Some(Message::List(list)) = puller.next_request(4) else { panic!("a list is asked for") };
    let extents = extents.iter().copied().map(ExtentIndex).collect();
    puller.on_list(ListReply { replica: ReplicaId(1), result: Ok((Seq(position), extents)) }).unwrap();
    (list.view.map(|id| id.0), list.since.0)
}

/// Answers the next request for an extent. Returns the extent and the view.
fn fetched(puller: &mut Puller, position: u64, version: u64) -> (u32, Option<u64>) {
    let Some(Message::Fetch(fetch)) = puller.next_request(1) else { panic!("an extent is asked for") };
    let (position, version, data) = (Seq(position), Seq(version), Bytes::new());
    let fetched = FetchedExtent {
        position,
        version,
        zero_mask: u16::MAX,
        checksums: [0; 16],
        data,
        loss: Default::default(),
    };
    let reply = FetchReply { replica: ReplicaId(1), extent: fetch.extent, result: Ok(fetched) };
    assert!(puller.on_fetch(reply).unwrap().is_some());
    (fetch.extent.0, fetch.view.map(|id| id.0))
}

#[test]
fn n5_a_round_brings_one_snapshot_after_the_other_and_then_the_present() {
    let mut puller = puller(ResyncMode::Round);
    let theirs = [(1, 3), (2, 7), (3, 9)];
    let stage = told(&mut puller, 14, &theirs, &[(1, 3)]).unwrap().unwrap();
    assert_eq!(stage, Stage { delete: vec![], since: Seq(5) });
    puller.begin_stage([ExtentIndex(3)]);
    assert_eq!(listed(&mut puller, 14, &[2]), (Some(2), 5));
    assert_eq!(puller.snapshot_due(), None, "two extents are still to come");
    assert_eq!(fetched(&mut puller, 14, 6), (2, Some(2)));
    assert_eq!(
        fetched(&mut puller, 14, 2),
        (3, Some(2)),
        "its own change is replaced by what the peer had then"
    );
    assert!(!puller.is_complete(Seq(100)));
    assert_eq!(puller.snapshot_due(), points(&[(2, 7)]).pop());
    puller.made_snapshot();
    assert!(
        matches!(puller.next_request(4), Some(Message::ListSnapshots(_))),
        "the peer may have more by now"
    );
    let stage = told(&mut puller, 15, &theirs, &[(1, 3), (2, 7)]).unwrap().unwrap();
    puller.begin_stage([]);
    assert_eq!((stage.since, listed(&mut puller, 15, &[])), (Seq(7), (Some(3), 7)));
    assert_eq!(puller.snapshot_due(), points(&[(3, 9)]).pop());
    puller.made_snapshot();
    puller.next_request(4);
    told(&mut puller, 16, &theirs, &[(1, 3), (2, 7), (3, 9)]).unwrap().unwrap();
    puller.begin_stage([]);
    assert_eq!(listed(&mut puller, 19, &[0]), (None, 9));
    assert_eq!(fetched(&mut puller, 21, 12), (0, None));
    assert!(puller.is_complete(Seq(0)));
    // With 19, a snapshot at 17 would have been overlooked.
    assert_eq!(puller.rest().through(), Seq(16));
}

#[test]
fn n4_snapshots_of_another_history_are_deleted_first() {
    let stage = |theirs: &[(u64, u64)], own: &[(u64, u64)]| {
        let mut puller = puller(ResyncMode::Round);
        told(&mut puller, 14, theirs, own).unwrap().unwrap()
    };
    let deleted = |stage: &Stage| stage.delete.iter().map(|id| id.0).collect::<Vec<_>>();
    assert_eq!(deleted(&stage(&[(1, 3)], &[(1, 3), (2, 6)])), [2]);
    assert_eq!(deleted(&stage(&[], &[(1, 5)])), [], "up to the common point both have the same history");
    assert_eq!(deleted(&stage(&[(2, 7)], &[(2, 6)])), [2], "one snapshot has one seq");
    // Both replicas were equal at a snapshot that both have.
    assert_eq!(stage(&[(2, 7)], &[(2, 7)]), Stage { delete: vec![], since: Seq(7) });
    assert_eq!(
        stage(&[(2, 7), (3, 9)], &[(2, 7), (4, 8)]),
        Stage { delete: vec![SnapshotId(4)], since: Seq(7) }
    );
}

#[test]
fn n4_a_missing_snapshot_below_a_shared_one_was_deleted_and_is_not_made() {
    let mut puller = puller(ResyncMode::Round);
    told(&mut puller, 14, &[(2, 7), (3, 9)], &[(3, 9)]).unwrap().unwrap();
    puller.begin_stage([]);
    assert_eq!(listed(&mut puller, 14, &[]), (None, 9));
}

#[test]
fn n6_a_snapshot_that_is_no_longer_wanted_is_skipped() {
    let mut puller = puller(ResyncMode::Round);
    told(&mut puller, 14, &[(99, 7), (100, 9)], &[]).unwrap().unwrap();
    puller.begin_stage([]);
    assert_eq!(listed(&mut puller, 14, &[]), (Some(100), 5));
}

#[test]
fn n5_a_join_makes_snapshots_only_before_its_stream_begins() {
    let theirs = [(1, 7)];
    let mut late = puller(ResyncMode::Join);
    late.wrote_live(0, BLOCK_BYTES);
    assert_eq!(told(&mut late, 14, &theirs, &[]), Err(PullError::LacksSnapshot));

    let mut torn = puller(ResyncMode::Join);
    told(&mut torn, 14, &theirs, &[]).unwrap().unwrap();
    torn.begin_stage([]);
    assert_eq!(torn.may_write_live(), Err(PullError::LacksSnapshot));

    // The snapshot's record belongs to the live stream, which is not sent snapshots during a join.
    assert_eq!(told(&mut puller(ResyncMode::Join), 14, &[(1, 12)], &[]), Err(PullError::LacksSnapshot));

    let mut still = puller(ResyncMode::Join);
    told(&mut still, 14, &theirs, &[]).unwrap().unwrap();
    still.begin_stage([]);
    listed(&mut still, 14, &[]);
    assert_eq!(still.snapshot_due(), points(&theirs).pop());
    still.made_snapshot();
    still.next_request(4);
    told(&mut still, 14, &theirs, &theirs).unwrap().unwrap();
    still.begin_stage([]);
    still.may_write_live().unwrap();
    still.wrote_live(0, BLOCK_BYTES);
    assert_eq!(listed(&mut still, 14, &[]), (None, 7));
    assert!(still.is_complete(Seq(14)) && !still.is_complete(Seq(13)), "S2");
}

#[test]
fn a_peer_s_snapshots_must_be_within_its_position_and_asked_for() {
    assert_eq!(told(&mut puller(ResyncMode::Round), 14, &[(1, 15)], &[]), Err(PullError::Unexpected));
    assert_eq!(told(&mut puller(ResyncMode::Round), 10, &[], &[]), Err(PullError::Unexpected), "S1");
    let mut puller = puller(ResyncMode::Round);
    told(&mut puller, 14, &[], &[]).unwrap().unwrap();
    assert_eq!(told(&mut puller, 14, &[], &[]), Err(PullError::Unexpected));
    let mut behind = self::puller(ResyncMode::Round);
    let refused = SnapshotList { replica: ReplicaId(1), result: Err(Refusal::Behind) };
    assert_eq!(behind.on_snapshots(refused, &[], |_| true), Ok(None));
    assert!(matches!(behind.next_request(4), Some(Message::ListSnapshots(_))), "asked again");
}
