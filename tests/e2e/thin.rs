//! Large thin volumes: discarding empty space, as `mkfs` does at first, costs nothing, and trimmed space is freed.

use crate::PATIENCE;
use quoin_e2e::nbd::Command;
use quoin_e2e::{Dev, until};
use std::fs;
use std::os::unix::fs::MetadataExt;

const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;
/// The number of bytes that `mkfs` discards with one request.
const STEP: u32 = 2 << 30;
/// The most bytes that Linux discards with one request, and the number of requests that it has in flight.
const LINUX_STEP: u32 = u32::MAX - 4095;
const LINUX_DEPTH: usize = 128;
/// Far less than a byte for each of the 65,536 extents of such a request.
const RECORD_BYTES_MAX: u64 = 16 << 10;

/// The space that a storage node's maps use on its filesystem, in bytes.
fn maps(dev: &Dev, node: u32) -> u64 {
    let dir = dev.dir().join(format!("data/storage-node-{node}"));
    let files = fs::read_dir(dir).unwrap().filter_map(Result::ok);
    let maps = files.filter(|file| file.file_name().to_string_lossy().starts_with("map."));
    maps.filter_map(|map| map.metadata().ok()).map(|map| map.blocks() * 512).sum()
}

/// Waits until every storage node uses this many bytes of its disk.
fn until_used(dev: &Dev, expected: u64) {
    for node in 1..=3 {
        until("the space to be used or freed", PATIENCE, || match dev.node_metric(node, "used_bytes")? {
            bytes if bytes as u64 == expected => Ok(()),
            bytes => Err(format!("{bytes} bytes are used on node {node}")),
        });
    }
}

#[test]
fn discarding_empty_space_costs_nothing_and_frees_written_space() {
    let dev = Dev::start(&["--size", "1TiB"]);
    let mut nbd = dev.nbd();
    nbd.write(TIB / 2, &vec![7; 8 * MIB as usize]).unwrap();
    nbd.flush().unwrap();
    until_used(&dev, 8 * MIB);
    let before: Vec<u64> = (1..=3).map(|node| maps(&dev, node)).collect();
    for offset in (0..TIB).step_by(STEP as usize) {
        nbd.trim(offset, STEP).unwrap();
    }
    let now: Vec<u64> = (1..=3).map(|node| maps(&dev, node)).collect();
    assert_eq!(now, before, "entries are kept for extents that were never written");
    assert_eq!(nbd.read(TIB / 2 + MIB, 4096).unwrap(), [0; 4096]);
    until_used(&dev, 0);
}

/// The disk has a billion extents, so any record for each of them would show in the journal or the maps.
#[test]
fn discarding_a_new_disk_of_64_tib_writes_nothing_for_its_extents() {
    let dev = Dev::start(&["--size", "64TiB"]);
    let mut nbd = dev.nbd();
    // The first request waits until all 4,096 segments are attached.
    nbd.read(0, 4096).unwrap();
    let written = |node| dev.node_metric(node, "journal_bytes_total").unwrap() as u64 + maps(&dev, node);
    let before = [1, 2, 3].map(written);
    let mut in_flight = 0;
    for offset in (0..64 * TIB).step_by(LINUX_STEP as usize) {
        if in_flight == LINUX_DEPTH {
            nbd.receive().unwrap().1.unwrap();
            in_flight -= 1;
        }
        let length = (64 * TIB - offset).min(LINUX_STEP.into()) as u32;
        nbd.send(Command::Trim(length), offset, &[]).unwrap();
        in_flight += 1;
    }
    for _ in 0..in_flight {
        nbd.receive().unwrap().1.unwrap();
    }
    nbd.flush().unwrap();
    let requests = (64 * TIB).div_ceil(LINUX_STEP.into());
    for (node, before) in (1..).zip(before) {
        let bytes = written(node).saturating_sub(before) / requests;
        assert!(bytes <= RECORD_BYTES_MAX, "node {node} wrote {bytes} bytes for each request");
    }
    until_used(&dev, 0);
}
