//! Cold reads do not wait for the device once for every piece, nor once for every request of a scan.

use crate::support::OFF;
use crate::support::cache::CachedDir;
use crate::support::rig::{ID, Rig};
use bytes::Bytes;
use quoin_types::*;
use quoin_wire::*;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: Epoch = Epoch(1);
const EXTENTS: u64 = 64;
/// The data ends with the replica, so that a scan would read ahead beyond it.
const FIRST: u64 = 1024 - EXTENTS;

/// A replica with an empty cache. Each extent is filled with its number. They are written in steps of so many extents, so
/// neighbours lie apart in the data file unless that is one.
fn cold_replica(step: u64) -> (Rig, CachedDir) {
    let dir = CachedDir::with_cached_data();
    let mut rig = Rig::new(Arc::new(dir.clone()), OFF);
    for number in 0..EXTENTS {
        let extent = FIRST + number * step % EXTENTS;
        let data = Bytes::from(vec![extent as u8; EXTENT_BYTES as usize]);
        let (seq, offset, checksums) = (Seq(number + 1), extent * EXTENT_BYTES, block_checksums(&data));
        rig.say(Message::Write(Write {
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
    rig.say(Message::Sync(Vec::new()));
    rig.now = rig.now + Duration::from_millis(100);
    rig.end_batch();
    dir.evict();
    (rig, dir)
}

fn read(rig: &mut Rig, offset: u64, length: u64) {
    let after = Seq(EXTENTS);
    rig.say(Message::Read(Read { id: 9, replica: ID, epoch: EPOCH, after, offset, length: length as u32 }));
    let Some(Message::ReadReply(ReadReply { result: ReadResult::Data { data, .. }, .. })) = rig.sent.pop()
    else {
        panic!("no data at {offset}")
    };
    assert!((offset..).zip(&data).all(|(at, byte)| *byte == (at / EXTENT_BYTES) as u8));
}

#[test]
fn the_pieces_of_a_read_are_requested_together() {
    let (mut rig, dir) = cold_replica(5);
    read(&mut rig, FIRST * EXTENT_BYTES, 16 * EXTENT_BYTES);
    assert_eq!(dir.data_reads(), (0, 16 * EXTENT_BYTES));
}

#[test]
fn a_scan_is_read_ahead_through_scattered_extents_to_the_end_of_the_replica() {
    const PAGE: u64 = 16 << 10;
    let (mut rig, dir) = cold_replica(5);
    for offset in (FIRST * EXTENT_BYTES..(FIRST + EXTENTS) * EXTENT_BYTES).step_by(PAGE as usize) {
        read(&mut rig, offset, PAGE);
    }
    let (unannounced, bytes) = dir.data_reads();
    assert!((1..=8).contains(&unannounced), "{unannounced} of 256 reads waited for the device");
    assert_eq!(bytes, EXTENTS * EXTENT_BYTES);
    assert_eq!(dir.waited_for(), [], "the node's own thread reads nothing from the device");
}

#[test]
fn large_reads_of_one_piece_leave_the_cache_empty() {
    let (mut rig, dir) = cold_replica(1);
    for extent in (FIRST..FIRST + EXTENTS).step_by(8) {
        read(&mut rig, extent * EXTENT_BYTES, 8 * EXTENT_BYTES);
    }
    assert_eq!(dir.data_reads(), (0, 0));
}
