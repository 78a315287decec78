//! Snapshots. Each is created by one record and read like any replica. Deleted ones are removed in the background.

use crate::engine::Engine;
use crate::format::entry::{Cell, Layer, MapId};
use crate::format::record::{Body, ExtentChange};
use crate::format::validate::LAYER_MAX;
use crate::journal::append::SlotEffects;
use crate::maps::borrowing::Borrowers;
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::uncached::MapRead;
use crate::maps::view::View;
use crate::{Error, Lsn};
use quoin_types::limits::LAYERS_MAX;
use quoin_types::{ExtentIndex, ReplicaId, Seq, SnapshotId};

/// A snapshot of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// Its id.
    pub id: SnapshotId,
    /// The replica's position when it was made. The snapshot contains all writes up to there.
    pub seq: Seq,
    /// How many extents are kept for it, because they were changed between it and the next snapshot. Older snapshots
    /// may use them, too.
    pub extents_kept: u64,
}

impl Engine {
    /// Makes a snapshot of the replica after the last record. `seq` numbers it like a write. It costs one record,
    /// whatever the size of the replica.
    pub fn create_snapshot(&mut self, id: ReplicaId, snapshot: SnapshotId, seq: Seq) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        let live = &self.replica_ref(id)?.live;
        if live.layers.iter().any(|info| info.snapshot == snapshot && !info.deleted) {
            return Err(Error::SnapshotExists { replica: id, snapshot });
        }
        if live.layers.len() >= LAYERS_MAX || live.last_layer >= LAYER_MAX {
            return Err(Error::TooManySnapshots { replica: id });
        }
        let layer = Layer(live.last_layer.0 + 1);
        self.append(id, Some(seq), Body::Snapshot { layer, snapshot }, SlotEffects::default())
    }

    /// Deletes a snapshot, which cannot be read any more. [`Engine::fold`] removes what was kept for it.
    pub fn delete_snapshot(&mut self, id: ReplicaId, snapshot: SnapshotId) -> Result<Lsn, Error> {
        self.ensure_healthy()?;
        let layer = self.map_of(id, View::Snapshot(snapshot))?.layer;
        self.append(id, None, Body::Delete { layer }, SlotEffects::default())
    }

    /// The replica's snapshots, from the oldest to the newest.
    pub fn snapshots(&self, id: ReplicaId) -> Result<Vec<Snapshot>, Error> {
        let replica = self.replica_ref(id)?;
        let layers = replica.live.layers.iter().filter(|info| !info.deleted);
        let snapshots = layers.map(|info| {
            let map = replica.layer_maps.get(&info.layer);
            Snapshot { id: info.snapshot, seq: info.seq, extents_kept: map.map_or(0, |map| map.count()) }
        });
        Ok(snapshots.collect())
    }

    /// Removes a part of what was kept for deleted snapshots: at most 128 extents. Returns whether there was anything
    /// to do. Call it until there is not, and let clients go first.
    pub fn fold(&mut self) -> Result<bool, Error> {
        self.ensure_healthy()?;
        let Some((id, layer, into)) = self.replicas.next_fold() else { return Ok(false) };
        self.fold_chunk(id, layer, into)?;
        Ok(true)
    }

    /// Whether [`Engine::fold`] has something to do.
    pub fn has_folding(&self) -> bool {
        self.replicas.next_fold().is_some()
    }

    /// Whether folds have left write-back so much to copy that more of them should wait for the checkpoint that this
    /// causes. Otherwise they would fill the backlog, which slows down clients (E5).
    pub fn must_wait_to_fold(&self) -> bool {
        self.replay_cost.blocks_folds()
    }

    /// What must be read before so many calls of [`Engine::fold`], as for [`Engine::uncached`].
    pub fn uncached_to_fold(&self, folds: usize) -> Option<MapRead> {
        let (id, layer, _) = self.replicas.next_fold()?;
        let mut read = MapRead::default();
        let replica = self.replica_ref(id).ok()?;
        let map = replica.layer_maps.get(&layer)?;
        map.add_uncached_ahead(&self.pool, ExtentIndex::ZERO, folds, &mut read);
        for chunk in map.chunks_from(0).take(folds) {
            self.add_uncached_borrowers(replica, layer, chunk, &mut read);
        }
        read.if_any()
    }

    /// Folds the next chunk of a layer. Entries that the next older layer lacks move there, because it has used them
    /// here. The others are removed, and their slots freed or handed over (E7).
    fn fold_chunk(&mut self, id: ReplicaId, layer: Layer, into: Option<Layer>) -> Result<Lsn, Error> {
        let replica = self.replica_ref(id)?;
        let Some(map) = replica.layer_maps.get(&layer) else { return Err(Error::UnknownReplica(id)) };
        let Some(chunk) = map.chunks_from(0).next() else {
            return self.append_fold(id, layer, None, Vec::new(), Vec::new());
        };
        let (mut changes, mut freed) = (Vec::new(), Vec::new());
        let borrowers = Borrowers::of(replica, layer, chunk);
        for extent in map.extents_of(chunk) {
            let cell = map.get(&self.pool, extent).unwrap_or(Cell::Lost);
            let older = into.and_then(|older| Some((older, replica.layer_maps.get(&older)?)));
            match older {
                Some((older, its_map)) if !its_map.holds(extent) => {
                    quoin_types::mark!("layers.entry_moved_by_fold");
                    changes.push(self.change(MapId { replica: id, layer: older }, extent, cell));
                }
                _ => {
                    let released = self.release(&borrowers, extent, cell);
                    changes.extend(released.heir);
                    freed.extend(released.freed);
                }
            }
        }
        let through = ExtentIndex((chunk + 1) * CHUNK_ENTRIES - 1);
        self.append_fold(id, layer, Some(through), changes, freed)
    }

    fn append_fold(
        &mut self,
        id: ReplicaId,
        layer: Layer,
        through: Option<ExtentIndex>,
        changes: Vec<ExtentChange>,
        freed: Vec<crate::space::slots::Slot>,
    ) -> Result<Lsn, Error> {
        self.with_blocks(|engine| {
            let replica = engine.replicas.get_mut(&id).ok_or(Error::UnknownReplica(id))?;
            let mut prepare = |change: &ExtentChange| {
                replica.prepare_store(&mut engine.pool, change.layer, change.extent, 1)
            };
            changes.iter().try_for_each(&mut prepare)
        })?;
        let body = Body::Fold { layer, through, changes };
        self.append(id, None, body, SlotEffects { freed, ..SlotEffects::default() })
    }
}
