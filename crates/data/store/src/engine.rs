//! The engine's parts, and the checks that all operations share.
//!
//! The order of calls: [`crate::PlaceJob`]s write the data of whole extents. Changes gather in a batch, which
//! [`Engine::submit`] writes; then they are *accepted*. A [`crate::SyncJob`] makes them *durable*. Then an
//! [`crate::ApplyJob`] brings them into the maps, and a [`crate::CheckpointJob`] writes their data and makes the
//! journal and freed slots usable again.

use crate::apply::queue::ApplyQueue;
use crate::checkpoint::replay_cost::ReplayCost;
use crate::checkpoint::state::Checkpoints;
use crate::device::Device;
use crate::format::entry::MapId;
use crate::format::{DiskFormat, Salt};
use crate::journal::durability::Durability;
use crate::journal::writer::Journal;
use crate::maps::layer::LayerMap;
use crate::maps::pool::Pool;
use crate::maps::replica::Replica;
use crate::maps::replicas::Replicas;
use crate::ops::placement::Placements;
use crate::space::allocator::Allocator;
use crate::speed::Speed;
use crate::startup::start_log::StartLog;
use crate::summary::files::SummaryFiles;
use crate::survey::Survey;
use crate::write_back::WriteBack;
use crate::{Error, Identity, Lsn, Statistics};
use bytes::Bytes;
use quoin_disk::{Dir, File, Lock};
use quoin_os::landing::Landing;
use quoin_types::{BLOCK_BYTES, ExtentIndex, ReplicaId, Seq};
use std::sync::Arc;

/// An open disk. The crate's documentation says what it does, and `engine.rs` in which order to call it.
///
/// Invariants: a record is appended, written, accepted, durable, applied (E1) and covered by a checkpoint (E3), in this
/// order. Each part states its own invariants, and [`Engine::check_invariants`] checks them all.
pub struct Engine {
    pub(crate) dir: Arc<dyn Dir>,
    pub(crate) identity: Identity,
    /// E8: the format that the superblock durably names. It is never below [`DiskFormat::BASE`].
    pub(crate) format: DiskFormat,
    pub(crate) salt: Salt,
    /// The data file. It lacks the blocks that `write_back` still holds, so reads go through that.
    pub(crate) data: Arc<dyn File>,
    pub(crate) landing: Arc<Landing>,
    pub(crate) starts: StartLog,

    // The stages of a change, in order.
    pub(crate) placements: Placements,
    pub(crate) journal: Journal,
    pub(crate) durability: Durability,
    pub(crate) unapplied: ApplyQueue,
    pub(crate) write_back: Arc<WriteBack>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) replay_cost: ReplayCost,

    pub(crate) replicas: Replicas,
    /// The maps of all layers.
    pub(crate) pool: Pool,
    pub(crate) space: Allocator,

    pub(crate) summaries: SummaryFiles,
    /// `None` once every used slot has a known owner.
    pub(crate) survey: Option<Survey>,

    /// See [`Engine::take_losses`].
    pub(crate) losses: Vec<(MapId, ExtentIndex)>,

    pub(crate) device: Arc<Device>,
    pub(crate) statistics: Statistics,
    /// It is dropped last: after a failed checkpoint, dropping `write_back` waits for direct writes.
    pub(crate) _lock: Lock,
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
    /// until that is applied. During the [survey](Engine::survey), this is an estimate.
    pub extents_allocated: u64,
}

impl Engine {
    /// The disk's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The number of this start (rule C2).
    pub fn start_count(&self) -> u64 {
        self.starts.count()
    }

    /// Everything up to here survives a crash of the process.
    pub fn accepted(&self) -> Lsn {
        self.durability.accepted(self.journal.written())
    }

    /// How fast the device has been.
    pub fn speed(&self) -> Speed {
        self.write_back.speed()
    }

    /// Notes how long the device has taken for a job. Checkpoints do that by themselves.
    pub fn measure(&self, note: impl FnOnce(&mut Speed)) {
        self.write_back.measure(note);
    }

    /// The memory for large reads. Data to be written should arrive there, too, so that it need not be copied.
    pub fn landing(&self) -> &Arc<Landing> {
        &self.landing
    }

    /// Everything up to here survives loss of power.
    pub fn durable(&self) -> Lsn {
        self.durability.durable()
    }

    /// Everything up to here is applied, so the next checkpoint covers it.
    pub fn applied(&self) -> Lsn {
        self.unapplied.applied().lsn
    }

    /// Whether records wait for [`Engine::submit`].
    pub fn has_uncommitted(&self) -> bool {
        !self.journal.is_batch_empty()
    }

    /// All replicas, in order of their ids.
    pub fn replicas(&self) -> impl Iterator<Item = (ReplicaId, ReplicaView<'_>)> {
        self.replicas.sorted_ids().into_iter().filter_map(|id| Some((id, self.replica(id)?)))
    }

    /// Creating a replica fails with [`Error::NoSpace`] while there are so many. Dropped ones count until their maps
    /// are removed.
    pub fn limit_replicas(&mut self, replicas_max: usize) {
        self.replicas.limit(replicas_max);
    }

    /// One replica.
    pub fn replica(&self, id: ReplicaId) -> Option<ReplicaView<'_>> {
        let replica = self.replica_ref(id).ok()?;
        Some(ReplicaView {
            meta: &replica.live.meta,
            position: replica.live.position,
            segment_bytes: replica.segment_bytes,
            extents_allocated: replica.slot_count(),
        })
    }

    /// Bytes of block data that are in the journal, but not applied yet. They are also in memory.
    pub fn unapplied_bytes(&self) -> u64 {
        self.unapplied.bytes()
    }

    /// About how much work all records since the start have caused for write-back, in *places*: one for each slot that was
    /// not just written to anyway, and one for every 64 KiB that are written or copied.
    pub fn work_caused(&self) -> f64 {
        self.unapplied.work_caused()
    }

    /// Counters since the start.
    pub fn statistics(&self) -> Statistics {
        self.statistics
    }

    pub(crate) fn replica_ref(&self, id: ReplicaId) -> Result<&Replica, Error> {
        self.replicas.get(&id).filter(|replica| replica.dropped.is_none()).ok_or(Error::UnknownReplica(id))
    }

    pub(crate) fn is_poisoned(&self) -> bool {
        self.device.failure().is_some()
    }

    /// Fails if the disk has. A mere read may find that out, so the owner should ask now and then.
    pub fn ensure_healthy(&self) -> Result<(), Error> {
        match self.device.failure() {
            None => Ok(()),
            Some(cause) => Err(Error::Poisoned { cause: cause.to_owned() }),
        }
    }

    /// Records the failure, after which nothing is accepted, and returns it.
    pub(crate) fn poison(&mut self, error: Error) -> Error {
        self.device.fail(error.to_string());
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

    /// Panics if the engine's state breaks an invariant. For tests and the simulator, which call it between any two
    /// other calls. It reads nothing from the disk.
    pub fn check_invariants(&self) {
        // A failure may have interrupted a change, but then nothing builds on it (E4).
        if self.is_poisoned() {
            return;
        }
        let (applied, checkpoint) = (self.unapplied.applied(), self.checkpoints.lsn());
        self.journal.check_invariants(applied.position);
        self.durability.check_invariants(self.journal.written());
        self.unapplied.check_invariants(self.durable(), self.journal_end(), self.journal.appended());
        self.checkpoints.check_invariants(applied);
        self.placements.check_invariants(self.space.slots());
        self.replicas.check_invariants(checkpoint, applied.lsn == self.journal.appended());
        let in_maps: u64 = self.replicas.values().map(|replica| replica.extents_allocated).sum();
        let unowned = self.survey.as_ref().map_or(0, Survey::unowned);
        self.space.check_invariants(in_maps + unowned + self.placements.slots().count() as u64, checkpoint);
        let layers = self.replicas.values().flat_map(|replica| replica.layer_maps.values());
        self.pool.check_invariants(layers.map(LayerMap::chunk_count).sum(), checkpoint);
    }
}
