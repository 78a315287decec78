//! Clients' changes of a volume with a source (rules F1, F3, F6).
//!
//! The first version after the mark ends a whole extent's inheritance. So the operation that gives it must leave all of the
//! extent right, by itself: whatever was to follow it may never happen.

use super::{Cause, Content, LinkTable, Need, Source, Task, Volume, blocks_in, bytes_of, extents_of, run_of};
use crate::core::volume::{Delayed, DelayedChange};
use quoin_replication::writer::{Failure, Operation, Token};
use quoin_types::limits::ERASE_BYTES_MAX;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, mark};
use quoin_wire::{Marks, Others};
use std::ops::Range;

/// E8: the first format of disks in which an extent can inherit single blocks.
const MARKS_DISK_FORMAT: u32 = 6;

/// How a client's write is made.
enum Way {
    /// As it is. Afterwards, these bytes are the volume's own.
    Plain(Range<u64>),
    /// F6: it marks the rest of its extent as inherited.
    Marking,
    /// As two writes, of which the second begins at this byte. One of them has to mark the rest of its extent.
    CutAt(u64),
}

/// The extents that these bytes cover only in part.
fn partly_covered(bytes: &Range<u64>) -> impl Iterator<Item = u64> {
    [bytes.start, bytes.end].into_iter().filter(|at| at % EXTENT_BYTES > 0).map(|at| at / EXTENT_BYTES)
}

impl Source {
    /// F1: whether and how these bytes may be written. Nothing need be known about extents that are replaced as a whole.
    /// Those that end by `marks_below` may have blocks marked as inherited.
    fn admits_write(&self, bytes: &Range<u64>, marks_below: u64) -> Result<Way, Need> {
        let is_new = |extent: &u64| self.facts.own_blocks(*extent) == 0;
        if extents_of(bytes).filter(is_new).any(|extent| self.is_claimed(extent)) {
            return Err(Need::Wait);
        }
        let mut own = bytes.clone();
        for extent in partly_covered(bytes).filter(is_new) {
            let whole = bytes_of(&(extent..extent + 1));
            match self.content(extent)? {
                Content::Own => {}
                // The replicas have never had anything there either.
                Content::Hole if self.spec.mark.is_none() => {
                    own = own.start.min(whole.start)..own.end.max(whole.end);
                }
                Content::Data if whole.end <= marks_below => {
                    let mut borders = [whole.start, whole.end].into_iter();
                    let border = borders.find(|border| bytes.start < *border && *border < bytes.end);
                    return Ok(border.map_or(Way::Marking, Way::CutAt));
                }
                Content::Data | Content::Hole => return Err(Need::Fill(extent)),
            }
        }
        Ok(Way::Plain(own))
    }

    /// The contents of the extents to be zeroed, in runs. Those with the source's data are covered completely.
    fn admits_zero(&self, bytes: &Range<u64>) -> Result<Vec<(Range<u64>, Content)>, Need> {
        let (mut rest, mut runs) = (extents_of(bytes), Vec::new());
        // Each question about a damaged map takes seconds to fail, and an erasure is right whatever the answer would be.
        let content = |extent| match self.content(extent) {
            Err(Need::Fact(topic, _))
                if self.facts.has_failed(topic, extent)
                    && partly_covered(bytes).all(|other| other != extent) =>
            {
                Ok(Content::Data)
            }
            content => content,
        };
        while !rest.is_empty() {
            let (run, content) = run_of(rest.clone(), content);
            rest.start = run.end;
            runs.push((run, content?));
        }
        match partly_covered(bytes).find(|extent| self.content(*extent) == Ok(Content::Data)) {
            Some(extent) => Err(Need::Fill(extent)),
            None => Ok(runs),
        }
    }
}

impl Volume {
    /// Changes whole blocks of a volume with a source, or waits. No earlier change of them is pending.
    pub(in crate::core::volume) fn change_with_source(
        &mut self,
        request: u64,
        segment: usize,
        mut operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &self.source else { return };
        let (offset, length) = operation.range();
        let bytes = self.bytes_of_volume(segment, offset, length);
        // F6: a volume that is being filled would only put the fill off. No fill could reach blocks beyond the end.
        let is_thin_clone = source.spec.mark.is_none() && !source.spec.is_backup && !source.spec.fill;
        let marks_below =
            if is_thin_clone && links.disk_format >= MARKS_DISK_FORMAT { self.spec.size_bytes } else { 0 };
        let need = match &mut operation {
            Operation::Write { checksums, data, marks, .. } => match source.admits_write(&bytes, marks_below)
            {
                Ok(Way::Plain(own)) => {
                    let token = self.replicate(request, segment, operation, durable, now, links);
                    return self.claim(token, own, Cause::Request);
                }
                Ok(Way::Marking) => {
                    mark!("source.blocks_marked_as_inherited");
                    marks.others = Others::Inherited;
                    let token = self.replicate(request, segment, operation, durable, now, links);
                    return self.claim(token, bytes, Cause::Request);
                }
                Ok(Way::CutAt(border)) => {
                    let first_bytes = border - bytes.start;
                    let second = Operation::Write {
                        offset: offset + first_bytes,
                        checksums: checksums.split_off((first_bytes / BLOCK_BYTES) as usize),
                        data: data.split_off(first_bytes as usize),
                        marks: Marks::NONE,
                    };
                    self.change_with_source(request, segment, operation, durable, now, links);
                    return self.change_with_source(request, segment, second, durable, now, links);
                }
                Err(need) => need,
            },
            _ => match source.admits_zero(&bytes) {
                Ok(runs) => return self.zero_runs(request, &bytes, runs, durable, now, links),
                Err(need) => need,
            },
        };
        let change = DelayedChange::Whole { operation, durable };
        self.change_later(Delayed { request, segment, offset, length, change }, need, now, links);
    }

    fn zero_runs(
        &mut self,
        request: u64,
        bytes: &Range<u64>,
        runs: Vec<(Range<u64>, Content)>,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (segment, ..) = self.place_of(bytes.start / EXTENT_BYTES);
        let base = segment as u64 * self.spec.segment_bytes;
        // Holes stay inherited, which is as good as reading them.
        if runs.iter().any(|(_, content)| *content == Content::Hole) {
            self.await_lease(request, segment, now, links);
        }
        for (extents, content) in runs {
            let run = bytes_of(&extents);
            match content {
                Content::Hole => {}
                Content::Own => {
                    let (from, to) = (run.start.max(bytes.start), run.end.min(bytes.end));
                    let zero = Operation::Zero { offset: from - base, length: to - from };
                    self.replicate(request, segment, zero, durable, now, links);
                }
                // F3: an ordinary trim would leave no version, and the source's data would come back.
                Content::Data => {
                    mark!("source.erased");
                    for from in run.clone().step_by(ERASE_BYTES_MAX as usize) {
                        let length = ERASE_BYTES_MAX.min(run.end - from);
                        let erase = Operation::Erase { offset: from - base, length };
                        let token = self.replicate(request, segment, erase, durable, now, links);
                        self.claim(token, from..from + length, Cause::Request);
                    }
                }
            }
        }
    }

    /// Whether a block may be inherited, so that the volume's replicas cannot say what it holds.
    pub(in crate::core::volume) fn is_inherited(&self, segment: usize, block: u64) -> bool {
        let extent = || self.bytes_of_volume(segment, block, 0).start / EXTENT_BYTES;
        self.source.as_ref().is_some_and(|source| !source.is_own(extent()))
    }

    /// Lets a change that depends on what such a block holds wait until the block is the volume's own.
    pub(in crate::core::volume) fn fill_first(&mut self, piece: Delayed, now: Moment, links: &mut LinkTable) {
        let extent = self.bytes_of_volume(piece.segment, piece.offset, 0).start / EXTENT_BYTES;
        let need = self.source.as_ref().and_then(|source| source.content(extent).err());
        self.change_later(piece, need.unwrap_or(Need::Fill(extent)), now, links);
    }

    fn change_later(&mut self, piece: Delayed, need: Need, now: Moment, links: &mut LinkTable) {
        match self.obtain(need, now, links) {
            Ok(()) => self.delay(piece),
            Err(failure) => self.ended(piece.request, Some(failure)),
        }
    }

    /// F1: a write was submitted that makes these bytes the volume's own. That proves nothing, because it can still be
    /// withdrawn or find no room. Until it ends, whatever depends on the origin of their extents waits.
    pub(super) fn claim(&mut self, token: Token, bytes: Range<u64>, cause: Cause) {
        let Some(source) = &mut self.source else { return };
        if extents_of(&bytes).any(|extent| blocks_in(extent, &bytes) & !source.facts.own_blocks(extent) != 0)
        {
            extents_of(&bytes).for_each(|extent| *source.claims.entry(extent).or_default() += 1);
            source.tasks.insert(token, Task::Claim { bytes, cause });
        }
    }

    /// The write of a claim has completed, or will never happen.
    pub(super) fn claim_ended(
        &mut self,
        bytes: &Range<u64>,
        cause: Cause,
        outcome: Result<(), Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &mut self.source else { return };
        let extents = extents_of(bytes);
        for extent in extents.clone() {
            let others = source.claims.remove(&extent).expect("a claim is counted") - 1;
            source.claims.extend((others > 0).then_some((extent, others)));
            if outcome.is_ok() {
                source.facts.add_own_blocks(extent, blocks_in(extent, bytes));
            }
        }
        self.fill_ended(&extents, cause, outcome.err(), now, links);
    }

    /// Writes were taken back before they got a seq.
    pub(in crate::core::volume) fn withdraw_claims(
        &mut self,
        tokens: &[Token],
        now: Moment,
        links: &mut LinkTable,
    ) {
        for token in tokens {
            let task = self.source.as_mut().and_then(|source| source.tasks.remove(token));
            if let Some(Task::Claim { bytes, cause }) = task {
                // Only the waiting pieces learn of it, and they do not care why.
                self.claim_ended(&bytes, cause, Err(Failure::NoSpace), now, links);
            }
        }
    }
}
