//! Reads that bypass the page cache give the same answers as all others.

use crate::support::OFF;
use crate::support::cache::CachedDir;
use crate::support::rig::{ID, Rig};
use bytes::Bytes;
use quoin_disk::{Dir, IfBusy, OpenMode, Queue, Queueing};
use quoin_storage_node::node::{DirectReads, Output, ReadJob};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Epoch, Seq};
use quoin_wire::*;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);

/// A replica with an empty cache, and what it should contain.
struct Test {
    rig: Rig,
    dir: CachedDir,
    content: Vec<u8>,
    seq: Seq,
}

impl Test {
    fn new(extents: u64, mode: DirectReads) -> Self {
        let dir = CachedDir::with_cached_data();
        let rig = Rig::new(Arc::new(dir.clone()), OFF);
        let mut test = Self { rig, dir, content: vec![0; (extents * EXTENT_BYTES) as usize], seq: Seq(0) };
        (0..extents).for_each(|extent| test.write(extent * EXTENT_BYTES, EXTENT_BYTES));
        test.rig.node.set_direct_reads(mode);
        test
    }

    /// Writes new data, and has it applied.
    fn write(&mut self, offset: u64, length: u64) {
        self.seq = Seq(self.seq.0 + 1);
        let data = Bytes::from(vec![(self.seq.0 % 251) as u8 + 1; length as usize]);
        self.content[offset as usize..][..data.len()].copy_from_slice(&data);
        let checksums = block_checksums(&data);
        self.rig.say(Message::Write(Write {
            replica: ID,
            epoch: EPOCH,
            seq: self.seq,
            offset,
            checksums,
            data,
            prefers_journal: false,
            marks: Marks::NONE,
        }));
        self.rig.say(Message::Sync(Vec::new()));
        self.rig.now = self.rig.now + Duration::from_millis(100);
        self.rig.end_batch();
    }

    /// A read whose id is its offset.
    fn request(&self, offset: u64, length: u64) -> Message {
        Message::Read(Read {
            id: offset,
            replica: ID,
            epoch: EPOCH,
            after: self.seq,
            offset,
            length: length as u32,
        })
    }

    /// Asks for the first block of an extent.
    fn job(&mut self, extent: u64) -> ReadJob {
        let request = self.request(extent * EXTENT_BYTES, BLOCK_BYTES);
        self.rig.node.on_message(self.rig.session, request, self.rig.now).unwrap();
        let Some(Output::Read(job)) = self.rig.node.outputs().pop() else { panic!("the disk is not read") };
        job
    }

    /// Reads from each of the first extents through a queue.
    fn read_queued(&mut self, extents: u64, depth: usize) {
        let mut queue = Queue::new(Queueing::Model { seed: 1 }, depth, IfBusy::Refuse).unwrap();
        (0..extents).for_each(|extent| self.job(extent).add_to(&mut queue));
        for job in ReadJob::reap(&mut queue, usize::MAX) {
            self.rig.node.on_read_done(job, self.rig.now).unwrap();
        }
        self.rig.end_batch();
    }

    /// Checks the data that was served since the last call, and returns the number of those reads.
    fn served(&mut self) -> u64 {
        let mut count = 0;
        for message in self.rig.sent.drain(..) {
            if let Message::ReadReply(ReadReply {
                id, result: ReadResult::Data { data, checksums }, ..
            }) = message
            {
                assert!(self.content[id as usize..].starts_with(&data), "wrong data at {id}");
                assert_eq!(checksums, block_checksums(&data));
                count += 1;
            }
        }
        count
    }
}

#[test]
fn reads_that_a_queue_refuses_go_to_a_thread() {
    let mut test = Test::new(32, DirectReads::Always);
    test.read_queued(32, 16);
    assert_eq!(test.served(), 32);
    let direct = test.rig.node.counters().direct_reads;
    assert!((1..=16).contains(&direct), "{direct} reads were direct");
    assert_eq!(test.dir.data_reads().0, 32 - direct);
}

#[test]
fn damaged_data_from_a_queue_is_not_served() {
    let mut test = Test::new(8, DirectReads::Always);
    let data = test.dir.open("data", OpenMode::Existing).unwrap();
    for offset in (0..data.len().unwrap()).step_by(EXTENT_BYTES as usize) {
        data.write_at(&[255], offset).unwrap();
    }
    test.read_queued(8, 8);
    assert_eq!(test.served(), 0);
    assert_eq!(test.rig.node.damaged_extents(), 8);
}

#[test]
fn a_block_that_waits_for_write_back_is_read_from_memory() {
    let mut test = Test::new(1, DirectReads::Always);
    test.write(0, BLOCK_BYTES);
    test.rig.hangs = |output| matches!(output, Output::Read(_));
    test.rig.say(test.request(0, BLOCK_BYTES));
    assert_eq!(test.served(), 1);
}

#[test]
fn only_a_fast_disk_with_several_reads_in_flight_gets_direct_reads() {
    for (mode, read_us, depth, expected) in [
        (DirectReads::WhenCold, 80, 4, true),
        (DirectReads::WhenCold, 80, 1, false),
        (DirectReads::WhenCold, 600, 4, false),
        (DirectReads::Never, 80, 4, false),
    ] {
        let mut test = Test::new(64, mode);
        let mut any_for_queue = false;
        for round in 0..64 / depth {
            let jobs: Vec<ReadJob> = (0..depth).map(|index| test.job(round * depth + index)).collect();
            any_for_queue |= jobs.iter().any(ReadJob::is_for_queue);
            test.rig.now = test.rig.now + Duration::from_micros(read_us);
            jobs.into_iter().for_each(|job| test.rig.carry_out(Output::Read(job)));
            test.rig.end_batch();
        }
        assert_eq!((any_for_queue, test.served()), (expected, 64), "{mode:?}, {read_us} µs");
    }
}

#[test]
fn a_long_scan_bypasses_the_cache_once_and_sees_writes_just_ahead_of_it() {
    const MIB: u64 = 1 << 20;
    /// Some reads then need two windows.
    const STEP: u64 = 96 << 10;
    let mut test = Test::new(15 * MIB / EXTENT_BYTES, DirectReads::WhenCold);
    let mut scan = || {
        for offset in (0..15 * MIB).step_by(STEP as usize) {
            if offset == 12 * MIB + STEP {
                test.write(offset, BLOCK_BYTES);
            }
            test.rig.say(test.request(offset, STEP));
            assert_eq!(test.served(), 1);
        }
        test.dir.data_reads().1
    };
    assert!(scan() < 12 * MIB);
    assert!(scan() > 13 * MIB);
}

#[test]
fn reads_wait_for_the_window_that_has_their_data() {
    let mut test = Test::new(16, DirectReads::Always);
    for extent in 0..5 {
        if extent == 3 {
            // This read starts the first window.
            test.rig.hangs = |output| matches!(output, Output::Read(_));
        }
        test.rig.say(test.request(extent * EXTENT_BYTES, EXTENT_BYTES));
    }
    assert_eq!(test.served(), 3);
    test.rig.stop_hanging();
    assert_eq!(test.served(), 2);
    assert_eq!(test.dir.data_reads().0, 4, "the last read has not used the page cache");
}
