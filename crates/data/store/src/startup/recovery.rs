//! Recovery: loads the last checkpoint and its summary, and replays the journal's records in order.

use crate::apply::queue::BatchEnd;
use crate::checkpoint::replay_cost::Cost;
use crate::engine::Engine;
use crate::format::Salt;
use crate::format::checkpoint::Checkpoint;
use crate::format::record::{Body, Record};
use crate::format::validate::{check_checkpoint, is_segment};
use crate::journal::reader::Reader;
use crate::maps::layer::LayerMap;
use crate::maps::live_map::ExtentMap;
use crate::maps::replica::Replica;
use crate::space::slots::Slot;
use crate::startup::journal_end;
use crate::startup::open::read_checkpoint;
use crate::{Error, Opened};
use quoin_disk::Dir;
use quoin_types::ReplicaId;

/// How much work is gathered before it is applied. This limits the memory, and neighbours are written together.
const GROUP_BYTES: u64 = 16 << 20;

/// The later of the two checkpoints. If one is not valid, a crash may have torn it, and the other counts. Whether the
/// journal from there on is still whole is checked in the rest of the ring by [`Engine::recover`].
pub(crate) fn load_checkpoint(dir: &dyn Dir, salt: Salt) -> Result<Checkpoint, Error> {
    let (even, odd) = (read_checkpoint(dir, 0, salt)?, read_checkpoint(dir, 1, salt)?);
    let latest = even.into_iter().chain(odd).max_by_key(|checkpoint| checkpoint.number);
    let latest =
        latest.ok_or_else(|| Error::corrupt("the checkpoint", "neither of its two files is valid"))?;
    check_checkpoint(&latest)?;
    Ok(latest)
}

impl Engine {
    /// Applies the journal to data and maps, and rebuilds what is only in memory. Returns the end of the journal, and
    /// the slots that its records name.
    pub(super) fn recover(
        &mut self,
        mut start: Checkpoint,
        uses_summary: bool,
        opened: &mut Opened,
    ) -> Result<(BatchEnd, Vec<Slot>), Error> {
        for state in std::mem::take(&mut start.replicas) {
            let map = ExtentMap::open(self, &state)?;
            self.replicas.insert(Replica::open(state, map, &mut self.pool)?);
        }
        // Replay may need whatever space the filesystem has left.
        self.allow_deferring(false);
        let ring = self.journal.ring().clone();
        // Read what the device has (E4): a page that only the cache has may be gone next time.
        for file in ring.files() {
            let reread = || file.sync().and_then(|()| file.drop_cached(0, ring.geometry().file_bytes));
            reread().map_err(Error::io("reading the journal"))?;
        }
        self.write_back.data_sync.sync().map_err(Error::io("syncing data"))?;
        let whole = Reader::new(ring.clone(), self.salt, &start);
        let applied = self.summaries.applied();
        let end = journal_end::find_end(whole, applied, &*self.dir, &*self.data)?;
        opened.has_lost_records = applied > end;
        if opened.has_lost_records {
            quoin_types::mark!("summary.maps_are_ahead_of_journal");
            tracing::error!("the maps may have records that the journal has lost");
        }
        let summary =
            (uses_summary && !opened.has_lost_records).then(|| self.summaries.load(&start)).flatten();
        let rest = summary.map(|summary| self.restore_summary(summary));
        let mut reader = Reader::new(ring, self.salt, &start);
        reader.limit = end;
        let slots = self.replay(&mut reader, opened)?;
        (opened.end, opened.replayed_bytes) = (end, reader.position - start.position);
        let layers = self.replicas.end_recovery().flat_map(|gone| gone.layer_maps.into_values());
        layers.flat_map(LayerMap::into_chunks).for_each(|chunk| self.pool.release(chunk));
        self.pool.end_recovery();
        match rest {
            Some((kept, digests)) => {
                self.restore_digests(digests, end > start.lsn);
                self.restore_layers(&kept, None)?;
                self.claim_replayed(&slots);
                self.begin_survey();
            }
            None => {
                if self.replicas.values().next().is_some() {
                    tracing::info!(
                        "the disk has no current summary of its maps, so this start reads them all"
                    );
                }
                opened.has_read_maps = true;
                self.read_all_maps(opened)?;
                if opened.has_lost_records {
                    self.flush_maps_with_checkpoint();
                    self.mark_unkept_extents()?;
                }
            }
        }
        self.ensure_healthy()?;
        Ok((
            BatchEnd { lsn: end, position: reader.position },
            slots.into_iter().map(|(_, slot)| slot).collect(),
        ))
    }

    /// E10: adds the slots that records have taken since the summary.
    fn claim_replayed(&mut self, slots: &[(ReplicaId, Slot)]) {
        for (id, slot) in slots {
            if self.space.claim(*slot)
                && let Some(replica) = self.replicas.get_mut(id)
            {
                replica.extents_expected += 1;
            }
        }
    }

    /// Applies the journal's records, and returns the slots that they name.
    fn replay(&mut self, reader: &mut Reader, opened: &mut Opened) -> Result<Vec<(ReplicaId, Slot)>, Error> {
        let mut slots = Vec::new();
        let mut group = Vec::new();
        let mut group_bytes = 0;
        while let Some((records, whole)) = reader.next_batch()? {
            opened.replayed_records += records.len() as u64;
            for mut record in records {
                self.prepare_replay(&mut record)?;
                for change in record.body.changes() {
                    if change.copy_from.is_some() {
                        quoin_types::mark!("recovery.copy_replayed");
                    }
                    if change.inherited_mask != 0 {
                        quoin_types::mark!("recovery.hand_over_replayed");
                    }
                    slots.extend(change.slots().map(|slot| (record.replica, slot)));
                }
                group_bytes += Cost::of(&record).bytes;
                group.push(record);
            }
            if group_bytes >= GROUP_BYTES {
                self.apply_replayed(std::mem::take(&mut group))?;
                group_bytes = 0;
            }
            if !whole {
                break;
            }
        }
        self.apply_replayed(group)?;
        Ok(slots)
    }

    /// Prepares the replay of a record, as the operation did before it appended the record.
    fn prepare_replay(&mut self, record: &mut Record) -> Result<(), Error> {
        let id = record.replica;
        let damaged =
            || Error::corrupt("the journal", format!("record {} does not fit its copy", record.lsn));
        if let Body::Create { segment_bytes, .. } = &record.body {
            // The records that follow store everything in this map again (E3). A dropped replica is known as long as a
            // checkpoint needs it, and its id is not used again before.
            if self.replicas.get(&id).is_some() || !is_segment(*segment_bytes) {
                return Err(damaged());
            }
            let map = ExtentMap::create(self, id, *segment_bytes)?;
            self.replicas.insert(Replica::new(id, *segment_bytes, map));
        }
        let capacity = self.space.slots().count();
        let replica = self.replicas.get_mut(&id).ok_or_else(damaged)?;
        let extents = replica.map.extents();
        for change in record.body.changes() {
            if change.extent.0 >= extents
                || change.slots().any(|slot| slot.0 >= capacity)
                || !replica.has_layer(change.layer)
            {
                return Err(damaged());
            }
            replica.prepare_store(&mut self.pool, change.layer, change.extent, 1)?;
        }
        if let Body::Zero { first, count, keep_in, .. } = &record.body {
            let has_layer = keep_in.is_none_or(|layer| replica.has_layer(layer));
            if first.0.checked_add(*count).is_none_or(|end| end > extents) || !has_layer {
                return Err(damaged());
            }
            if let Some(layer) = keep_in {
                replica.prepare_store(&mut self.pool, *layer, *first, *count)?;
            }
            record.chunks = replica.map.chunks_in_use(&(first.0..first.0 + count));
        }
        if !replica.allows(&record.body) {
            return Err(damaged());
        }
        replica.change_state(record);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::entry::Layer;
    use crate::journal::append::SlotEffects;
    use crate::{Identity, Options};
    use quoin_disk::MemDir;
    use quoin_types::{BootId, ClusterId, DiskId, EXTENT_BYTES, ExtentIndex, Seq, SnapshotId};
    use std::sync::Arc;

    /// Version 0.1.0 recorded a trim of unwritten extents like this, and then kept nothing when they were written.
    #[test]
    fn a_trim_that_names_a_layer_is_replayed_into_it() {
        let (dir, id) = (MemDir::new(), ReplicaId(1));
        let identity =
            Identity { cluster: ClusterId([1; 16]), disk: DiskId([1; 16]), capacity_bytes: 1 << 20 };
        Engine::format(&dir, &identity).unwrap();
        let open = |dir: MemDir| {
            let options = Options { journal_file_bytes: 64 << 10, journal_files: 4, reserve_bytes: 0 };
            Engine::open(Arc::new(dir), None, BootId([1; 16]), options).unwrap().0
        };
        let mut engine = open(dir.clone());
        engine.create_replica(id, 8 * EXTENT_BYTES, bytes::Bytes::new()).unwrap();
        engine.create_snapshot(id, SnapshotId(1), Seq(1)).unwrap();
        let trim = Body::Zero { first: ExtentIndex(2), count: 3, version: Seq(2), keep_in: Some(Layer(1)) };
        engine.append(id, Some(Seq(2)), trim, SlotEffects::default()).unwrap();
        engine.commit().unwrap();
        let engine = open(dir.process_crash());
        assert_eq!(engine.replica(id).unwrap().position, Seq(2));
        assert_eq!(engine.snapshots(id).unwrap()[0].extents_kept, 3);
    }
}
