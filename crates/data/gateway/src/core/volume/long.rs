//! Long requests: one may cover a terabyte, in thousands of pieces. Only a few pieces are in flight at a time, so that
//! other requests are answered as quickly as ever.
//!
//! Changes of the same blocks are made in the order in which they arrived: a later one waits until the long request is
//! past its blocks. So if a client reconnects and repeats a long request, the old one cannot undo newer writes.

use super::{LinkTable, Part, Volume};
use crate::core::pieces::{Piece, cut};
use quoin_replication::writer::{Failure, Request, Segment};
use quoin_types::limits::{READ_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, Moment};
use std::collections::VecDeque;
use std::ops::Range;

/// How many pieces of long requests may be in flight on a volume. A request with no more pieces than this is not long.
const PIECES_MAX: usize = 8;

/// An operation on a range that may be long, because neither the request nor the answer carries data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sweep {
    /// Writes zeros that take space.
    WriteZeros,
    /// Writes zeros, and gives space back.
    Zero,
    /// The same for whole blocks. Parts of blocks are unchanged.
    Trim,
    /// Reads the range, and throws the data away.
    Cache,
}

/// Whether only a few pieces of a request are in flight at a time.
pub(in crate::core) const fn is_long(length: u64, piece_bytes: u64) -> bool {
    length > PIECES_MAX as u64 * piece_bytes
}

/// Takes the first piece off the range. It ends at a multiple of `piece_bytes`, so no extent or block is split between
/// pieces.
fn take_piece(rest: &mut Range<u64>, piece_bytes: u64) -> Range<u64> {
    let from = rest.start;
    rest.start = rest.end.min((from / piece_bytes + 1) * piece_bytes);
    from..rest.start
}

/// The part of a long request that has not begun.
#[derive(Debug)]
struct Rest {
    request: u64,
    sweep: Sweep,
    /// In bytes of the volume; never empty.
    range: Range<u64>,
    durable: bool,
}

/// The long requests of a volume, in order of arrival. Only the first one proceeds. The next one follows when all of
/// its pieces have begun.
#[derive(Debug, Default)]
pub(super) struct LongRequests {
    rests: VecDeque<Rest>,
    /// The pieces of long requests that are in flight.
    pub(super) in_flight: usize,
}

impl LongRequests {
    /// Whether a request before this one still has to change some of these bytes of the volume.
    pub(super) fn will_change(&self, before: u64, range: &Range<u64>) -> bool {
        let mut earlier = self.rests.iter().take_while(|rest| rest.request < before);
        earlier.any(|rest| rest.sweep != Sweep::Cache && overlap(&rest.range, range))
    }

    /// Drops what has not begun of one request.
    pub(super) fn withdraw(&mut self, request: u64) {
        self.rests.retain(|rest| rest.request != request);
    }

    /// Drops everything that has not begun. Returns the requests that it belonged to.
    pub(super) fn cancel_all(&mut self) -> Vec<u64> {
        self.rests.drain(..).map(|rest| rest.request).collect()
    }
}

pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start < b.end && b.start < a.end
}

impl Volume {
    /// Applies an operation to a range: at once, or piece by piece if the range is long.
    pub(super) fn sweep(
        &mut self,
        request: u64,
        (sweep, durable): (Sweep, bool),
        range: Range<u64>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let piece_bytes = self.piece_bytes(sweep);
        if !is_long(range.end - range.start, piece_bytes) {
            let mut rest = range;
            while !rest.is_empty() {
                let piece = take_piece(&mut rest, piece_bytes);
                self.sweep_piece(request, (sweep, durable), piece, now, links);
            }
            return;
        }
        if let Some(open) = self.requests.open.get_mut(&request) {
            (open.is_long, open.has_begun) = (true, false);
            self.long.in_flight += open.pieces;
        }
        self.long.rests.push_back(Rest { request, sweep, range, durable });
    }

    /// The longest piece that a storage node handles at once.
    fn piece_bytes(&self, sweep: Sweep) -> u64 {
        match sweep {
            Sweep::WriteZeros => WRITE_BYTES_MAX,
            Sweep::Zero | Sweep::Trim => self.spec.zero_bytes_max(),
            Sweep::Cache => READ_BYTES_MAX,
        }
    }

    /// Begins as many pieces of long requests as may be in flight.
    pub(super) fn continue_long(&mut self, now: Moment, links: &mut LinkTable) {
        while self.long.in_flight < PIECES_MAX
            && let Some(Rest { request, sweep, mut range, durable }) = self.long.rests.pop_front()
        {
            let has_failed = self.requests.open.get(&request).is_none_or(|open| open.failure.is_some());
            let piece = match has_failed {
                true => std::mem::replace(&mut range, 0..0),
                false => take_piece(&mut range, self.piece_bytes(sweep)),
            };
            let was_last = range.is_empty();
            if !was_last {
                self.long.rests.push_front(Rest { request, sweep, range, durable });
            }
            if !has_failed {
                self.sweep_piece(request, (sweep, durable), piece.clone(), now, links);
            }
            if was_last {
                self.all_has_begun(request, None);
            }
            self.resume_within(piece, now, links);
        }
    }

    /// All pieces of a long request have begun, or the rest was cancelled.
    pub(super) fn all_has_begun(&mut self, request: u64, failure: Option<Failure>) {
        if let Some(open) = self.requests.open.get_mut(&request) {
            open.has_begun = true;
        }
        self.ended(request, failure);
    }

    pub(super) fn bytes_of_volume(&self, segment: usize, offset: u64, length: u64) -> Range<u64> {
        let start = segment as u64 * self.spec.segment_bytes + offset;
        start..start + length
    }

    fn sweep_piece(
        &mut self,
        request: u64,
        (sweep, durable): (Sweep, bool),
        range: Range<u64>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        match sweep {
            Sweep::WriteZeros => {
                let zeros = quoin_wire::zeros(range.end - range.start);
                self.write(request, range.start, &zeros, durable, now, links);
            }
            Sweep::Zero | Sweep::Trim => self.zero(request, (sweep, durable), range, now, links),
            Sweep::Cache => self.cache(request, range, now, links),
        }
    }

    /// Reads whole blocks, and drops the data.
    fn cache(&mut self, request: u64, range: Range<u64>, now: Moment, links: &mut LinkTable) {
        let length = range.end - range.start;
        let piece_bytes = self.piece_bytes_of(&range, Segment::read_piece_bytes, links);
        for piece in cut(range.start, length, self.spec.segment_bytes, piece_bytes) {
            let (segment, offset, length) = match piece {
                Piece::Whole { segment, offset, length } => (segment, offset, length as u32),
                Piece::Partial { segment, block, .. } => (segment, block, BLOCK_BYTES as u32),
            };
            let read = Request::Read { offset, length, in_order: false };
            self.start(request, Part::Change { request }, segment, read, now, links);
        }
    }
}
