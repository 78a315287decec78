//! Remembers which extents the levels of a snapshot inherit, so that a read need not ask each level first. Snapshots
//! never change, so nothing here gets out of date.

use quoin_types::block::{BlockRun, BlockState};
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::ops::Range;

const CHUNK_EXTENTS: u64 = u128::BITS as u64;
/// With this many chunks, which cover 256 GiB and take about 3 MiB, everything is forgotten.
const CHUNKS_MAX: usize = 32_768;

/// Where a level has an extent from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Own,
    Inherited,
    Unknown,
}

/// One bit for each extent.
#[derive(Clone, Copy, Default)]
struct Chunk {
    known: u128,
    inherited: u128,
}

#[derive(Default)]
pub(super) struct Origins {
    /// By level and number.
    chunks: HashMap<(usize, u64), Chunk>,
}

impl Origins {
    /// Notes which extents are a level's own, from this byte of the volume on.
    pub(super) fn learn(&mut self, level: usize, mut at: u64, runs: &[BlockRun]) {
        if self.chunks.len() >= CHUNKS_MAX {
            self.chunks.clear();
        }
        for run in runs {
            let end = at + u64::from(run.blocks) * BLOCK_BYTES;
            for extent in at / EXTENT_BYTES..end.div_ceil(EXTENT_BYTES) {
                let chunk = self.chunks.entry((level, extent / CHUNK_EXTENTS)).or_default();
                let bit = 1 << (extent % CHUNK_EXTENTS);
                if chunk.known & bit == 0 && run.state == BlockState::Unchanged {
                    chunk.inherited |= bit;
                }
                chunk.known |= bit;
            }
            at = end;
        }
    }

    /// The origin of the first of these bytes, and where those with the same origin end.
    pub(super) fn first_run(&self, level: usize, bytes: Range<u64>) -> (Origin, u64) {
        let first = bytes.start / EXTENT_BYTES;
        let origin = self.of(level, first);
        let other =
            (first + 1..bytes.end.div_ceil(EXTENT_BYTES)).find(|next| self.of(level, *next) != origin);
        (origin, other.map_or(bytes.end, |extent| extent * EXTENT_BYTES))
    }

    fn of(&self, level: usize, extent: u64) -> Origin {
        let chunk = self.chunks.get(&(level, extent / CHUNK_EXTENTS)).copied().unwrap_or_default();
        let bit = 1 << (extent % CHUNK_EXTENTS);
        match (chunk.known & bit, chunk.inherited & bit) {
            (0, _) => Origin::Unknown,
            (_, 0) => Origin::Own,
            _ => Origin::Inherited,
        }
    }
}
