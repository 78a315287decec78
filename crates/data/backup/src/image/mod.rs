//! A backup as a disk: reads at any offset, where it has data, and how it differs from another backup.
//!
//! Any number of calls may be under way at once. A failure is not remembered, so a later call tries again.

mod ahead;
mod cache;
mod fetched;

pub use fetched::Fetched;

use crate::error::Error;
use crate::format::head::Backup;
use crate::format::index::{self, Entries, Entry, FANOUT, Level, Place, extents_of};
use crate::format::keys::Hash;
use crate::format::manifest::Manifest;
use crate::format::names::{JobId, Series};
use crate::pieces::Piece;
use crate::repository::Repository;
use ahead::Streams;
use bytes::Bytes;
use cache::Cache;
use futures_util::FutureExt;
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::limits::{BLOCK_RUNS_MAX, SEGMENT_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

/// A read-ahead that keeps a distant bucket busy.
pub const READ_AHEAD_BYTES: u64 = 32 << 20;
/// A page is fetched with the others of its group.
const GROUP_PAGES: usize = 16;
/// How many nodes are cached: 13 KiB each, and together enough for 8 GiB of the volume.
const NODES_MAX: usize = 512;
/// The fewest extents that are cached, so that small reads do not fetch an extent again and again.
const EXTENTS_MIN: usize = 64;

/// A backup that is open for reading. Pin it first, unless it may vanish.
pub struct Image {
    backup: Backup,
    directories: Entries,
    nodes: Cache,
    extents: Cache,
    streams: RefCell<Streams>,
}

/// The manifest of a backup. A partial one is never offered for reading.
pub(crate) async fn complete_manifest(
    repository: &Repository,
    series: Series,
    id: JobId,
) -> Result<Manifest, Error> {
    let manifest = repository.manifest(series, id).await?;
    match manifest.backup {
        Some(_) => Ok(manifest),
        None => Err(Error::Refused(format!("job {} has not completed its backup", id.number))),
    }
}

impl Image {
    /// Opens a backup with one request. It then holds about four times `read_ahead_bytes`, and 20 MiB.
    ///
    /// # Errors
    /// Its manifest cannot be read, or is partial.
    pub async fn open(
        repository: &Repository,
        series: Series,
        backup: JobId,
        read_ahead_bytes: u64,
    ) -> Result<Self, Error> {
        let Manifest { backup, directories, .. } = complete_manifest(repository, series, backup).await?;
        let extents_max = EXTENTS_MIN + 2 * (read_ahead_bytes / EXTENT_BYTES) as usize;
        Ok(Self {
            backup: backup.expect("it is complete"),
            directories,
            nodes: Cache::new(repository.clone(), series, NODES_MAX),
            extents: Cache::new(repository.clone(), series, extents_max),
            streams: RefCell::new(Streams::new(read_ahead_bytes)),
        })
    }

    /// The backup, as it was when it was made. The head may have a newer wrapped key.
    pub fn backup(&self) -> &Backup {
        &self.backup
    }

    /// Reads any bytes, and verifies them. Beyond the size there are zeros. The caller limits the length.
    ///
    /// # Errors
    /// The store fails, or something in the range is damaged or missing.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>, Error> {
        let stored = self.stored(&range);
        let pieces = self.want_and_look_ahead(&stored).await?;
        let (mut parts, mut at) = (Vec::new(), range.start);
        for piece in pieces {
            let Range { start, end } = piece.place.bytes();
            let (from, to) = (start.max(at), end.min(stored.end));
            push_zeros(&mut parts, from - at);
            parts.push(piece.content().await?.slice((from - start) as usize..(to - start) as usize));
            at = to;
        }
        push_zeros(&mut parts, range.end.saturating_sub(at));
        Ok(parts)
    }

    /// Downloads like [`Self::read`], and leaves the rest to the caller. The content is not cached, so this is for data that
    /// is read once.
    ///
    /// # Errors
    /// The store fails, an object is missing, or the index is damaged there.
    pub async fn fetch(&self, range: Range<u64>) -> Result<Fetched, Error> {
        let stored = self.stored(&range);
        let mut extents = Vec::new();
        for piece in self.want_and_look_ahead(&stored).await? {
            extents.push(piece.sealed().await?);
        }
        Ok(Fetched { range, size_bytes: self.backup.size_bytes, extents })
    }

    /// The hash of each extent that the range touches within the size; `None` for zeros. It reads only the index. The
    /// caller limits the length.
    ///
    /// # Errors
    /// The store fails, or the index is damaged there.
    pub async fn hashes(&self, range: Range<u64>) -> Result<Vec<Option<Hash>>, Error> {
        let extents = extents_of(&self.stored(&range));
        let mut hashes = vec![None; extents.len()];
        for (place, entry) in self.entries(extents.clone()).await? {
            hashes[(place.number - extents.start) as usize] = Some(entry.hash);
        }
        Ok(hashes)
    }

    /// The state of the blocks from the start of the range on, like a storage node's answer to `Changes`: `Data` or
    /// `Hole`, unless they are `Unchanged` compared with `since`. That may be any backup of the same repository. The
    /// answer covers at least one block, and ends before damage. Parts of the index that both share are not read.
    ///
    /// # Errors
    /// The first block's state cannot be found out.
    ///
    /// # Panics
    /// If the range is not one or more whole blocks.
    pub async fn changes(&self, since: Option<&Image>, range: Range<u64>) -> Result<Vec<BlockRun>, Error> {
        assert!(
            !range.is_empty() && (range.start | range.end).is_multiple_of(BLOCK_BYTES),
            "not whole blocks"
        );
        let end = range.end.min(range.start.saturating_add(SEGMENT_BYTES_MAX));
        let (mut runs, mut at, mut pages) = (BlockRuns::default(), range.start, 0);
        while at < end && pages < GROUP_PAGES && runs.len() + FANOUT as usize <= BLOCK_RUNS_MAX {
            let states = match self.states(since, at).await {
                Ok(states) => states,
                Err(error) if runs.is_empty() => return Err(error),
                Err(_) => break,
            };
            pages += usize::from(states.len() > 1);
            for (until, state) in states {
                let until = until.clamp(at, end);
                runs.push(((until - at) / BLOCK_BYTES) as u32, state);
                at = until;
            }
        }
        Ok(runs.into_vec())
    }

    /// The states from a byte to the end of its page or beyond, each with the offset at which it ends.
    async fn states(&self, since: Option<&Image>, at: u64) -> Result<Vec<(u64, BlockState)>, Error> {
        let same = if since.is_some() { BlockState::Unchanged } else { BlockState::Hole };
        if at >= self.backup.size_bytes.max(since.map_or(0, |since| since.backup.size_bytes)) {
            return Ok(vec![(u64::MAX, same)]);
        }
        let extent = (at / EXTENT_BYTES) as u32;
        let [directory, page] = [Level::Directory, Level::Page].map(|level| Place::of(level, extent));
        if self.directory_entry(directory) == since.and_then(|since| since.directory_entry(directory)) {
            return Ok(vec![(directory.bytes().end, same)]);
        }
        let (own, other) = both(self, since, async |image| image.directory(directory).await).await?;
        let differs = |slot: usize| own[slot] != other[slot];
        if !differs(page.slot()) {
            let next = (page.slot()..own.len()).find(|slot| differs(*slot)).unwrap_or(own.len());
            return Ok(vec![(directory.child(next).bytes().start, same)]);
        }
        let (own, other) = both(self, since, async |image| image.page(page).await).await?;
        let state =
            |slot: usize| match (own[slot].map(|entry| entry.hash), other[slot].map(|entry| entry.hash)) {
                (own, other) if own == other => same,
                (Some(_), _) => BlockState::Data,
                (None, _) => BlockState::Hole,
            };
        Ok((0..own.len()).map(|slot| (page.child(slot).bytes().end, state(slot))).collect())
    }

    /// The part of a range that is within the size.
    fn stored(&self, range: &Range<u64>) -> Range<u64> {
        let end = range.end.min(self.backup.size_bytes);
        if range.start < end { range.start..end } else { 0..0 }
    }

    async fn want_and_look_ahead(&self, stored: &Range<u64>) -> Result<Vec<Rc<Piece>>, Error> {
        let pieces = self.want(stored.clone()).await?;
        if !stored.is_empty() {
            // This does not wait for the index. It has asked for what is missing of it, and a later read finds that.
            let ask = |chunk| self.want(self.stored(&chunk)).now_or_never().is_some();
            self.streams.borrow_mut().after(stored, ask);
        }
        Ok(pieces)
    }

    async fn want(&self, range: Range<u64>) -> Result<Vec<Rc<Piece>>, Error> {
        Ok(self.extents.want(self.entries(extents_of(&range)).await?))
    }

    async fn entries(&self, extents: Range<u32>) -> Result<Vec<(Place, Entry)>, Error> {
        let mut entries = Vec::new();
        for number in extents.start / FANOUT..extents.end.div_ceil(FANOUT) {
            let page = Place { level: Level::Page, number };
            let all = self.page(page).await?;
            entries
                .extend(index::children(page, &all).filter(|(extent, _)| extents.contains(&extent.number)));
        }
        Ok(entries)
    }

    fn directory_entry(&self, place: Place) -> Option<Entry> {
        self.directories.get(place.number as usize).copied().flatten()
    }

    async fn directory(&self, place: Place) -> Result<Entries, Error> {
        self.node(place, self.directory_entry(place).map(|entry| (place, entry)).into_iter().collect()).await
    }

    async fn page(&self, place: Place) -> Result<Entries, Error> {
        let above = Place::of(Level::Directory, place.extents().start);
        let directory = self.directory(above).await?;
        let is_near = |page: &Place| {
            directory[place.slot()].is_some() && page.slot() / GROUP_PAGES == place.slot() / GROUP_PAGES
        };
        self.node(place, index::children(above, &directory).filter(|(page, _)| is_near(page)).collect()).await
    }

    /// Fetches a group of nodes, and returns one of them. It is empty if the group lacks it.
    async fn node(&self, place: Place, group: Vec<(Place, Entry)>) -> Result<Entries, Error> {
        match self.nodes.want(group).into_iter().find(|piece| piece.place == place) {
            Some(piece) => piece.node().await,
            None => Ok(index::empty_node()),
        }
    }
}

/// The same node of two images, fetched at once. A missing image has only holes.
async fn both(
    own: &Image,
    other: Option<&Image>,
    node: impl AsyncFn(&Image) -> Result<Entries, Error>,
) -> Result<(Entries, Entries), Error> {
    match other {
        Some(other) => futures_util::future::try_join(node(own), node(other)).await,
        None => Ok((node(own).await?, index::empty_node())),
    }
}

fn push_zeros(parts: &mut Vec<Bytes>, mut bytes: u64) {
    while bytes > 0 {
        let part = bytes.min(EXTENT_BYTES);
        parts.push(quoin_wire::zeros(part));
        bytes -= part;
    }
}
