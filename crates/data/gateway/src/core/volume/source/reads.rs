//! Reads and block status of a volume with a source (rules F2, F5, F6).

use super::facts::{REGION_EXTENTS, Topic};
use super::{Content, LinkTable, Need, Source, SourceOrder, Task, Volume, extents_of, run_of};
use crate::core::status::{About, Question};
use crate::core::volume::Part;
use bytes::Bytes;
use quoin_replication::reader;
use quoin_replication::writer::{Failure, Request};
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::limits::{BACKUP_READ_BYTES_MAX, BLOCK_RUNS_MAX, READ_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES, Moment};
use std::ops::Range;

/// A piece of a request that changes nothing.
#[derive(Debug)]
pub(super) enum Look {
    /// These bytes of the volume.
    Read(Range<u64>),
    Status {
        index: usize,
        question: Question,
        about: About,
    },
}

impl Look {
    /// The extent that it waits for.
    pub(super) fn extent(&self, segment_bytes: u64) -> u64 {
        match self {
            Look::Read(bytes) => bytes.start / EXTENT_BYTES,
            Look::Status { question, .. } => question.bytes(segment_bytes).start / EXTENT_BYTES,
        }
    }
}

/// For each extent of a question, the state that replaces a segment's answer, if any. It is decided before the segment
/// is asked: an extent that is filled in between would otherwise count as the hole that the segment saw.
#[derive(Debug, Default)]
pub(in crate::core::volume) struct Overlay(Vec<Option<BlockState>>);

impl Overlay {
    pub(in crate::core::volume) fn apply(&self, question: &Question, runs: Vec<BlockRun>) -> Vec<BlockRun> {
        if self.0.is_empty() {
            return runs;
        }
        let (mut merged, mut at) =
            (BlockRuns::default(), (question.offset % EXTENT_BYTES / BLOCK_BYTES) as u32);
        for run in runs {
            let end = at + run.blocks;
            while at < end {
                let extent = at / BLOCKS_PER_EXTENT;
                let blocks = end.min((extent + 1) * BLOCKS_PER_EXTENT) - at;
                merged.push(blocks, self.0.get(extent as usize).copied().flatten().unwrap_or(run.state));
                at += blocks;
            }
        }
        merged.into_vec().into_iter().take(BLOCK_RUNS_MAX).collect()
    }
}

impl Source {
    /// Where to read an extent. If the replicas have the same as a backup, that need not be downloaded.
    fn readable(&self, extent: u64) -> Result<Content, Need> {
        let is_on_replicas = self.spec.is_backup && self.facts.get(Topic::Stale, extent) == Some(false);
        self.content(extent).map(|content| if is_on_replicas { Content::Own } else { content })
    }

    /// F6: whether a block of the volume is its own, although its extent may inherit others.
    fn is_own_block(&self, block: u64) -> bool {
        let per_extent = u64::from(BLOCKS_PER_EXTENT);
        self.facts.own_blocks(block / per_extent) >> (block % per_extent) & 1 == 1
    }

    /// The state of an extent, unless it is the one that its segment reports.
    fn state(&self, extent: u64, about: About) -> Result<Option<BlockState>, Need> {
        if about != About::Allocation {
            // F5: a rollback has changed these extents, although their versions do not show it until they are filled.
            let is_rolled_back = self.spec.mark.is_some() && self.fact(Topic::Stale, extent)?;
            return Ok(is_rolled_back.then_some(BlockState::Changed));
        }
        match self.content(extent) {
            Ok(Content::Own) => Ok(None),
            Ok(Content::Hole) => Ok(Some(BlockState::Hole)),
            // It is never wrong to say that there may be data.
            Ok(Content::Data) | Err(Need::Wait) => Ok(Some(BlockState::Data)),
            Err(need) => Err(need),
        }
    }
}

impl Volume {
    /// Reads bytes of the volume, each from where it is.
    pub(in crate::core::volume) fn read(
        &mut self,
        request: u64,
        mut rest: Range<u64>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        while !rest.is_empty() {
            let Some(source) = &self.source else { return self.read_own(request, rest, now, links) };
            let all = extents_of(&rest);
            let bytes_max = if source.spec.is_backup { BACKUP_READ_BYTES_MAX } else { READ_BYTES_MAX };
            let end = all.end.min(all.start + bytes_max / EXTENT_BYTES).min(self.place_of(all.start).2);
            let (run, mut content) = run_of(all.start..end, |extent| source.readable(extent));
            // Each extent waits by itself.
            let end = if content.is_ok() { run.end } else { run.start + 1 };
            let mut bytes = rest.start..rest.end.min(end * EXTENT_BYTES);
            if content == Ok(Content::Data) {
                let blocks = bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES);
                let (blocks, is_own) = run_of(blocks, |block| source.is_own_block(block));
                bytes.end = bytes.end.min(blocks.end * BLOCK_BYTES);
                content = Ok(if is_own { Content::Own } else { Content::Data });
            }
            rest.start = bytes.end;
            match content {
                Ok(Content::Own) => self.read_own(request, bytes, now, links),
                Ok(Content::Hole) => {
                    let zeros = quoin_wire::zeros(bytes.end - bytes.start);
                    self.source_was_seen(request, &bytes, (bytes.start, vec![zeros]), now, links);
                }
                Ok(Content::Data) => {
                    self.begin_piece(request);
                    let offset = bytes.start - bytes.start % BLOCK_BYTES;
                    let length = bytes.end.next_multiple_of(BLOCK_BYTES) - offset;
                    self.ask_source(Task::Read { request, bytes }, reader::Request::Read { offset, length });
                }
                Err(need) => self.look_later(request, Look::Read(bytes), need, now, links),
            }
        }
    }

    pub(super) fn source_was_read(
        &mut self,
        request: u64,
        bytes: Range<u64>,
        data: Result<Vec<Bytes>, Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        match data.map_err(|failure| self.unreadable(failure)) {
            Ok(data) => {
                let at = bytes.start - bytes.start % BLOCK_BYTES;
                self.source_was_seen(request, &bytes, (at, self.decrypt_inherited(at, data)), now, links);
                self.fill_after_read(extents_of(&bytes), now, links);
            }
            Err(Some(failure)) => self.ended(request, Some(failure)),
            Err(None) => self.look_later(request, Look::Read(bytes), Need::Wait, now, links),
        }
        self.piece_done(request, Ok(()));
    }

    /// Gives a request the wanted bytes, out of data that begins at a byte of the volume.
    fn source_was_seen(
        &mut self,
        request: u64,
        wanted: &Range<u64>,
        (mut at, data): (u64, Vec<Bytes>),
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        for part in data {
            let (from, to) = (wanted.start.max(at), wanted.end.min(at + part.len() as u64));
            if from < to {
                open.data.push((from, part.slice((from - at) as usize..(to - at) as usize)));
            }
            at += part.len() as u64;
        }
        self.await_lease(request, self.place_of(wanted.start / EXTENT_BYTES).0, now, links);
    }

    /// F2: holds a request back until it is certain that no other gateway has changed what this one takes for inherited.
    pub(super) fn await_lease(&mut self, request: u64, segment: usize, now: Moment, links: &mut LinkTable) {
        self.start(request, Part::Change { request }, segment, Request::Lease, now, links);
    }

    /// What to ask a segment, and how to correct its answer. `None` if the question waits, or has failed.
    pub(in crate::core::volume) fn overlay(
        &mut self,
        (request, index): (u64, usize),
        question: Question,
        about: About,
        now: Moment,
        links: &mut LinkTable,
    ) -> Option<(Question, Overlay)> {
        let Some(source) = &self.source else { return Some((question, Overlay::default())) };
        let bytes = question.bytes(self.spec.segment_bytes);
        let extents = extents_of(&bytes);
        if let Err(need) = source.state(extents.start, about) {
            self.look_later(request, Look::Status { index, question, about }, need, now, links);
            return None;
        }
        // The answer may end early, and the client asks again from there.
        let known = extents.clone().take(REGION_EXTENTS as usize);
        let states: Vec<_> = known.map_while(|extent| source.state(extent, about).ok()).collect();
        let end = bytes.end.min((extents.start + states.len() as u64) * EXTENT_BYTES);
        Some((Question::new(bytes.start, end - bytes.start, self.spec.segment_bytes), Overlay(states)))
    }

    fn look_later(&mut self, request: u64, look: Look, need: Need, now: Moment, links: &mut LinkTable) {
        match (self.obtain(need, now, links), &mut self.source) {
            (Ok(()), Some(source)) => {
                source.waiting.push((request, look));
                self.begin_piece(request);
            }
            (outcome, _) => self.ended(request, outcome.err()),
        }
    }

    pub(super) fn retry_looks(&mut self, looks: Vec<(u64, Look)>, now: Moment, links: &mut LinkTable) {
        for (request, look) in looks {
            match look {
                Look::Read(bytes) => self.read(request, bytes, now, links),
                Look::Status { index, question, about } => {
                    self.ask((request, index), question, about, now, links);
                }
            }
            self.piece_done(request, Ok(()));
        }
    }

    /// Ends the pieces of the chosen requests that wait for the source, or for something about it.
    pub(in crate::core::volume) fn cancel_looks(
        &mut self,
        is_chosen: impl Fn(u64) -> bool,
        outcome: Result<(), Failure>,
    ) {
        let Some(source) = &mut self.source else { return };
        let waiting = source.waiting.extract_if(.., |(request, _)| is_chosen(*request));
        let mut requests: Vec<u64> = waiting.map(|(request, _)| request).collect();
        let mut tokens = Vec::new();
        source.tasks.retain(|token, task| match task {
            Task::Read { request, .. } if is_chosen(*request) => {
                requests.push(*request);
                tokens.push(*token);
                false
            }
            _ => true,
        });
        tokens.into_iter().for_each(|token| self.order(SourceOrder::Cancel(token)));
        requests.into_iter().for_each(|request| self.piece_done(request, outcome));
    }
}
