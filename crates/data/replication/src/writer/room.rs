//! Finds out which writes need no more space (rule W5): those to extents that already have their place, and share it
//! with no snapshot.
//!
//! Clients rely on being able to overwrite what is allocated, even if the disks are full. All replicas of a segment
//! have the same history, so they agree on what is in place. One of them is asked, and only when credit is lacking.

use super::{Links, Operation, Segment, Voter};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, ReplicaId};
use quoin_wire::{BlockStatus, BlockStatusReply, Message, Refusal};
use std::collections::BTreeMap;
use std::ops::Range;

/// How many extents are asked about together: 64 MiB of the segment.
const REGION_EXTENTS: u64 = 1024;

/// What is known about a segment's extents.
#[derive(Clone, Debug, Default)]
pub(super) struct InPlace {
    /// Those that have their place, one bit each, 64 to an entry. Empty until credit is lacking.
    known: BTreeMap<u64, u64>,
    /// The extents that were asked about for the waiting request.
    answered: Range<u64>,
    question: Option<Question>,
    /// The replica that did not answer the last question.
    passed_over: Option<ReplicaId>,
}

#[derive(Clone, Debug)]
struct Question {
    id: u64,
    replica: ReplicaId,
    extents: Range<u64>,
    requested_at: Moment,
}

fn extents_of(operation: &Operation) -> Range<u64> {
    let (offset, length) = operation.range();
    offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES)
}

impl InPlace {
    fn holds(&self, extent: u64) -> bool {
        self.known.get(&(extent / 64)).is_some_and(|bits| bits >> (extent % 64) & 1 == 1)
    }

    fn add(&mut self, extent: u64) {
        *self.known.entry(extent / 64).or_default() |= 1 << (extent % 64);
    }

    /// The number of extents for which an operation may need space.
    pub(super) fn space_for(&self, operation: &Operation) -> u64 {
        match operation {
            Operation::Write { .. } if self.known.is_empty() => operation.extents_touched(),
            Operation::Write { .. } => {
                extents_of(operation).filter(|extent| !self.holds(*extent)).count() as u64
            }
            Operation::Zero { .. } | Operation::Erase { .. } | Operation::Snapshot(_) => 0,
        }
    }

    /// Notes what an operation that has got its seq does to the extents, for those behind it.
    pub(super) fn note(&mut self, operation: &Operation) {
        self.answered = 0..0;
        if !matches!(operation, Operation::Write { .. }) {
            self.question = None;
        }
        if self.known.is_empty() {
            return;
        }
        let extents = extents_of(operation);
        match operation {
            Operation::Write { .. } => extents.for_each(|extent| self.add(extent)),
            // These extents may have freed their place.
            Operation::Zero { .. } | Operation::Erase { .. } => {
                for (word, bits) in self.known.range_mut(extents.start / 64..extents.end.div_ceil(64)) {
                    let is_zeroed = |bit: &u64| extents.contains(&(word * 64 + bit));
                    (0..64).filter(is_zeroed).for_each(|bit| *bits &= !(1 << bit));
                }
            }
            // From now on, the snapshot shares all places.
            Operation::Snapshot(_) => self.known.clear(),
        }
    }

    /// Notes an answer, which begins with the first extent that was asked about.
    fn learn(&mut self, extents: Range<u64>, runs: &[BlockRun]) {
        let mut end = extents.start * EXTENT_BYTES;
        for run in runs {
            let start = end;
            end += u64::from(run.blocks) * BLOCK_BYTES;
            if run.state == BlockState::InPlace {
                (start / EXTENT_BYTES..end / EXTENT_BYTES).for_each(|extent| self.add(extent));
            }
        }
        // All others among them may need space.
        self.answered = extents;
    }
}

impl Segment {
    /// Whether it is known which of a write's extents need no space. If not, asks a voter.
    pub(super) fn knows_room_for(
        &mut self,
        operation: &Operation,
        now: Moment,
        links: &mut dyn Links,
    ) -> bool {
        let extents = extents_of(operation);
        let known = std::mem::take(&mut self.in_place.answered);
        if known.start <= extents.start && extents.end <= known.end {
            // Only for this request: extents that need space now may need none after a snapshot is deleted.
            return true;
        }
        let patience = self.config.timing.unanswered_max;
        let is_open = self.in_place.question.as_ref().is_some_and(|question| {
            let is_there = |voter: &Voter| voter.config.replica == question.replica && voter.is_live();
            question.extents.contains(&extents.start)
                && now.since(question.requested_at) <= patience
                && self.voters.iter().any(is_there)
        });
        if !is_open {
            self.ask_for_room(&extents, now, links);
        }
        false
    }

    /// Asks a voter that was sent everything.
    fn ask_for_room(&mut self, extents: &Range<u64>, now: Moment, links: &mut dyn Links) {
        let former = self.in_place.question.take().map(|question| question.replica);
        let passed_over = former.or(self.in_place.passed_over);
        let has_all =
            |voter: &&Voter| voter.is_live() && voter.role().votes() && voter.sent() == self.log.last();
        let voters = self.voters.iter().filter(has_all);
        let best = voters.min_by_key(|voter| (Some(voter.config.replica) == passed_over, voter.latency));
        let Some(voter) = best else { return };
        let start = extents.start / REGION_EXTENTS * REGION_EXTENTS;
        let end = extents.end.next_multiple_of(REGION_EXTENTS);
        let status = BlockStatus {
            id: self.next_read,
            replica: voter.config.replica,
            epoch: self.config.epoch,
            after: voter.sent(),
            offset: start * EXTENT_BYTES,
            length: (end - start) * EXTENT_BYTES,
            since: None,
            for_write: true,
        };
        self.next_read += 1;
        let (id, replica, requested_at) = (status.id, status.replica, now);
        self.in_place.question = Some(Question { id, replica, extents: start..end, requested_at });
        links.send(voter.config.node, Message::BlockStatus(status));
    }

    /// Takes the answer to a question about space. Returns `false` if it answers anything else.
    pub(super) fn on_room_reply(
        &mut self,
        reply: &BlockStatusReply,
        now: Moment,
        links: &mut dyn Links,
    ) -> bool {
        let is_answer =
            |question: &mut Question| (question.id, question.replica) == (reply.id, reply.replica);
        let Some(question) = self.in_place.question.take_if(is_answer) else { return false };
        match &reply.result {
            Ok(runs) => self.in_place.learn(question.extents, runs),
            Err(Refusal::HigherEpoch(epoch)) if *epoch > self.config.epoch => self.fence(),
            // Another voter is asked with the next tick.
            Err(_) => self.in_place.passed_over = Some(question.replica),
        }
        self.start_waiting(now, links);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn write(offset: u64, extents: u64) -> Operation {
        let data = Bytes::from(vec![0; (extents * EXTENT_BYTES) as usize]);
        Operation::Write { offset, checksums: Vec::new(), data, marks: quoin_wire::Marks::NONE }
    }

    fn zero(extents: Range<u64>) -> Operation {
        let length = (extents.end - extents.start) * EXTENT_BYTES;
        Operation::Zero { offset: extents.start * EXTENT_BYTES, length }
    }

    #[test]
    fn extents_in_place_need_no_space_until_they_are_trimmed_or_shared() {
        let mut in_place = InPlace::default();
        in_place.note(&write(0, 2));
        assert_eq!(in_place.space_for(&write(0, 2)), 2, "nothing is noted before credit is lacking");
        let run = |extents: u32, state| BlockRun { blocks: extents * 16, state };
        in_place.learn(0..1024, &[run(100, BlockState::InPlace), run(3, BlockState::Hole)]);
        assert_eq!(in_place.answered, 0..1024);
        let space = |in_place: &InPlace, extent: u64, extents| {
            in_place.space_for(&write(extent * EXTENT_BYTES, extents))
        };
        assert_eq!([space(&in_place, 0, 3), space(&in_place, 98, 4), space(&in_place, 100, 1)], [0, 2, 1]);
        in_place.note(&write(100 * EXTENT_BYTES, 1));
        assert_eq!(space(&in_place, 98, 4), 1);
        in_place.note(&zero(60..70));
        assert_eq!([space(&in_place, 59, 1), space(&in_place, 59, 12), space(&in_place, 70, 1)], [0, 10, 0]);
        in_place.note(&Operation::Snapshot(quoin_types::SnapshotId(1)));
        assert_eq!(space(&in_place, 0, 3), 3);
    }

    /// An extent is in place only if the answer says so for all its blocks.
    #[test]
    fn an_answer_counts_for_whole_extents() {
        let mut in_place = InPlace::default();
        let run = |blocks, state| BlockRun { blocks, state };
        in_place.learn(64..128, &[run(24, BlockState::InPlace), run(16, BlockState::Data)]);
        assert_eq!(in_place.answered, 64..128);
        let space = |extent: u64| in_place.space_for(&write(extent * EXTENT_BYTES, 1));
        assert_eq!([space(63), space(64), space(65), space(66)], [1, 0, 1, 1]);
    }
}
