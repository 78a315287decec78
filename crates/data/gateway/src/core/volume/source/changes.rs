//! Clients' changes of a volume with a source (rules F1, F3).
//!
//! The first version after the mark makes a whole extent the volume's own. So the operation that gives it must leave all
//! of the extent right, by itself: whatever was to follow it may never happen.

use super::facts::Topic;
use super::{Cause, Content, LinkTable, Need, Source, Task, Volume, bytes_of, extents_of, run_of};
use crate::core::volume::{Delayed, DelayedChange};
use quoin_replication::writer::{Failure, Operation, Token};
use quoin_types::limits::ERASE_BYTES_MAX;
use quoin_types::{EXTENT_BYTES, Moment, mark};
use std::ops::Range;

/// The extents that these bytes cover only in part.
fn partly_covered(bytes: &Range<u64>) -> impl Iterator<Item = u64> {
    [bytes.start, bytes.end].into_iter().filter(|at| at % EXTENT_BYTES > 0).map(|at| at / EXTENT_BYTES)
}

impl Source {
    /// F1: whether these bytes may be written. Nothing need be known about extents that are replaced as a whole.
    fn admits_write(&self, bytes: &Range<u64>) -> Result<(), Need> {
        if extents_of(bytes).any(|extent| self.is_claimed(extent)) {
            return Err(Need::Wait);
        }
        partly_covered(bytes).try_for_each(|extent| match self.content(extent)? {
            Content::Own => Ok(()),
            // The replicas have never had anything there either.
            Content::Hole if self.spec.mark.is_none() => Ok(()),
            Content::Data | Content::Hole => Err(Need::Fill(extent)),
        })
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
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &self.source else { return };
        let (offset, length) = operation.range();
        let bytes = self.bytes_of_volume(segment, offset, length);
        let need = match operation {
            Operation::Write { .. } => match source.admits_write(&bytes) {
                Ok(()) => {
                    let token = self.replicate(request, segment, operation, durable, now, links);
                    return self.claim(token, extents_of(&bytes), Cause::Request);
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
                        self.claim(token, extents_of(&(from..from + length)), Cause::Request);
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

    /// F1: a write to these extents was submitted. That proves nothing, because it can still be withdrawn or find no
    /// room. Until it ends, other requests for them wait.
    pub(super) fn claim(&mut self, token: Token, extents: Range<u64>, cause: Cause) {
        let Some(source) = &mut self.source else { return };
        let before = source.claims.len();
        for extent in extents.clone() {
            if !source.is_own(extent) {
                source.claims.insert(extent, token);
            }
        }
        if source.claims.len() > before {
            source.tasks.insert(token, Task::Claim { extents, cause });
        }
    }

    /// The write of a claim has completed, or will never happen.
    pub(super) fn claim_ended(
        &mut self,
        token: Token,
        extents: &Range<u64>,
        cause: Cause,
        outcome: Result<(), Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(source) = &mut self.source else { return };
        for extent in extents.clone() {
            if source.claims.get(&extent) == Some(&token) {
                source.claims.remove(&extent);
            }
            if outcome.is_ok() {
                source.facts.set(Topic::Own, extent, true);
            }
        }
        self.fill_ended(extents, cause, outcome.err(), now, links);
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
            if let Some(Task::Claim { extents, cause }) = task {
                // Only the waiting pieces learn of it, and they do not care why.
                self.claim_ended(*token, &extents, cause, Err(Failure::NoSpace), now, links);
            }
        }
    }
}
