//! A volume in memory whose extents have versions, and which answers a job as a storage node would.

use bytes::Bytes;
use quoin_backup::{Changes, Description, SourceCall, Subject, Volume};
use quoin_types::block::{BlockRuns, BlockState};
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Epoch, Seq, SnapshotId};
use quoin_wire::Point;
use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) const EXTENT: u64 = EXTENT_BYTES;
pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
/// The extents in a page and in a directory.
pub(crate) const PAGE: u64 = 256;
pub(crate) const DIRECTORY: u64 = 256 * PAGE;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fill {
    Hole,
    /// Zeros that take space.
    Zeros,
    /// Data that compresses to about a kilobyte.
    Text(u64),
    /// Data that does not compress.
    Noise(u64),
}

/// A snapshot, and the volume until the next one.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// Also the version of the next writes.
    pub(crate) snapshot: u64,
    pub(crate) size_bytes: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) lineage: String,
    pub(crate) extents: BTreeMap<u64, (Fill, u64)>,
    /// Whether it refuses to compare, as a copy does with a point that it does not know.
    pub(crate) has_forgotten: bool,
}

impl Model {
    pub(crate) fn new(size_bytes: u64, segment_bytes: u64) -> Self {
        let (lineage, extents) = Default::default();
        Self { snapshot: 1, size_bytes, segment_bytes, lineage, extents, has_forgotten: false }
    }

    pub(crate) fn write(&mut self, extents: impl IntoIterator<Item = u64>, fill: impl Fn(u64) -> Fill) {
        for extent in extents {
            assert!(extent * EXTENT < self.size_bytes);
            self.extents.insert(extent, (fill(extent << 20 | self.snapshot), self.snapshot));
        }
    }

    pub(crate) fn take_snapshot(&mut self) -> Self {
        let taken = self.clone();
        self.snapshot += 1;
        taken
    }

    /// Grows it. An extent that it has covered in part is rewritten, because the model fills extents completely.
    pub(crate) fn grow(&mut self, bytes: u64) {
        self.write((!self.size_bytes.is_multiple_of(EXTENT)).then_some(self.size_bytes / EXTENT), Fill::Text);
        self.size_bytes += bytes;
    }

    /// Changes a few extents, mostly around the borders of pages, directories and segments.
    pub(crate) fn scribble(&mut self, random: &mut Random) {
        let count = self.size_bytes.div_ceil(EXTENT);
        for _ in 0..random.below(8) {
            let border = random.pick(&[0, PAGE, DIRECTORY, self.segment_bytes / EXTENT, count]);
            let first = (border + random.below(8)).saturating_sub(4).min(count - 1);
            let fill = random.pick::<fn(u64) -> Fill>(&[
                |_| Fill::Hole,
                |_| Fill::Zeros,
                |_| Fill::Text(7),
                Fill::Text,
                Fill::Text,
            ]);
            self.write(first..count.min(first + random.between(1, 3)), fill);
        }
    }

    pub(crate) fn subject(&self) -> Subject {
        let volume = Volume { name: "db".to_owned(), ..Volume::default() };
        Subject {
            snapshot: SnapshotId(self.snapshot),
            size_bytes: self.size_bytes,
            segment_bytes: self.segment_bytes,
            lineage: self.lineage.clone(),
            about: Description { name: format!("s{}", self.snapshot), volume, ..Description::default() },
        }
    }

    /// The extents that are not zeros.
    pub(crate) fn data(&self) -> BTreeMap<u64, Fill> {
        let fills = self.extents.iter().map(|(extent, (fill, _))| (*extent, *fill));
        fills.filter(|(_, fill)| !matches!(fill, Fill::Hole | Fill::Zeros)).collect()
    }

    pub(crate) fn read(&self, range: Range<u64>) -> Vec<u8> {
        let first = range.start / EXTENT;
        let mut data = vec![0; ((range.end.div_ceil(EXTENT) - first) * EXTENT) as usize];
        for (extent, (fill, _)) in self.extents.range(first..range.end.div_ceil(EXTENT)) {
            let (seed, noise) = match fill {
                Fill::Hole | Fill::Zeros => continue,
                Fill::Text(seed) => (seed, 1024),
                Fill::Noise(seed) => (seed, EXTENT as usize),
            };
            let content = &mut data[((extent - first) * EXTENT) as usize..][..EXTENT as usize];
            let mut random = Random::new(*seed);
            content.fill(b'q');
            content[..noise]
                .chunks_mut(8)
                .for_each(|word| word.copy_from_slice(&random.next().to_le_bytes()));
            content[(self.size_bytes - extent * EXTENT).min(EXTENT) as usize..].fill(0);
        }
        data[(range.start % EXTENT) as usize..][..(range.end - range.start) as usize].to_vec()
    }

    /// Answers a call. A list of changes ends anywhere now and then.
    pub(crate) fn answer(&self, call: SourceCall, random: &mut Random) {
        match call {
            SourceCall::Read { range, reply } => {
                assert!(range.end <= self.size_bytes && range.end - range.start <= MIB);
                reply.send(Ok(vec![Bytes::from(self.read(range))]));
            }
            SourceCall::Changes { mut range, since, reply } => {
                assert!(range.end <= self.size_bytes);
                assert_eq!(range.start / self.segment_bytes, (range.end - 1) / self.segment_bytes);
                if random.one_in(3) {
                    range.end = range.start
                        + random.between(1, (range.end - range.start) / BLOCK_BYTES) * BLOCK_BYTES;
                }
                // Only the point is used, as if the old snapshot were deleted.
                let since = since.map(|since| since.point.unwrap().seq.0);
                let runs =
                    self.runs(range, since.filter(|since| !self.has_forgotten && *since <= self.snapshot));
                let point = Some(Point { epoch: Epoch(1), seq: Seq(self.snapshot) });
                reply.send(Ok(Changes { runs: runs.into_vec(), point }));
            }
        }
    }

    fn runs(&self, range: Range<u64>, since: Option<u64>) -> BlockRuns {
        let (mut runs, mut at) = (BlockRuns::default(), range.start);
        let mut until = |end: u64, state| {
            let end = end.clamp(at, range.end);
            runs.push(((end - at) / BLOCK_BYTES) as u32, state);
            at = end;
        };
        let untouched = if since.is_some() { BlockState::Unchanged } else { BlockState::Hole };
        for (extent, (fill, version)) in self.extents.range(range.start / EXTENT..range.end.div_ceil(EXTENT))
        {
            until(extent * EXTENT, untouched);
            let state = match fill {
                _ if since.is_some_and(|since| *version <= since) => BlockState::Unchanged,
                Fill::Hole => BlockState::Hole,
                Fill::Zeros | Fill::Text(_) | Fill::Noise(_) => BlockState::Data,
            };
            until((extent + 1) * EXTENT, state);
        }
        until(range.end, untouched);
        runs
    }
}
