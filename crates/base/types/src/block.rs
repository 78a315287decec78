//! The allocation state of blocks.

use crate::BLOCKS_PER_EXTENT;
use std::ops::Range;

/// Whether all bytes are zero. For other data, the first few bytes nearly always decide it.
pub fn is_zeros(data: &[u8]) -> bool {
    data.first().is_none_or(|first| *first == 0 && data[1..] == data[..data.len() - 1])
}

/// What a replica knows about a block.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum BlockState {
    /// The block has data.
    Data,
    /// The block reads as zeros, but its extent takes space.
    Zero,
    /// The block reads as zeros, and its extent takes no space.
    Hole,
    /// The extent may have changed since the given snapshot.
    Changed,
    /// The extent has not changed since the given snapshot.
    Unchanged,
    /// The extent already has its place on the disk, so a write to it takes no more space. Only reported to those who
    /// ask where writes take space.
    InPlace,
    /// The extent has changed, but this block still comes from a clone's source (rule F6). Only a replica reports this.
    Inherited,
}

/// Adjacent blocks in the same state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BlockRun {
    /// The number of blocks; never 0.
    pub blocks: u32,
    /// Their state.
    pub state: BlockState,
}

/// These blocks of an extent, one bit each.
pub fn mask_of(blocks: Range<u32>) -> u16 {
    ((1_u32 << blocks.end) - (1 << blocks.start)) as u16
}

/// The runs of bits that are set.
pub fn runs_of(mask: u16) -> impl Iterator<Item = Range<u32>> {
    let mut rest = u32::from(mask);
    std::iter::from_fn(move || {
        let first = (rest != 0).then(|| rest.trailing_zeros())?;
        let end = first + (rest >> first).trailing_ones();
        rest = rest >> end << end;
        Some(first..end)
    })
}

/// For each extent that the runs reach, the blocks that are neither unchanged nor inherited, one bit each. The runs must
/// begin with an extent. The last of them also stands for the rest of its extent.
pub fn own_blocks(runs: &[BlockRun]) -> Vec<u16> {
    let (mut masks, mut at) = (Vec::new(), 0);
    for (index, run) in runs.iter().enumerate() {
        let end = at + run.blocks;
        let end = if index + 1 == runs.len() { end.next_multiple_of(BLOCKS_PER_EXTENT) } else { end };
        masks.resize(end.div_ceil(BLOCKS_PER_EXTENT) as usize, 0);
        let is_own = !matches!(run.state, BlockState::Unchanged | BlockState::Inherited);
        while is_own && at < end {
            let (extent, first) = (at / BLOCKS_PER_EXTENT, at % BLOCKS_PER_EXTENT);
            let count = (end - at).min(BLOCKS_PER_EXTENT - first);
            masks[extent as usize] |= mask_of(first..first + count);
            at += count;
        }
        at = end;
    }
    masks
}

/// The runs of a range, in order. Adjacent runs in the same state are merged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BlockRuns {
    runs: Vec<BlockRun>,
}

impl BlockRuns {
    /// Appends blocks. Does nothing if `blocks` is 0.
    pub fn push(&mut self, blocks: u32, state: BlockState) {
        match self.runs.last_mut() {
            _ if blocks == 0 => {}
            Some(last) if last.state == state => last.blocks += blocks,
            _ => self.runs.push(BlockRun { blocks, state }),
        }
    }

    /// The number of runs.
    pub fn len(&self) -> usize {
        self.runs.len()
    }

    /// Whether there are no runs.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The runs.
    pub fn into_vec(self) -> Vec<BlockRun> {
        self.runs
    }
}
