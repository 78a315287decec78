//! Operations that change a replica in the order of its stream: create, drop, meta, write.

use crate::engine::Engine;
use crate::format::BLOCK;
use crate::format::entry::{Layer, MapId};
use crate::format::record::{self, Body, ExtentChange, Run};
use crate::journal::append::SlotEffects;
use crate::maps::live_map::ExtentMap;
use crate::maps::replica::Replica;
use crate::maps::view::OldExtent;
use crate::ops::placement::{PlaceId, Placed};
use crate::{Error, Lsn};
use bytes::Bytes;
use quoin_types::block::{is_zeros, mask_of};
use quoin_types::limits::{SEGMENT_BYTES_MAX, WRITE_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq};
use smallvec::SmallVec;
use std::ops::Range;

/// All blocks of an extent.
pub(crate) const WHOLE: Range<u32> = 0..16;

/// Cuts a range at the borders of extents. Returns each extent with its blocks that are in the range.
pub(crate) fn parts(offset: u64, length: u64) -> impl Iterator<Item = (ExtentIndex, Range<u32>)> {
    let end = offset + length;
    (offset / EXTENT_BYTES..end.div_ceil(EXTENT_BYTES)).map(move |extent| {
        let start = extent * EXTENT_BYTES;
        let first = offset.saturating_sub(start) / BLOCK_BYTES;
        let last = (end - start).min(EXTENT_BYTES) / BLOCK_BYTES;
        (ExtentIndex(extent as u32), first as u32..last as u32)
    })
}

/// Which blocks of a part of a write are stored, and their data. Zeros take a slot like any data, so that there is room
/// for later writes. But if a whole extent is zeros, only the first block is written there, and the map marks the
/// others as zeros.
pub(crate) fn stored(blocks: &Range<u32>, data: Bytes) -> (u16, Bytes) {
    match *blocks == WHOLE && is_zeros(&data) {
        true => (1, data.slice(..BLOCK)),
        false => (mask_of(blocks.clone()), data),
    }
}

impl Engine {
    /// Creates an empty replica of a segment of whole blocks, at most 16 GiB.
    pub fn create_replica(&mut self, id: ReplicaId, segment_bytes: u64, meta: Bytes) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        if !segment_bytes.is_multiple_of(BLOCK_BYTES) {
            return Err(Error::Misaligned { what: "the segment" });
        }
        if segment_bytes == 0 || segment_bytes > SEGMENT_BYTES_MAX {
            return Err(Error::OutOfRange { offset: 0, length: segment_bytes });
        }
        self.replicas.check_new(id)?;
        let body = Body::Create { segment_bytes, meta };
        self.check_record(body.own_bytes())?;
        // Now, so that nothing can fail once the replica exists in memory.
        self.begin_change(body.own_bytes())?;
        let map = match self.with_blocks(|engine| ExtentMap::create(engine, id, segment_bytes)) {
            // The disk is healthy, and nothing has changed yet.
            Err(Error::Io { source, .. }) if quoin_disk::is_lack_of_resources(&source) => {
                return Err(Error::NoSpace);
            }
            created => created?,
        };
        self.checkpoints.directory_changed();
        let replica = Replica::new(id, segment_bytes, map);
        self.space.add_growth(&replica);
        self.replicas.insert(replica);
        self.append(id, None, body, SlotEffects::default())
    }

    /// Drops a replica. Its slots are freed, and its map file is removed, when a checkpoint past this record is durable
    /// (E2).
    pub fn drop_replica(&mut self, id: ReplicaId) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.replica_ref(id)?;
        self.append(id, None, Body::Drop, SlotEffects::default())
    }

    /// Replaces the replica's opaque state, and its position if one is given.
    pub fn put_meta(&mut self, id: ReplicaId, meta: Bytes, position: Option<Seq>) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.replica_ref(id)?;
        let body = Body::Meta(meta);
        self.check_record(body.own_bytes())?;
        self.append(id, position, body, SlotEffects::default())
    }

    /// Writes whole blocks, at most 1 MiB, as one record: all of it survives a crash, or nothing. Sets the replica's
    /// position, and the version of the extents touched, to `seq`. `checksums` are the CRC-32 of the blocks. The caller
    /// must have verified them, because they are not computed again here, and recovery and reads rely on them. May use
    /// the reserve, which is protected only because it is never promised to clients
    /// ([`Space::reserve_bytes`](crate::Space)).
    ///
    /// All data goes through the journal. For large writes, [`Engine::place_write`] avoids that. Data of up to 16 KiB is
    /// kept until a checkpoint, so it should not be a part of a larger buffer.
    pub fn write(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        checksums: &[u32],
        data: Bytes,
    ) -> Result<Lsn, Error> {
        self.write_around(id, seq, offset_bytes, checksums, data, &[])
    }

    /// As [`Engine::write`], for data whose whole extents are [placed](Engine::is_placed) already.
    pub fn write_placed(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        checksums: &[u32],
        data: Bytes,
        place: PlaceId,
    ) -> Result<Lsn, Error> {
        let placed = self.take_placed(place);
        let written = self.write_around(id, seq, offset_bytes, checksums, data, &placed);
        if written.is_err() {
            self.space.put_back(placed.iter().map(|placed| placed.slot));
        }
        written
    }

    /// Writes everything except for whole extents that are placed: for each its new slot, or nothing for all of them.
    fn write_around(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        checksums: &[u32],
        data: Bytes,
        placed: &[Placed],
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        let length = data.len() as u64;
        self.check_range(id, offset_bytes, length, WRITE_BYTES_MAX)?;
        if checksums.len() != data.len() / BLOCK {
            return Err(Error::Misaligned { what: "the list of checksums" });
        }
        let extents = length.div_ceil(EXTENT_BYTES) as usize + 1;
        let journaled = data.len() - placed.len() * EXTENT_BYTES as usize;
        self.check_record(record::HEADER_BYTES + 2 * extents * record::CHANGE_BYTES + journaled)?;
        let mut edits = SmallVec::<[_; 2]>::with_capacity(extents);
        let mut placed = placed.iter().copied();
        for (extent, blocks) in parts(offset_bytes, length) {
            let placed = if blocks == WHOLE { placed.next() } else { None };
            edits.push((extent, blocks, self.old_extent(id, extent, seq)?, placed));
        }
        self.prepare_maps(id, edits.iter().map(|(extent, _, old, _)| (*extent, old)))?;
        let without_slot = edits.iter().filter(|(.., old, placed)| placed.is_none() && wants_slot(old));
        let taken = self.space.take(without_slot.count() as u64, &mut self.statistics)?;
        let mut new_slots = taken.iter().copied();

        let mut effects = SlotEffects::default();
        let mut changes = Vec::with_capacity(edits.len());
        let mut runs = Vec::with_capacity(edits.len());
        let (mut checksums, mut rest) = (checksums.iter(), data);
        for (extent, blocks, old, placed) in edits {
            let (first_block, data) = (blocks.start, rest.split_to(blocks.len() * BLOCK));
            let (mask, data) = match placed {
                Some(placed) => (placed.mask, data),
                None => stored(&blocks, data),
            };
            let mut entry = old.entry.changed_by(seq);
            for (block, checksum) in blocks.zip(checksums.by_ref()) {
                match mask >> block & 1 == 1 {
                    true => entry.set_data(block, *checksum),
                    false => entry.set_zero(block),
                }
            }

            let new_slot = match placed {
                Some(placed) => Some(placed.slot),
                None if wants_slot(&old) => new_slots.next(),
                None => None,
            };
            let Some(slot) = new_slot.or(old.entry.slot) else { return Err(Error::NoSpace) };
            if new_slot.is_some() {
                effects.taken += 1;
                effects.freed.extend(old.freed());
                entry.slot = new_slot;
            }
            changes.extend(self.kept_change(id, extent, &old));
            if placed.is_some() {
                changes.push(ExtentChange { placed_mask: mask, ..self.live_change(id, extent, entry) });
            } else {
                runs.push(Run { slot, first_block, data: copy_if_small(data, length) });
                changes.push(self.partial_change(id, extent, &old, entry, mask));
            }
        }
        self.append(id, Some(seq), Body::Extents { changes, runs }, effects)
            .inspect_err(|_| self.space.put_back(taken))
    }

    /// Ensures that the entries of these extents can be stored, and the old ones in layers that must keep them.
    pub(crate) fn prepare_maps<'a>(
        &mut self,
        id: ReplicaId,
        extents: impl Iterator<Item = (ExtentIndex, &'a OldExtent)>,
    ) -> Result<(), Error> {
        let extents: SmallVec<[(ExtentIndex, Option<Layer>); 2]> =
            extents.map(|(extent, old)| (extent, old.kept().map(|(layer, _)| layer))).collect();
        self.with_blocks(|engine| {
            let replica = engine.replicas.get_mut(&id).ok_or(Error::UnknownReplica(id))?;
            for (extent, kept) in &extents {
                replica.prepare_store(&mut engine.pool, Layer::LIVE, *extent, 1)?;
                if let Some(layer) = kept {
                    replica.prepare_store(&mut engine.pool, *layer, *extent, 1)?;
                }
            }
            Ok(())
        })
    }

    /// The change that stores the old entry in the layer that must keep it, if any.
    pub(crate) fn kept_change(
        &self,
        id: ReplicaId,
        extent: ExtentIndex,
        old: &OldExtent,
    ) -> Option<ExtentChange> {
        let (layer, cell) = old.kept()?;
        Some(self.change(MapId { replica: id, layer }, extent, cell))
    }
}

/// A part of a write, which stays in memory until it is applied. A small part of a large write is copied, so that it
/// does not keep the whole write in memory.
fn copy_if_small(part: Bytes, whole_bytes: u64) -> Bytes {
    if part.len() as u64 * 4 <= whole_bytes { Bytes::copy_from_slice(&part) } else { part }
}

/// Whether the extent needs a new slot to be written.
pub(crate) fn wants_slot(old: &OldExtent) -> bool {
    old.entry.slot.is_none() || !old.is_private()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_at_extents() {
        let cut: Vec<_> = parts(60 << 10, 72 << 10).map(|(extent, blocks)| (extent.0, blocks)).collect();
        assert_eq!(cut, [(0, 15..16), (1, 0..16), (2, 0..1)]);
        assert_eq!(parts(8192, 4096).collect::<Vec<_>>(), [(ExtentIndex(0), 2..3)]);
        assert_eq!(mask_of(2..5), 0b11100);
    }
}
