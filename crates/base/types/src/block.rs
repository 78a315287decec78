//! The allocation state of blocks.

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
}

/// Adjacent blocks in the same state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BlockRun {
    /// The number of blocks; never 0.
    pub blocks: u32,
    /// Their state.
    pub state: BlockState,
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
