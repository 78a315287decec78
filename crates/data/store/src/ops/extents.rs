//! Operations for resync and space: which extents have changed, and how many slots a write takes.

use crate::Error;
use crate::engine::Engine;
use crate::format::entry::MapId;
use crate::maps::map_file::extents_of;
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::replica::Replica;
use crate::maps::view::View;
use crate::ops::write::parts;
use quoin_types::{BLOCK_BYTES, ExtentIndex, ReplicaId, Seq, Version};

impl Engine {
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
