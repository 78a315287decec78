//! What a storage node answers to those who read snapshots and ask for changes (rule N7).

use crate::support::cache::CachedDir;
use crate::support::rig::{ID, PEER, Rig};
use crate::support::{OFF, assignment};
use bytes::Bytes;
use quoin_disk::{Dir, MemDir, OpenMode};
use quoin_storage_node::node::{Assignment, KeptSnapshots, Output, Wanted};
use quoin_types::block::BlockState::{self, Data, Hole, Unchanged, Zero as Zeros};
use quoin_types::*;
use quoin_wire::*;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);
const MONDAY: SnapshotId = SnapshotId(10);
const TUESDAY: SnapshotId = SnapshotId(11);
const LIVE: Subject = Subject::Live { epoch: EPOCH, after: Seq(8) };

struct Test {
    rig: Rig,
    reader: SessionId,
}

impl Test {
    /// Monday has ones in three extents. For Tuesday, the first is trimmed and the second overwritten. Since then, the
    /// second was overwritten again.
    fn new(dir: impl Dir + 'static) -> Self {
        let mut rig = Rig::new(Arc::new(dir), OFF);
        let (replica, epoch) = (ID, EPOCH);
        let write = |seq, extent: u64, fill| {
            let data = Bytes::from(vec![fill; BLOCK_BYTES as usize]);
            let (offset, checksums) = (extent * EXTENT_BYTES, block_checksums(&data));
            Message::Write(Write {
                replica,
                epoch,
                seq: Seq(seq),
                offset,
                checksums,
                data,
                prefers_journal: false,
                marks: Marks::NONE,
            })
        };
        let snapshot =
            |seq, snapshot| Message::Snapshot(Snapshot { replica, epoch, seq: Seq(seq), snapshot });
        let trim = Message::Zero(Zero { replica, epoch, seq: Seq(5), offset: 0, length: EXTENT_BYTES });
        let monday = [write(1, 0, 1), write(2, 1, 1), write(3, 2, 1), snapshot(4, MONDAY)];
        let earlier = monday.into_iter().chain([trim, write(6, 1, 2), snapshot(7, TUESDAY)]).collect();
        // Everything gets applied and written back, so that it is only in the files. Deferred entries go there with the
        // first write after a checkpoint.
        for messages in [earlier, vec![write(8, 1, 3)]] {
            messages.into_iter().chain([Message::Sync(Vec::new())]).for_each(|message| rig.say(message));
            for _ in 0..2 {
                rig.now = rig.now + Duration::from_secs(20);
                rig.node.tick(rig.now).unwrap();
                rig.pump();
            }
        }
        let reader = rig.node.on_session(Speaker::Reader);
        rig.end_batch();
        Self { rig, reader }
    }

    fn ask(&mut self, message: Message) -> Option<Message> {
        self.rig.sent.clear();
        let is_live = matches!(message, Message::Changes(Changes { of: Subject::Live { .. }, .. }));
        let session = if is_live { self.rig.session } else { self.reader };
        self.rig.node.on_message(session, message, self.rig.now).unwrap();
        self.rig.end_batch();
        self.rig.sent.pop()
    }

    fn read(&mut self, snapshot: SnapshotId, extent: u64) -> Result<u8, ReadResult> {
        first_byte(self.ask(read(snapshot, extent, 4096)))
    }

    /// The runs from this extent up to the end of the fourth, and the point.
    fn changes(&mut self, of: Subject, since: Since, extent: u64) -> Result<(Runs, Option<Point>), Refusal> {
        let Some(Message::ChangesReply(reply)) = self.ask(changes(of, since, extent)) else {
            panic!("no answer")
        };
        assert_eq!(reply.snapshot, of.snapshot());
        let changed = reply.result?;
        Ok((changed.runs.iter().map(|run| (run.blocks, run.state)).collect(), changed.point))
    }

    fn begin_resync(&mut self) {
        self.rig.say(Message::Resync(Resync {
            replica: ID,
            epoch: EPOCH,
            mode: ResyncMode::Round,
            common: point(1, 8),
            history: vec![EpochStart { epoch: EPOCH, first: Seq(1) }],
            join_at: Seq(20),
            source_mixed: false,
            source: Source { node: NodeId(2), address: String::new(), replica: PEER },
            accepts_loss: false,
        }));
    }

    fn delete_monday(&mut self) {
        let snapshots = KeptSnapshots { ids: [TUESDAY].into(), up_to: TUESDAY };
        let assignment = Assignment { wanted: Wanted::Kept, snapshots, ..assignment(ID, 1024) };
        self.rig.node.on_assignments(&[assignment], self.rig.now).unwrap();
        self.rig.end_batch();
    }
}

type Runs = Vec<(u32, BlockState)>;

fn point(epoch: u64, seq: u64) -> Point {
    Point { epoch: Epoch(epoch), seq: Seq(seq) }
}

fn read(snapshot: SnapshotId, extent: u64, length: u32) -> Message {
    Message::ReadSnapshot(ReadSnapshot {
        id: 1,
        replica: ID,
        snapshot,
        offset: extent * EXTENT_BYTES,
        length,
    })
}

fn changes(of: Subject, since: Since, extent: u64) -> Message {
    let (offset, length) = (extent * EXTENT_BYTES, (4 - extent) * EXTENT_BYTES);
    Message::Changes(Changes { id: 1, replica: ID, of, since, offset, length })
}

fn first_byte(answer: Option<Message>) -> Result<u8, ReadResult> {
    match answer {
        Some(Message::ReadSnapshotReply(reply)) => match reply.result {
            ReadResult::Data { data, .. } => Ok(data[0]),
            other => Err(other),
        },
        other => panic!("{other:?}"),
    }
}

fn flip(dir: &MemDir, name: &str, at: u64) {
    let (file, mut byte) = (dir.open(name, OpenMode::Existing).unwrap(), [0]);
    file.read_at(&mut byte, at).unwrap();
    file.write_at(&[byte[0] ^ 4], at).unwrap();
}

#[test]
fn n7_a_snapshot_is_read_under_any_epoch_but_not_from_a_mixed_replica() {
    let mut test = Test::new(MemDir::new());
    assert_eq!([0, 1, 2, 3].map(|extent| test.read(TUESDAY, extent)), [0, 2, 1, 0].map(Ok));
    assert_eq!(test.read(SnapshotId(12), 0), Err(ReadResult::Refused(Refusal::LacksSnapshot)));
    assert_eq!(test.read(MONDAY, 1024), Err(ReadResult::Refused(Refusal::WrongState)));
    test.rig.open(Epoch(2));
    assert_eq!(test.read(MONDAY, 0), Ok(1));

    let mut test = Test::new(MemDir::new());
    test.begin_resync();
    assert_eq!(test.read(MONDAY, 0), Err(ReadResult::Refused(Refusal::Behind)));
    assert_eq!(test.changes(Subject::Snapshot(MONDAY), Since::Beginning, 0), Err(Refusal::Behind));
}

#[test]
fn n7_is_checked_when_the_disk_has_answered() {
    type Meanwhile = fn(&mut Test);
    let cases: [(Meanwhile, _); 2] =
        [(Test::begin_resync, Refusal::Behind), (Test::delete_monday, Refusal::LacksSnapshot)];
    for (meanwhile, refusal) in cases {
        let dir = CachedDir::new();
        let mut test = Test::new(dir.clone());
        dir.evict();
        test.rig.hangs = |output| matches!(output, Output::Read(_));
        assert_eq!(test.ask(read(MONDAY, 2, 4096)), None);
        assert_eq!(test.ask(changes(Subject::Snapshot(MONDAY), Since::Beginning, 0)), None);
        assert_eq!(dir.waited_for(), []);
        meanwhile(&mut test);
        test.rig.stop_hanging();
        let Some(Message::ChangesReply(reply)) = test.rig.sent.pop() else { panic!("no answer") };
        assert_eq!(reply.result, Err(refusal));
        assert_eq!(first_byte(test.rig.sent.pop()), Err(ReadResult::Refused(refusal)));
    }
}

#[test]
fn changes_tell_data_from_holes() {
    let mut test = Test::new(MemDir::new());
    let (tuesday, monday) = (Subject::Snapshot(TUESDAY), Since::Snapshot(MONDAY));
    let delta = vec![(16, Hole), (1, Data), (15, Zeros), (32, Unchanged)];
    assert_eq!(test.changes(tuesday, monday, 0), Ok((delta.clone(), Some(point(1, 7)))));
    let all = vec![(1, Data), (15, Zeros), (16, Unchanged)];
    assert_eq!(test.changes(Subject::Snapshot(MONDAY), Since::Beginning, 2), Ok((all, Some(point(1, 4)))));
    let latest = vec![(16, Unchanged), (1, Data), (15, Zeros), (32, Unchanged)];
    assert_eq!(test.changes(LIVE, Since::Snapshot(TUESDAY), 0), Ok((latest, None)));
    assert_eq!(
        test.changes(Subject::Snapshot(MONDAY), Since::Snapshot(TUESDAY), 0),
        Err(Refusal::WrongState)
    );

    test.delete_monday();
    assert_eq!(test.changes(tuesday, monday, 0), Err(Refusal::LacksSnapshot));
    assert_eq!(test.changes(tuesday, Since::Point(point(1, 4)), 0), Ok((delta, Some(point(1, 7)))));
    for strange in [point(2, 4), point(1, 9)] {
        assert_eq!(test.changes(LIVE, Since::Point(strange), 0), Err(Refusal::WrongState));
    }
}

#[test]
fn r0_holds_for_changes_of_the_present_state() {
    let mut test = Test::new(MemDir::new());
    let ahead = Subject::Live { epoch: EPOCH, after: Seq(9) };
    assert_eq!(test.changes(ahead, Since::Beginning, 0), Err(Refusal::Behind));
    test.rig.open(Epoch(2));
    assert_eq!(test.changes(LIVE, Since::Beginning, 0), Err(Refusal::HigherEpoch(Epoch(2))));
}

#[test]
fn changes_are_never_guessed_from_a_damaged_entry() {
    for of in [LIVE, Subject::Snapshot(TUESDAY)] {
        let dir = MemDir::new();
        let mut test = Test::new(dir.clone());
        flip(&dir, "map.1", 4096 + 2 * 96 + 11);
        assert_eq!(test.changes(of, Since::Beginning, 0).unwrap().0.iter().map(|run| run.0).sum::<u32>(), 32);
        assert_eq!(test.changes(of, Since::Beginning, 2), Err(Refusal::Disk));
        assert_eq!(test.changes(of, Since::Beginning, 3).unwrap().0.len(), 1);
        // Monday's snapshot has that very entry, so the extent cannot have changed since.
        let since_monday = test.changes(of, Since::Snapshot(MONDAY), 0).unwrap().0;
        assert_eq!(since_monday, [(16, Hole), (1, Data), (15, Zeros), (32, Unchanged)]);
        assert_eq!(test.read(MONDAY, 2), Err(ReadResult::Mismatch { extent: ExtentIndex(2), version: None }));
        assert_eq!(test.rig.node.damaged_extents(), 1);
    }
}

/// Without a gateway nothing is inspected, and the managers appoint a steward only for damage that is certain.
#[test]
fn damage_that_a_reader_meets_is_reported_without_an_attachment() {
    let dir = MemDir::new();
    let mut test = Test::new(dir.clone());
    test.rig.node.on_session_closed(test.rig.session);
    let bytes = dir.open("data", OpenMode::Existing).unwrap().len().unwrap();
    (77..bytes).step_by(EXTENT_BYTES as usize).for_each(|at| flip(&dir, "data", at));
    // The first is only Monday's. The last is shared with Tuesday and the present state.
    for (snapshot, extent, version) in [(MONDAY, 0, 1), (MONDAY, 2, 3), (TUESDAY, 2, 3)] {
        let mismatch = ReadResult::Mismatch { extent: ExtentIndex(extent), version: Some(Seq(version)) };
        assert_eq!(test.read(snapshot, extent.into()), Err(mismatch));
    }
    assert_eq!(test.rig.node.damaged_volumes(), [(ID.0, 2)].into());
}

#[test]
fn a_session_gets_no_more_than_its_share_at_once() {
    let mut test = Test::new(MemDir::new());
    for _ in 0..2 {
        test.rig.sent.clear();
        for _ in 0..6 {
            test.rig.node.on_message(test.reader, read(MONDAY, 0, 1 << 20), test.rig.now).unwrap();
        }
        test.rig.end_batch();
        let answers = test.rig.sent.drain(..).map(|answer| first_byte(Some(answer)));
        assert_eq!(answers.filter(Result::is_ok).count() as u64, READER_BYTES_MAX >> 20);
    }
}

#[test]
fn a_reader_may_send_nothing_else() {
    let live = Read { id: 1, replica: ID, epoch: EPOCH, after: Seq(0), offset: 0, length: 4096 };
    let trim = Zero { replica: ID, epoch: EPOCH, seq: Seq(9), offset: 0, length: 4096 };
    for message in [Message::Read(live), Message::Zero(trim), changes(LIVE, Since::Beginning, 0)] {
        let mut test = Test::new(MemDir::new());
        test.rig.node.on_message(test.reader, message, test.rig.now).unwrap();
        assert!(matches!(test.rig.node.outputs()[..], [Output::Close(session, _)] if session == test.reader));
    }
}
