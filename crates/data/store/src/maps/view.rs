//! Finds an extent's entry in a view: in the live replica or a snapshot.

use crate::Error;
use crate::engine::Engine;
use crate::format::entry::{Cell, Entry, Layer, MapId};
use crate::space::slots::Slot;
use quoin_types::{ExtentIndex, ReplicaId, SnapshotId, Version};

/// A state of a replica that can be read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum View {
    /// The replica as it is now.
    Live,
    /// The replica as it was when the snapshot was made.
    Snapshot(SnapshotId),
}

/// The state of an extent before a change.
pub(crate) struct OldExtent {
    /// The entry that reads use.
    pub(crate) entry: Entry,
    /// Whether the live map has an entry for it.
    is_written: bool,
    /// Whether the entry in the live map is damaged.
    is_lost: bool,
    /// The layer that must keep the old entry, if any.
    keeper: Option<Layer>,
}

impl OldExtent {
    /// An extent whose entry is damaged or wrong. `entry` takes its place, and its slot is neither used nor freed.
    pub(crate) fn lost(entry: Entry, keeper: Option<Layer>) -> Self {
        Self { entry, is_written: false, is_lost: true, keeper }
    }

    /// Whether no snapshot needs its slot, which may then be written in place or freed.
    pub(crate) fn is_private(&self) -> bool {
        self.is_written && self.keeper.is_none()
    }

    /// The slot that becomes free if the extent gets another one.
    pub(crate) fn freed(&self) -> Option<Slot> {
        self.entry.slot.filter(|_| self.is_private())
    }

    /// The slot from which blocks must be borrowed or copied if only some of them change.
    pub(crate) fn shared_slot(&self) -> Option<Slot> {
        self.entry.slot.filter(|_| !self.is_private())
    }

    /// The entry that a layer must keep, and that layer.
    pub(crate) fn kept(&self) -> Option<(Layer, Cell)> {
        let cell = match (self.is_lost, self.is_written) {
            (true, _) => Cell::Lost,
            (false, true) => Cell::Entry(self.entry),
            (false, false) => Cell::Unwritten,
        };
        self.keeper.map(|layer| (layer, cell))
    }

    /// Whether it has data that a layer must keep, or may have, because its entry is damaged.
    pub(crate) fn has_data_to_keep(&self) -> bool {
        self.keeper.is_some() && (self.is_lost || self.entry.slot.is_some())
    }
}

impl Engine {
    /// The map where a view begins.
    pub(crate) fn map_of(&self, id: ReplicaId, view: View) -> Result<MapId, Error> {
        let replica = self.replica_ref(id)?;
        let View::Snapshot(snapshot) = view else { return Ok(MapId::live(id)) };
        let info = replica.live.layers.iter().find(|info| info.snapshot == snapshot && !info.deleted);
        let info = info.ok_or(Error::UnknownSnapshot { replica: id, snapshot })?;
        Ok(MapId { replica: id, layer: info.layer })
    }

    /// The extent's entry as seen from this map, after the last record.
    pub(crate) fn look_up(&self, from: MapId, extent: ExtentIndex) -> Result<Entry, Error> {
        let replica = self.replicas.get(&from.replica).ok_or(Error::UnknownReplica(from.replica))?;
        replica.look_up(&self.pool, from.layer, extent)
    }

    /// The state of an extent before a change to this version, and who still needs that state. If its entry is damaged,
    /// all its blocks count as lost (L1).
    pub(crate) fn old_extent(
        &self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
    ) -> Result<OldExtent, Error> {
        let replica = self.replica_ref(id)?;
        let keeper = replica.keeper(extent, version);
        match replica.own(extent) {
            Ok(entry) => {
                Ok(OldExtent { entry, is_written: entry != Entry::UNTOUCHED, is_lost: false, keeper })
            }
            Err(Error::Corrupt { .. }) => Ok(OldExtent::lost(Entry::UNKNOWN, keeper)),
            Err(error) => Err(error),
        }
    }
}
