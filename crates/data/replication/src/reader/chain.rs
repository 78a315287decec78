//! Follows a request through the levels of a snapshot: cuts it into pieces, and puts their answers together. It does not
//! know which copy a piece comes from.

use super::location::Location;
use super::origins::{Origin, Origins};
use super::piece::{Content, Piece, bytes_of};
use super::{Answer, Request};
use bytes::Bytes;
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::limits::{BLOCK_RUNS_MAX, READ_BYTES_MAX, SEGMENT_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use quoin_wire::{Point, Since};
use std::collections::BTreeMap;
use std::ops::Range;

/// How far a read asks which blocks a level inherits, for the sake of later reads.
const LOOK_AHEAD_BYTES: u64 = 64 << 20;

/// The bytes of the volume that a piece is fetched for, and its level.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) level: usize,
    pub(super) start: u64,
    end: u64,
}

/// A snapshot whose location is known.
pub(super) struct Chain {
    pub(super) location: Location,
    origins: Origins,
}

/// What a request has gathered so far, and the pieces that it needs next.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) needs: Vec<(Part, Piece)>,
    /// For a read: the data by offset, and how much that is.
    data: BTreeMap<u64, Bytes>,
    data_bytes: u64,
    /// For a question: the runs from its offset on. While a level is being asked, `Unchanged` means inherited.
    runs: Vec<BlockRun>,
    has_all_runs: bool,
    /// What the first level is compared with. The levels below it are not asked then.
    since: Option<Since>,
    /// The first level's own point.
    point: Option<Point>,
}

impl Progress {
    /// Takes the answer, if it is complete.
    pub(super) fn answer(&mut self, request: Request) -> Option<Answer> {
        match request {
            Request::Read { length, .. } => (self.data_bytes == length)
                .then(|| Answer::Read(std::mem::take(&mut self.data).into_values().collect())),
            Request::Status { .. } => {
                self.has_all_runs.then(|| Answer::Status(std::mem::take(&mut self.runs)))
            }
            Request::Changes { .. } => self
                .has_all_runs
                .then(|| Answer::Changes { runs: std::mem::take(&mut self.runs), point: self.point }),
        }
    }

    fn add_data(&mut self, offset: u64, data: Bytes) {
        self.data_bytes += data.len() as u64;
        self.data.insert(offset, data);
    }

    /// Ends a question. What no level has is in this state.
    fn finish_runs(&mut self, inherited: BlockState) {
        let mut runs = BlockRuns::default();
        for run in self.runs.iter().take(BLOCK_RUNS_MAX) {
            runs.push(run.blocks, if run.state == BlockState::Unchanged { inherited } else { run.state });
        }
        (self.runs, self.has_all_runs) = (runs.into_vec(), true);
    }
}

impl Chain {
    pub(super) fn new(location: Location) -> Self {
        Self { location, origins: Origins::default() }
    }

    /// Whether the snapshot that a request compares with exists. Only such requests may be passed to the others below.
    pub(super) fn can_answer(&self, request: Request) -> bool {
        match request {
            Request::Status { since: Some(id), .. } => self.location.earlier(id).is_some(),
            _ => true,
        }
    }

    pub(super) fn begin(&self, request: Request) -> Progress {
        let mut progress = Progress { since: self.compared_with(request), ..Progress::default() };
        match request {
            Request::Read { offset, length } => self.read(0, offset..offset + length, &mut progress),
            Request::Status { offset, length, .. } | Request::Changes { offset, length, .. } => {
                let blocks = (length.min(SEGMENT_BYTES_MAX) / BLOCK_BYTES) as u32;
                progress.runs = vec![BlockRun { blocks, state: BlockState::Unchanged }];
                if progress.since.is_some() && offset >= self.location.size_bytes() {
                    progress.finish_runs(BlockState::Unchanged);
                } else {
                    self.ask_level(0, request, &mut progress);
                }
            }
        }
        progress
    }

    /// Takes a piece that the request needed.
    pub(super) fn take(&mut self, request: Request, part: Part, content: Content, progress: &mut Progress) {
        match (request, content) {
            (_, Content::Data(data)) => progress.add_data(part.start, data),
            (Request::Read { .. }, Content::Runs(changed)) => {
                self.origins.learn(part.level, part.start / EXTENT_BYTES, &changed.runs);
                self.read(part.level, part.start..part.end, progress);
            }
            (_, Content::UnknownPoint) => {
                progress.since = None;
                self.ask_level(0, request, progress);
            }
            (Request::Status { .. } | Request::Changes { .. }, Content::Runs(mut changed)) => {
                // F6: a comparison asks no other level, and it is never wrong to say that there may be data.
                let inherited =
                    if progress.since.is_some() { BlockState::Data } else { BlockState::Unchanged };
                for run in changed.runs.iter_mut().filter(|run| run.state == BlockState::Inherited) {
                    run.state = inherited;
                }
                progress.runs = fill_in(&progress.runs, &changed.runs);
                if part.level == 0 {
                    progress.point = changed.point;
                }
                match progress.since {
                    Some(_) => progress.finish_runs(BlockState::Unchanged),
                    None => self.ask_level(part.level + 1, request, progress),
                }
            }
        }
    }

    /// The data of a part in pieces that end at multiples of this size.
    pub(super) fn divide(&self, part: Part, bytes: u64) -> impl Iterator<Item = (Part, Piece)> {
        (part.start / bytes..part.end.div_ceil(bytes)).map(move |index| {
            let (start, end) = (part.start.max(index * bytes), part.end.min((index + 1) * bytes));
            self.data(Part { start, end, ..part })
        })
    }

    /// Finds out where these bytes of a level are, as far as that is known without asking.
    fn read(&self, level: usize, bytes: Range<u64>, progress: &mut Progress) {
        let mut parts = vec![Part { level, start: bytes.start, end: bytes.end }];
        while let Some(whole) = parts.pop() {
            let Part { level, start, .. } = whole;
            let own = &self.location.levels[level];
            let end = if start >= own.size_bytes {
                let end = whole.end.min(start + WRITE_BYTES_MAX);
                progress.add_data(start, quoin_wire::zeros(end - start));
                end
            } else {
                let end = whole.end.min(own.segment_end(start)).min(start + READ_BYTES_MAX);
                let (origin, end) = match self.location.has_source(level) {
                    true => self.origins.first_run(level, start..end),
                    false => (Origin::Own, end),
                };
                let part = Part { level, start, end };
                match origin {
                    Origin::Own => progress.needs.push(self.data(part)),
                    Origin::Inherited => parts.push(Part { level: level + 1, ..part }),
                    Origin::Unknown => {
                        // Origins are learned for whole extents.
                        let start = start - start % EXTENT_BYTES;
                        let asked = Part { start, ..part };
                        let (_, piece) = self.changes(asked, Since::Beginning, start + LOOK_AHEAD_BYTES);
                        progress.needs.push((part, piece));
                    }
                }
                end
            };
            if end < whole.end {
                parts.push(Part { start: end, ..whole });
            }
        }
    }

    /// Asks a level about the blocks that those before it inherit, or ends the question if there are none.
    fn ask_level(&self, level: usize, request: Request, progress: &mut Progress) {
        let offset = request.range().start;
        let known = progress.runs.iter().take_while(|run| run.state != BlockState::Unchanged).count();
        let (start, end) = (offset + bytes_of(&progress.runs[..known]), offset + bytes_of(&progress.runs));
        if self.location.levels.get(level).is_none_or(|own| start >= end.min(own.size_bytes)) {
            return progress.finish_runs(BlockState::Hole);
        }
        let since = progress.since.unwrap_or(Since::Beginning);
        progress.needs.push(self.changes(Part { level, start, end }, since, end));
    }

    /// What a question compares with, as its segment knows it.
    fn compared_with(&self, request: Request) -> Option<Since> {
        match request {
            Request::Read { .. } => None,
            Request::Status { offset, since, .. } => {
                since.map(|id| self.location.levels[0].since(self.location.earlier(id), offset))
            }
            Request::Changes { since, .. } => since.map(Since::Point),
        }
    }

    fn data(&self, part: Part) -> (Part, Piece) {
        let level = &self.location.levels[part.level];
        let (offset, length) = (part.start % level.segment_bytes, part.end - part.start);
        (part, Piece { snapshot: level.snapshot, offset, length, since: None, is_background: false })
    }

    /// Asks what has changed from the start of a part up to `end`, or to the end of its segment.
    fn changes(&self, part: Part, since: Since, end: u64) -> (Part, Piece) {
        let level = &self.location.levels[part.level];
        let (_, piece) = self.data(Part { end: end.min(level.segment_end(part.start)), ..part });
        (part, Piece { since: Some(since), ..piece })
    }
}

/// Replaces the unchanged blocks of `upper` with those of `lower`, which begins at the first of them. The result ends
/// where `lower` does.
fn fill_in(upper: &[BlockRun], lower: &[BlockRun]) -> Vec<BlockRun> {
    let known = upper.iter().take_while(|run| run.state != BlockState::Unchanged).count();
    let mut runs = BlockRuns::default();
    upper[..known].iter().for_each(|run| runs.push(run.blocks, run.state));
    let (mut upper, mut lower) = (upper[known..].iter().copied(), lower.iter().copied());
    let (mut next_above, mut next_below) = (upper.next(), lower.next());
    while let (Some(above), Some(below)) = (next_above, next_below) {
        let blocks = above.blocks.min(below.blocks);
        runs.push(blocks, if above.state == BlockState::Unchanged { below.state } else { above.state });
        let rest =
            |run: BlockRun| (run.blocks > blocks).then(|| BlockRun { blocks: run.blocks - blocks, ..run });
        next_above = rest(above).or_else(|| upper.next());
        next_below = rest(below).or_else(|| lower.next());
    }
    runs.into_vec()
}
