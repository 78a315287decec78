//! Applies durable records: a job stores their entries in the maps and hands their blocks to write-back. It also
//! allocates and frees space. It may run on any thread, so the engine's owner never waits for the filesystem.

pub(crate) mod slot_data;

use crate::checkpoint::replay_cost::Cost;
use crate::engine::Engine;
use crate::format::entry::{Cell, ENTRY_BYTES, EntryBytes, Layer, MapId};
use crate::format::record::{Body, Copy, ExtentChange, Record};
use crate::format::{BLOCK, Salt};
use crate::maps::layer::{LayerChunk, LayerMap};
use crate::maps::live_map::{self, MapFile};
use crate::maps::pool::{self, PoolChunk};
use crate::space::slots::{Slot, SlotRun};
use crate::space::{Allocated, allocate_some};
use crate::task::{Task, Work};
use crate::write_back::{Blocks, WriteBack};
use crate::{Error, Lsn};
use quoin_disk::{Dir, File, Map};
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The most block data that one job takes. This limits how long its overlay entries stay.
const APPLY_BYTES_MAX: u64 = 16 << 20;
/// For how many dropped replicas one job looks for the slots.
const RECLAIMED_AT_ONCE: usize = 16;
/// How many neighbouring slots get blocks in one job: 32 MiB.
const ALLOCATE_AHEAD: u64 = 512;
/// The same on a filesystem that was full: 4 MiB.
const ALLOCATE_AGAIN: u64 = 64;

/// Work on data file and maps. Run it on any thread, then pass the result to [`Engine::finish_apply`].
pub struct ApplyJob {
    number: u64,
    task: Task<ApplyWork>,
}

/// An [`ApplyJob`] that was run.
pub struct ApplyDone {
    number: u64,
}

impl ApplyJob {
    /// Does the work; may wait for the device.
    pub fn run(self) -> ApplyDone {
        self.task.run();
        ApplyDone { number: self.number }
    }
}

/// A job that is not finished. The engine keeps it, too, because a full journal cannot wait until somebody runs it.
pub(crate) struct Applying {
    number: u64,
    /// The end of the last batch among the records.
    through: (Lsn, u64),
    records: Arc<Vec<Record>>,
    task: Task<ApplyWork>,
}

pub(crate) struct ApplyWork {
    dir: Arc<dyn Dir>,
    data: Arc<dyn File>,
    write_back: Arc<WriteBack>,
    maps: HashMap<ReplicaId, Live>,
    pool: Arc<dyn Map>,
    salt: Salt,
    /// E1: all of them are durable.
    records: Arc<Vec<Record>>,
    /// Entries of these records that go to layers, in order, with their places.
    kept: Vec<(PoolChunk, ExtentIndex, EntryBytes)>,
    allocate: Option<SlotRun>,
    /// E2: free slots, which give their blocks back. No checkpoint and no read needs their content.
    punch: Vec<SlotRun>,
    /// Dropped replicas that no checkpoint needs. Their slots are freed, then their files removed.
    reclaim: Vec<Reclaim>,
}

/// The live map of a replica.
struct Live {
    map: MapFile,
    /// Whether the replica is a clone.
    hides_base: bool,
}

/// The result of a job.
#[derive(Default)]
pub(crate) struct Applied {
    data_bytes: u64,
    entries: u64,
    allocated: Option<Allocated>,
    /// Slots of extents that were zeroed as a whole.
    zeroed: Vec<(ReplicaId, Vec<Slot>)>,
    punched: Vec<(SlotRun, bool)>,
    reclaimed: Vec<(ReplicaId, Vec<Slot>)>,
}

/// A dropped replica, and the maps that name its slots.
struct Reclaim {
    id: ReplicaId,
    map: MapFile,
    chunks: Vec<u32>,
    /// The chunks of its layers. All their entries are in the pool.
    layers: Vec<LayerChunk>,
}

impl Work for ApplyWork {
    type Outcome = Result<Applied, Error>;

    fn run(self) -> Self::Outcome {
        // A failure does not matter: a write that needs a slot tries again, and reports a lack of space.
        let allocated = self.allocate.map(|run| allocate_some(&*self.data, run));
        let mut applied = Applied { allocated, ..Applied::default() };
        let blocks = &self.write_back.blocks;
        for run in self.records.iter().flat_map(|record| record.body.runs()) {
            blocks.put(run.byte_offset(), &run.data);
            applied.data_bytes += run.data.len() as u64;
        }
        applied.data_bytes += copy_blocks(blocks, &self.records);
        for record in self.records.iter() {
            if let Some(Live { map, hides_base }) = self.maps.get(&record.replica) {
                let mut slots = Vec::new();
                applied.entries += store_entries(map, *hides_base, record, &mut slots);
                applied.zeroed.extend((!slots.is_empty()).then_some((record.replica, slots)));
                changed_extents(record).for_each(|extents| map.changed(extents, &self.write_back));
            }
        }
        for (chunk, extent, entry) in &self.kept {
            pool::store(&*self.pool, *chunk, *extent, entry);
            let offset = chunk.entry_offset(*extent);
            self.write_back.map_changed(None, &self.pool, offset..offset + ENTRY_BYTES as u64);
        }
        applied.entries += self.kept.len() as u64;
        for run in &self.punch {
            let punched = self.data.punch(run.byte_offset(), run.bytes());
            if let Err(error) = &punched {
                tracing::warn!(%error, "cannot give the space of free slots back to the filesystem");
            }
            applied.punched.push((*run, punched.is_ok()));
        }
        for Reclaim { id, map, chunks, layers } in self.reclaim {
            let kept = layers.iter().flat_map(|chunk| chunk.cells(&*self.pool, self.salt));
            let mut slots: Vec<Slot> = kept.filter_map(|(_, cell)| cell?.slot()).collect();
            map.scan(chunks, ExtentIndex(0), |_, entry| {
                slots.extend(entry.and_then(|entry| entry.slot));
                true
            });
            let name = live_map::file_name(id);
            self.dir.remove(&name).map_err(Error::io(format!("removing {name}")))?;
            applied.reclaimed.push((id, slots));
        }
        Ok(applied)
    }
}

/// Stores the record's entries of the live map, and returns their number. E3: during recovery, some may already be
/// there. Adds the slots of extents that were zeroed as a whole.
fn store_entries(map: &MapFile, hides_base: bool, record: &Record, slots: &mut Vec<Slot>) -> u64 {
    match &record.body {
        Body::Extents { changes, .. } => {
            let live = || changes.iter().filter(|change| change.layer == Layer::LIVE);
            live().for_each(|change| map.store(change.extent, &change.encoded));
            live().count() as u64
        }
        Body::Zero { first, count, version, .. } => {
            map.zero(&record.chunks, &(first.0..first.0 + count), *version, hides_base, slots)
        }
        _ => 0,
    }
}

/// The extents whose entries in the live map the record may change.
fn changed_extents(record: &Record) -> impl Iterator<Item = Range<u32>> {
    let live = record.body.changes().iter().filter(|change| change.layer == Layer::LIVE);
    let zeroed = record
        .chunks
        .iter()
        .map(|chunk| chunk * live_map::CHUNK_ENTRIES..(chunk + 1) * live_map::CHUNK_ENTRIES);
    live.map(|change| change.extent.0..change.extent.0 + 1).chain(zeroed)
}

/// Copies blocks that extents share with snapshots, except those that these records bring. An unreadable block becomes
/// zeros, which do not match its checksum. So it is as damaged as before. Returns the number of bytes.
fn copy_blocks(data: &Blocks, records: &[Record]) -> u64 {
    let copies: Vec<Copy> =
        records.iter().flat_map(|record| record.body.changes()).filter_map(ExtentChange::copy).collect();
    if copies.is_empty() {
        return 0;
    }
    let mut brought: HashMap<Slot, u16> = copies.iter().map(|copy| (copy.to, 0)).collect();
    for run in records.iter().flat_map(|record| record.body.runs()) {
        if let Some(mask) = brought.get_mut(&run.slot) {
            let blocks = run.first_block..run.first_block + (run.data.len() / BLOCK) as u32;
            *mask |= blocks.fold(0, |mask, block| mask | 1 << block);
        }
    }
    let (mut buffer, mut copied) = (vec![0; EXTENT_BYTES as usize], 0);
    for Copy { from, to, mask } in copies {
        let wanted = mask & !brought.get(&to).copied().unwrap_or(0);
        for blocks in runs_of(wanted) {
            let (start, length) = (u64::from(blocks.start) * BLOCK_BYTES, blocks.len() * BLOCK);
            let buffer = &mut buffer[..length];
            if data.read_at(buffer, from.byte_offset() + start).is_err() {
                read_one_by_one(data, from.byte_offset() + start, buffer);
            }
            data.put(to.byte_offset() + start, buffer);
            copied += length as u64;
        }
    }
    copied
}

/// Reads the blocks one by one, so that a bad sector affects only its own block.
fn read_one_by_one(data: &Blocks, start: u64, buffer: &mut [u8]) {
    for (offset, block) in (start..).step_by(BLOCK).zip(buffer.chunks_mut(BLOCK)) {
        if let Err(error) = data.read_at(block, offset) {
            tracing::error!(%error, offset, "cannot read a block that is shared with a snapshot");
            block.fill(0);
        }
    }
}

/// The runs of bits that are set.
pub(crate) fn runs_of(mask: u16) -> impl Iterator<Item = Range<u32>> {
    let is_set = move |block: u32| block < 16 && mask >> block & 1 == 1;
    (0..16).filter(move |block| is_set(*block) && (*block == 0 || !is_set(block - 1))).map(move |first| {
        let end = (first..16).find(|block| !is_set(*block)).unwrap_or(16);
        first..end
    })
}

impl Engine {
    /// Returns work on data file and maps, if there is any: durable records to apply, slots that will need blocks,
    /// space to give back. `None` while a job is under way. Until it is finished, reads find its records in the
    /// overlay. If nobody runs it, a commit does the work when the journal or the overlay is full.
    pub fn start_apply(&mut self) -> Option<ApplyJob> {
        if self.applying.is_some() || self.poisoned.is_some() {
            return None;
        }
        self.reap();
        let (through, mut work) = self.take_durable(self.write_back.room(), self.apply_limit());
        self.add_space_work(&mut work);
        self.begin_apply(through, work)
    }

    /// Ends a job: removes its overlay entries, and makes its slots available.
    #[expect(clippy::needless_pass_by_value, reason = "a job is finished once")]
    pub fn finish_apply(&mut self, done: ApplyDone) -> Result<(), Error> {
        self.ensure_healthy()?;
        match &self.applying {
            Some(applying) if applying.number == done.number => self.harvest_apply(),
            // The engine could not wait for this job, and has already finished it.
            _ => Ok(()),
        }
    }

    fn begin_apply(&mut self, through: (Lsn, u64), work: ApplyWork) -> Option<ApplyJob> {
        let is_idle = work.records.is_empty() && work.allocate.is_none() && work.punch.is_empty();
        if is_idle && work.reclaim.is_empty() {
            return None;
        }
        self.apply_number += 1;
        let number = self.apply_number;
        let records = work.records.clone();
        let task = Task::new(work);
        self.applying = Some(Applying { number, through, records, task: task.clone() });
        Some(ApplyJob { number, task })
    }

    fn add_space_work(&mut self, work: &mut ApplyWork) {
        let asks = std::mem::take(&mut self.ask_filesystem);
        if self.filesystem_full && asks {
            work.allocate = self.slots.unbacked_run(ALLOCATE_AGAIN);
            // All free slots may have their blocks by now.
            self.filesystem_full = work.allocate.is_some();
        } else if self.slots.ready() < self.ready_low() && !self.filesystem_full {
            work.allocate = self.slots.unbacked_run(ALLOCATE_AHEAD);
        }
        self.has_punched = false;
        if self.slots.ready() > self.ready_high() {
            work.punch = self.slots.take_surplus(self.slots.ready() - self.ready_high());
        }
        for (id, replica) in &mut self.replicas {
            if work.reclaim.len() == RECLAIMED_AT_ONCE {
                break;
            }
            let is_gone = replica.dropped.is_some_and(|by| by <= self.checkpoint_lsn);
            if is_gone && !replica.listed && !replica.reclaiming && !replica.is_base() {
                replica.reclaiming = true;
                let all = 0..replica.map.extents();
                let (map, chunks) = (replica.map.file().clone(), replica.map.chunks_in_use(&all));
                let layers = replica.layer_maps.values().flat_map(LayerMap::chunks).collect();
                work.reclaim.push(Reclaim { id: *id, map, chunks, layers });
            }
        }
    }

    /// E1: takes only durable records, in order and in whole batches, up to a limit.
    fn take_durable(&mut self, places_max: usize, position_max: u64) -> ((Lsn, u64), ApplyWork) {
        let (mut through, mut records, mut bytes) = ((self.applied, self.applied_position), Vec::new(), 0);
        let mut places = 0;
        while bytes < APPLY_BYTES_MAX
            && places < places_max
            && through.1 < position_max
            && let Some(end) = self.batch_ends.pop_front_if(|(lsn, _)| *lsn <= self.durable)
        {
            let count = self.pending.partition_point(|record| record.lsn <= end.0);
            records.extend(self.pending.drain(..count).inspect(|record| {
                bytes += Cost::of(record).bytes;
                places += record.body.runs().len();
            }));
            through = end;
        }
        (through, self.work_on(Arc::new(records)))
    }

    fn work_on(&self, records: Arc<Vec<Record>>) -> ApplyWork {
        let mut maps: HashMap<ReplicaId, Live> = HashMap::default();
        let mut kept = Vec::new();
        for record in records.iter() {
            if let Some(replica) = self.replicas.get(&record.replica) {
                let live = || Live { map: replica.map.file().clone(), hides_base: replica.base.is_some() };
                maps.entry(record.replica).or_insert_with(live);
                self.add_kept(record, &replica.layer_maps, &mut kept);
            }
        }
        ApplyWork {
            dir: self.dir.clone(),
            data: self.data.clone(),
            write_back: self.write_back.clone(),
            maps,
            pool: self.pool.file().clone(),
            salt: self.salt,
            records,
            kept,
            allocate: None,
            punch: Vec::new(),
            reclaim: Vec::new(),
        }
    }

    /// Adds the record's entries that go to layers. A layer that a later record has removed needs none.
    fn add_kept(
        &self,
        record: &Record,
        layers: &BTreeMap<Layer, LayerMap>,
        kept: &mut Vec<(PoolChunk, ExtentIndex, EntryBytes)>,
    ) {
        let mut add = |layer: Layer, extent, entry: EntryBytes| {
            let place = layers.get(&layer).and_then(|map| map.place_of(extent));
            kept.extend(place.map(|place| (place, extent, entry)));
        };
        for change in record.body.changes() {
            add(change.layer, change.extent, change.encoded);
        }
        if let Body::Zero { first, count, keep_in: Some(layer), .. } = record.body {
            for extent in (first.0..first.0 + count).map(ExtentIndex) {
                let map = MapId { replica: record.replica, layer };
                add(layer, extent, Cell::AsBase.encode(self.salt, map, extent));
            }
        }
    }

    /// Called when a full filesystem has given some blocks. It counts as full until it has given all that are allocated
    /// in advance, because others may have left it only a little.
    fn recheck_filesystem(&mut self) {
        let has_enough = self.slots.ready() >= self.ready_low() || self.slots.ready() == self.slots.free();
        self.filesystem_full &= !has_enough;
        self.ask_filesystem = self.filesystem_full;
    }

    /// Finishes the job under way, after running it here if nobody has.
    fn harvest_apply(&mut self) -> Result<(), Error> {
        let Some(applying) = self.applying.take() else { return Ok(()) };
        if let Some(outcome) = applying.task.harvest() {
            let mut applied = outcome.map_err(|error| self.poison(error))?;
            self.note_applied(&applying.records, &applied);
            self.free_zeroed(applying.through.0, std::mem::take(&mut applied.zeroed));
            self.note_space(applied);
        }
        (self.applied, self.applied_position) = applying.through;
        Ok(())
    }

    fn note_applied(&mut self, records: &[Record], applied: &Applied) {
        self.statistics.data_bytes += applied.data_bytes;
        self.statistics.entries_stored += applied.entries;
        let Some(through) = records.last().map(|record| record.lsn) else { return };
        for record in records {
            self.unapplied_bytes = self.unapplied_bytes.saturating_sub(record.body.data_bytes() as u64);
            self.redo_work.applied += Cost::of(record);
            // Replayed records were never counted.
            self.zeroing = self.zeroing.saturating_sub(usize::from(!record.chunks.is_empty()));
            let copies = record.body.changes().iter().filter_map(ExtentChange::copy).map(|copy| copy.to);
            for slot in record.body.runs().iter().map(|run| run.slot).chain(copies) {
                self.slot_data.applied(through, slot);
            }
            if let Some(replica) = self.replicas.get_mut(&record.replica) {
                let chunks = replica.applied(record, through);
                self.freed_chunks.extend(chunks.into_iter().map(|chunk| (record.lsn, chunk)));
            }
        }
        self.pool.set_dirty();
    }

    /// E2: the slots of extents that records up to here have zeroed as a whole wait for a checkpoint, like replaced
    /// ones.
    fn free_zeroed(&mut self, through: Lsn, zeroed: Vec<(ReplicaId, Vec<Slot>)>) {
        if zeroed.is_empty() {
            return;
        }
        let later = self.freed.split_off(self.freed.partition_point(|(lsn, _)| *lsn <= through));
        for (id, slots) in zeroed {
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.extents_allocated -= slots.len() as u64;
            }
            self.freed.extend(slots.into_iter().map(|slot| (through, slot)));
        }
        self.freed.extend(later);
    }

    fn note_space(&mut self, applied: Applied) {
        if let Some(allocated) = applied.allocated {
            // Some of these slots may have given up their blocks meanwhile.
            if !self.has_punched {
                self.slots.set_backed(allocated.run, true);
            }
            if allocated.lacks_space {
                self.filesystem_full = true;
            } else {
                self.recheck_filesystem();
            }
        }
        for (run, done) in applied.punched {
            if done {
                self.slots.set_backed(run, false);
                self.statistics.slots_punched += run.count;
            }
            run.slots().for_each(|slot| self.slots.release(slot));
        }
        for (id, slots) in applied.reclaimed {
            if let Some(replica) = self.replicas.remove(&id) {
                self.count_clone(replica.base, -1);
                let chunks = replica.layer_maps.into_values().flat_map(LayerMap::into_chunks);
                chunks.for_each(|chunk| self.pool.release(chunk));
            }
            self.with_deleted.remove(&id);
            self.names_changed = true;
            self.quarantine_slots(slots);
        }
    }

    /// Applies all durable records immediately, even if a job is under way.
    pub(crate) fn apply_now(&mut self) -> Result<(), Error> {
        self.harvest_apply()?;
        // Whoever needs room in the journal now cannot wait for write-back, so its limits do not apply.
        while let (through, work) = self.take_durable(usize::MAX, u64::MAX)
            && self.begin_apply(through, work).is_some()
        {
            self.harvest_apply()?;
            // Copies can be far larger than their records, so they must not all wait in memory.
            if self.checkpoint_in_flight.is_none() {
                self.write_back.write_all().map_err(|error| self.poison(Error::io("writing data")(error)))?;
            }
        }
        Ok(())
    }

    /// Recovery: applies these records again.
    pub(crate) fn redo(&mut self, records: Vec<Record>) -> Result<(), Error> {
        let records = Arc::new(records);
        let applied = self.work_on(records.clone()).run()?;
        self.note_applied(&records, &applied);
        self.write_back.write_all().map_err(Error::io("writing data"))
    }
}
