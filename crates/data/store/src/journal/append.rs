//! The last step of every change: appends its records to the batch, and makes them visible to reads.

use crate::format::entry::{Cell, Entry, MapId};
use crate::format::record::{Body, ExtentChange};
use crate::space::slots::Slot;
use crate::{Engine, Error, Lsn};
use quoin_types::{ExtentIndex, ReplicaId, Seq};

/// How a record changes the slots of its replica.
#[derive(Default)]
pub(crate) struct SlotEffects {
    pub(crate) taken: u64,
    pub(crate) freed: Vec<Slot>,
}

impl Engine {
    /// The change of a map entry, with its encoded form.
    pub(crate) fn change(&self, map: MapId, extent: ExtentIndex, cell: Cell) -> ExtentChange {
        ExtentChange {
            extent,
            layer: map.layer,
            copy_from: None,
            data_mask: 0,
            placed_mask: 0,
            inherited_mask: 0,
            cell,
            encoded: cell.encode(self.salt, map, extent),
        }
    }

    /// As [`Engine::change`], for an entry of the live map.
    pub(crate) fn live_change(&self, id: ReplicaId, extent: ExtentIndex, entry: Entry) -> ExtentChange {
        self.change(MapId::live(id), extent, Cell::live(entry))
    }

    /// Adds a checked record to the batch and makes it visible to reads.
    pub(crate) fn append(
        &mut self,
        id: ReplicaId,
        position: Option<Seq>,
        body: Body,
        effects: SlotEffects,
    ) -> Result<Lsn, Error> {
        self.raise_format_for(&body)?;
        self.begin_change(body.own_bytes() + body.data_bytes())?;
        Ok(self.push(id, position, false, body, effects))
    }

    /// The same for a change of several records, the last of which sets the position. All are in one batch, and a start
    /// finds all of them or none.
    pub(crate) fn append_all(
        &mut self,
        id: ReplicaId,
        seq: Seq,
        mut first: Vec<(Body, SlotEffects)>,
        (last, effects): (Body, SlotEffects),
    ) -> Result<Lsn, Error> {
        let bodies = first.iter().map(|(body, _)| body).chain([&last]);
        self.begin_change(bodies.map(|body| body.own_bytes() + body.data_bytes()).sum())?;
        for (body, effects) in first.drain(..) {
            self.push(id, None, true, body, effects);
        }
        Ok(self.push(id, Some(seq), false, last, effects))
    }

    /// Writes the current batch if records of this size should not join it. This may fail for lack of space, if it takes
    /// a checkpoint. So whatever was prepared for a record must be undone if it cannot be appended.
    pub(crate) fn begin_change(&mut self, bytes: usize) -> Result<(), Error> {
        let waits = self.must_wait();
        if !self.journal.fits_batch(bytes, waits) {
            self.submit()?;
        }
        Ok(())
    }

    fn push(
        &mut self,
        id: ReplicaId,
        position: Option<Seq>,
        continues: bool,
        body: Body,
        effects: SlotEffects,
    ) -> Lsn {
        let chunks = match (self.replicas.get(&id), &body) {
            (Some(replica), Body::Zero { first, count, .. }) => {
                replica.map.chunks_with_data(&(first.0..first.0 + count))
            }
            _ => Vec::new(),
        };
        let record = self.journal.push(id, position, continues, body, chunks);
        let lsn = record.lsn;
        self.statistics.records += 1;
        self.statistics.payload_bytes += record.body.data_bytes() as u64;
        self.survey_sees_record(&record, &effects.freed);
        for change in record.body.changes().iter().filter(|change| change.cell.has_loss()) {
            self.losses.push((MapId { replica: id, layer: change.layer }, change.extent));
        }
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.extents_allocated += effects.taken;
            replica.extents_allocated -= effects.freed.len() as u64;
        }
        self.replicas.enter(&record);
        self.space.retire(lsn, effects.freed);
        self.replay_cost.appended(&record);
        self.unapplied.push(record);
        lsn
    }
}
