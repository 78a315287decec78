//! Replaces whole extents: by a peer's, for a resync or a repair, or by a write with marks.

use crate::engine::Engine;
use crate::format::BLOCK;
use crate::format::entry::{ALL_ZERO, Cell, Entry, MapId};
use crate::format::record::{self, Body, ExtentChange, Run};
use crate::journal::append::SlotEffects;
use crate::maps::borrowing::{Borrowers, Released};
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::view::{OldExtent, View};
use crate::ops::placement::{PlaceId, Placed};
use crate::ops::read::ExtentContent;
use crate::space::slots::Slot;
use crate::{Error, Lsn};
use bytes::Bytes;
use quoin_types::extent::{ExtentInfo, INHERITED_MARK, Loss, Marks, Others};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, SnapshotId, Version};

impl Engine {
    /// Replaces an extent by a peer's, except for the blocks in `keep_blocks`, which were written live since the join
    /// (rule S1) or which the peer has lost. The version becomes the given one or, if any block is kept, the higher of both. If
    /// blocks are kept and everything is zeros, it is at least the replica's position, because a live trim may have left no
    /// entry. Version zero with only zeros makes the extent untouched again. With no block to keep, this also replaces a
    /// damaged entry. May use the reserve (W5).
    pub fn put_extent(
        &mut self,
        id: ReplicaId,
        content: ExtentContent,
        keep_blocks: u16,
    ) -> Result<Lsn, Error> {
        self.replace_extent(id, content, keep_blocks, None)
    }

    /// As [`Engine::write`], for blocks of one extent. It also records the marks (rules F6, F9).
    pub fn write_with_marks(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        checksums: &[u32],
        data: &[u8],
        marks: Marks,
    ) -> Result<Lsn, Error> {
        self.check_range(id, offset_bytes, data.len() as u64, EXTENT_BYTES - offset_bytes % EXTENT_BYTES)?;
        let first = (offset_bytes % EXTENT_BYTES) as usize / BLOCK;
        let lost = marks.lost << first;
        let absent = if marks.others == Others::Inherited { INHERITED_MARK } else { 0 };
        let mut info =
            ExtentInfo { version: seq, zero_mask: ALL_ZERO, checksums: [absent; 16], loss: Loss::of(lost) };
        let mut intact = Vec::with_capacity(data.len());
        for (block, (checksum, bytes)) in (first..).zip(checksums.iter().zip(data.chunks(BLOCK))) {
            info.zero_mask &= !(1 << block);
            info.checksums[block] = 0;
            if lost >> block & 1 == 0 {
                info.checksums[block] = *checksum;
                intact.extend_from_slice(bytes);
            }
        }
        let keep_blocks = if marks.others == Others::Kept { info.zero_mask } else { 0 };
        let extent = ExtentIndex((offset_bytes / EXTENT_BYTES) as u32);
        self.replace_extent(id, ExtentContent::new(extent, info, intact.into()), keep_blocks, Some(seq))
    }

    /// `seq` is that of a write. A peer's extent has none.
    fn replace_extent(
        &mut self,
        id: ReplicaId,
        content: ExtentContent,
        keep_blocks: u16,
        seq: Option<Seq>,
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.check_content(id, &content)?;
        let (info, absent) = (content.info(), content.absent());
        let ExtentContent { extent, version, data, .. } = content;
        self.check_record(record::HEADER_BYTES + 2 * record::CHANGE_BYTES + data.len())?;
        let old = self.old_extent(id, extent, version)?;
        // No block that is kept is newer than the position. A higher version is left from a discarded write.
        let position = self.replica_ref(id)?.live.position;
        let own_version = old.entry.info().known_version().map_or(position, |own| own.min(position));
        let mut entry = merge(Entry { version: own_version, ..old.entry }, &info, keep_blocks);
        if keep_blocks != 0 && entry.zero_mask == ALL_ZERO {
            entry.version = entry.version.max(position);
        }
        if let Some(seq) = seq {
            entry.version = old.entry.changed_by(seq).version;
        }
        self.prepare_maps(id, std::iter::once((extent, &old)))?;
        let effects = self.slot_for(&old, &mut entry, seq.is_none())?;
        let taken = entry.slot.map(|slot| taken_runs(slot, keep_blocks, absent, data));
        let (mask, runs) = taken.unwrap_or_default();
        let mut changes = Vec::from_iter(self.kept_change(id, extent, &old));
        changes.push(self.partial_change(id, extent, &old, entry, mask));
        let new_slot = entry.slot.filter(|_| effects.taken > 0);
        self.append(id, seq, Body::Extents { changes, runs }, effects)
            .inspect_err(|_| self.space.put_back(new_slot))
    }

    fn check_content(&self, id: ReplicaId, content: &ExtentContent) -> Result<(), Error> {
        self.check_extent(id, content.extent)?;
        if content.data.len() != content.absent().count_zeros() as usize * BLOCK
            || !content.loss.fits(content.zero_mask)
        {
            return Err(Error::Misaligned { what: "the extent's data" });
        }
        Ok(())
    }

    /// Refuses an extent beyond the end of the segment. A peer may have one already, while the volume grows.
    pub(crate) fn check_extent(&self, id: ReplicaId, extent: ExtentIndex) -> Result<(), Error> {
        if extent.byte_offset() >= self.replica_ref(id)?.segment_bytes {
            return Err(Error::OutOfRange { offset: extent.byte_offset(), length: EXTENT_BYTES });
        }
        Ok(())
    }

    /// As [`Engine::put_extent`] with no block to keep and none lost, for data that is [placed](Engine::is_placed) already.
    pub fn put_placed_extent(
        &mut self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
        checksums: &[u32; 16],
        zero_mask: u16,
        place: PlaceId,
    ) -> Result<Lsn, Error> {
        let placed = self.take_placed(place);
        let put = match placed.first() {
            Some(placed) => self.put_in(id, extent, version, checksums, zero_mask, *placed),
            None => Err(Error::NoSpace),
        };
        if put.is_err() {
            self.space.put_back(placed.iter().map(|placed| placed.slot));
        }
        put
    }

    fn put_in(
        &mut self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
        checksums: &[u32; 16],
        zero_mask: u16,
        placed: Placed,
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        let old = self.old_extent(id, extent, version)?;
        self.prepare_maps(id, std::iter::once((extent, &old)))?;
        let info = ExtentInfo { version, zero_mask, checksums: *checksums, loss: Loss::NONE };
        let mut entry = merge(old.entry, &info, 0);
        entry.slot = Some(placed.slot);
        let effects = SlotEffects { taken: 1, freed: Vec::from_iter(old.freed()) };
        let mut changes = Vec::from_iter(self.kept_change(id, extent, &old));
        changes.push(ExtentChange { placed_mask: placed.mask, ..self.live_change(id, extent, entry) });
        self.append(id, None, Body::Extents { changes, runs: Vec::new() }, effects)
    }

    /// Chooses the slot of the new entry, if it needs one: the old slot, unless something else uses it, too.
    fn slot_for(
        &mut self,
        old: &OldExtent,
        entry: &mut Entry,
        is_pulled: bool,
    ) -> Result<SlotEffects, Error> {
        let freed = Vec::from_iter(old.freed());
        if entry.zero_mask == ALL_ZERO {
            return Ok(SlotEffects { taken: 0, freed });
        }
        if let Some(slot) = old.entry.slot.filter(|_| old.is_private()) {
            entry.slot = Some(slot);
            return Ok(SlotEffects::default());
        }
        self.space.reap();
        if is_pulled && !self.space.has_room_for_pull() {
            return Err(Error::NoSpace);
        }
        entry.slot = self.space.take(1, &mut self.statistics)?.first().copied();
        Ok(SlotEffects { taken: 1, freed })
    }

    /// Repairs an extent of a snapshot with what the same snapshot of a peer contains. A damaged entry is replaced by
    /// any version, damaged data only by the version in its entry (rule R3). Fails with [`Error::Superseded`] if the
    /// version is another one, or if no layer keeps the extent. In the latter case the snapshot uses the live extent,
    /// and [`Engine::put_extent`] repairs both. May use the reserve.
    pub fn repair_snapshot(
        &mut self,
        id: ReplicaId,
        snapshot: SnapshotId,
        content: &ExtentContent,
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        let ExtentContent { extent, version, data, .. } = content;
        let superseded = Error::Superseded { replica: id, extent: *extent };
        let Some((map, old)) = self.kept_for(self.map_of(id, View::Snapshot(snapshot))?, *extent) else {
            return Err(superseded);
        };
        let fits = |entry: Entry| entry.info().known_version().is_none_or(|own| own == *version);
        if old.is_some_and(|old| !matches!(old, Cell::Entry(entry) if fits(entry))) {
            return Err(superseded);
        }
        self.check_content(id, content)?;
        let mut entry = merge(Entry::UNTOUCHED, &content.info(), 0);
        let borrowers = Borrowers::of(self.replica_ref(id)?, map.layer, extent.0 / CHUNK_ENTRIES);
        let Released { heir, freed } = self.release(&borrowers, *extent, old.unwrap_or(Cell::Lost));
        let mut effects = SlotEffects { taken: 0, freed: Vec::from_iter(freed) };
        if entry.zero_mask != ALL_ZERO {
            entry.slot = self.space.take(1, &mut self.statistics)?.first().copied();
            effects.taken = 1;
        }
        let taken = entry.slot.map(|slot| taken_runs(slot, 0, content.absent(), data.clone()));
        let (mask, runs) = taken.unwrap_or_default();
        let change = ExtentChange { data_mask: mask, ..self.change(map, *extent, Cell::Entry(entry)) };
        let changes = [change].into_iter().chain(heir).collect();
        self.append(id, None, Body::Extents { changes, runs }, effects)
            .inspect_err(|_| self.space.put_back(entry.slot))
    }

    /// The layer that keeps the extent for this view, if any, with its entry, which is `None` if it is damaged.
    fn kept_for(&self, view: MapId, extent: ExtentIndex) -> Option<(MapId, Option<Cell>)> {
        let layers = self.replicas.get(&view.replica)?.layer_maps.range(view.layer..);
        let (layer, map) = layers.into_iter().find(|(_, map)| map.holds(extent))?;
        let cell = map.get(&self.pool, extent).filter(|cell| *cell != Cell::Lost);
        Some((MapId { layer: *layer, ..view }, cell))
    }
}

/// Combines the peer's blocks with our own ones that are to be kept.
fn merge(own: Entry, theirs: &ExtentInfo, keep_blocks: u16) -> Entry {
    let version = match theirs.known_version() {
        _ if keep_blocks == 0 => theirs.version,
        Some(version) => version.max(own.version),
        None => own.version,
    };
    let mut entry = Entry { slot: None, version, ..own };
    for block in (0..16).filter(|block| keep_blocks >> block & 1 == 0) {
        match (theirs.zero_mask >> block & 1 == 1, theirs.checksums[block as usize]) {
            (true, INHERITED_MARK) => entry.set_inherited(block),
            (true, _) => entry.set_zero(block),
            (false, checksum) => entry.set_data(block, checksum),
        }
    }
    if entry.zero_mask == ALL_ZERO {
        // The replicas that took the same trims in order have lost their marks with the slot.
        return Entry::zeroed(version);
    }
    entry.loss = match keep_blocks {
        0 => theirs.loss,
        _ => Loss::of(entry.loss.blocks | (theirs.loss.blocks & !keep_blocks)),
    };
    entry
}

/// The runs of blocks that are taken from the peer, and their mask.
pub(crate) fn taken_runs(slot: Slot, keep_blocks: u16, zero_mask: u16, mut data: Bytes) -> (u16, Vec<Run>) {
    let (mut data_mask, mut runs) = (0, Vec::<Run>::new());
    let mut block = 0;
    while block < 16 {
        let is_taken = |block: u32| block < 16 && (zero_mask | keep_blocks) >> block & 1 == 0;
        let first_block = block;
        while is_taken(block) {
            data_mask |= 1 << block;
            block += 1;
        }
        if block > first_block {
            runs.push(Run { slot, first_block, data: data.split_to((block - first_block) as usize * BLOCK) });
        }
        if block < 16 {
            if zero_mask >> block & 1 == 0 {
                drop(data.split_to(BLOCK));
            }
            block += 1;
        }
    }
    (data_mask, runs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_and_zero_blocks_are_skipped() {
        // Blocks 1, 2, 3 and 7 have data, and block 2 is to be kept.
        let zero_mask = !0b1000_1110;
        let data: Vec<u8> = [1u8, 2, 3, 7].iter().flat_map(|byte| [*byte; BLOCK]).collect();
        let (mask, runs) = taken_runs(Slot(0), 0b100, zero_mask, data.into());
        assert_eq!(mask, 0b1000_1010);
        let found: Vec<_> =
            runs.iter().map(|run| (run.first_block, run.data.len() / BLOCK, run.data[0])).collect();
        assert_eq!(found, [(1, 1, 1), (3, 1, 3), (7, 1, 7)]);
    }
}
