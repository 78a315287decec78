//! Remembers which blocks the levels of a snapshot inherit, so that a read need not ask each level first. Snapshots
//! never change, so nothing here gets out of date.

use quoin_types::block::{BlockRun, own_blocks};
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::ops::Range;

const CHUNK_EXTENTS: u64 = u128::BITS as u64;
/// With this many chunks, which cover 256 GiB and take about 10 MiB, everything is forgotten.
const CHUNKS_MAX: usize = 32_768;

/// Where a level has a block from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Own,
    Inherited,
    Unknown,
}

struct Chunk {
    /// One bit for each extent.
    known: u128,
    /// For each extent, one bit for each block.
    own: [u16; CHUNK_EXTENTS as usize],
}

#[derive(Default)]
pub(super) struct Origins {
    /// By level and number.
    chunks: HashMap<(usize, u64), Box<Chunk>>,
}

impl Origins {
    /// Notes which blocks are a level's own, from this extent of the volume on.
    pub(super) fn learn(&mut self, level: usize, first: u64, runs: &[BlockRun]) {
        if self.chunks.len() >= CHUNKS_MAX {
            self.chunks.clear();
        }
        for (extent, own) in (first..).zip(own_blocks(runs)) {
            let empty = || Box::new(Chunk { known: 0, own: [0; _] });
            let chunk = self.chunks.entry((level, extent / CHUNK_EXTENTS)).or_insert_with(empty);
            chunk.known |= 1 << (extent % CHUNK_EXTENTS);
            chunk.own[(extent % CHUNK_EXTENTS) as usize] = own;
        }
    }

    /// The origin of the first of these bytes, which are whole blocks, and where those with the same origin end.
    pub(super) fn first_run(&self, level: usize, bytes: Range<u64>) -> (Origin, u64) {
        let origin = self.of(level, bytes.start);
        let other = bytes.clone().step_by(BLOCK_BYTES as usize).find(|at| self.of(level, *at) != origin);
        (origin, other.unwrap_or(bytes.end))
    }

    fn of(&self, level: usize, at: u64) -> Origin {
        let (extent, block) = (at / EXTENT_BYTES, at % EXTENT_BYTES / BLOCK_BYTES);
        let index = (extent % CHUNK_EXTENTS) as usize;
        match self.chunks.get(&(level, extent / CHUNK_EXTENTS)).filter(|chunk| chunk.known >> index & 1 == 1)
        {
            None => Origin::Unknown,
            Some(chunk) if chunk.own[index] >> block & 1 == 1 => Origin::Own,
            Some(_) => Origin::Inherited,
        }
    }
}
