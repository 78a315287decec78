//! The engine's state, and what all its operations share.
//!
//! The order of calls: [`crate::PlaceJob`]s write the data of whole extents. Changes gather in a batch, which
//! [`Engine::submit`] writes; then they are *accepted*. A [`crate::SyncJob`] makes them *durable*. Then an
//! [`crate::ApplyJob`] brings them into the maps, and a [`crate::CheckpointJob`] writes their data and makes the
//! journal and freed slots usable again. Each operation has its own file.

use crate::apply::Applying;
use crate::apply::slot_data::SlotData;
use crate::checkpoint::InFlight;
use crate::checkpoint::replay_cost::{Cost, RedoWork};
use crate::format::Salt;
use crate::format::entry::{Cell, Entry, MapId};
use crate::format::record::{Body, ExtentChange, Record};
use crate::format::starts::Starts;
use crate::journal::Journal;
use crate::journal::write_through::UnderWay;
use crate::maps::live_map::no_space_or;
use crate::maps::pool::{Pool, PoolChunk};
use crate::maps::replica::Replica;
use crate::ops::placement::Placements;
use crate::space::Growth;
use crate::space::slots::{Slot, SlotRun, Slots};
use crate::write_back::WriteBack;
use crate::{Error, Identity, Lsn, Space, Statistics};
use bytes::Bytes;
use quoin_disk::{Dir, File, Lock};
use quoin_os::landing::Landing;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId, Seq};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// An open disk. The crate's documentation says what it does, and `engine.rs` in which order to call it.
pub struct Engine {
    pub(crate) dir: Arc<dyn Dir>,
    pub(crate) _lock: Lock,
    pub(crate) identity: Identity,
    pub(crate) salt: Salt,
    pub(crate) boot: quoin_types::BootId,
    pub(crate) starts: Starts,
    pub(crate) starts_file: Arc<dyn File>,
    pub(crate) checkpoint_files: [Arc<dyn File>; 2],
    /// The data file. It lacks the blocks that `write_back` still holds, so reads go through that.
    pub(crate) data: Arc<dyn File>,
    pub(crate) write_back: Arc<WriteBack>,
    pub(crate) journal: Journal,
    pub(crate) slots: Slots,
    pub(crate) reserve_slots: u64,
    /// W5: how many extents clients have been promised.
    pub(crate) promised: u64,
    /// How much space the maps may still need from the filesystem.
    pub(crate) growth: Growth,
    pub(crate) replicas: HashMap<ReplicaId, Replica>,
    /// Replicas with deleted layers, which are to be folded.
    pub(crate) with_deleted: BTreeSet<ReplicaId>,
    /// The maps of all layers.
    pub(crate) pool: Pool,
    /// E1: data that is not in the data file yet.
    pub(crate) slot_data: SlotData,

    /// Every record up to here survives a crash of the process: it is in the journal files, and its data in the slots.
    pub(crate) accepted: Lsn,
    /// Every record up to here survives loss of power.
    pub(crate) durable: Lsn,
    pub(crate) sync_under_way: bool,
    /// The batch that this sync writes itself, if any.
    pub(crate) write_through: Option<UnderWay>,
    /// Every record up to here is in the maps, and its data with write-back or in the data file (E1: never above `durable`).
    pub(crate) applied: Lsn,
    /// Where the first batch after `applied` begins.
    pub(crate) applied_position: u64,
    /// How many records that zero whole extents are not applied yet.
    pub(crate) zeroing: usize,
    /// Records that are neither applied nor being applied, in order.
    pub(crate) pending: VecDeque<Record>,
    /// Data that goes straight to new slots, before its record.
    pub(crate) placements: Placements,
    /// The ends of the batches after `applied`: last record, and position in the journal.
    pub(crate) batch_ends: VecDeque<(Lsn, u64)>,
    /// Bytes of block data in `pending` and in the job under way. The overlay keeps them in memory.
    pub(crate) unapplied_bytes: u64,
    pub(crate) applying: Option<Applying>,
    pub(crate) apply_number: u64,
    /// Whether the filesystem had no blocks for slots, and has not given enough since. Others use it, too.
    pub(crate) filesystem_full: bool,
    /// Whether free slots have given up blocks since the last job for space began.
    pub(crate) has_punched: bool,
    /// Slots that replayed records name. Until the first checkpoint is durable, another start may need their content
    /// (E2).
    pub(crate) replayed_slots: Vec<Slot>,
    /// Whether the next job is to ask a full filesystem for blocks again.
    pub(crate) ask_filesystem: bool,

    /// The last durable checkpoint.
    pub(crate) checkpoint_number: u64,
    pub(crate) checkpoint_lsn: Lsn,
    pub(crate) checkpoint_in_flight: Option<InFlight>,
    pub(crate) redo_work: RedoWork,
    /// Whether files were created or removed since the last sync of the directory.
    pub(crate) names_changed: bool,

    /// E2: freed slots, which wait for a checkpoint past the record that freed them.
    pub(crate) freed: VecDeque<(Lsn, Slot)>,
    /// The same for chunks of the pool.
    pub(crate) freed_chunks: VecDeque<(Lsn, PoolChunk)>,
    /// E2: slots that only wait for earlier reads, each of which holds a clone of this `Arc` or of an earlier one.
    pub(crate) quarantine: VecDeque<(Arc<()>, Vec<Slot>)>,
    /// The `Arc` that new reads hold.
    pub(crate) read_epoch: Arc<()>,
    pub(crate) landing: Arc<Landing>,

    /// See [`Engine::limit_replicas`].
    pub(crate) replicas_max: usize,
    /// The first failure of a write or sync. Nothing is accepted after it.
    pub(crate) poisoned: Option<String>,
    pub(crate) statistics: Statistics,
}

/// A replica as its owner sees it, with all records appended so far.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaView<'a> {
    /// The opaque replication state.
    pub meta: &'a Bytes,
    /// The seq of the last write.
    pub position: Seq,
    /// The size of its segment.
    pub segment_bytes: u64,
    /// How many extents have a slot, including those kept by its snapshots. Extents that were zeroed as a whole count
    /// until that is applied.
    pub extents_allocated: u64,
}

/// How many slots get blocks together when one is needed at once.
const BACKED_INLINE: u64 = 64;

/// How a record changes the slots of its replica.
#[derive(Default)]
pub(crate) struct SlotEffects {
    pub(crate) taken: u64,
    pub(crate) freed: Vec<Slot>,
}

impl Engine {
    /// The disk's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The number of this start (rule C2).
    pub fn start_count(&self) -> u64 {
        self.starts.count
    }

    /// Everything up to here survives a crash of the process.
    pub fn accepted(&self) -> Lsn {
        self.accepted
    }

    /// The memory for large reads. Data to be written should arrive there, too, so that it need not be copied.
    pub fn landing(&self) -> &Arc<Landing> {
        &self.landing
    }

    /// Everything up to here survives loss of power.
    pub fn durable(&self) -> Lsn {
        self.durable
    }

    /// Everything up to here is applied, so the next checkpoint covers it.
    pub fn applied(&self) -> Lsn {
        self.applied
    }

    /// Whether records wait for [`Engine::submit`].
    pub fn has_uncommitted(&self) -> bool {
        !self.journal.is_batch_empty()
    }

    /// All replicas, in order of their ids.
    pub fn replicas(&self) -> impl Iterator<Item = (ReplicaId, ReplicaView<'_>)> {
        let mut ids: Vec<ReplicaId> = self.replicas.keys().copied().collect();
        ids.sort_unstable();
        ids.into_iter().filter_map(|id| Some((id, self.replica(id)?)))
    }

    /// Creating a replica fails with [`Error::NoSpace`] while there are so many. Dropped ones count until their maps are
    /// removed.
    pub fn limit_replicas(&mut self, replicas_max: usize) {
        self.replicas_max = replicas_max;
    }

    /// One replica.
    pub fn replica(&self, id: ReplicaId) -> Option<ReplicaView<'_>> {
        let replica = self.replica_ref(id).ok()?;
        Some(ReplicaView {
            meta: &replica.live.meta,
            position: replica.live.position,
            segment_bytes: replica.segment_bytes,
            extents_allocated: replica.extents_allocated,
        })
    }

    /// How the disk's space is used.
    pub fn space(&self) -> Space {
        let (count, free) = (self.slots.count(), self.slots.free());
        let quarantined: usize = self.quarantine.iter().map(|(_, slots)| slots.len()).sum();
        // Nobody knows yet how much the zeroing will free. One slot is enough to make callers that need space wait for
        // it.
        let zeroing = u64::from(self.zeroing > 0).min(count - self.slots.free());
        let freeing = ((self.freed.len() + quarantined) as u64).max(zeroing);
        // On a full filesystem, only slots with blocks are free. The reserve is then at most an eighth of them.
        let (free, reserve) = if self.filesystem_full {
            let ready = self.slots.ready();
            (ready, self.reserve_slots.min(ready / 8))
        } else {
            (free, self.reserve_slots)
        };
        Space {
            capacity_bytes: count * EXTENT_BYTES,
            used_bytes: (count - self.slots.free()) * EXTENT_BYTES,
            freeing_bytes: freeing * EXTENT_BYTES,
            free_bytes: free * EXTENT_BYTES,
            reserve_bytes: reserve * EXTENT_BYTES,
            filesystem_full: self.filesystem_full,
        }
    }

    /// Makes the next job ask a full filesystem for blocks again.
    pub fn ask_filesystem(&mut self) {
        self.ask_filesystem = true;
        self.measure_growth();
    }

    /// Bytes of block data that are in the journal, but not applied yet. They are also in memory.
    pub fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes
    }

    /// Counters since the start.
    pub fn statistics(&self) -> Statistics {
        self.statistics
    }

    pub(crate) fn replica_ref(&self, id: ReplicaId) -> Result<&Replica, Error> {
        self.replicas.get(&id).filter(|replica| replica.dropped.is_none()).ok_or(Error::UnknownReplica(id))
    }

    pub(crate) fn ensure_healthy(&self) -> Result<(), Error> {
        match &self.poisoned {
            None => Ok(()),
            Some(cause) => Err(Error::Poisoned { cause: cause.clone() }),
        }
    }

    /// Records the failure, after which nothing is accepted, and returns it.
    pub(crate) fn poison(&mut self, error: Error) -> Error {
        self.poisoned.get_or_insert_with(|| error.to_string());
        error
    }

    /// Refuses ranges that do not consist of whole blocks of the segment, or are too long.
    pub(crate) fn check_range(&self, id: ReplicaId, offset: u64, length: u64, max: u64) -> Result<(), Error> {
        let segment_bytes = self.replica_ref(id)?.segment_bytes;
        if !offset.is_multiple_of(BLOCK_BYTES) || !length.is_multiple_of(BLOCK_BYTES) {
            return Err(Error::Misaligned { what: "the range" });
        }
        let end = offset.checked_add(length);
        if length == 0 || length > max || end.is_none_or(|end| end > segment_bytes) {
            return Err(Error::OutOfRange { offset, length });
        }
        Ok(())
    }

    /// Refuses a record that is too large for the journal.
    pub(crate) fn check_record(&self, bytes: usize) -> Result<(), Error> {
        if bytes as u64 > self.journal.record_bytes_max() {
            return Err(Error::OutOfRange { offset: 0, length: bytes as u64 });
        }
        Ok(())
    }

    /// Takes this many slots or none, and ensures that writing to them cannot fail for lack of space. May use the
    /// reserve.
    pub(crate) fn take_slots(&mut self, count: u64) -> Result<Vec<Slot>, Error> {
        let mut taken = Vec::new();
        if count == 0 {
            return Ok(taken);
        }
        if self.slots.free() < count {
            self.reap();
        }
        if self.slots.free() < count {
            return Err(Error::NoSpace);
        }
        while (taken.len() as u64) < count {
            let Some(slot) = self.slots.take() else { break };
            taken.push(slot);
            if let Err(error) = self.back_slot(slot) {
                for slot in taken {
                    self.slots.release(slot);
                }
                return Err(error);
            }
        }
        Ok(taken)
    }

    /// Allocates blocks for the slot, and for free neighbours at the same time, unless an [`crate::ApplyJob`] already
    /// did.
    fn back_slot(&mut self, slot: Slot) -> Result<(), Error> {
        if self.slots.is_backed(slot) {
            return Ok(());
        }
        let mut run = self.slots.unbacked_run_at(slot, BACKED_INLINE);
        let mut result = self.data.allocate(run.byte_offset(), run.bytes());
        if result.is_err() {
            run = SlotRun { first: slot, count: 1 };
            result = self.data.allocate(run.byte_offset(), run.bytes());
        }
        let result = result.map_err(|error| no_space_or(error, "allocating data slots"));
        self.filesystem_full |= matches!(result, Err(Error::NoSpace));
        result?;
        self.slots.set_backed(run, true);
        self.statistics.slots_allocated_late += run.count;
        Ok(())
    }

    /// The change of a map entry, with its encoded form.
    pub(crate) fn change(&self, map: MapId, extent: ExtentIndex, cell: Cell) -> ExtentChange {
        ExtentChange {
            extent,
            layer: map.layer,
            copy_from: None,
            data_mask: 0,
            placed_mask: 0,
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

    /// Writes the current batch if records of this size should not join it.
    fn begin_change(&mut self, bytes: usize) -> Result<(), Error> {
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
        goes_on: bool,
        body: Body,
        effects: SlotEffects,
    ) -> Lsn {
        let chunks = match (self.replicas.get(&id), &body) {
            (Some(replica), Body::Zero { first, count, .. }) => {
                replica.chunks_to_zero(&(first.0..first.0 + count))
            }
            _ => Vec::new(),
        };
        self.zeroing += usize::from(!chunks.is_empty());
        let record = self.journal.push(id, position, goes_on, body, chunks);
        let lsn = record.lsn;
        self.statistics.records += 1;
        self.statistics.payload_bytes += record.body.data_bytes() as u64;
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.extents_allocated += effects.taken;
            replica.extents_allocated -= effects.freed.len() as u64;
            replica.enter(&record);
        }
        for copy in record.body.changes().iter().filter_map(ExtentChange::copy) {
            self.slot_data.put_copy(lsn, copy.to, copy.from);
        }
        for run in record.body.runs() {
            self.slot_data.put_run(lsn, run.slot, run.first_block, run.data.clone());
        }
        self.freed.extend(effects.freed.into_iter().map(|slot| (lsn, slot)));
        self.unapplied_bytes += record.body.data_bytes() as u64;
        self.redo_work.appended += Cost::of(&record);
        self.pending.push_back(record);
        lsn
    }
}
