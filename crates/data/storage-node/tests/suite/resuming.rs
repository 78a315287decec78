//! A resync keeps what it has pulled, whatever interrupts it (rules S5, S6). The test is the gateway and the peer.

use crate::support::OFF;
use crate::support::messages::start;
use crate::support::rig::{ID, PEER, Rig};
use bytes::Bytes;
use quoin_disk::MemDir;
use quoin_storage_node::node::Limits;
use quoin_types::*;
use quoin_wire::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);
const EXTENTS: u32 = 64;

/// The version of each extent, which is also what its first block is filled with.
type Versions = BTreeMap<u32, u64>;

struct Test {
    rig: Rig,
    dir: MemDir,
    /// The peer's state.
    history: Vec<EpochStart>,
    position: u64,
    live: Versions,
    snapshots: Vec<(SnapshotPoint, Versions)>,
    /// An extent that the peer cannot deliver.
    damaged: Option<u32>,
    fetches: u32,
}

fn block(version: u64) -> Bytes {
    vec![version as u8 | 0x80; BLOCK_BYTES as usize].into()
}

impl Test {
    /// The peer has written every extent.
    fn new(limits: Limits) -> Self {
        let dir = MemDir::new();
        let rig = Rig::new(Arc::new(dir.clone()), limits);
        let history = start(ID, EPOCH).history;
        let (live, snapshots) = (Versions::new(), Vec::new());
        let mut test = Self { rig, dir, history, position: 0, live, snapshots, damaged: None, fetches: 0 };
        (0..EXTENTS).for_each(|extent| test.write(extent));
        test
    }

    fn write(&mut self, extent: u32) {
        self.position += 1;
        self.live.insert(extent, self.position);
    }

    /// The peer takes a snapshot, and keeps the last two.
    fn rotate(&mut self) {
        self.position += 1;
        let point = SnapshotPoint { id: SnapshotId(self.position), seq: Seq(self.position) };
        self.snapshots.push((point, self.live.clone()));
        self.snapshots.drain(..self.snapshots.len().saturating_sub(2));
    }

    fn epoch(&self) -> Epoch {
        self.history.last().unwrap().epoch
    }

    fn attach(&mut self) {
        self.history.push(EpochStart { epoch: self.epoch().next(), first: Seq(self.position + 1) });
    }

    /// A write that the replica gets, too.
    fn write_live(&mut self, extent: u32) {
        self.write(extent);
        let data = block(self.position);
        self.rig.say(Message::Write(Write {
            replica: ID,
            epoch: self.epoch(),
            seq: Seq(self.position),
            offset: ExtentIndex(extent).byte_offset(),
            checksums: block_checksums(&data),
            data,
            prefers_journal: false,
            marks: Marks::NONE,
        }));
    }

    fn order(&mut self, mode: ResyncMode) {
        self.rig.open(self.epoch());
        self.rig.asked.clear();
        self.rig.say(Message::Resync(Resync {
            replica: ID,
            epoch: self.epoch(),
            mode,
            common: Point { epoch: EPOCH, seq: Seq::ZERO },
            history: self.history.clone(),
            join_at: Seq(self.position + 1),
            source_mixed: false,
            source: Source { node: NodeId(2), address: String::new(), replica: PEER },
            accepts_loss: false,
        }));
    }

    fn view(&self, view: Option<SnapshotId>) -> Result<&Versions, Refusal> {
        let Some(id) = view else { return Ok(&self.live) };
        let found = self.snapshots.iter().find(|(point, _)| point.id == id);
        found.map(|(_, versions)| versions).ok_or(Refusal::LacksSnapshot)
    }

    fn answer_to(&mut self, request: &Message) -> Message {
        let (replica, position) = (PEER, Seq(self.position));
        match request {
            Message::List(list) => {
                let changed = |versions: &Versions| {
                    let changed = versions.iter().filter(|(_, version)| **version > list.since.0);
                    (position, changed.map(|(extent, _)| ExtentIndex(*extent)).collect())
                };
                Message::ListReply(ListReply { replica, result: self.view(list.view).map(changed) })
            }
            Message::Fetch(fetch) => {
                let content = |versions: &Versions| {
                    let version = versions[&fetch.extent.0];
                    let (data, mut checksums) = (block(version), [0; 16]);
                    checksums[0] = block_checksum(&data);
                    FetchedExtent {
                        position,
                        version: Seq(version),
                        zero_mask: !1,
                        checksums,
                        data,
                        loss: Default::default(),
                    }
                };
                let is_damaged = self.damaged == Some(fetch.extent.0);
                let result = if is_damaged { Err(Refusal::Disk) } else { self.view(fetch.view).map(content) };
                self.fetches += u32::from(result.is_ok());
                Message::FetchReply(FetchReply { replica, extent: fetch.extent, result })
            }
            _ => {
                let points = self.snapshots.iter().map(|(point, _)| *point).collect();
                Message::SnapshotList(SnapshotList { replica, result: Ok((position, points)) })
            }
        }
    }

    /// The peer answers until it has delivered so many extents, or the pull has ended.
    fn serve(&mut self, extents: u32) {
        let enough = self.fetches + extents;
        while self.fetches < enough && self.rig.pull.is_some() {
            if self.rig.asked.is_empty() {
                self.rig.now = self.rig.now + Duration::from_millis(5);
                self.rig.node.tick(self.rig.now).unwrap();
                self.rig.pump();
            } else {
                let request = self.rig.asked.remove(0);
                let answer = self.answer_to(&request);
                self.rig.answer(answer);
            }
        }
    }

    /// The last report to the gateway: its state, and the extents done and in all.
    fn report(&self) -> (ResyncState, u64, u64) {
        let last = self.rig.sent.iter().rev().find_map(|message| match message {
            Message::ResyncReport(report) => Some(*report),
            _ => None,
        });
        let last = last.expect("a report");
        (last.state, last.done_bytes / EXTENT_BYTES, last.total_bytes / EXTENT_BYTES)
    }

    fn join(&mut self) {
        self.order(ResyncMode::Join);
        self.finish_join();
    }

    /// Completes the resync, and compares all views with the peer's.
    fn finish_join(&mut self) {
        self.serve(1000);
        assert_eq!(self.report().0, ResyncState::Complete);
        let peer = self.rig.node.on_session(Speaker::Peer(NodeId(2)));
        let views: Vec<_> = self.snapshots.iter().map(|(point, _)| Some(point.id)).chain([None]).collect();
        for (view, extent) in views.into_iter().flat_map(|view| (0..EXTENTS).map(move |at| (view, at))) {
            let version = self.view(view).unwrap()[&extent];
            let (epoch, after, extent) = (self.epoch(), Seq::ZERO, ExtentIndex(extent));
            let fetch = Fetch {
                header: PullHeader { replica: ID, epoch, last_epoch: epoch, allow_mixed: false, after },
                extent,
                view,
            };
            self.rig.node.on_message(peer, Message::Fetch(fetch), self.rig.now).unwrap();
            self.rig.pump();
            let Some(Message::FetchReply(reply)) = self.rig.sent.pop() else { panic!("no answer") };
            let own = reply.result.unwrap();
            assert!((own.version, own.data) == (Seq(version), block(version)), "{extent} of {view:?}");
        }
    }
}

#[test]
fn s5_a_copy_finishes_although_no_snapshot_lives_long_enough_to_be_copied() {
    let mut test = Test::new(OFF);
    test.rotate();
    test.order(ResyncMode::Round);
    for turn in 0..40 {
        test.serve(5);
        test.write(turn % 3);
        test.rotate();
    }
    assert_eq!(test.report().0, ResyncState::RoundDone);
    test.join();
    assert!(test.fetches < EXTENTS + 40, "{} extents were fetched", test.fetches);
}

#[test]
fn s5_a_pull_that_is_interrupted_goes_on_where_it_was() {
    let mut test = Test::new(OFF);
    for turn in 1..=5 {
        test.order(ResyncMode::Round);
        test.serve(10);
        test.rig.node.on_peer_closed(test.rig.pull.unwrap());
        test.rig.pump();
        assert_eq!(test.report(), (ResyncState::Failed(Refusal::Behind), 10 * turn, EXTENTS.into()));
    }
    test.join();
    assert_eq!((test.fetches, test.report().1), (EXTENTS, EXTENTS.into()));
}

#[test]
fn s6_new_attachments_fetch_neither_what_was_pulled_nor_what_was_written_live() {
    let mut test = Test::new(OFF);
    for turn in 1..=5 {
        test.order(ResyncMode::Join);
        test.serve(10);
        test.write_live(turn);
        test.attach();
    }
    test.order(ResyncMode::Join);
    assert_eq!(test.report(), (ResyncState::Running, 50, EXTENTS.into()));
    test.join();
    assert_eq!(test.fetches, EXTENTS);
}

#[test]
fn s6_writes_that_a_new_attachment_discards_are_undone() {
    let mut test = Test::new(OFF);
    let before = (test.position, test.live.clone());
    test.write(0);
    test.order(ResyncMode::Join);
    test.serve(10);
    test.write_live(1);
    (test.position, test.live) = before;
    test.attach();
    (2..5).for_each(|extent| test.write(extent));
    test.join();
    assert_eq!(test.fetches, EXTENTS + 5);
}

/// With that version, the extent would seem to have changed since a later snapshot, and a rollback would leave it out.
#[test]
fn s3_a_live_write_does_not_preserve_the_version_of_a_discarded_one() {
    let mut test = Test::new(OFF);
    test.join();
    let before = (test.position, test.live.clone());
    (0..5).for_each(|_| test.write_live(1));
    (test.position, test.live) = before;
    test.attach();
    test.order(ResyncMode::Join);
    test.write_live(1);
    test.finish_join();
}

#[test]
fn s5_a_pull_goes_on_after_a_crash() {
    let mut test = Test::new(OFF);
    test.rotate();
    for _ in 0..3 {
        test.order(ResyncMode::Join);
        test.serve(15);
        test.rig.now = test.rig.now + Duration::from_secs(1);
        test.rig.node.tick(test.rig.now).unwrap();
        test.rig.pump();
        test.serve(2);
        test.dir = test.dir.process_crash();
        test.rig.crash(Arc::new(test.dir.clone()), OFF);
    }
    test.join();
    assert_eq!((test.fetches, test.report().1), (EXTENTS + 3 * 2, EXTENTS.into()));
}

/// The peer is ahead of the live stream, whose older write has replaced the pulled block.
#[test]
fn s5_what_a_broken_join_wrote_live_is_pulled_again() {
    let mut test = Test::new(OFF);
    test.order(ResyncMode::Join);
    test.write(0);
    let (seq, data) = (Seq(test.position), block(test.position));
    test.write(0);
    test.serve(5);
    let checksums = block_checksums(&data);
    test.rig.say(Message::Write(Write {
        replica: ID,
        epoch: EPOCH,
        seq,
        offset: 0,
        checksums,
        data,
        prefers_journal: false,
        marks: Marks::NONE,
    }));
    test.join();
}

/// Every attachment begins with a join. What that wrote live would have to be pulled again for the snapshot.
#[test]
fn n5_short_attachments_do_not_undo_the_copying_of_a_snapshot() {
    let mut test = Test::new(OFF);
    test.rotate();
    test.order(ResyncMode::Round);
    test.serve(8);
    for _ in 1..EXTENTS / 8 {
        test.attach();
        test.order(ResyncMode::Join);
        (0..8).for_each(|extent| test.write_live(extent));
        test.serve(8);
        assert_eq!(test.report().0, ResyncState::Failed(Refusal::LacksSnapshot));
        test.order(ResyncMode::Round);
        test.serve(8);
    }
    test.attach();
    test.join();
    assert_eq!(test.fetches, EXTENTS + 8);
}

#[test]
fn what_clients_change_is_no_progress_while_an_extent_never_arrives() {
    let mut test = Test::new(OFF);
    test.damaged = Some(EXTENTS - 1);
    for _ in 0..5 {
        test.order(ResyncMode::Round);
        test.serve(1000);
        let (state, done, _) = test.report();
        assert_eq!((state, done), (ResyncState::Failed(Refusal::PeerDamaged), u64::from(EXTENTS) - 1));
        (0..8).for_each(|extent| test.write(extent));
    }
    test.damaged = None;
    test.join();
}

#[test]
fn only_what_was_there_before_is_held_to_the_rate_once_snapshots_keep_coming() {
    let mut test = Test::new(Limits { resync_bytes_per_second: Some(32 * EXTENT_BYTES), ..OFF });
    let timed = |test: &mut Test| {
        let began = test.rig.now;
        test.order(ResyncMode::Round);
        test.serve(1000);
        test.rig.now.since(began)
    };
    assert!(timed(&mut test) > Duration::from_millis(1800));
    (0..EXTENTS).for_each(|extent| test.write(extent));
    assert!(timed(&mut test) > Duration::from_millis(1800), "without snapshots, a join will follow");
    (0..EXTENTS).for_each(|extent| test.write(extent));
    test.rotate();
    assert!(timed(&mut test) < Duration::from_millis(200));
    test.join();
}
