//! Changes that cannot begin yet. Those of the same blocks begin in the order in which their requests arrived.

use super::long::overlap;
use super::{LinkTable, PartialChange, Volume};
use quoin_replication::writer::{Failure, Operation};
use quoin_types::{Moment, mark};
use std::collections::VecDeque;
use std::ops::Range;

/// A change that has to wait: for earlier changes of the same blocks, or for the volume's source.
#[derive(Debug)]
pub(super) struct Delayed {
    pub(super) request: u64,
    pub(super) segment: usize,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) change: DelayedChange,
}

#[derive(Debug)]
pub(super) enum DelayedChange {
    Whole { operation: Operation, durable: bool },
    Partial(PartialChange),
}

impl Volume {
    /// Whether a change would overtake an earlier one of the same blocks that is in flight or waiting.
    pub(super) fn must_wait(&self, request: u64, segment: usize, offset: u64, length: u64) -> bool {
        let end = offset + length;
        self.modifying.range((segment, offset)..(segment, end)).next().is_some()
            || self.long.will_change(request, &self.bytes_of_volume(segment, offset, length))
            || self.delayed.iter().any(|other| {
                other.request < request
                    && other.segment == segment
                    && other.offset < end
                    && offset < other.offset + other.length
            })
    }

    pub(super) fn delay(&mut self, piece: Delayed) {
        self.begin_piece(piece.request);
        self.delayed.push_back(piece);
    }

    /// Tries all waiting changes again.
    pub(super) fn resume_delayed(&mut self, now: Moment, links: &mut LinkTable) {
        let delayed = self.take_delayed();
        self.retry_changes(delayed, now, links);
    }

    /// The same for those of these bytes of the volume, and those that may wait behind them.
    pub(super) fn resume_within(&mut self, bytes: Range<u64>, now: Moment, links: &mut LinkTable) {
        let bytes_of = |piece: &Delayed| self.bytes_of_volume(piece.segment, piece.offset, piece.length);
        if !self.delayed.iter().any(|piece| overlap(&bytes_of(piece), &bytes)) {
            return;
        }
        let (mut freed, mut chosen) = (vec![bytes], VecDeque::new());
        for piece in self.take_delayed() {
            let bytes = self.bytes_of_volume(piece.segment, piece.offset, piece.length);
            if freed.iter().any(|freed| overlap(freed, &bytes)) {
                freed.push(bytes);
                chosen.push_back(piece);
            } else {
                self.delayed.push_back(piece);
            }
        }
        self.retry_changes(chosen, now, links);
    }

    /// L4: a block has turned out to be lost. The changes that would read it again fail with it, or each would wait for a
    /// repair in turn. Those behind a change of the whole block may still succeed.
    pub(super) fn fail_delayed_in(&mut self, block: &Range<u64>, failure: Failure) {
        let mut may_be_replaced = false;
        for piece in self.take_delayed() {
            let is_here = overlap(&self.bytes_of_volume(piece.segment, piece.offset, piece.length), block);
            let is_whole = matches!(piece.change, DelayedChange::Whole { .. });
            may_be_replaced |= is_here && (is_whole || self.long.will_change(piece.request, block));
            if is_here && !may_be_replaced {
                mark!("sectors.failed_together");
                self.piece_done(piece.request, Err(failure));
            } else {
                self.delayed.push_back(piece);
            }
        }
    }

    fn take_delayed(&mut self) -> VecDeque<Delayed> {
        let mut delayed = std::mem::take(&mut self.delayed);
        // A piece of a long request may have begun to wait after later requests that wait for it.
        delayed.make_contiguous().sort_by_key(|delayed| delayed.request);
        delayed
    }

    fn retry_changes(&mut self, pieces: VecDeque<Delayed>, now: Moment, links: &mut LinkTable) {
        for Delayed { request, segment, change, .. } in pieces {
            // Each one is counted again when it starts, or when it is delayed again behind earlier ones.
            match change {
                DelayedChange::Whole { operation, durable } => {
                    self.change(request, segment, operation, durable, now, links);
                }
                DelayedChange::Partial(change) => self.change_part(request, change, now, links),
            }
            self.piece_done(request, Ok(()));
        }
    }
}
