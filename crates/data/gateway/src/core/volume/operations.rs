//! Cuts clients' operations into pieces, and applies those to the segments.

use super::long::Sweep;
use super::partial::Edit;
use super::sectors::is_record;
use super::{Delayed, DelayedChange, LinkTable, Part, PartialChange, Volume};
use crate::core::pieces::{Piece, cut};
use crate::core::reply::{ClientOperation, Ticket};
use crate::core::status::{About, Question};
use bytes::Bytes;
use quoin_replication::writer::{Links, Operation, Request, Segment, Token};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, SnapshotId};
use std::ops::Range;

impl Volume {
    pub(in crate::core) fn submit(
        &mut self,
        ticket: Ticket,
        operation: ClientOperation,
        arrived: Moment,
        now: Moment,
        links: &mut LinkTable,
    ) {
        self.meter.now = now;
        let request = self.requests.begin(ticket, &operation, arrived, now);
        self.note_client(now);
        match operation {
            ClientOperation::Read { offset, length } => {
                self.read(request, offset..offset + u64::from(length), now, links);
            }
            ClientOperation::Write { offset, data, durable } => {
                self.write(request, offset, &data, durable, now, links);
            }
            ClientOperation::CompareAndWrite { offset, expected, data } => {
                let change = PartialChange::swap(offset, expected, data, self.spec.segment_bytes);
                self.change_part(request, change, now, links);
            }
            ClientOperation::Zero { offset, length, durable, allocate } => {
                let sweep = if allocate { Sweep::WriteZeros } else { Sweep::Zero };
                self.sweep(request, (sweep, durable), offset..offset + length, now, links);
            }
            ClientOperation::Trim { offset, length, durable } => {
                self.sweep(request, (Sweep::Trim, durable), offset..offset + length, now, links);
            }
            ClientOperation::Cache { offset, length } => {
                self.sweep(request, (Sweep::Cache, false), offset..offset + length, now, links);
            }
            ClientOperation::Flush => self.flush(request, now, links),
            ClientOperation::Status { offset, length, about } => {
                self.status(
                    request,
                    Question::new(offset, length, self.spec.segment_bytes),
                    &about,
                    now,
                    links,
                );
            }
        }
        self.piece_done(request, Ok(()));
    }

    /// O1: the size of the pieces for these bytes of the volume, as their first segment chooses it.
    pub(super) fn piece_bytes_of(
        &self,
        bytes: &Range<u64>,
        choose: fn(&Segment, &dyn Links) -> u64,
        links: &LinkTable,
    ) -> u64 {
        if bytes.end - bytes.start <= EXTENT_BYTES {
            return EXTENT_BYTES;
        }
        choose(&self.segments[(bytes.start / self.spec.segment_bytes) as usize], links)
    }

    /// Reads bytes of the volume from its own replicas.
    pub(super) fn read_own(&mut self, request: u64, bytes: Range<u64>, now: Moment, links: &mut LinkTable) {
        let mut at = bytes.start;
        let piece_bytes = self.piece_bytes_of(&bytes, Segment::read_piece_bytes, links);
        for piece in cut(at, bytes.end - at, self.spec.segment_bytes, piece_bytes) {
            let (segment, offset, blocks, from) = match piece {
                Piece::Whole { segment, offset, length } => (segment, offset, length, 0),
                Piece::Partial { segment, block, from, .. } => (segment, block, BLOCK_BYTES, from),
            };
            let part = Part::Read { request, at, from, length: piece.length() };
            let read = Request::Read { offset, length: blocks as u32, in_order: false };
            self.start(request, part, segment, read, now, links);
            at += piece.length();
        }
    }

    pub(super) fn write(
        &mut self,
        request: u64,
        offset: u64,
        data: &Bytes,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let bytes = offset..offset + data.len() as u64;
        if !is_record(&bytes) {
            return self.write_in_pieces(request, offset, data, durable, now, links);
        }
        match self.complete_record(request, offset, data, durable) {
            Some(change) => self.replicate_and_keep(request, change, now, links),
            None => self.write_in_pieces(request, offset, data, durable, now, links),
        }
        self.follow_log(bytes, now, links);
    }

    fn write_in_pieces(
        &mut self,
        request: u64,
        offset: u64,
        data: &Bytes,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let mut at = 0;
        let piece_bytes =
            self.piece_bytes_of(&(offset..offset + data.len() as u64), Segment::write_piece_bytes, links);
        for piece in cut(offset, data.len() as u64, self.spec.segment_bytes, piece_bytes) {
            let bytes = data.slice(at..at + piece.length() as usize);
            at += piece.length() as usize;
            match piece {
                Piece::Whole { segment, offset, .. } => {
                    let operation = self.write_of(segment, offset, bytes);
                    self.change(request, segment, operation, durable, now, links);
                }
                Piece::Partial { segment, block, from, length } => {
                    let change =
                        PartialChange { segment, block, from, edit: Edit::Write(bytes), length, durable };
                    self.change_part(request, change, now, links);
                }
            }
        }
    }

    fn status(
        &mut self,
        request: u64,
        question: Question,
        about: &[Option<SnapshotId>],
        now: Moment,
        links: &mut LinkTable,
    ) {
        for (index, since) in about.iter().copied().enumerate() {
            if let Some(open) = self.requests.open.get_mut(&request) {
                open.status.push(Vec::new());
            }
            self.ask(
                (request, index),
                question,
                since.map_or(About::Allocation, About::ChangesSince),
                now,
                links,
            );
        }
    }

    pub(super) fn ask(
        &mut self,
        (request, index): (u64, usize),
        question: Question,
        about: About,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some((question, overlay)) = self.overlay((request, index), question, about, now, links) else {
            return;
        };
        let Question { segment, offset, blocks_bytes: length, .. } = question;
        let what = Request::Status { offset, length, since: about.snapshot() };
        self.start(
            request,
            Part::Status { request, index, question, about, overlay },
            segment,
            what,
            now,
            links,
        );
    }

    pub(super) fn zero(
        &mut self,
        request: u64,
        (sweep, durable): (Sweep, bool),
        range: Range<u64>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (length, piece_bytes) = (range.end - range.start, self.spec.zero_bytes_max());
        for piece in cut(range.start, length, self.spec.segment_bytes, piece_bytes) {
            match piece {
                Piece::Whole { segment, offset, length } => {
                    self.change(request, segment, Operation::Zero { offset, length }, durable, now, links);
                }
                Piece::Partial { segment, block, from, length } if sweep == Sweep::Zero => {
                    let change = PartialChange { segment, block, from, edit: Edit::Zero, length, durable };
                    self.change_part(request, change, now, links);
                }
                Piece::Partial { .. } => {}
            }
        }
    }

    /// Changes whole blocks, or waits if an earlier change of them is pending.
    pub(super) fn change(
        &mut self,
        request: u64,
        segment: usize,
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (offset, length) = operation.range();
        if self.must_wait(request, segment, offset, length) {
            let change = DelayedChange::Whole { operation, durable };
            return self.delay(Delayed { request, segment, offset, length, change });
        }
        if self.source.is_some() {
            return self.change_with_source(request, segment, operation, durable, now, links);
        }
        // `mkfs` discards a new disk before writing to it. Where nothing was ever written, that need not take any time
        // (rule S3).
        let is_zero = matches!(operation, Operation::Zero { .. });
        if is_zero && self.segments.get(segment).is_some_and(|segment| segment.is_untouched(now)) {
            return;
        }
        self.replicate(request, segment, operation, durable, now, links);
    }

    pub(super) fn replicate(
        &mut self,
        request: u64,
        segment: usize,
        operation: Operation,
        durable: bool,
        now: Moment,
        links: &mut LinkTable,
    ) -> Token {
        self.flushes.before_change(segment, &mut self.segments[segment]);
        let what = Request::Replicate { operation, durable };
        self.start(request, Part::Change { request }, segment, what, now, links)
    }
}
