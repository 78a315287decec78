//! Reads a whole backup once, in large ranges, and goes on after damage.

use crate::error::Error;
use crate::format::head::Head;
use crate::format::index::{self, Entry, Level, Place};
use crate::format::names::{JobId, Series};
use crate::image::complete_manifest;
use crate::pieces::{self, Piece};
use crate::repository::Repository;
use bytes::Bytes;
use quoin_types::random::mix;
use std::collections::VecDeque;
use std::ops::Range;

/// How many pieces are asked for ahead of the one that is returned, apart from the rest of a page.
const AHEAD_PIECES: usize = 512;
/// A sample consists of runs of this many extents, which take one request each.
const SAMPLE_EXTENTS: u32 = 16;

/// Which extents to read. The index is always read completely.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// How many of a million.
    pub per_million: u32,
    /// Another seed chooses other extents.
    pub seed: u64,
}

impl Sample {
    /// Every extent.
    pub const ALL: Self = Self { per_million: 1_000_000, seed: 0 };

    fn includes(self, extent: Place) -> bool {
        mix(mix(self.seed) ^ u64::from(extent.number / SAMPLE_EXTENTS)) % 1_000_000
            < u64::from(self.per_million)
    }
}

/// A piece of a backup. What no extent covers is zeros.
#[derive(Debug)]
pub struct Scanned {
    /// The bytes of the volume that it holds or describes.
    pub range: Range<u64>,
    /// What was found.
    pub content: Content,
    pub(crate) place: Place,
    pub(crate) entry: Entry,
}

/// The state of a piece.
#[derive(Debug)]
pub enum Content {
    /// An extent, verified.
    Data(Bytes),
    /// An extent that is not in the sample.
    Skipped,
    /// A part of the index, verified.
    Index,
    /// An extent or a part of the index that is damaged or missing. It is unknown what the range contained.
    Lost(Error),
}

enum Step {
    Fetching(Piece),
    Known(Place, Entry, Content),
}

/// Goes through a backup in the order of offsets. It holds about 50 MiB, and at most three times that.
pub struct Scan {
    repository: Repository,
    series: Series,
    sample: Sample,
    /// What is in the packs that this head notes as damaged is read too.
    pub(crate) suspects: Head,
    size_bytes: u64,
    directories: VecDeque<(Place, Entry)>,
    /// The pages of the current directory that have not been looked at.
    pages: VecDeque<Piece>,
    ahead: VecDeque<Step>,
}

impl Scan {
    /// Reads a backup's manifest.
    ///
    /// # Errors
    /// That fails.
    pub async fn open(
        repository: &Repository,
        series: Series,
        backup: JobId,
        sample: Sample,
    ) -> Result<Self, Error> {
        let manifest = complete_manifest(repository, series, backup).await?;
        let place = |number| Place { level: Level::Directory, number };
        let directories =
            (0..).zip(manifest.directories).filter_map(|(number, entry)| Some((place(number), entry?)));
        let (repository, directories, size_bytes) =
            (repository.clone(), directories.collect(), manifest.size_bytes);
        Ok(Self {
            repository,
            series,
            sample,
            suspects: Head::default(),
            size_bytes,
            directories,
            pages: VecDeque::new(),
            ahead: VecDeque::new(),
        })
    }

    /// The volume's size.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The next piece; `None` at the end. After an error, or if this is cancelled, the scan cannot be continued.
    ///
    /// # Errors
    /// The store fails. Damage is no error here.
    pub async fn next(&mut self) -> Result<Option<Scanned>, Error> {
        while self.ahead.len() < AHEAD_PIECES && self.descend().await? {}
        let (place, entry, mut content) = match self.ahead.pop_front() {
            None => return Ok(None),
            Some(Step::Known(place, entry, content)) => (place, entry, content),
            Some(Step::Fetching(piece)) => {
                (piece.place, piece.entry, piece.content().await.map(Content::Data).or_else(lost)?)
            }
        };
        let range = place.bytes().start..place.bytes().end.min(self.size_bytes);
        if let Content::Data(data) = &mut content {
            data.truncate((range.end - range.start) as usize);
        }
        Ok(Some(Scanned { range, content, place, entry }))
    }

    /// Reads the next node, and asks for its children. Returns `false` if there is none.
    async fn descend(&mut self) -> Result<bool, Error> {
        let fetch = |wanted| pieces::fetch(&self.repository, self.series, wanted);
        let next_directory = || fetch(self.directories.pop_front().into_iter().collect()).pop();
        let Some(node) = self.pages.pop_front().or_else(next_directory) else { return Ok(false) };
        let (entries, content) = match node.node().await {
            Ok(entries) => (entries, Content::Index),
            Err(error) => (Vec::new(), lost(error)?),
        };
        self.ahead.push_back(Step::Known(node.place, node.entry, content));
        let children =
            index::children(node.place, &entries).filter(|(child, _)| child.bytes().start < self.size_bytes);
        if node.place.level == Level::Directory {
            self.pages = fetch(children.collect()).into();
            return Ok(true);
        }
        let (wanted, skipped): (Vec<_>, Vec<_>) = children.partition(|(extent, entry)| {
            self.sample.includes(*extent) || self.suspects.is_damaged(entry.pack)
        });
        self.ahead.extend(fetch(wanted).into_iter().map(Step::Fetching));
        self.ahead
            .extend(skipped.into_iter().map(|(place, entry)| Step::Known(place, entry, Content::Skipped)));
        Ok(true)
    }
}

fn lost(error: Error) -> Result<Content, Error> {
    if error.is_damage() { Ok(Content::Lost(error)) } else { Err(error) }
}
