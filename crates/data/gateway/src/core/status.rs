//! Translates questions about a client's range of bytes into questions about a segment's blocks, and back.

use super::reply::StatusExtent;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{BLOCK_BYTES, SnapshotId};
use std::ops::Range;

/// What a question is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum About {
    /// What is allocated.
    Allocation,
    /// What has changed since a snapshot.
    ChangesSince(SnapshotId),
    /// What has changed since the segment was empty, which is what it has allocated.
    AllChanges,
}

impl About {
    /// The snapshot that the segment compares with.
    pub(super) fn snapshot(self) -> Option<SnapshotId> {
        match self {
            About::ChangesSince(snapshot) => Some(snapshot),
            About::Allocation | About::AllChanges => None,
        }
    }

    /// The client's answer, from the segment's.
    pub(super) fn answer(self, mut extents: Vec<StatusExtent>) -> Vec<StatusExtent> {
        if self == About::AllChanges {
            for extent in &mut extents {
                let is_hole = extent.state == BlockState::Hole;
                extent.state = if is_hole { BlockState::Unchanged } else { BlockState::Changed };
            }
            extents.dedup_by(|next, first| {
                let is_same = next.state == first.state;
                first.length += if is_same { next.length } else { 0 };
                is_same
            });
        }
        extents
    }
}

/// A question to one segment about a client's range, which may begin and end within blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Question {
    /// The segment in which the range begins. The answer ends with that segment at the latest, and the client asks
    /// again from there.
    pub(super) segment: usize,
    /// The offset of the first block in the segment, in bytes.
    pub(super) offset: u64,
    /// The length of the whole blocks, in bytes.
    pub(super) blocks_bytes: u64,
    /// How many bytes of the first block are before the range.
    pub(super) skip: u64,
    /// How many bytes of the range are in the segment.
    pub(super) length: u64,
}

impl Question {
    pub(super) fn new(offset: u64, length: u64, segment_bytes: u64) -> Self {
        let (segment, within) = ((offset / segment_bytes) as usize, offset % segment_bytes);
        let length = length.min(segment_bytes - within);
        let skip = within % BLOCK_BYTES;
        let blocks_bytes = (skip + length).next_multiple_of(BLOCK_BYTES);
        Self { segment, offset: within - skip, blocks_bytes, skip, length }
    }

    /// The bytes of the volume that it is about.
    pub(super) fn bytes(&self, segment_bytes: u64) -> Range<u64> {
        let start = self.segment as u64 * segment_bytes + self.offset + self.skip;
        start..start + self.length
    }

    /// Cuts the segment's answer to the range.
    pub(super) fn extents(&self, runs: &[BlockRun]) -> Vec<StatusExtent> {
        let (mut skip, mut left) = (self.skip, self.length);
        let mut extents = Vec::with_capacity(runs.len());
        for run in runs {
            let length = (u64::from(run.blocks) * BLOCK_BYTES - skip).min(left);
            if length == 0 {
                break;
            }
            extents.push(StatusExtent { length, state: run.state });
            (skip, left) = (0, left - length);
        }
        extents
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::EXTENT_BYTES;
    use quoin_types::block::BlockState::{Data, Hole};

    fn run(blocks: u32, state: BlockState) -> BlockRun {
        BlockRun { blocks, state }
    }

    #[test]
    fn the_answer_is_cut_to_the_byte() {
        let question = Question::new(EXTENT_BYTES + 4096 + 100, 8192, EXTENT_BYTES);
        assert_eq!((question.segment, question.offset, question.blocks_bytes), (1, 4096, 3 * 4096));
        let extents = question.extents(&[run(1, Data), run(2, Hole)]);
        let extents: Vec<_> = extents.into_iter().map(|extent| (extent.length, extent.state)).collect();
        assert_eq!(extents, [(3996, Data), (4196, Hole)]);
    }

    #[test]
    fn the_answer_ends_with_the_segment_at_the_latest() {
        let question = Question::new(EXTENT_BYTES - 1, 1 << 40, EXTENT_BYTES);
        assert_eq!((question.segment, question.offset, question.length), (0, EXTENT_BYTES - 4096, 1));
        assert_eq!(question.extents(&[run(1, Data)]), [StatusExtent { length: 1, state: Data }]);
        let question = Question::new(0, EXTENT_BYTES, EXTENT_BYTES);
        assert_eq!(question.extents(&[run(1, Hole)]), [StatusExtent { length: 4096, state: Hole }]);
    }
}
