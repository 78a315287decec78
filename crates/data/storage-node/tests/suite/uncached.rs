//! The node's own thread does not wait for map entries that the page cache lacks.

use crate::support::cache::CachedDir;
use crate::support::rig::{ID, PEER, Rig};
use crate::support::{OFF, assignment};
use bytes::Bytes;
use quoin_storage_node::node::{Assignment, KeptSnapshots, Limits, Output, Wanted};
use quoin_types::*;
use quoin_wire::*;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);
/// Extents with data. Their entries are on different pages of the map, and in different chunks of a layer.
const EXTENTS: [u64; 3] = [0, 500, 1000];
const SNAPSHOT: SnapshotId = SnapshotId(7);

struct Test {
    rig: Rig,
    dir: CachedDir,
    seq: Seq,
}

impl Test {
    /// A replica in which the first block of all [`EXTENTS`] is filled with ones.
    fn new(limits: Limits) -> Self {
        let dir = CachedDir::new();
        let mut test = Self { rig: Rig::new(Arc::new(dir.clone()), limits), dir, seq: Seq::ZERO };
        test.write_all(1);
        test
    }

    /// The same, with a snapshot of that, and twos written since.
    fn with_snapshot(limits: Limits) -> Self {
        let mut test = Self::new(limits);
        let seq = test.next_seq();
        test.rig.say(Message::Snapshot(Snapshot { replica: ID, epoch: EPOCH, seq, snapshot: SNAPSHOT }));
        test.write_all(2);
        test
    }

    fn next_seq(&mut self) -> Seq {
        self.seq = Seq(self.seq.0 + 1);
        self.seq
    }

    fn write_all(&mut self, fill: u8) {
        for extent in EXTENTS {
            let write = self.write(extent, BLOCK_BYTES, fill);
            self.rig.say(write);
        }
    }

    fn write(&mut self, extent: u64, bytes: u64, fill: u8) -> Message {
        let data = Bytes::from(vec![fill; bytes as usize]);
        let (seq, offset, checksums) = (self.next_seq(), extent * EXTENT_BYTES, block_checksums(&data));
        Message::Write(Write {
            replica: ID,
            epoch: EPOCH,
            seq,
            offset,
            checksums,
            data,
            prefers_journal: false,
            marks: Marks::NONE,
        })
    }

    fn zero(&mut self, offset: u64, length: u64) -> Message {
        Message::Zero(Zero { replica: ID, epoch: EPOCH, seq: self.next_seq(), offset, length })
    }

    fn read(&self, extent: u64) -> Message {
        let offset = extent * EXTENT_BYTES;
        Message::Read(Read { id: 9, replica: ID, epoch: EPOCH, after: self.seq, offset, length: 4096 })
    }

    /// Applies everything, so that its entries are only in the maps, and empties the cache.
    fn evict(&mut self) {
        self.rig.say(Message::Sync(Vec::new()));
        self.rig.now = self.rig.now + Duration::from_millis(100);
        self.rig.end_batch();
        assert_eq!(self.rig.node.engine().applied(), self.rig.node.engine().durable());
        self.rig.sent.clear();
        self.dir.evict();
    }

    /// Does something with an empty cache, and returns the last message that the node has sent.
    fn cold(&mut self, act: impl FnOnce(&mut Rig)) -> Option<Message> {
        self.evict();
        act(&mut self.rig);
        assert_eq!(self.dir.waited_for(), []);
        self.rig.sent.pop()
    }

    fn say_cold(&mut self, message: Message) -> Option<Message> {
        self.cold(|rig| rig.say(message))
    }

    fn ask_cold(&mut self, message: Message) -> Option<Message> {
        let peer = self.rig.node.on_session(Speaker::Peer(NodeId(2)));
        self.cold(|rig| {
            rig.node.on_message(peer, message, rig.now).unwrap();
            rig.end_batch();
        })
    }

    fn read_cold(&mut self, extent: u64) -> u8 {
        first_byte(self.say_cold(self.read(extent)).as_ref()).expect("an answer")
    }

    fn tick_cold(&mut self) {
        self.cold(|rig| {
            rig.node.tick(rig.now).unwrap();
            rig.pump();
        });
    }
}

fn first_byte(message: Option<&Message>) -> Option<u8> {
    match message? {
        Message::ReadReply(ReadReply { result: ReadResult::Data { data, .. }, .. }) => Some(data[0]),
        _ => None,
    }
}

#[test]
fn writes_zeroes_and_reads_do_not_wait() {
    for mut test in [Test::new(OFF), Test::with_snapshot(OFF)] {
        for (extent, bytes) in [(0, BLOCK_BYTES), (500, 2 * EXTENT_BYTES)] {
            let write = test.write(extent, bytes, 5);
            test.say_cold(write);
            assert_eq!(test.read_cold(extent), 5);
        }
        let zero = test.zero(BLOCK_BYTES, 1000 * EXTENT_BYTES);
        test.say_cold(zero);
        assert_eq!(EXTENTS.map(|extent| test.read_cold(extent)), [5, 0, 0]);
    }
}

#[test]
fn block_status_does_not_wait() {
    let mut test = Test::with_snapshot(OFF);
    for (since, for_write) in [(None, false), (Some(SNAPSHOT), false), (None, true)] {
        let (after, length) = (test.seq, 1024 * EXTENT_BYTES);
        let asked =
            BlockStatus { id: 9, replica: ID, epoch: EPOCH, after, offset: 0, length, since, for_write };
        let answer = test.say_cold(Message::BlockStatus(asked));
        let Some(Message::BlockStatusReply(reply)) = answer else { panic!("{answer:?}") };
        assert!(reply.result.unwrap().len() >= 2 * EXTENTS.len());
    }
}

#[test]
fn a_peer_is_served_without_a_wait() {
    let mut test = Test::with_snapshot(OFF);
    let (replica, epoch, last_epoch, allow_mixed, after) = (ID, EPOCH, EPOCH, false, test.seq);
    for (view, fill) in [(None, 2), (Some(SNAPSHOT), 1)] {
        let (since, from) = (Seq::ZERO, ExtentIndex::ZERO);
        let list = List {
            header: PullHeader { replica, epoch, last_epoch, allow_mixed, after },
            since,
            from,
            max: 9,
            view,
        };
        let answer = test.ask_cold(Message::List(list));
        let Some(Message::ListReply(reply)) = answer else { panic!("{answer:?}") };
        assert_eq!(reply.result.unwrap().1, EXTENTS.map(|extent| ExtentIndex(extent as u32)));

        let fetch = Fetch {
            header: PullHeader { replica, epoch, last_epoch, allow_mixed, after },
            extent: ExtentIndex(500),
            view,
        };
        let answer = test.ask_cold(Message::Fetch(fetch));
        let Some(Message::FetchReply(reply)) = answer else { panic!("{answer:?}") };
        assert_eq!(reply.result.unwrap().data[0], fill);
    }
}

#[test]
fn nothing_is_read_for_a_refused_read_or_fetch() {
    let mut test = Test::new(OFF);
    let (replica, epoch, after, before) = (ID, Epoch(0), test.seq, test.rig.node.counters().map_reads);
    let answer = test.say_cold(Message::Read(Read { id: 9, replica, epoch, after, offset: 0, length: 4096 }));
    assert!(matches!(answer, Some(Message::ReadReply(ReadReply { result: ReadResult::Refused(_), .. }))));
    let (extent, view) = (ExtentIndex(500), None);
    let fetch = Fetch {
        header: PullHeader { replica, epoch, last_epoch: EPOCH, allow_mixed: false, after },
        extent,
        view,
    };
    let answer = test.ask_cold(Message::Fetch(fetch));
    assert!(matches!(answer, Some(Message::FetchReply(FetchReply { result: Err(_), .. }))));
    assert_eq!(test.rig.node.counters().map_reads, before);
}

#[test]
fn a_resync_does_not_wait() {
    let mut test = Test::new(OFF);
    let join_at = Seq(9);
    test.rig.open(EPOCH);
    test.rig.say(Message::Resync(Resync {
        replica: ID,
        epoch: EPOCH,
        mode: ResyncMode::Join,
        common: Point { epoch: EPOCH, seq: Seq(2) },
        history: vec![EpochStart { epoch: EPOCH, first: Seq(1) }],
        join_at,
        source_mixed: false,
        source: Source { node: NodeId(2), address: String::new(), replica: PEER },
        accepts_loss: false,
    }));
    let data = Bytes::from(vec![8; EXTENT_BYTES as usize]);
    let checksums = block_checksums(&data).try_into().unwrap();
    let fetched = FetchedExtent {
        position: Seq(8),
        version: Seq(8),
        zero_mask: 0,
        checksums,
        data,
        loss: Default::default(),
    };
    for answer in [
        Message::SnapshotList(SnapshotList { replica: PEER, result: Ok((Seq(8), vec![])) }),
        Message::ListReply(ListReply { replica: PEER, result: Ok((Seq(8), vec![])) }),
        Message::FetchReply(FetchReply { replica: PEER, extent: ExtentIndex(1000), result: Ok(fetched) }),
    ] {
        test.cold(|rig| rig.answer(answer));
    }
    assert_eq!(test.rig.node.counters().pulled_bytes, EXTENT_BYTES);
}

/// The cache is emptied only while the scrub rests, because a step uses what the one before has read.
#[test]
fn a_scrub_does_not_wait() {
    let scrub_interval = Duration::from_secs(3600);
    let mut test =
        Test::with_snapshot(Limits { scrub_bytes_per_second: Some(1 << 30), scrub_interval, ..OFF });
    test.cold(|rig| {
        for _ in 0..10 {
            rig.now = rig.now + Duration::from_millis(5);
            rig.node.tick(rig.now).unwrap();
            rig.pump();
        }
    });
    assert_eq!(test.rig.node.scrub_laps().0, 1);
    assert!(test.rig.node.engine().statistics().scrubbed_bytes >= 6 * BLOCK_BYTES);
}

#[test]
fn a_deleted_snapshot_is_folded_without_a_wait() {
    let mut test = Test::with_snapshot(OFF);
    let snapshots = KeptSnapshots { ids: [].into(), up_to: SNAPSHOT };
    let without = Assignment { wanted: Wanted::Kept, snapshots, ..assignment(ID, 1024) };
    test.rig.node.on_assignments(&[without], test.rig.now).unwrap();
    assert!(test.rig.node.engine().has_folding());
    test.tick_cold();
    assert!(!test.rig.node.engine().has_folding(), "a tick folds as much as if all were cached");
}

#[test]
fn only_what_must_follow_a_write_waits_for_its_entries() {
    let mut test = Test::new(OFF);
    test.evict();
    test.rig.say(test.read(500));
    let (cold, cached) = (test.write(0, BLOCK_BYTES, 5), test.write(500, BLOCK_BYTES, 6));
    let Test { rig, .. } = &mut test;
    rig.node.on_message(rig.session, cold, rig.now).unwrap();
    let Some(Output::Read(job)) = rig.node.outputs().pop() else { panic!("the entry is not read") };

    test.rig.sent.clear();
    test.rig.say(Message::Read(Read {
        id: 9,
        replica: ID,
        epoch: EPOCH,
        after: Seq(test.seq.0 - 1),
        offset: 500 * EXTENT_BYTES,
        length: 4096,
    }));
    assert_eq!(first_byte(test.rig.sent.pop().as_ref()), Some(1), "a read of other data goes ahead");
    for message in [cached, test.read(0), Message::Sync(Vec::new())] {
        test.rig.say(message);
    }
    assert_eq!((test.rig.sent.len(), test.rig.node.counters().writes), (0, 3));

    test.rig.carry_out(Output::Read(job));
    test.rig.end_batch();
    assert_eq!(test.rig.sent.iter().find_map(|message| first_byte(Some(message))), Some(5));
    let durable = test.rig.sent.iter().rev().find_map(|message| match message {
        Message::Positions(positions) => Some(positions.replicas[0].durable),
        _ => None,
    });
    assert_eq!((durable, test.rig.node.counters().map_reads), (Some(test.seq), 2));
}
