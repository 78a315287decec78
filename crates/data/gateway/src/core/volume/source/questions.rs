//! Finds out the [facts](super::facts): from the volume's own replicas, or from its source.

use super::facts::{REGION_EXTENTS, Topic};
use super::{LinkTable, Need, SizedSnapshot, Task, Volume, bytes_of, extents_of};
use quoin_replication::reader;
use quoin_replication::writer::{Failure, Request};
use quoin_types::block::{BlockRun, BlockState, own_blocks};
use quoin_types::{BLOCKS_PER_EXTENT, EXTENT_BYTES, Moment};
use std::ops::Range;

/// The facts may take this fraction of the memory that a segment may use for writes (rule W2).
const MEMORY_SHARE: usize = 4;

/// The answer for each extent that the runs reach, from the first on: the blocks for which it is yes, one bit each. Only
/// [`Topic::Own`] can differ within an extent (F6).
fn answers(topic: Topic, runs: &[BlockRun]) -> Vec<u16> {
    if topic == Topic::Own {
        return own_blocks(runs);
    }
    let (mut answers, mut blocks) = (Vec::new(), 0_usize);
    let per_extent = BLOCKS_PER_EXTENT as usize;
    for run in runs {
        let first = blocks / per_extent;
        blocks += run.blocks as usize;
        answers.resize(blocks.div_ceil(per_extent), 0);
        let is_yes = match topic {
            Topic::Own | Topic::Stale => run.state != BlockState::Unchanged,
            Topic::Data => !matches!(run.state, BlockState::Hole | BlockState::Zero),
        };
        if is_yes {
            answers[first..].fill(u16::MAX);
        }
    }
    // An extent changes as a whole, but it may have data in the part that was not reached.
    if let Some(last) = answers.last_mut().filter(|_| topic == Topic::Data && blocks % per_extent > 0) {
        *last = u16::MAX;
    }
    answers
}

impl Volume {
    /// Asks about an extent and its region, unless a question about that is in flight.
    pub(super) fn learn(&mut self, topic: Topic, extent: u64, now: Moment, links: &mut LinkTable) {
        let Some(source) = &mut self.source else { return };
        let Some(mut extents) = source.facts.begin_question(topic, extent) else { return };
        // An answer ends when it has taken enough work, so it reaches far only where there is little to fill.
        if source.sweep_awaits(topic, extent) && !source.facts.has_failed(topic, extent) {
            extents.end = (extent + 1).next_multiple_of(self.spec.segment_bytes / EXTENT_BYTES);
        }
        let (spec, bytes) = (source.spec, bytes_of(&extents));
        let (segment, offset, _) = self.place_of(extents.start);
        let (task, length) = (Task::Learn { topic, extents }, bytes.end - bytes.start);
        let since = match topic {
            Topic::Own => spec.mark,
            // F8: versions say nothing about a backup, so its mover compares it with the mark.
            Topic::Stale if spec.is_backup => {
                let since = spec.mark.map(|mark| mark.id);
                return self.ask_source(task, reader::Request::Status { offset: bytes.start, length, since });
            }
            Topic::Stale => Some(SizedSnapshot { id: spec.snapshot.snapshot, size_bytes: spec.size_bytes }),
            Topic::Data => {
                let request = reader::Request::Status { offset: bytes.start, length, since: None };
                return self.ask_source(task, request);
            }
        };
        // A segment that was added after a snapshot lacks it, and was empty then.
        let since = since.filter(|since| since.size_bytes > bytes.start - offset).map(|since| since.id);
        let token = self.send(segment, Request::Changes { offset, length, since }, now, links);
        self.add_task(token, task);
    }

    pub(super) fn learned(
        &mut self,
        topic: Topic,
        extents: &Range<u64>,
        runs: Result<&[BlockRun], Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &mut self.source else { return };
        let mut at = extents.start;
        for same in answers(topic, runs.unwrap_or_default()).chunk_by(u16::eq) {
            let (end, blocks) = (extents.end.min(at + same.len() as u64), same[0]);
            source.facts.set_all(topic, at..end, blocks == u16::MAX);
            if (1..u16::MAX).contains(&blocks) {
                (at..end).for_each(|extent| source.facts.add_own_blocks(extent, blocks));
            }
            at = end;
        }
        source.facts.end_question(topic, extents.start, runs.is_err());
        source.background.wake(now);
        let region = source.facts.region_of(extents.start);
        // The cause may lie beyond the region. The next question will stay within it.
        let failure = runs.err().filter(|_| extents.end <= region.end);
        let failure =
            failure.filter(|failure| !self.do_without_answer(topic, extents.start, *failure, now, links));
        let failure = failure.and_then(|failure| self.unreadable(failure));
        self.resume(&region, failure.map(|failure| (Need::Fact(topic, extents.start), failure)), now, links);
    }

    /// Forgets facts if they take too much memory.
    pub(super) fn bound_facts(&mut self, share_bytes: usize) {
        let bytes_max = share_bytes.min(self.retained_bytes_max / MEMORY_SHARE);
        let segment_bytes = self.spec.segment_bytes;
        let Some(source) = self.source.as_mut().filter(|source| source.facts.memory_bytes() > bytes_max)
        else {
            return;
        };
        let changes = self.delayed.iter().map(|delayed| {
            let start = delayed.segment as u64 * segment_bytes + delayed.offset;
            extents_of(&(start..start + delayed.length))
        });
        let fetches = source.tasks.values().filter_map(|task| match task {
            Task::Fetch { extents, .. } => Some(extents.clone()),
            _ => None,
        });
        // None of these is longer than a region, or crosses the border of a segment.
        const _: () = assert!(quoin_types::limits::ZERO_BYTES_KEPT_MAX <= REGION_EXTENTS * EXTENT_BYTES);
        let ends = changes.chain(fetches).flat_map(|extents| [extents.start, extents.end - 1]);
        let looks = source.waiting.iter().map(|(_, look)| look.extent(segment_bytes));
        source.facts.shrink_to(bytes_max, ends.chain(looks).chain([source.background.cursor()]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BlockState::{Data, Hole, Unchanged, Zero};

    fn of(topic: Topic, runs: &[(u32, BlockState)]) -> Vec<bool> {
        let runs: Vec<_> = runs.iter().map(|&(blocks, state)| BlockRun { blocks, state }).collect();
        answers(topic, &runs).into_iter().map(|blocks| blocks == u16::MAX).collect()
    }

    #[test]
    fn an_erased_extent_is_the_volumes_own() {
        assert_eq!(
            of(Topic::Own, &[(32, Unchanged), (16, Hole), (1, Unchanged)]),
            [false, false, true, false]
        );
    }

    #[test]
    fn an_extent_has_data_unless_all_its_blocks_are_known_to_have_none() {
        let runs = [(31, Hole), (1, Data), (16, Zero), (1, Data), (15, Zero), (20, Hole)];
        assert_eq!(of(Topic::Data, &runs), [false, true, false, true, false, true]);
    }
}
