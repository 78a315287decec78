//! Tells which blocks have data, zeros or nothing, and which have changed, from the maps alone.

use crate::Error;
use crate::engine::Engine;
use crate::format::entry::{Entry, MapId};
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::uncached::{MapRead, touched};
use crate::maps::view::View;
use crate::ops::write::parts;
use quoin_types::block::{BlockRun, BlockRuns, BlockState};
use quoin_types::limits::BLOCK_RUNS_MAX;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId, Version};
use std::ops::Range;

/// The most entries that one call checks, which takes half a millisecond. Those that it can skip together do not count.
const EXAMINED_MAX: u32 = 8192;
/// How much of a segment one chunk of a map describes.
const CHUNK_COVERS_BYTES: u64 = CHUNK_ENTRIES as u64 * EXTENT_BYTES;

const BLOCKS_PER_EXTENT: u32 = (EXTENT_BYTES / BLOCK_BYTES) as u32;

impl Engine {
    /// The state of the blocks of a range, after the last record: data, zeros or holes. With `since`, whether their
    /// extents have changed since that snapshot. The answer begins at `offset_bytes` and covers at least one extent. It
    /// ends early if there would be too much to check, or more than [`BLOCK_RUNS_MAX`] runs.
    ///
    /// A damaged entry counts as data, and as changed unless the snapshot shares it.
    pub fn block_runs(
        &self,
        id: ReplicaId,
        since: Option<SnapshotId>,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Result<Vec<BlockRun>, Error> {
        self.check_range(id, offset_bytes, length_bytes, u64::MAX)?;
        let since = since.map(|snapshot| self.snapshot_seq(id, snapshot)).transpose()?;
        let untouched = if since.is_some() { BlockState::Unchanged } else { BlockState::Hole };
        let state = |entry: Option<&Entry>, block| {
            Some(match (entry, since) {
                (Some(entry), Some(since)) if entry.version <= since => BlockState::Unchanged,
                (_, Some(_)) => BlockState::Changed,
                (Some(entry), None) => allocation(entry, block),
                (None, None) => BlockState::Data,
            })
        };
        let range = offset_bytes..offset_bytes + length_bytes;
        self.runs(MapId::live(id), since.unwrap_or(Seq::ZERO), range, untouched, state)
    }

    /// Which extents of a view have a version above `since`. Their blocks are data, zeros, holes or inherited, and all others
    /// unchanged. The answer may end early, like that of [`Engine::block_runs`].
    ///
    /// It also ends before a damaged entry that [may have changed](Engine::unchanged_after), and is [`Error::Corrupt`] if that
    /// is the first. Those who ask decide by it where an extent's data is, so a guess would make them read the wrong data
    /// (rule N7).
    pub fn changes(
        &self,
        id: ReplicaId,
        view: View,
        since: Version,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Result<Vec<BlockRun>, Error> {
        self.check_range(id, offset_bytes, length_bytes, u64::MAX)?;
        let state = |entry: Option<&Entry>, block| match entry {
            Some(entry) if entry.version <= since => Some(BlockState::Unchanged),
            Some(entry) if entry.is_inherited(block) => Some(BlockState::Inherited),
            Some(entry) if !entry.loss.is_version_unknown => Some(allocation(entry, block)),
            _ => None,
        };
        let range = offset_bytes..offset_bytes + length_bytes;
        self.runs(self.map_of(id, view)?, since, range, BlockState::Unchanged, state)
    }

    /// The runs from the start of a range. Chunks without a version above `since` are `untouched`. For the others,
    /// `state` judges each block by its extent's entry, which is `None` if damaged. It ends the runs by returning `None`.
    fn runs(
        &self,
        map: MapId,
        since: Version,
        bytes: Range<u64>,
        untouched: BlockState,
        state: impl Fn(Option<&Entry>, u32) -> Option<BlockState>,
    ) -> Result<Vec<BlockRun>, Error> {
        let replica = self.replica_ref(map.replica)?;
        let mut runs = BlockRuns::default();
        let mut examined = 0;
        'chunks: for chunk in bytes.start / CHUNK_COVERS_BYTES..bytes.end.div_ceil(CHUNK_COVERS_BYTES) {
            let start = bytes.start.max(chunk * CHUNK_COVERS_BYTES);
            let length = bytes.end.min((chunk + 1) * CHUNK_COVERS_BYTES) - start;
            if runs.len() == BLOCK_RUNS_MAX {
                break;
            }
            if !replica.may_exceed(map.layer, ExtentIndex((start / EXTENT_BYTES) as u32), since) {
                runs.push((length / BLOCK_BYTES) as u32, untouched);
                continue;
            }
            for (extent, blocks) in parts(start, length) {
                // An extent adds at most one run for each of its blocks.
                if runs.len() + blocks.len() > BLOCK_RUNS_MAX || examined == EXAMINED_MAX {
                    break 'chunks;
                }
                examined += 1;
                let entry = match self.look_up(map, extent) {
                    Ok(entry) => Some(entry),
                    Err(Error::Corrupt { .. })
                        if self.shared_since(map, extent).is_some_and(|seq| seq <= since) =>
                    {
                        runs.push(blocks.len() as u32, untouched);
                        continue;
                    }
                    Err(Error::Corrupt { .. }) => None,
                    Err(error) => return Err(error),
                };
                if state(entry.as_ref(), blocks.start).is_none() {
                    if runs.is_empty() {
                        let what = format!("the map entry of extent {extent} of copy {}", map.replica);
                        return Err(Error::corrupt(what, "its version is unknown"));
                    }
                    break 'chunks;
                }
                blocks.filter_map(|block| state(entry.as_ref(), block)).for_each(|state| runs.push(1, state));
            }
        }
        Ok(runs.into_vec())
    }

    /// Where writes take no new slot, because the extent has one that nobody shares. The runs consist of whole extents,
    /// from that of `offset_bytes` on. There is at least one, and they do not pass the segment's end. A damaged entry
    /// counts as one that needs a slot.
    pub fn runs_in_place(
        &self,
        id: ReplicaId,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Result<Vec<BlockRun>, Error> {
        let segment_bytes = self.replica_ref(id)?.segment_bytes;
        let end = offset_bytes.saturating_add(length_bytes).min(segment_bytes);
        if offset_bytes >= end {
            return Err(Error::OutOfRange { offset: offset_bytes, length: length_bytes });
        }
        let mut runs = BlockRuns::default();
        for (extent, _) in parts(offset_bytes, end - offset_bytes).take(BLOCK_RUNS_MAX) {
            let state = if self.is_in_place(id, extent) { BlockState::InPlace } else { BlockState::Hole };
            runs.push(BLOCKS_PER_EXTENT, state);
        }
        Ok(runs.into_vec())
    }

    /// What must be read before [`Engine::block_runs`] or [`Engine::runs_in_place`], as for [`Engine::uncached`].
    pub fn uncached_for_runs(
        &self,
        id: ReplicaId,
        since: Option<SnapshotId>,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Option<MapRead> {
        let since = since.map(|snapshot| self.snapshot_seq(id, snapshot)).transpose().ok()?;
        self.uncached_to_examine(MapId::live(id), since, touched(offset_bytes, length_bytes))
    }

    /// The same before [`Engine::changes`].
    pub fn uncached_for_changes(
        &self,
        id: ReplicaId,
        view: View,
        since: Version,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Option<MapRead> {
        self.uncached_to_examine(
            self.map_of(id, view).ok()?,
            Some(since),
            touched(offset_bytes, length_bytes),
        )
    }

    fn uncached_to_examine(&self, map: MapId, since: Option<Version>, all: Range<u32>) -> Option<MapRead> {
        let replica = self.replica_ref(map.replica).ok()?;
        let end = all.end.min(replica.map.extents());
        let is_skipped = |chunk: &u32| {
            !replica.may_exceed(map.layer, ExtentIndex(chunk * CHUNK_ENTRIES), since.unwrap_or(Seq::ZERO))
        };
        let mut examined =
            (all.start / CHUNK_ENTRIES..end.div_ceil(CHUNK_ENTRIES)).filter(|chunk| !is_skipped(chunk));
        let last = examined.nth((EXAMINED_MAX / CHUNK_ENTRIES) as usize);
        let end = last.map_or(end, |chunk| end.min((chunk + 1) * CHUNK_ENTRIES));
        let mut read = MapRead::default();
        self.add_view(map, &(all.start..end), since, &mut read);
        read.if_any()
    }

    /// The replica's position when it made a snapshot.
    pub fn snapshot_seq(&self, id: ReplicaId, snapshot: SnapshotId) -> Result<Seq, Error> {
        let layers = &self.replica_ref(id)?.live.layers;
        let info = layers.iter().find(|info| info.snapshot == snapshot && !info.deleted);
        Ok(info.ok_or(Error::UnknownSnapshot { replica: id, snapshot })?.seq)
    }
}

fn allocation(entry: &Entry, block: u32) -> BlockState {
    match entry.slot {
        None => BlockState::Hole,
        Some(_) if entry.is_zero(block) => BlockState::Zero,
        Some(_) => BlockState::Data,
    }
}
