//! What the owner needs to compare and repair extents: their entries, which views share them, and the record that one is
//! wrong (rules L1, V2).

use crate::engine::Engine;
use crate::format::entry::{Cell, Entry, Layer, MapId};
use crate::format::record::Body;
use crate::journal::append::SlotEffects;
use crate::maps::layer::LayerMap;
use crate::maps::map_file;
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::view::{OldExtent, View};
use crate::{Error, Lsn};
use quoin_types::extent::ExtentInfo;
use quoin_types::{ExtentIndex, ReplicaId, Seq};

impl Engine {
    /// The entry of an extent in a view, after the last record; `None` if it is damaged.
    pub fn extent_info(
        &self,
        id: ReplicaId,
        view: View,
        extent: ExtentIndex,
    ) -> Result<Option<ExtentInfo>, Error> {
        self.check_extent(id, extent)?;
        match self.look_up(self.map_of(id, view)?, extent) {
            Ok(entry) => Ok(Some(entry.info())),
            Err(Error::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The views that use the same entry for an extent as this one, from the oldest to the newest. No map is read.
    pub fn sharing(&self, id: ReplicaId, view: View, extent: ExtentIndex) -> Result<Vec<View>, Error> {
        self.views_sharing(self.map_of(id, view)?, extent)
    }

    fn views_sharing(&self, of: MapId, extent: ExtentIndex) -> Result<Vec<View>, Error> {
        let (replica, mut views) = (self.replica_ref(of.replica)?, Vec::new());
        for info in &replica.live.layers {
            views.extend((!info.deleted).then_some(View::Snapshot(info.snapshot)));
            if replica.layer_maps.get(&info.layer).is_some_and(|map| map.holds(extent)) {
                if of.layer != Layer::LIVE && info.layer >= of.layer {
                    return Ok(views);
                }
                views.clear();
            }
        }
        views.push(View::Live);
        Ok(views)
    }

    /// L1: a seq after which an extent of a view has not changed, even if its entry is damaged. It is that of the oldest
    /// snapshot which shares the entry, because a later change would have left that snapshot an entry of its own.
    pub fn unchanged_after(&self, id: ReplicaId, view: View, extent: ExtentIndex) -> Option<Seq> {
        self.shared_since(self.map_of(id, view).ok()?, extent)
    }

    pub(crate) fn shared_since(&self, of: MapId, extent: ExtentIndex) -> Option<Seq> {
        let View::Snapshot(oldest) = *self.views_sharing(of, extent).ok()?.first()? else { return None };
        self.snapshot_seq(of.replica, oldest).ok()
    }

    /// The first extent from `from` on for which a view may have an entry of its own. A snapshot shares all others with the
    /// next newer view.
    pub fn next_own_extent(
        &self,
        id: ReplicaId,
        view: View,
        from: ExtentIndex,
    ) -> Result<Option<ExtentIndex>, Error> {
        let map = &self.replica_ref(id)?.map;
        let first = if view == View::Live {
            let chunks = map.chunks_in_use(&(from.0.min(map.extents())..map.extents()));
            chunks.first().map(|chunk| chunk * map_file::CHUNK_ENTRIES)
        } else {
            let layers = self.own_layers(id, view)?.into_iter();
            let chunks = layers.filter_map(|(_, map)| map.chunks_from(from.0 / CHUNK_ENTRIES).next());
            chunks.min().map(|chunk| chunk * CHUNK_ENTRIES)
        };
        Ok(first.map(|first| from.max(ExtentIndex(first))))
    }

    /// The layer of a snapshot, and those of deleted snapshots between it and the next view.
    pub(crate) fn own_layers(&self, id: ReplicaId, view: View) -> Result<Vec<(Layer, &LayerMap)>, Error> {
        let (replica, own) = (self.replica_ref(id)?, self.map_of(id, view)?.layer);
        let from_own = replica.live.layers.iter().skip_while(|info| info.layer != own);
        let layers = from_own.take_while(|info| info.layer == own || info.deleted);
        Ok(layers.filter_map(|info| Some((info.layer, replica.layer_maps.get(&info.layer)?))).collect())
    }

    /// The extents for which records have stored a loss since the last call, each with the newest view that has it.
    pub fn take_losses(&mut self) -> Vec<(ReplicaId, View, ExtentIndex)> {
        let losses = std::mem::take(&mut self.losses).into_iter().filter_map(|(map, extent)| {
            if map.layer == Layer::LIVE {
                return Some((map.replica, View::Live, extent));
            }
            let layers = &self.replica_ref(map.replica).ok()?.live.layers;
            let newest = layers.iter().rfind(|info| info.layer <= map.layer && !info.deleted)?;
            Some((map.replica, View::Snapshot(newest.snapshot), extent))
        });
        losses.collect()
    }

    /// Records that nothing is known about an extent in a view, because its entry is wrong. The slot that the entry names
    /// may be another extent's by now, so it is left to the next start. May use the reserve.
    pub fn distrust(&mut self, id: ReplicaId, view: View, extent: ExtentIndex) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        self.check_extent(id, extent)?;
        let map = self.map_of(id, view)?;
        let replica = self.replica_ref(id)?;
        let version = replica.live.position;
        let keeper = if view == View::Live { replica.keeper(extent, version) } else { Some(map.layer) };
        let old = OldExtent::lost(Entry::UNKNOWN, keeper);
        self.prepare_maps(id, std::iter::once((extent, &old)))?;
        let mut changes = Vec::from_iter(self.kept_change(id, extent, &old));
        let slots = self.space.take(u64::from(view == View::Live), &mut self.statistics)?;
        let entry = |slot: &_| Cell::Entry(Entry { slot: Some(*slot), version, ..Entry::UNKNOWN });
        changes.extend(slots.iter().map(|slot| self.change(map, extent, entry(slot))));
        let effects = SlotEffects { taken: slots.len() as u64, freed: Vec::new() };
        self.append(id, None, Body::Extents { changes, runs: Vec::new() }, effects)
            .inspect_err(|_| self.space.put_back(slots))
    }
}
