//! Finds the extents in which a backup differs from the mark of a restore in place, without downloading any data.
//!
//! The others are not filled, and the volume has no source afterwards. So an extent is only *unchanged* if the volume's
//! own copies have what the backup has. Saying that one differs is never wrong.

use super::verdicts::Verdicts;
use bytes::Bytes;
use quoin_backup::{Error, Hash, Image, Repository};
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::ops::Range;

/// How much of the mark is read at once.
pub(super) const READ_BYTES: u64 = 4 << 20;
/// How many such reads one answer takes at most. Other requests of the mover wait while their data is hashed.
const READS_MAX: usize = 4;
/// How far an answer reaches at most, unless both sides have only holes.
const RANGE_BYTES_MAX: u64 = 256 << 20;

/// How much is taken to differ from a damaged map entry on.
const DAMAGED_BYTES: u64 = 16 << 20;

/// Why a mark cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MarkError {
    /// All copies in reach are damaged there.
    Damaged,
    /// Anything else, in words.
    Unavailable(String),
}

/// The snapshot that a volume has taken before it was restored in place. Beyond its size, it has holes.
pub trait Mark {
    /// Whether it has a source. What it reads as is then not what the volume's own copies have.
    fn inherits(&self) -> bool;

    /// The blocks from the start of the range on, at least one: `Data`, `Zero` or `Hole`.
    fn status(&mut self, range: Range<u64>) -> impl Future<Output = Result<Vec<BlockRun>, MarkError>>;

    /// All the data in the range.
    fn read(&mut self, range: Range<u64>) -> impl Future<Output = Result<Vec<Bytes>, MarkError>>;
}

/// The blocks from the start of the range on, at least one: as they are in the backup, unless they are `Unchanged`.
pub(super) async fn differences(
    repository: &Repository,
    image: &Image,
    mark: &mut impl Mark,
    verdicts: &Verdicts,
    range: Range<u64>,
) -> Result<Vec<BlockRun>, Error> {
    let start = range.start - range.start % EXTENT_BYTES;
    let end = range.end.next_multiple_of(EXTENT_BYTES).min(start + RANGE_BYTES_MAX);
    // This answer ends before damage in the index, which must not hide the extents before it.
    let end = start + bytes_of(&image.changes(None, start..end).await?);
    let status = unless_damaged(mark.status(start..end).await)?;
    // A damaged map takes seconds to find at each of its entries, so a whole stretch is taken to differ.
    let damaged = || vec![true; (end - start).min(DAMAGED_BYTES).div_ceil(EXTENT_BYTES) as usize];
    let has_data = status.as_deref().map_or_else(damaged, extents_with_data);
    let mut hashes = image.hashes(start..start + has_data.len() as u64 * EXTENT_BYTES).await?;
    hashes.resize(has_data.len(), None);
    if end < range.end && !has_data.contains(&true) && hashes.iter().all(Option::is_none) {
        let end = end_of_holes(image, mark, start..range.end).await?;
        if end > range.start {
            let blocks = ((end - range.start) / BLOCK_BYTES) as u32;
            return Ok(vec![BlockRun { blocks, state: BlockState::Unchanged }]);
        }
    }
    let mut is_same: Vec<bool> =
        hashes.iter().zip(&has_data).map(|(hash, data)| hash.is_none() && !data).collect();
    if status.is_some() && !mark.inherits() {
        let mut both: Vec<_> =
            hashes.iter().zip(has_data).map(|(hash, data)| hash.filter(|_| data)).collect();
        for ((extent, hash), is_same) in (start / EXTENT_BYTES..).zip(&mut both).zip(&mut is_same) {
            if let Some(verdict) = hash.and_then(|_| verdicts.get(extent)) {
                *hash = None;
                *is_same = verdict;
            }
        }
        let compared = compare_data(repository, mark, verdicts, start, &both, &mut is_same).await?;
        is_same.truncate(compared);
    }
    let (mut runs, mut at) = (BlockRuns::default(), range.start);
    for (end, (is_same, hash)) in
        (1..).map(|count| start + count * EXTENT_BYTES).zip(is_same.iter().zip(hashes))
    {
        let own = if hash.is_some() { BlockState::Data } else { BlockState::Hole };
        let end = end.min(range.end);
        runs.push(((end - at) / BLOCK_BYTES) as u32, if *is_same { BlockState::Unchanged } else { own });
        at = end;
    }
    Ok(runs.into_vec())
}

/// How far neither side has data, in whole extents from the start of the range.
async fn end_of_holes(image: &Image, mark: &mut impl Mark, range: Range<u64>) -> Result<u64, Error> {
    let holes = |runs: Vec<BlockRun>| {
        let count =
            runs.iter().take_while(|run| matches!(run.state, BlockState::Hole | BlockState::Zero)).count();
        bytes_of(&runs[..count]) / EXTENT_BYTES * EXTENT_BYTES
    };
    let in_backup = holes(image.changes(None, range.clone()).await?);
    let in_mark = unless_damaged(mark.status(range.clone()).await)?.map_or(0, holes);
    Ok(range.start + in_backup.min(in_mark))
}

/// Compares the extents from `start` on that have a hash. Returns how many extents it has dealt with.
async fn compare_data(
    repository: &Repository,
    mark: &mut impl Mark,
    verdicts: &Verdicts,
    start: u64,
    hashes: &[Option<Hash>],
    is_same: &mut [bool],
) -> Result<usize, Error> {
    let next_from = |from: usize| (from..hashes.len()).find(|index| hashes[*index].is_some());
    let mut done = 0;
    for _ in 0..READS_MAX {
        let Some(first) = next_from(done) else { break };
        let window = first..hashes.len().min(first + (READ_BYTES / EXTENT_BYTES) as usize);
        done = 1 + window.rev().find(|index| hashes[*index].is_some()).unwrap_or(first);
        let [from, to] = [first, done].map(|index| start + index as u64 * EXTENT_BYTES);
        // Damage may be the very reason for the restore. It takes seconds to find, so the answer ends here.
        let Some(parts) = unless_damaged(mark.read(from..to).await)? else { return Ok(done) };
        for (index, extent) in (first..done).zip(parts.concat().chunks(EXTENT_BYTES as usize)) {
            let Some(hash) = hashes[index] else { continue };
            is_same[index] = hash == repository.hash(extent);
            verdicts.set(start / EXTENT_BYTES + index as u64, is_same[index]);
        }
    }
    Ok(next_from(done).unwrap_or(hashes.len()))
}

fn unless_damaged<T>(result: Result<T, MarkError>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(MarkError::Damaged) => Ok(None),
        Err(MarkError::Unavailable(why)) => Err(Error::Source(why)),
    }
}

fn bytes_of(runs: &[BlockRun]) -> u64 {
    runs.iter().map(|run| u64::from(run.blocks) * BLOCK_BYTES).sum()
}

/// For each extent that the runs reach, whether it may have data. That includes one which they cover only in part.
fn extents_with_data(runs: &[BlockRun]) -> Vec<bool> {
    let (mut found, mut at) = (Vec::new(), 0);
    for run in runs {
        let first = (at / EXTENT_BYTES) as usize;
        at += u64::from(run.blocks) * BLOCK_BYTES;
        found.resize(at.div_ceil(EXTENT_BYTES) as usize, false);
        if !matches!(run.state, BlockState::Hole | BlockState::Zero) {
            found[first..].fill(true);
        }
    }
    if let Some(last) = found.last_mut().filter(|_| at % EXTENT_BYTES > 0) {
        *last = true;
    }
    found
}
