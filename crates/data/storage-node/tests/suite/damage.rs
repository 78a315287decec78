//! Damage on a storage node whose disk is in memory, with the test as its gateway and peer: what is found, what is
//! reported, and what a repair may store.

use crate::support::messages::{open, start};
use crate::support::rig::{GATEWAY, ID, PEER, Rig};
use crate::support::{OFF, assignment, without_deferring};
use bytes::Bytes;
use quoin_disk::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation};
use quoin_storage_node::node::{
    Assignment, KeptSnapshots, Limits, Output, PullPurpose, ScrubProgress, Wanted,
};
use quoin_types::*;
use quoin_wire::*;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);
const RATE: u64 = 4 << 20;
const SCRUBS: Limits = Limits { scrub_bytes_per_second: Some(RATE), scrub_interval: DAY, ..OFF };
const DAY: Duration = Duration::from_secs(86_400);

struct Test {
    rig: Rig,
    dir: MemDir,
    faulty: FaultyDir,
    position: u64,
}

impl Test {
    fn new(limits: Limits) -> Self {
        let dir = MemDir::new();
        let faulty = without_deferring(dir.clone());
        Self { rig: Rig::new(Arc::new(faulty.clone()), limits), dir, faulty, position: 0 }
    }

    fn restart(&mut self, saved: Option<ScrubProgress>, day: u32) {
        self.rig.restart(Arc::new(self.faulty.clone()), SCRUBS);
        self.rig.node.resume_scrub(saved, self.rig.now, (DAY * day).as_millis() as u64);
    }

    fn tick_after(&mut self, after: Duration) {
        self.rig.now = self.rig.now + after;
        self.rig.node.tick(self.rig.now).unwrap();
        self.rig.pump();
    }

    /// Waits until everything written is applied. Scrub and repair do nothing meanwhile.
    fn until_applied(&mut self) {
        self.rig.say(Message::Sync(vec![ID]));
        self.rig.now = self.rig.now + Duration::from_millis(10);
        self.rig.end_batch();
    }

    fn tick(&mut self) {
        self.tick_after(Duration::from_millis(5));
    }

    /// Writes blocks filled with this byte.
    fn write(&mut self, first_block: u64, count: u64, fill: u8) {
        self.position += 1;
        let data = Bytes::from(vec![fill; (count * BLOCK_BYTES) as usize]);
        let (seq, offset) = (Seq(self.position), first_block * BLOCK_BYTES);
        let checksums = block_checksums(&data);
        self.rig.say(Message::Write(Write {
            replica: ID,
            epoch: EPOCH,
            seq,
            offset,
            checksums,
            data,
            prefers_journal: false,
            marks: Marks::NONE,
        }));
    }

    fn read(&mut self, first_block: u64, count: u64) -> ReadResult {
        self.rig.sent.clear();
        let (offset, length) = (first_block * BLOCK_BYTES, (count * BLOCK_BYTES) as u32);
        self.rig.say(Message::Read(Read { id: 1, replica: ID, epoch: EPOCH, after: Seq(0), offset, length }));
        let reply = self.rig.sent.iter().find_map(|message| match message {
            Message::ReadReply(reply) => Some(reply.result.clone()),
            _ => None,
        });
        reply.expect("an answer")
    }

    /// Reads blocks. Returns the byte that fills each.
    fn bytes(&mut self, first_block: u64, count: u64) -> Vec<u8> {
        match self.read(first_block, count) {
            ReadResult::Data { data, .. } => {
                data.chunks(BLOCK_BYTES as usize).map(|block| block[9]).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    fn flip(&self, name: &str, at: u64) {
        let file = self.dir.open(name, OpenMode::Existing).unwrap();
        let mut byte = [0];
        file.read_at(&mut byte, at).unwrap();
        file.write_at(&[byte[0] ^ 4], at).unwrap();
        file.sync().unwrap();
    }

    fn rot_entry(&mut self, extent: u64) {
        self.until_applied();
        self.flip("map.1", 4096 + extent * 96 + 11);
    }

    /// Damages a block of an extent, whose slot is read from the map file.
    fn rot_block(&mut self, extent: u64, block: u64) {
        self.until_applied();
        let mut slot = [0; 8];
        let map = self.dir.open("map.1", OpenMode::Existing).unwrap();
        map.read_at(&mut slot, 4096 + extent * 96).unwrap();
        self.flip("data", (u64::from_le_bytes(slot) << 16) + (block << 12) + 77);
    }

    /// The damage that the node has reported to its gateway since the last call.
    fn told(&mut self) -> Option<Damaged> {
        let told = self.rig.sent.iter().find_map(|message| match message {
            Message::Damaged(damaged) => Some(damaged.clone()),
            _ => None,
        });
        self.rig.sent.clear();
        told
    }

    fn order(&mut self, extent: u32, version: Option<u64>) {
        self.order_in(None, extent, version);
    }

    fn order_in(&mut self, snapshot: Option<SnapshotId>, extent: u32, version: Option<u64>) {
        let source = Source { node: NodeId(2), address: "peer:1".into(), replica: PEER };
        let (extent, version) = (ExtentIndex(extent), version.map(Seq));
        self.rig.say(Message::Repair(Repair {
            replica: ID,
            epoch: EPOCH,
            extent,
            version,
            source,
            snapshot,
        }));
    }

    fn snapshot(&mut self, id: u64) -> Option<SnapshotId> {
        self.position += 1;
        let (seq, snapshot) = (Seq(self.position), SnapshotId(id));
        self.rig.say(Message::Snapshot(Snapshot { replica: ID, epoch: EPOCH, seq, snapshot }));
        Some(snapshot)
    }

    /// The first byte of an extent as a peer gets it, or the mask of the blocks that it does not get.
    fn fetched(&mut self, view: Option<SnapshotId>, extent: u32) -> Result<u8, u16> {
        let peer = self.rig.node.on_session(Speaker::Peer(NodeId(2)));
        let (epoch, extent) = (EPOCH, ExtentIndex(extent));
        let fetch = Fetch {
            header: PullHeader { replica: ID, epoch, last_epoch: epoch, allow_mixed: false, after: Seq(0) },
            extent,
            view,
        };
        self.rig.node.on_message(peer, Message::Fetch(fetch), self.rig.now).unwrap();
        self.rig.pump();
        let Some(Message::FetchReply(reply)) = self.rig.sent.pop() else { panic!("no answer") };
        let fetched = reply.result.unwrap();
        if fetched.loss.is_some() { Err(fetched.loss.blocks) } else { Ok(fetched.data[0]) }
    }

    /// Lets time pass, and returns what the node then tells its gateway about its disk.
    fn fault_after(&mut self, seconds: u32) -> Option<DiskFault> {
        (0..5 * seconds).for_each(|_| self.tick_after(Duration::from_millis(200)));
        let heartbeat = Heartbeat { stamp: 0, instance: InstanceId([GATEWAY; 16]), replicas: Vec::new() };
        self.rig.sent.clear();
        self.rig.say(Message::Heartbeat(heartbeat));
        let Some(Message::HeartbeatReply(reply)) = self.rig.sent.first() else { panic!("no answer") };
        reply.disk_fault
    }

    fn fail_reads(&self, times: u64) {
        let (name_prefix, effect) = ("data".into(), Effect::InputOutput);
        self.faulty.inject(Fault { operation: Operation::Read, name_prefix, after: 0, times, effect });
    }

    fn fetch(&mut self) -> Option<Fetch> {
        self.rig.asked.drain(..).find_map(|message| match message {
            Message::Fetch(fetch) => Some(fetch),
            _ => None,
        })
    }

    /// Answers with the peer's extent. Each block is filled with one byte.
    fn give(&mut self, extent: u32, version: u64, blocks: [u8; 16]) {
        let data: Bytes = blocks.iter().flat_map(|byte| vec![*byte; BLOCK_BYTES as usize]).collect();
        let checksums = block_checksums(&data).try_into().unwrap();
        let (position, version, extent) = (Seq(version), Seq(version), ExtentIndex(extent));
        let fetched =
            FetchedExtent { position, version, zero_mask: 0, checksums, data, loss: Default::default() };
        self.answer(FetchReply { replica: PEER, extent, result: Ok(fetched) });
    }

    fn answer(&mut self, reply: FetchReply) {
        self.rig.answer(Message::FetchReply(reply));
    }

    fn damage(&self) -> (usize, u64, u64) {
        let counters = self.rig.node.counters();
        (self.rig.node.damaged_extents(), counters.damage_found, counters.repaired)
    }
}

fn mismatch(extent: u32, version: Option<u64>) -> ReadResult {
    ReadResult::Mismatch { extent: ExtentIndex(extent), version: version.map(Seq) }
}

#[test]
fn r3_a_damaged_block_is_reported_and_replaced() {
    let mut test = Test::new(OFF);
    test.write(0, 48, 7);
    test.rot_block(1, 5);
    assert_eq!(test.read(0, 32), mismatch(1, Some(1)));
    test.tick();
    test.tick();
    let told = test.told().expect("the gateway gets a report");
    assert_eq!((told.extent, told.version, told.tried), (ExtentIndex(1), Some(Seq(1)), vec![]));
    test.order(1, Some(1));
    assert_eq!(test.fetch().map(|fetch| (fetch.header.replica, fetch.header.after)), Some((PEER, Seq(1))));
    test.give(1, 1, [7; 16]);
    assert_eq!(test.bytes(0, 48), [7; 48]);
    assert_eq!(test.damage(), (0, 1, 1));
    test.tick_after(Duration::from_secs(60));
    assert_eq!(test.told(), None);
}

#[test]
fn r3_a_damaged_entry_is_reported_and_replaced() {
    let mut test = Test::new(OFF);
    test.write(0, 48, 7);
    test.rot_entry(2);
    assert_eq!(test.read(0, 48), mismatch(2, None), "not a refusal: the gateway reads elsewhere");
    test.tick();
    test.tick();
    assert_eq!(test.told().map(|told| (told.extent, told.version)), Some((ExtentIndex(2), None)));
    test.order(2, None);
    // Another extent is written meanwhile. The peer answers from its own later position.
    test.write(0, 1, 8);
    test.give(2, 1, [7; 16]);
    assert_eq!(test.bytes(32, 16), [7; 16]);
    assert_eq!(test.damage(), (0, 1, 1));
}

#[test]
fn r3_writes_that_the_stream_has_not_brought_yet_are_not_taken_from_a_peer() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    assert_eq!(test.read(0, 16), mismatch(0, Some(1)));
    test.tick();
    test.order(0, Some(1));
    // The peer already has write 2. Until it arrives here, it may still be undone.
    let mut newer = [7; 16];
    newer[9] = 8;
    test.give(0, 2, newer);
    assert_eq!(test.read(0, 16), mismatch(0, Some(1)));
    test.write(9, 1, 8);
    assert_eq!(test.bytes(0, 16), newer);
    assert_eq!(test.damage(), (0, 1, 1));
}

#[test]
fn r3_a_live_write_is_not_undone_by_a_repair() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    assert_eq!(test.read(0, 16), mismatch(0, Some(1)));
    test.tick();
    test.order(0, Some(1));
    test.write(4, 2, 8);
    test.give(0, 1, [7; 16]);
    let mut expected = [7; 16];
    expected[4..6].fill(8);
    assert_eq!(test.bytes(0, 16), expected);
}

#[test]
fn r3_an_order_for_another_version_is_not_carried_out() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    assert_eq!(test.read(0, 16), mismatch(0, Some(1)));
    test.tick();
    test.write(8, 1, 8);
    test.order(0, Some(1));
    assert_eq!(test.fetch(), None);
    // The extent is inspected and reported again.
    test.rig.sent.clear();
    test.tick();
    test.tick();
    assert_eq!(test.told().map(|told| told.version), Some(Some(Seq(2))));
    // The whole extent is overwritten. The inspection finds no more damage.
    test.write(0, 16, 9);
    test.order(0, Some(2));
    test.tick();
    test.tick();
    assert_eq!((test.damage(), test.told()), ((0, 1, 0), None));
}

#[test]
fn a_source_without_a_good_copy_is_named_in_the_next_report() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    assert_eq!(test.read(0, 16), mismatch(0, Some(1)));
    test.tick();
    test.order(0, Some(1));
    test.answer(FetchReply { replica: PEER, extent: ExtentIndex(0), result: Err(Refusal::Disk) });
    test.rig.sent.clear();
    test.tick();
    assert_eq!(test.told().map(|told| told.tried), Some(vec![PEER]));
    // Nobody else has a good copy. After a pause, all are tried again.
    test.tick_after(Duration::from_secs(2));
    test.tick();
    assert_eq!((test.told(), test.damage()), (None, (1, 1, 0)));
    test.tick_after(Duration::from_secs(10));
    test.tick();
    assert_eq!(test.told().map(|told| told.tried), Some(vec![]));
    // A peer that is behind is asked again.
    test.order(0, Some(1));
    assert!(test.fetch().is_some());
    test.answer(FetchReply { replica: PEER, extent: ExtentIndex(0), result: Err(Refusal::Behind) });
    test.tick();
    assert!(test.fetch().is_some());
}

#[test]
fn l1_a_write_onto_a_damaged_entry_is_taken_and_the_other_blocks_are_lost() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_entry(0);
    test.rig.sent.clear();
    test.write(3, 1, 8);
    assert!(!test.rig.sent.iter().any(|message| matches!(message, Message::Refused(_))));
    assert_eq!(test.fetched(None, 0), Err(!(1 << 3)));
    assert_eq!(test.damage(), (1, 1, 0));
    // A resync pulls the extents that are known to be damaged, even if the peer does not list them.
    let source = Source { node: NodeId(2), address: "peer:1".into(), replica: PEER };
    test.rig.open(EPOCH);
    test.rig.say(Message::Resync(Resync {
        replica: ID,
        epoch: EPOCH,
        mode: ResyncMode::Round,
        common: Point { epoch: EPOCH, seq: Seq(2) },
        history: start(ID, EPOCH).history,
        join_at: Seq(3),
        source_mixed: false,
        source,
        accepts_loss: false,
    }));
    test.rig.answer(Message::SnapshotList(SnapshotList { replica: PEER, result: Ok((Seq(2), vec![])) }));
    test.rig.answer(Message::ListReply(ListReply { replica: PEER, result: Ok((Seq(2), vec![])) }));
    test.give(0, 2, [8; 16]);
    assert_eq!(test.damage(), (0, 1, 1));
}

#[test]
fn damage_beyond_the_end_of_a_volume_is_reported_once_that_has_grown() {
    let mut test = Test::new(OFF);
    test.write(0, 32, 7);
    test.rot_entry(1);
    assert_eq!(test.read(16, 1), mismatch(1, None));
    test.tick();
    test.tick();
    let mut reported_at = |volume_bytes: u64| {
        let kept =
            Assignment { wanted: Wanted::Kept, volume_bytes: Some(volume_bytes), ..assignment(ID, 1024) };
        test.rig.node.on_assignments(&[kept], test.rig.now).unwrap();
        let node = &test.rig.node;
        [node.damaged_extents(), node.damaged_volumes().len(), node.lacking_blocks().0.len()]
    };
    assert_eq!(reported_at(EXTENT_BYTES), [0; 3]);
    assert_eq!(reported_at(EXTENT_BYTES + BLOCK_BYTES), [1; 3]);
}

#[test]
fn a_lost_block_beyond_the_end_of_a_volume_is_not_reported_even_within_its_last_extent() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_entry(0);
    test.write(0, 3, 8);
    test.tick();
    test.tick();
    for (blocks, reported) in [(3, 0), (4, 1)] {
        let kept = Assignment {
            wanted: Wanted::Kept,
            volume_bytes: Some(blocks * BLOCK_BYTES),
            ..assignment(ID, 1024)
        };
        test.rig.node.on_assignments(&[kept], test.rig.now).unwrap();
        assert_eq!([test.rig.node.damaged_extents(), test.rig.node.lacking_blocks().0.len()], [reported; 2]);
    }
}

#[test]
fn later_gateways_learn_which_sources_have_damage() {
    /// Opens the replica in an epoch, some seconds later. Returns the damaged sources, and their age in seconds.
    fn open(test: &mut Test, epoch: u64, after: u64) -> Option<(Vec<ReplicaId>, u64)> {
        test.rig.now = test.rig.now + Duration::from_secs(after);
        test.rig.sent.clear();
        test.rig.open(Epoch(epoch));
        let report = test.rig.sent.iter().find_map(|message| match message {
            Message::OpenReply(reply) => reply.result.clone().ok(),
            _ => None,
        });
        report.expect("an answer").damaged_sources.map(|it| (it.replicas, it.tried_for.as_secs()))
    }
    /// Orders a pull, which fails after some seconds.
    fn pull(test: &mut Test, epoch: u64, peer: ReplicaId, after: u64) {
        test.rig.say(Message::Resync(Resync {
            replica: ID,
            epoch: Epoch(epoch),
            mode: ResyncMode::Round,
            common: Point { epoch: EPOCH, seq: Seq(0) },
            history: start(ID, EPOCH).history,
            join_at: Seq(3),
            source_mixed: false,
            source: Source { node: NodeId(2), address: "peer:1".into(), replica: peer },
            accepts_loss: false,
        }));
        test.rig.now = test.rig.now + Duration::from_secs(after);
        test.rig.answer(Message::SnapshotList(SnapshotList { replica: peer, result: Err(Refusal::Disk) }));
    }
    let (mut test, other) = (Test::new(OFF), ReplicaId(PEER.0 + 1));
    assert_eq!(open(&mut test, 2, 0), None);
    pull(&mut test, 2, PEER, 0);
    assert_eq!(open(&mut test, 3, 1), Some((vec![PEER], 1)));
    pull(&mut test, 3, other, 300);
    assert_eq!(open(&mut test, 4, 1), Some((vec![PEER, other], 302)), "a long pull is no reason to forget");
    assert_eq!(open(&mut test, 5, 30), None, "they may have been repaired meanwhile");
}

#[test]
fn a_read_error_of_the_device_counts_as_damage_and_the_node_goes_on() {
    let mut test = Test::new(OFF);
    test.write(0, 32, 7);
    // The read, the inspection, and three tries of the first block.
    test.fail_reads(5);
    assert!(matches!(test.read(16, 16), ReadResult::Mismatch { extent: ExtentIndex(1), .. }));
    assert_eq!(test.damage(), (0, 0, 0), "only an inspection makes it certain");
    test.tick();
    test.tick();
    assert_eq!(test.damage(), (1, 1, 0));
    assert_eq!(test.told().map(|told| (told.extent, told.version)), Some((ExtentIndex(1), Some(Seq(1)))));
}

#[test]
fn a_disk_that_fails_all_reads_is_reported_until_it_reads_again() {
    let mut test = Test::new(OFF);
    (0..4).for_each(|extent| test.write(extent * 16, 16, 7));
    test.until_applied();
    test.fail_reads(u64::MAX);
    assert!(matches!(test.read(16, 16), ReadResult::Mismatch { .. }));
    assert_eq!(test.fault_after(0), None, "it may be one bad sector");
    assert_eq!(test.fault_after(3), Some(DiskFault::ReadsFail));
    assert_eq!(test.fault_after(60), Some(DiskFault::ReadsFail), "although nobody reads");
    assert!(test.rig.node.reads_fail_for() >= Some(Duration::from_secs(60)));
    test.faulty.heal();
    assert_eq!((test.fault_after(3), test.rig.node.reads_fail_for()), (None, None));
    let steps = test.rig.scrub_steps;
    test.fault_after(30);
    assert_eq!(test.rig.scrub_steps, steps, "scrub is turned off");
}

#[test]
fn a_restart_does_not_prove_that_a_disk_can_be_read() {
    let mut test = Test::new(OFF);
    (0..4).for_each(|extent| test.write(extent * 16, 16, 7));
    test.until_applied();
    test.fail_reads(u64::MAX);
    test.read(16, 16);
    assert_eq!(test.fault_after(3), Some(DiskFault::ReadsFail));
    let options = quoin_store::Options { journal_file_bytes: 64 << 10, journal_files: 4, reserve_bytes: 0 };
    for fault in [Some(DiskFault::ReadsFail), None] {
        test.dir = test.dir.process_crash();
        test.rig.node = crate::support::start_on(Arc::new(test.dir.clone()), options, OFF, test.rig.now);
        assert_eq!(test.rig.node.disk_fault(), fault);
        (0..30).for_each(|_| test.tick_after(Duration::from_millis(100)));
        assert_eq!(test.rig.node.disk_fault(), None, "its data can be read again");
    }
}

#[test]
fn a_few_failed_reads_do_not_make_a_disk_faulty() {
    let mut test = Test::new(OFF);
    (0..4).for_each(|extent| test.write(extent * 16, 16, 7));
    test.until_applied();
    test.fail_reads(5);
    assert!(matches!(test.read(16, 16), ReadResult::Mismatch { .. }));
    assert!((0..10).all(|_| test.fault_after(1).is_none()));
}

#[test]
fn a_disk_that_nobody_reads_from_is_found_to_hang() {
    let mut test = Test::new(SCRUBS);
    test.write(0, 16, 7);
    assert_eq!((test.fault_after(2), test.rig.node.scrub_laps().0), (None, 1));
    test.rig.hangs = |output| matches!(output, Output::Scrub(_) | Output::Read(_));
    assert_eq!(test.fault_after(16), Some(DiskFault::ReadsHang));
    test.write(0, 1, 8);
    assert_eq!(test.fault_after(30), Some(DiskFault::ReadsHang), "although it takes writes");
    assert!(test.rig.node.disk_stuck_for() > Duration::from_secs(35));
    test.rig.stop_hanging();
    assert_eq!((test.fault_after(0), test.rig.node.disk_stuck_for()), (None, Duration::ZERO));
}

#[test]
fn a_sync_that_hangs_is_reported_although_the_write_was_accepted() {
    let mut test = Test::new(OFF);
    test.rig.hangs = |output| matches!(output, Output::Sync(_));
    test.write(0, 1, 7);
    assert_eq!(test.fault_after(8), None, "it may be slow");
    assert_eq!(test.fault_after(4), Some(DiskFault::WritesHang));
    test.rig.stop_hanging();
    assert_eq!(test.fault_after(0), None);
}

#[test]
fn a_checkpoint_that_hangs_is_reported_although_the_journal_works() {
    let mut test = Test::new(OFF);
    test.rig.hangs = |output| matches!(output, Output::Checkpoint(_));
    test.write(0, 1, 7);
    assert_eq!(test.fault_after(50), Some(DiskFault::WritesHang));
    test.rig.stop_hanging();
    assert_eq!(test.fault_after(0), None);
}

/// Extent 0 is damaged where only two snapshots keep it, and the scrub has found that.
fn with_damaged_snapshots() -> (Test, [Option<SnapshotId>; 2]) {
    let mut test = Test::new(SCRUBS);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    let snapshots = [test.snapshot(10), test.snapshot(11)];
    test.write(0, 16, 8);
    test.until_applied();
    (0..3).for_each(|_| test.tick());
    (test, snapshots)
}

#[test]
fn r3_damage_that_only_snapshots_keep_is_reported_and_replaced() {
    let (mut test, [older, newer]) = with_damaged_snapshots();
    assert_eq!((test.damage(), test.rig.node.damaged_volumes()), ((1, 1, 0), [(1, 1)].into()));
    let told = test.told().expect("the gateway gets a report");
    assert_eq!((told.snapshot, told.extent, told.version), (newer, ExtentIndex(0), Some(Seq(1))));
    // An order without the snapshot is about the present state.
    test.order(0, Some(1));
    assert_eq!(test.fetch(), None);
    test.order_in(newer, 0, Some(1));
    assert_eq!(test.fetch().map(|fetch| fetch.view), Some(newer));
    test.write(0, 16, 9);
    test.give(0, 1, [7; 16]);
    assert_eq!(test.damage(), (0, 1, 1));
    assert_eq!([older, newer, None].map(|view| test.fetched(view, 0)), [Ok(7), Ok(7), Ok(9)]);
}

#[test]
fn r3_another_version_does_not_mend_a_snapshot() {
    let (mut test, [_, newer]) = with_damaged_snapshots();
    test.order_in(newer, 0, Some(1));
    test.give(0, 4, [8; 16]);
    assert_eq!((test.damage(), test.fetched(newer, 0)), ((1, 1, 0), Err(1 << 3)));
}

#[test]
fn damage_goes_to_the_older_snapshot_and_away_with_the_last() {
    let (mut test, [older, _]) = with_damaged_snapshots();
    let keep = |test: &mut Test, ids: &[SnapshotId]| {
        let snapshots = KeptSnapshots { ids: ids.iter().copied().collect(), up_to: SnapshotId(11) };
        let kept = Assignment { wanted: Wanted::Kept, snapshots, ..assignment(ID, 1024) };
        test.rig.node.on_assignments(&[kept], test.rig.now).unwrap();
        test.rig.sent.clear();
    };
    keep(&mut test, older.as_slice());
    test.tick_after(Duration::from_secs(1));
    test.tick();
    assert_eq!((test.told().map(|told| told.snapshot), test.damage().0), (Some(older), 1));
    keep(&mut test, &[]);
    assert_eq!(test.damage().0, 0);
}

#[test]
fn damage_that_a_snapshot_shares_is_repaired_in_the_present_state() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    let snapshot = test.snapshot(10);
    assert_eq!(test.fetched(snapshot, 0), Err(1 << 3));
    (0..3).for_each(|_| test.tick());
    assert_eq!((test.told().map(|told| told.snapshot), test.damage()), (Some(None), (1, 1, 0)));
    test.order(0, Some(1));
    test.give(0, 1, [7; 16]);
    assert_eq!(test.fetched(snapshot, 0), Ok(7));
}

#[test]
fn damage_without_a_gateway_stays_listed() {
    let mut test = Test::new(SCRUBS);
    test.write(0, 16, 7);
    test.rot_block(0, 3);
    test.rig.node.on_session_closed(test.rig.session);
    test.tick_after(Duration::from_secs(1));
    test.tick_after(Duration::from_secs(60));
    assert_eq!((test.damage(), test.told()), ((1, 1, 0), None));
    // As soon as there is a gateway, the damage is reported.
    test.rig.reconnect();
    test.rig.open(EPOCH);
    test.tick();
    assert!(test.told().is_some());
}

#[test]
fn scrub_keeps_its_pace_gives_way_and_pauses_between_laps() {
    let mut test = Test::new(SCRUBS);
    (0..128).for_each(|extent| test.write(extent * 16, 16, 1));
    let scrubbed = |test: &Test| test.rig.node.engine().statistics().scrubbed_bytes;
    let run = |test: &mut Test, client: bool, ticks: u64| {
        let before = scrubbed(test);
        for _ in 0..ticks {
            if client {
                test.read(0, 1);
            }
            test.tick();
        }
        scrubbed(test) - before
    };
    let quiet = run(&mut test, false, 200);
    assert!((RATE * 8 / 10..=RATE * 11 / 10).contains(&quiet), "{quiet} in a second");
    let busy = run(&mut test, true, 200);
    assert!((RATE / 5..=RATE * 2 / 5).contains(&busy), "{busy} in a second with clients");
    // Scrub does not make up for a pause of the whole process.
    test.tick_after(Duration::from_secs(3600));
    let steps = test.rig.scrub_steps;
    test.tick();
    assert!(test.rig.scrub_steps <= steps + 1);
    run(&mut test, false, 1000);
    assert_eq!(test.rig.node.scrub_laps().0, 1);
    let after_a_lap = scrubbed(&test);
    assert_eq!(run(&mut test, false, 200), 0, "the next lap begins a day after the first began");
    assert!(test.rig.node.scrub_laps().1 >= Duration::from_secs(1));
    test.tick_after(DAY);
    assert!(scrubbed(&test) > after_a_lap);
}

#[test]
fn a_lap_continues_through_restarts_and_keeps_its_findings_and_its_age() {
    let mut test = Test::new(SCRUBS);
    (0..32).for_each(|extent| test.write(extent * 16, 16, 1));
    test.restart(None, 0);
    (0..32).for_each(|extent| test.rot_block(extent, 3));
    let last_day = (1..20).find(|day| {
        test.restart(Some(test.rig.node.scrub_progress()), *day);
        assert_eq!(test.rig.node.scrub_laps(), (0, DAY * *day));
        test.tick();
        test.rig.node.scrub_laps().0 == 1
    });
    assert!(last_day.is_some_and(|day| day > 4), "one step a day ends the lap on day {last_day:?}");
    let saved = test.rig.node.scrub_progress();
    test.tick_after(Duration::from_secs(30));
    assert_eq!(test.rig.node.scrub_progress(), saved, "there is nothing to write between laps");
    test.restart(Some(saved), last_day.unwrap() + 2);
    assert_eq!(test.rig.node.damaged_extents(), 32);
    let age_ms = test.rig.node.figures(Duration::from_secs(1), test.rig.now).scrub_age_ms.unwrap();
    assert!((DAY..=2 * DAY).contains(&Duration::from_millis(age_ms)));
}

#[test]
fn a_step_of_the_scrub_counts_only_when_it_has_ended() {
    let mut test = Test::new(SCRUBS);
    (0..32).for_each(|extent| test.write(extent * 16, 16, 1));
    test.restart(None, 0);
    let before = test.rig.node.scrub_progress();
    test.rig.hangs = |output| matches!(output, Output::Scrub(_));
    test.tick();
    assert_eq!(test.rig.node.scrub_progress(), before);
    test.rig.stop_hanging();
    assert_ne!(test.rig.node.scrub_progress(), before);
}

#[test]
fn damage_from_before_a_restart_is_repaired_unless_it_is_gone() {
    let mut test = Test::new(SCRUBS);
    (0..32).for_each(|extent| test.write(extent * 16, 16, 1));
    (0..2).for_each(|extent| test.rot_block(extent, 3));
    test.tick();
    let saved = test.rig.node.scrub_progress();
    test.write(0, 16, 2);
    test.restart(Some(saved), 0);
    assert_eq!(test.rig.node.damaged_extents(), 2);
    test.rig.sent.clear();
    test.rig.reconnect();
    test.rig.open(EPOCH);
    (0..4).for_each(|_| test.tick());
    assert_eq!(test.told().map(|damaged| damaged.extent), Some(ExtentIndex(1)));
    test.order(1, Some(2));
    assert_eq!(test.rig.node.pull_purpose(test.rig.pull.unwrap()), Some(PullPurpose::Repair));
    test.give(1, 2, [1; 16]);
    assert_eq!(test.rig.node.damaged_extents(), 0);
}

#[test]
fn one_flaw_counts_once_however_often_it_is_met_and_also_after_a_restart() {
    let mut test = Test::new(SCRUBS);
    test.write(0, 48, 7);
    test.rot_block(1, 5);
    for snapshot in 1..=3 {
        assert!(matches!(test.read(0, 32), ReadResult::Mismatch { .. }));
        let view = test.snapshot(snapshot);
        test.write(16, 1, 8);
        test.fetched(view, 1).unwrap_err();
        test.fault_after(15);
    }
    assert_eq!(test.rig.node.disk_errors().to_string(), "1 damaged extent");
    test.restart(Some(test.rig.node.scrub_progress()), 1);
    (0..100).for_each(|_| test.tick_after(Duration::from_millis(200)));
    assert_eq!(test.rig.node.disk_errors().to_string(), "1 damaged extent");
}

#[test]
fn damage_that_returns_after_a_repair_counts_again() {
    let mut test = Test::new(OFF);
    for count in 1..=2 {
        test.write(0, 48, 7);
        test.rot_block(1, 5);
        assert_eq!(test.read(0, 32), mismatch(1, Some(count)));
        test.tick();
        test.tick();
        test.order(1, Some(count));
        test.give(1, count, [7; 16]);
        test.tick_after(Duration::from_secs(1));
        assert_eq!((test.damage().0, test.rig.node.disk_errors().damaged_extents), (0, count));
    }
}

#[test]
fn a_sector_that_stays_unreadable_is_one_io_error() {
    let mut test = Test::new(OFF);
    test.write(0, 16, 7);
    test.until_applied();
    test.fail_reads(u64::MAX);
    for _ in 0..3 {
        test.read(0, 16);
        test.fault_after(15);
    }
    assert_eq!(test.rig.node.disk_errors().io_errors, 1);
}

#[test]
fn l5_the_heavy_damage_of_some_copies_does_not_hide_that_of_another() {
    let mut test = Test::new(OFF);
    let ids = (1..=24).map(ReplicaId);
    let all = Vec::from_iter(ids.clone().map(|id| assignment(id, 1024)));
    test.rig.node.on_assignments(&all, test.rig.now).unwrap();
    for replica in ids.clone() {
        if replica != ID {
            test.rig.say(Message::Open(open(replica, GATEWAY, EPOCH)));
            test.rig.say(Message::StartEpoch(start(replica, EPOCH)));
        }
        for extent in 0..64 {
            let data = Bytes::from(vec![0; 2 * BLOCK_BYTES as usize]);
            let (seq, offset, checksums) = (Seq(extent + 1), extent * EXTENT_BYTES, block_checksums(&data));
            let write = Write {
                replica,
                epoch: EPOCH,
                seq,
                offset,
                checksums,
                data,
                prefers_journal: false,
                marks: Marks { lost: 0b11, others: Others::Zeroed },
            };
            test.rig.say(Message::Write(write));
        }
    }
    test.until_applied();
    (0..400).for_each(|_| test.tick_after(Duration::from_secs(1)));
    let (ranges, has_more) = test.rig.node.lacking_blocks();
    let with_first_block =
        ranges.iter().filter(|range| range.first_block == 0).map(|range| ReplicaId(range.replica));
    assert_eq!((Vec::from_iter(with_first_block), has_more), (Vec::from_iter(ids), true));
}
