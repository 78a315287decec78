//! What is backed up. It is random, so compression gives Quoin no advantage over rclone.

use crate::MIB;
use benches::usage::come_to_rest;
use quoin_e2e::{Cluster, Dev};
use quoin_types::random::Random;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

/// The file that has the same bytes as the volume at first.
pub(crate) fn file(dev: &Dev) -> PathBuf {
    dev.beside("data")
}

pub(crate) fn create_file(dev: &Dev) -> File {
    File::create(file(dev)).expect("a file")
}

fn noise(random: &mut Random, bytes: u64) -> Vec<u8> {
    (0..bytes / 8).flat_map(|_| random.next().to_le_bytes()).collect()
}

/// Writes all of a volume, and the same to `copy`.
pub(crate) fn fill(dev: &Dev, volume: &str, bytes: u64, mut copy: impl Write) {
    let (mut nbd, mut random) = (dev.try_nbd(volume).expect("a volume"), Random::new(0));
    for offset in (0..bytes).step_by(MIB as usize) {
        let data = noise(&mut random, MIB);
        nbd.write(offset, &data).expect("a write");
        copy.write_all(&data).expect("a write");
    }
    nbd.flush().expect("a flush");
    come_to_rest(&dev.dir());
}

/// Overwrites pieces at different random places, and returns their size in all.
pub(crate) fn change_a_hundredth(dev: &Dev, bytes: u64, piece_bytes: u64) -> u64 {
    let (mut nbd, mut random, pieces) = (dev.nbd(), Random::new(piece_bytes), bytes / piece_bytes);
    let mut changed = BTreeSet::new();
    while (changed.len() as u64) < pieces.div_ceil(100) {
        let piece = random.below(pieces);
        if changed.insert(piece) {
            nbd.write(piece * piece_bytes, &noise(&mut random, piece_bytes)).expect("a write");
        }
    }
    nbd.flush().expect("a flush");
    changed.len() as u64 * piece_bytes
}
