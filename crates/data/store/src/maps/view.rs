//! Finds an extent's entry in a view: in the live replica or a snapshot and, for a clone, in its base.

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
    /// Whether this entry is in the live map, and not in the base.
    is_own: bool,
    /// Whether the entry in the live map is damaged.
    is_lost: bool,
    /// The layer that must keep the old entry, if any.
    keeper: Option<Layer>,
    /// Whether clones use the entry. Their records may then copy from its slot.
    is_source: bool,
}

impl OldExtent {
    /// Whether its slot is free after the change, because nothing else uses it, not even for the old state.
    pub(crate) fn is_private(&self) -> bool {
        self.is_own && self.keeper.is_none()
    }

    /// Whether its slot may be written in place. Late data from a resync (S1) also changes what clones see, but must
    /// not change the slot, because their records may copy from it again and again (E3).
    pub(crate) fn is_writable(&self) -> bool {
        self.is_private() && !self.is_source
    }

    /// The slot that becomes free if the extent gets another one.
    pub(crate) fn freed(&self) -> Option<Slot> {
        self.entry.slot.filter(|_| self.is_private())
    }

    /// The slot from which blocks must be copied if only some of them change.
    pub(crate) fn shared_slot(&self) -> Option<Slot> {
        self.entry.slot.filter(|_| !self.is_writable())
    }

    /// The entry that a layer must keep, and that layer.
    pub(crate) fn kept(&self) -> Option<(Layer, Cell)> {
        let cell = match (self.is_lost, self.is_own) {
            (true, _) => Cell::Lost,
            (false, true) => Cell::Entry(self.entry),
            (false, false) => Cell::AsBase,
        };
        self.keeper.map(|layer| (layer, cell))
    }

    /// Whether its own entry says that it reads as zeros, whatever a base has.
    pub(crate) fn is_zero(&self) -> bool {
        self.is_own && self.entry.slot.is_none()
    }

    /// The layer that must remember that the extent was never written in this replica.
    pub(crate) fn keeps_nothing_in(&self) -> Option<Layer> {
        self.keeper.filter(|_| !self.is_own && !self.is_lost)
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
        let mut at = Some(from);
        while let Some(MapId { replica: id, layer }) = at {
            // A base may be dropped, but exists as long as it has clones.
            let replica = self.replicas.get(&id).ok_or(Error::UnknownReplica(id))?;
            if let Some(entry) = replica.look_up(&self.pool, layer, extent)? {
                return Ok(entry);
            }
            at = replica.base;
        }
        Ok(Entry::UNTOUCHED)
    }

    /// The state of an extent before a change to this version, and who still needs that state.
    pub(crate) fn old_extent(
        &self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
    ) -> Result<OldExtent, Error> {
        let replica = self.replica_ref(id)?;
        let own = replica.own(extent)?;
        let is_own = own != Entry::UNTOUCHED;
        let entry = match replica.base {
            Some(base) if !is_own => self.look_up(base, extent)?,
            _ => own,
        };
        let (keeper, is_source) = (replica.keeper(extent, version), replica.is_source(extent));
        Ok(OldExtent { entry, is_own, is_lost: false, keeper, is_source })
    }

    /// As [`Engine::old_extent`], for an extent that is replaced as a whole. Its old entry may be damaged.
    pub(crate) fn replaced_extent(
        &self,
        id: ReplicaId,
        extent: ExtentIndex,
        version: Version,
    ) -> Result<OldExtent, Error> {
        match self.old_extent(id, extent, version) {
            Err(Error::Corrupt { .. }) => {
                let replica = self.replica_ref(id)?;
                let (is_lost, keeper) = (replica.own(extent).is_err(), replica.keeper(extent, version));
                Ok(OldExtent { entry: Entry::UNTOUCHED, is_own: false, is_lost, keeper, is_source: false })
            }
            result => result,
        }
    }

    /// The maps that a view uses, in order.
    pub(crate) fn chain(&self, from: MapId) -> Vec<MapId> {
        let next = |map: &MapId| self.replicas.get(&map.replica).and_then(|replica| replica.base);
        std::iter::successors(Some(from), next).collect()
    }
}
