//! The bytes of a disk's files, and damage to them.

use super::{BLOCK, block};
use quoin_disk::{Dir, MemDir, OpenMode};

pub(crate) fn bytes_of(dir: &MemDir, name: &str) -> Vec<u8> {
    let file = dir.open(name, OpenMode::Existing).unwrap();
    let mut content = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut content, 0).unwrap();
    content
}

/// The offset in the data file of a block that is filled with this number.
pub(crate) fn find(dir: &MemDir, value: u64) -> u64 {
    let content = bytes_of(dir, "data");
    let at = content.chunks(BLOCK).position(|found| found == block(value)).expect("in the data file");
    (at * BLOCK) as u64
}

/// Changes bytes of a file, durably.
pub(crate) fn overwrite(dir: &dyn Dir, name: &str, at: u64, bytes: &[u8]) {
    let file = dir.open(name, OpenMode::Existing).unwrap();
    file.write_at(bytes, at).unwrap();
    file.sync().unwrap();
}

/// Flips bits of one byte of a file, durably.
pub(crate) fn flip(dir: &dyn Dir, name: &str, at: u64, bits: u8) {
    let mut byte = [0];
    dir.open(name, OpenMode::Existing).unwrap().read_at(&mut byte, at).unwrap();
    overwrite(dir, name, at, &[byte[0] ^ bits]);
}

/// Changes one byte of a file, durably.
pub(crate) fn damage(dir: &dyn Dir, name: &str, at: u64) {
    flip(dir, name, at, 0x40);
}

/// Damages the newer of the two checkpoints.
pub(crate) fn damage_last_checkpoint(dir: &MemDir) {
    let newer = ["checkpoint.0", "checkpoint.1"].into_iter().max_by_key(|name| bytes_of(dir, name)[24]);
    damage(dir, newer.unwrap(), 50);
}

/// Leaves only the journal to say which records were durable.
pub(crate) fn remove_summaries(dir: &MemDir) {
    for name in dir.list().unwrap().iter().filter(|name| name.starts_with("summary")) {
        dir.remove(name).unwrap();
    }
}
