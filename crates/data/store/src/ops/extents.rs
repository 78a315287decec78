//! Operations for resync and space: which extents have changed, what an extent contains, and how many slots a write
//! takes.

use crate::Error;
use crate::engine::Engine;
use crate::format::entry::{Entry, MapId};
use crate::maps::map_file::extents_of;
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::replica::Replica;
use crate::maps::view::View;
use crate::ops::read::{ReadPlan, Verdict};
use crate::ops::write::parts;
use bytes::Bytes;
use quoin_types::{BLOCK_BYTES, BlockIndex, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version};

/// A planned read of a whole extent for a peer, like [`ReadPlan`].
pub struct ExtentPlan {
    extent: ExtentIndex,
    plan: ReadPlan,
}

/// A whole extent, as [`Engine::put_extent`] takes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtentContent {
    /// Its index.
    pub extent: ExtentIndex,
    /// Its version; zero if it was never touched.
    pub version: Version,
    /// Bit set: the block reads as zeros and is not in `data`.
    pub zero_mask: u16,
    /// The checksums of the blocks in `data`; 0 for the others.
    pub checksums: [u32; 16],
    /// The blocks that are not zeros, in order.
    pub data: Bytes,
}

/// The result of reading an extent.
#[must_use]
pub enum ExtentOutcome {
    /// The whole extent, verified.
    Data(ExtentContent),
    /// The extent has changed during the read. Run this plan instead.
    Retry(ExtentPlan),
    /// A block does not match its checksum, so the disk has damaged it.
    Mismatch {
        /// The first such block.
        block: BlockIndex,
        /// The extent's version.
        version: Version,
    },
}

impl ExtentPlan {
    /// As [`ReadPlan::try_cached`].
    pub fn try_cached(&mut self) -> Result<bool, Error> {
        self.plan.try_cached()
    }

    /// As [`ReadPlan::run`].
    pub fn run(&mut self) {
        self.plan.run();
    }
}

impl Engine {
    /// Plans the read of a whole extent.
    pub fn read_extent(
        &mut self,
        id: ReplicaId,
        view: View,
        extent: ExtentIndex,
    ) -> Result<ExtentPlan, Error> {
        let segment_bytes = self.replica_ref(id)?.segment_bytes;
        let offset = extent.byte_offset();
        if offset >= segment_bytes {
            return Err(Error::OutOfRange { offset, length: EXTENT_BYTES });
        }
        self.statistics.reads += 1;
        Ok(ExtentPlan { extent, plan: self.plan(id, view, offset, EXTENT_BYTES, true)? })
    }

    /// Ends the read of an extent.
    pub fn finish_extent(&mut self, plan: ExtentPlan) -> Result<ExtentOutcome, Error> {
        let extent = plan.extent;
        Ok(match self.verify(plan.plan)? {
            Verdict::Good(data, _, entry) => {
                let Entry { version, zero_mask, checksums, .. } = entry;
                ExtentOutcome::Data(ExtentContent { extent, version, zero_mask, checksums, data })
            }
            Verdict::Retry(plan) => ExtentOutcome::Retry(ExtentPlan { extent, plan }),
            Verdict::Mismatch(block, version) => ExtentOutcome::Mismatch { block, version },
        })
    }

    /// The extents from `from` on whose version in this view is above `since`, in order, at most `max`. Damaged entries
    /// are included with the highest possible version: theirs is unknown, so they may have changed.
    pub fn changed_since(
        &self,
        id: ReplicaId,
        view: View,
        since: Version,
        from: ExtentIndex,
        max: usize,
    ) -> Result<Vec<(ExtentIndex, Version)>, Error> {
        let mut found = Vec::new();
        if max > 0 {
            self.scan_changed(id, view, since, from, |extent, version| {
                found.push((extent, version));
                found.len() < max
            })?;
        }
        Ok(found)
    }

    /// A version that no extent of the replica exceeds, apart from those whose entry is damaged (rule A6).
    pub fn version_bound(&self, id: ReplicaId) -> Result<Version, Error> {
        let replica = self.replica_ref(id)?;
        let all = 0..replica.map.extents();
        let of_chunk = |chunk: u32| match replica.map.bound(chunk) {
            // A damaged entry has hidden the bound of the others.
            Seq(u64::MAX) => {
                let entries =
                    extents_of(chunk, &all).filter_map(|extent| replica.own(ExtentIndex(extent)).ok());
                entries.map(|entry| entry.version).max()
            }
            bound => Some(bound),
        };
        Ok(replica.map.chunks_in_use(&all).into_iter().filter_map(of_chunk).max().unwrap_or_default())
    }

    /// How many extents have a version above `since` in this view.
    pub fn count_changed_since(&self, id: ReplicaId, view: View, since: Version) -> Result<u64, Error> {
        let mut count = 0;
        self.scan_changed(id, view, since, ExtentIndex(0), |_, _| {
            count += 1;
            true
        })?;
        Ok(count)
    }

    fn scan_changed(
        &self,
        id: ReplicaId,
        view: View,
        since: Version,
        from: ExtentIndex,
        visit: impl FnMut(ExtentIndex, Version) -> bool,
    ) -> Result<(), Error> {
        let (replica, map) = (self.replica_ref(id)?, self.map_of(id, view)?);
        if view == View::Live {
            scan_live(replica, since, from, visit);
            return Ok(());
        }
        self.scan_snapshot(replica, map, since, from, visit)
    }

    /// Checks all extents one by one, but skips chunks for which no map has anything new.
    fn scan_snapshot(
        &self,
        replica: &Replica,
        map: MapId,
        since: Version,
        from: ExtentIndex,
        mut visit: impl FnMut(ExtentIndex, Version) -> bool,
    ) -> Result<(), Error> {
        let mut skip = false;
        for extent in (from.0..replica.map.extents()).map(ExtentIndex) {
            // `may_exceed` has one answer for all extents of a layer's chunk. The chunks of live maps are larger.
            if extent == from || extent.0.is_multiple_of(CHUNK_ENTRIES) {
                skip = !replica.may_exceed(map.layer, extent, since);
            }
            if skip {
                continue;
            }
            let version = match self.look_up(map, extent) {
                Ok(entry) => entry.version,
                Err(Error::Corrupt { .. }) => Seq(u64::MAX),
                Err(error) => return Err(error),
            };
            if version > since && !visit(extent, version) {
                break;
            }
        }
        Ok(())
    }

    /// How many new slots a write to this range takes (rule W5). An extent with a damaged entry counts as taking one.
    pub fn touched(&self, id: ReplicaId, offset_bytes: u64, length_bytes: u64) -> u32 {
        let Ok(replica) = self.replica_ref(id) else { return 0 };
        let end = offset_bytes
            .saturating_add(length_bytes)
            .min(replica.segment_bytes.next_multiple_of(BLOCK_BYTES));
        if offset_bytes >= end {
            return 0;
        }
        let extents = parts(offset_bytes, end - offset_bytes);
        extents.filter(|(extent, _)| !self.is_in_place(id, *extent)).count() as u32
    }

    /// Whether writes to an extent need no new slot. They do if a layer must keep the old data.
    pub(crate) fn is_in_place(&self, id: ReplicaId, extent: ExtentIndex) -> bool {
        let old = self.old_extent(id, extent, Seq(u64::MAX));
        old.is_ok_and(|old| old.is_private() && old.entry.slot.is_some())
    }
}

/// Merges map and overlay, in order, until `visit` returns `false`.
fn scan_live(
    replica: &Replica,
    since: Version,
    from: ExtentIndex,
    mut visit: impl FnMut(ExtentIndex, Version) -> bool,
) {
    let mut pending = replica.overlay.sorted_from(from).into_iter().peekable();
    let mut wanted = |extent, version| version <= since || visit(extent, version);
    let mut stopped = false;
    replica.map.scan(from, Some(since), |extent, stored| {
        while let Some((before, entry)) = pending.next_if(|(other, _)| *other < extent) {
            if !wanted(before, entry.version) {
                stopped = true;
                return false;
            }
        }
        let newer = pending.next_if(|(other, _)| *other == extent);
        let known = newer.map(|(_, entry)| entry).or_else(|| replica.stored_now(extent, stored));
        stopped = !wanted(extent, known.map_or(Seq(u64::MAX), |entry| entry.version));
        !stopped
    });
    while let (false, Some((extent, entry))) = (stopped, pending.next()) {
        stopped = !wanted(extent, entry.version);
    }
}
