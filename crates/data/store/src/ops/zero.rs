//! Trim and write-zeroes.

use crate::engine::Engine;
use crate::format::entry::{ALL_ZERO, Entry};
use crate::format::record::{Body, CHANGE_BYTES, HEADER_BYTES};
use crate::journal::append::SlotEffects;
use crate::maps::map_file::extents_of;
use crate::maps::view::OldExtent;
use crate::ops::write::parts;
use crate::space::slots::Slot;
use crate::{Error, Lsn};
use quoin_types::limits::ERASE_BYTES_MAX;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version};
use std::ops::Range;

/// The most extents whose old entries one record stores in layers. It lists each of them.
const KEPT_EXTENTS_MAX: usize = 128;

impl Engine {
    /// Makes whole blocks read as zeros (trim and write-zeroes). Extents that are zeroed as a whole give their slot
    /// back, and keep an entry with version `seq` (rule S3). Extents without data stay as they are. So the cost depends
    /// on the data there and not on the length, and most of it arises when the record is applied.
    ///
    /// Parts of extents, and extents that layers must keep, need records of their own. All these records are one
    /// change: a start finds all of it or nothing.
    pub fn zero(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.check_range(id, offset_bytes, length_bytes, u64::MAX)?;
        let end = offset_bytes + length_bytes;
        let after = end.div_ceil(EXTENT_BYTES) as u32;
        let mut whole = offset_bytes.div_ceil(EXTENT_BYTES) as u32..(end / EXTENT_BYTES) as u32;
        if end == self.replica_ref(id)?.segment_bytes && offset_bytes <= u64::from(after - 1) * EXTENT_BYTES {
            whole.end = after;
        }
        if whole.is_empty() {
            return self.zero_parts(id, seq, parts(offset_bytes, length_bytes));
        }
        let ends: Vec<_> =
            parts(offset_bytes, length_bytes).take(1).chain(parts(end - BLOCK_BYTES, BLOCK_BYTES)).collect();
        let mut partial = Vec::new();
        if ends[0].0.0 < whole.start {
            partial.push(ends[0].clone());
        }
        if ends[1].0.0 >= whole.end {
            partial.push((ends[1].0, 0..ends[1].1.end));
        }
        // Find the room for all of it first. Without that, nothing may have been zeroed.
        let ends = self.prepare_parts(id, seq, partial.into_iter())?;
        let slots = ends.slots.clone();
        let zeroed = self.prepare_whole(id, seq, &whole).and_then(|bodies| {
            let end_bytes = HEADER_BYTES + 2 * ends.edits.len() * CHANGE_BYTES;
            self.check_record(bodies.iter().map(Body::own_bytes).sum::<usize>() + end_bytes)?;
            let mut first: Vec<_> = bodies.into_iter().map(|body| (body, SlotEffects::default())).collect();
            let last = match first.pop() {
                Some(last) if ends.edits.is_empty() => last,
                last => {
                    first.extend(last);
                    self.parts_change(id, ends)
                }
            };
            self.append_all(id, seq, first, last)
        });
        if zeroed.is_err() {
            self.space.put_back(slots);
        }
        zeroed
    }

    /// As [`Engine::zero`], but every extent gets the version `seq`, also one without data (rule S3). None that is
    /// zeroed as a whole takes a slot. The cost depends on the length, which is at most [`ERASE_BYTES_MAX`].
    pub fn erase(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        offset_bytes: u64,
        length_bytes: u64,
    ) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.check_range(id, offset_bytes, length_bytes, ERASE_BYTES_MAX)?;
        self.zero_parts(id, seq, parts(offset_bytes, length_bytes))
    }

    /// Finds the room for zeroing whole extents, and returns what to record: the old entries that layers must keep, and
    /// then one short record for all extents.
    fn prepare_whole(
        &mut self,
        id: ReplicaId,
        version: Version,
        extents: &Range<u32>,
    ) -> Result<Vec<Body>, Error> {
        let mut bodies = self.prepare_kept(id, version, extents)?;
        if !self.replica_ref(id)?.map.chunks_with_data(extents).is_empty() {
            bodies.push(Body::Zero {
                first: ExtentIndex(extents.start),
                count: extents.len() as u32,
                version,
                keep_in: None,
            });
        }
        Ok(bodies)
    }

    /// Prepares the records for the extents whose old entries layers must keep.
    fn prepare_kept(
        &mut self,
        id: ReplicaId,
        version: Version,
        extents: &Range<u32>,
    ) -> Result<Vec<Body>, Error> {
        let mut bodies = Vec::new();
        let replica = self.replica_ref(id)?;
        if replica.live.layers.is_empty() {
            return Ok(bodies);
        }
        for chunk in replica.map.chunks_with_data(extents) {
            let mut kept = Vec::new();
            for extent in extents_of(chunk, extents).map(ExtentIndex) {
                let old = self.old_extent(id, extent, version)?;
                kept.extend(old.has_data_to_keep().then_some((extent, old)));
            }
            for kept in kept.chunks(KEPT_EXTENTS_MAX) {
                self.prepare_maps(id, kept.iter().map(|(extent, old)| (*extent, old)))?;
                let changes = kept.iter().flat_map(|(extent, old)| {
                    let now = self.live_change(id, *extent, Entry::zeroed(version));
                    self.kept_change(id, *extent, old).into_iter().chain([now])
                });
                bodies.push(Body::Extents { changes: changes.collect(), runs: Vec::new() });
            }
        }
        Ok(bodies)
    }

    /// Zeroes parts of extents. Extents without a slot do not get one. One whose slot a snapshot uses gets a new one,
    /// as for a write. May use the reserve (W5).
    fn zero_parts(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        parts: impl Iterator<Item = (ExtentIndex, Range<u32>)>,
    ) -> Result<Lsn, Error> {
        let prepared = self.prepare_parts(id, seq, parts)?;
        let slots = prepared.slots.clone();
        let (body, effects) = self.parts_change(id, prepared);
        self.append(id, Some(seq), body, effects).inspect_err(|_| self.space.put_back(slots))
    }

    /// Finds the room for zeroing parts of extents.
    fn prepare_parts(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        parts: impl Iterator<Item = (ExtentIndex, Range<u32>)>,
    ) -> Result<Parts, Error> {
        let mut edits: Vec<(ExtentIndex, OldExtent, Entry)> = Vec::new();
        for (extent, blocks) in parts {
            let old = self.old_extent(id, extent, seq)?;
            let mut entry = old.entry.changed_by(seq);
            blocks.for_each(|block| entry.set_zero(block));
            edits.push((extent, old, entry));
        }
        self.check_record(HEADER_BYTES + 2 * edits.len() * CHANGE_BYTES)?;
        self.prepare_maps(id, edits.iter().map(|(extent, old, _)| (*extent, old)))?;
        let count = edits.iter().filter(|(_, old, entry)| wants_slot(old, entry)).count() as u64;
        let slots = self.space.take(count, &mut self.statistics)?;
        Ok(Parts { edits, slots })
    }

    /// The record that zeroes these parts. Without any, it only sets the position.
    fn parts_change(&self, id: ReplicaId, parts: Parts) -> (Body, SlotEffects) {
        let mut effects = SlotEffects { taken: parts.slots.len() as u64, ..SlotEffects::default() };
        let mut slots = parts.slots.into_iter();
        let mut changes = Vec::new();
        for (extent, old, mut entry) in parts.edits {
            changes.extend(self.kept_change(id, extent, &old));
            if entry.zero_mask == ALL_ZERO {
                effects.freed.extend(old.freed());
                entry = Entry::zeroed(entry.version);
            } else if wants_slot(&old, &entry) {
                entry.slot = slots.next();
            }
            changes.push(self.partial_change(id, extent, &old, entry, 0));
        }
        (Body::Extents { changes, runs: Vec::new() }, effects)
    }
}

/// Parts of extents to be zeroed, and new slots for those whose slot is shared.
struct Parts {
    edits: Vec<(ExtentIndex, OldExtent, Entry)>,
    slots: Vec<Slot>,
}

fn wants_slot(old: &OldExtent, entry: &Entry) -> bool {
    entry.zero_mask != ALL_ZERO && !old.is_private()
}
