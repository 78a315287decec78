//! Snapshots on a storage node, with the test as its gateway: those in the stream, those kept, and those that a start
//! deletes.

use crate::support::rig::{ID, PEER, Rig};
use crate::support::{OFF, assignment};
use quoin_disk::MemDir;
use quoin_storage_node::node::{Assignment, KeptSnapshots, Wanted};
use quoin_types::*;
use quoin_wire::*;
use std::sync::Arc;

struct Test {
    rig: Rig,
}

impl Test {
    fn new() -> Self {
        Self { rig: Rig::new(Arc::new(MemDir::new()), OFF) }
    }

    fn assign(&mut self, wanted: Wanted, kept: &[u64], up_to: u64) {
        let snapshots =
            KeptSnapshots { ids: kept.iter().copied().map(SnapshotId).collect(), up_to: SnapshotId(up_to) };
        let assignment = Assignment { wanted, snapshots, ..assignment(ID, 1024) };
        self.rig.node.on_assignments(&[assignment], self.rig.now).unwrap();
        self.rig.pump();
    }

    fn snapshot(&mut self, seq: u64, id: u64) {
        let (epoch, seq, snapshot) = (Epoch(1), Seq(seq), SnapshotId(id));
        self.rig.say(Message::Snapshot(Snapshot { replica: ID, epoch, seq, snapshot }));
    }

    fn write(&mut self, seq: u64, fill: u8) {
        let data = bytes::Bytes::from(vec![fill; BLOCK_BYTES as usize]);
        let (epoch, seq, checksums) = (Epoch(1), Seq(seq), block_checksums(&data));
        self.rig.say(Message::Write(Write {
            replica: ID,
            epoch,
            seq,
            offset: 0,
            checksums,
            data,
            prefers_journal: false,
            marks: Marks::NONE,
        }));
        self.rig.say(Message::Sync(vec![ID]));
    }

    fn snapshots(&self) -> Vec<(u64, u64)> {
        let snapshots = self.rig.node.engine().snapshots(ID).unwrap();
        snapshots.iter().map(|snapshot| (snapshot.id.0, snapshot.seq.0)).collect()
    }

    /// Sends a message as a peer. Returns the answer.
    fn ask(&mut self, message: Message) -> Message {
        let peer = self.rig.node.on_session(Speaker::Peer(NodeId(2)));
        self.rig.pump();
        self.rig.sent.clear();
        self.rig.node.on_message(peer, message, self.rig.now).unwrap();
        self.rig.pump();
        self.rig.sent.pop().expect("an answer")
    }
}

fn resync(epoch: u64, common: u64) -> Message {
    Message::Resync(Resync {
        replica: ID,
        epoch: Epoch(epoch),
        mode: ResyncMode::Join,
        common: Point { epoch: Epoch(1), seq: Seq(common) },
        history: vec![EpochStart { epoch: Epoch(1), first: Seq(1) }],
        join_at: Seq(9),
        source_mixed: false,
        source: Source { node: NodeId(2), address: String::new(), replica: PEER },
        accepts_loss: false,
    })
}

fn told(snapshots: &[(u64, u64)]) -> Message {
    let point = |(id, seq): &(u64, u64)| SnapshotPoint { id: SnapshotId(*id), seq: Seq(*seq) };
    let result = Ok((Seq(8), snapshots.iter().map(point).collect()));
    Message::SnapshotList(SnapshotList { replica: PEER, result })
}

#[test]
fn n1_a_snapshot_is_taken_once_in_its_place() {
    let mut test = Test::new();
    test.write(1, 7);
    test.snapshot(2, 10);
    test.snapshot(2, 10);
    test.write(3, 8);
    test.snapshot(5, 11);
    assert_eq!(test.snapshots(), [(10, 2)]);
    let refused = |message: &Message| matches!(message, Message::Refused(refused) if refused.reason == Refusal::Gap(Seq(3)));
    assert!(test.rig.sent.iter().any(refused), "{:?}", test.rig.sent);
    let durable = test.rig.sent.iter().rev().find_map(|message| match message {
        Message::Positions(positions) => positions.replicas.first().map(|position| position.durable),
        _ => None,
    });
    assert_eq!(durable, Some(Seq(3)));
}

#[test]
fn n6_unwanted_snapshots_are_deleted_now_and_when_they_arrive() {
    let mut test = Test::new();
    (1..=3).for_each(|id| test.snapshot(id, id));
    test.assign(Wanted::Kept, &[2], 2);
    assert_eq!(test.snapshots(), [(2, 2), (3, 3)], "the third is newer than the list");
    test.assign(Wanted::Kept, &[2, 3], 4);
    test.snapshot(4, 4);
    test.snapshot(5, 5);
    assert_eq!(test.snapshots(), [(2, 2), (3, 3), (5, 5)]);
}

#[test]
fn n4_a_peer_sees_a_snapshot_as_it_was() {
    let mut test = Test::new();
    test.write(1, 7);
    test.snapshot(2, 10);
    test.write(3, 8);
    let fetch = |view: Option<u64>| {
        let (epoch, extent, view) = (Epoch(1), ExtentIndex(0), view.map(SnapshotId));
        let fetch = Fetch {
            header: PullHeader { replica: ID, epoch, last_epoch: epoch, allow_mixed: false, after: Seq(3) },
            extent,
            view,
        };
        Message::Fetch(fetch)
    };
    let byte = |message: Message| match message {
        Message::FetchReply(reply) => reply.result.map(|fetched| (fetched.version.0, fetched.data[9])),
        other => panic!("{other:?}"),
    };
    assert_eq!(byte(test.ask(fetch(None))), Ok((3, 8)));
    assert_eq!(byte(test.ask(fetch(Some(10)))), Ok((1, 7)));
    assert_eq!(byte(test.ask(fetch(Some(11)))), Err(Refusal::LacksSnapshot));
    let list = |since: u64, view: Option<u64>| {
        Message::List(List {
            header: PullHeader {
                replica: ID,
                epoch: Epoch(1),
                last_epoch: Epoch(1),
                allow_mixed: false,
                after: Seq(3),
            },
            since: Seq(since),
            from: ExtentIndex(0),
            max: 9,
            view: view.map(SnapshotId),
        })
    };
    let extents = |message: Message| match message {
        Message::ListReply(reply) => reply.result.map(|(_, extents)| extents.len()),
        other => panic!("{other:?}"),
    };
    assert_eq!(extents(test.ask(list(1, None))), Ok(1));
    assert_eq!(extents(test.ask(list(1, Some(10)))), Ok(0));
    assert_eq!(extents(test.ask(list(0, Some(10)))), Ok(1));
    assert_eq!(extents(test.ask(list(0, Some(11)))), Err(Refusal::LacksSnapshot));
}

/// A resync makes a snapshot and then breaks. The mixed replica becomes the authority of the next attach. Its state
/// ends at the common point, and whatever it has beyond that belongs to no history.
#[test]
fn n4_an_epoch_that_starts_from_a_mixed_state_keeps_nothing_beyond_it() {
    let mut test = Test::new();
    test.write(1, 7);
    test.snapshot(2, 10);
    test.snapshot(3, 11);
    test.rig.open(Epoch(2));
    test.rig.say(resync(2, 2));
    test.rig.answer(told(&[(10, 2), (12, 6)]));
    assert_eq!(test.snapshots(), [(10, 2)], "the peer lacks snapshot 11, in a tail that has to go");
    test.rig.answer(Message::ListReply(ListReply { replica: PEER, result: Ok((Seq(8), vec![])) }));
    assert_eq!(test.snapshots(), [(10, 2), (12, 6)]);
    assert!(matches!(test.rig.asked.last(), Some(Message::ListSnapshots(_))), "{:?}", test.rig.asked);
    test.rig.open(Epoch(3));
    let list =
        PullHeader { replica: ID, epoch: Epoch(3), last_epoch: Epoch(1), allow_mixed: true, after: Seq(2) };
    let Message::SnapshotList(list) = test.ask(Message::ListSnapshots(list)) else { panic!() };
    let ids = list.result.map(|(_, points)| points.iter().map(|point| point.id.0).collect::<Vec<_>>());
    assert_eq!(ids, Ok(vec![10]));
    let first = EpochStart { epoch: Epoch(1), first: Seq(1) };
    let start = EpochStart { epoch: Epoch(3), first: Seq(3) };
    test.rig.say(Message::StartEpoch(StartEpoch {
        replica: ID,
        epoch: Epoch(3),
        history: vec![first, start],
        expect: Point { epoch: Epoch(1), seq: Seq(2) },
        allow_mixed: true,
        skips: 0,
    }));
    assert_eq!(test.snapshots(), [(10, 2)]);
}

/// A snapshot is deleted while a resync brings the replica to it. It must go as soon as it is made, because nothing
/// else would ever delete it, and the next list must not bring it back.
#[test]
fn n6_a_deleted_snapshot_that_a_resync_brings_is_deleted_again() {
    let mut test = Test::new();
    test.rig.open(Epoch(1));
    test.rig.say(resync(1, 0));
    test.rig.answer(told(&[(12, 6), (13, 7)]));
    test.assign(Wanted::Kept, &[13], 13);
    let nothing = Message::ListReply(ListReply { replica: PEER, result: Ok((Seq(8), vec![])) });
    test.rig.answer(nothing.clone());
    assert_eq!(test.snapshots(), []);
    test.rig.answer(told(&[(12, 6), (13, 7)]));
    test.rig.answer(nothing.clone());
    assert_eq!(test.snapshots(), [(13, 7)]);
    test.rig.answer(told(&[(12, 6), (13, 7)]));
    test.rig.answer(nothing);
    let complete = |message: &Message| matches!(message, Message::ResyncReport(report) if report.state == ResyncState::Complete);
    assert!(test.rig.sent.iter().any(complete), "{:?}", test.rig.sent);
    assert_eq!(test.snapshots(), [(13, 7)]);
}

/// The live stream goes on before the replica has made an earlier snapshot, so the join breaks.
#[test]
fn n5_a_join_whose_stream_overtakes_a_snapshot_breaks() {
    let mut test = Test::new();
    test.rig.open(Epoch(1));
    test.rig.say(resync(1, 0));
    test.rig.answer(told(&[(12, 6)]));
    test.write(9, 7);
    let broke = |message: &Message| {
        let state = ResyncState::Failed(Refusal::LacksSnapshot);
        matches!(message, Message::ResyncReport(report) if report.state == state)
    };
    assert!(test.rig.sent.iter().any(broke), "{:?}", test.rig.sent);
    assert!(test.rig.pull.is_none());
    assert_eq!(test.snapshots(), []);
}
