//! The work of an [`crate::ApplyJob`]. It has no access to the engine, so any thread may do it.

use crate::format::entry::{Cell, ENTRY_BYTES, EntryBytes, Layer, MapId};
use crate::format::record::{Body, Copy, ExtentChange, Record};
use crate::format::{BLOCK, Salt};
use crate::maps::layer::{LayerChunk, LayerMap};
use crate::maps::live_map::{self, MapFile};
use crate::maps::pool::{self, PoolChunk};
use crate::maps::replica::Replica;
use crate::space::job::{SpaceDone, SpaceWork};
use crate::space::slots::Slot;
use crate::task::Work;
use crate::write_back::{Blocks, WriteBack};
use crate::{Engine, Error};
use quoin_disk::{Dir, File, Map};
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub(super) struct ApplyWork {
    dir: Arc<dyn Dir>,
    data: Arc<dyn File>,
    write_back: Arc<WriteBack>,
    maps: HashMap<ReplicaId, MapFile>,
    pool: Arc<dyn Map>,
    salt: Salt,
    /// E1: all of them are durable.
    pub(super) records: Arc<Vec<Record>>,
    /// Entries of these records that go to layers, in order, with their places.
    kept: Vec<(PoolChunk, ExtentIndex, EntryBytes)>,
    pub(super) space: SpaceWork,
    /// Dropped replicas that no checkpoint needs. Their slots are freed, then their files removed.
    pub(super) reclaim: Vec<Reclaim>,
}

/// The result of a job.
pub(super) struct Applied {
    pub(super) data_bytes: u64,
    pub(super) entries: u64,
    pub(super) space: SpaceDone,
    /// Slots of extents that were zeroed as a whole.
    pub(super) zeroed: Vec<(ReplicaId, Vec<Slot>)>,
    pub(super) reclaimed: Vec<(ReplicaId, Vec<Slot>)>,
}

/// A dropped replica, and the maps that name its slots.
pub(super) struct Reclaim {
    id: ReplicaId,
    map: MapFile,
    chunks: Vec<u32>,
    /// The chunks of its layers. All their entries are in the pool.
    layers: Vec<LayerChunk>,
}

impl Reclaim {
    pub(super) fn of(replica: &Replica) -> Self {
        Self {
            id: replica.id,
            map: replica.map.file().clone(),
            chunks: replica.map.chunks_in_use(&(0..replica.map.extents())),
            layers: replica.layer_maps.values().flat_map(LayerMap::chunks).collect(),
        }
    }
}

impl Work for ApplyWork {
    type Outcome = Result<Applied, Error>;

    fn run(self) -> Self::Outcome {
        let space = self.space.run(&*self.data);
        let mut applied =
            Applied { data_bytes: 0, entries: 0, space, zeroed: Vec::new(), reclaimed: Vec::new() };
        let blocks = &self.write_back.blocks;
        for run in self.records.iter().flat_map(|record| record.body.runs()) {
            blocks.put(run.byte_offset(), &run.data);
            applied.data_bytes += run.data.len() as u64;
        }
        applied.data_bytes += copy_blocks(blocks, &self.records);
        for record in self.records.iter() {
            if let Some(map) = self.maps.get(&record.replica) {
                let mut slots = Vec::new();
                applied.entries += store_entries(map, record, &mut slots);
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
fn store_entries(map: &MapFile, record: &Record, slots: &mut Vec<Slot>) -> u64 {
    match &record.body {
        Body::Extents { changes, .. } => {
            let live = || changes.iter().filter(|change| change.layer == Layer::LIVE);
            live().for_each(|change| map.store(change.extent, &change.encoded));
            live().count() as u64
        }
        Body::Zero { first, count, version, .. } => {
            map.zero(&record.chunks, &(first.0..first.0 + count), *version, slots)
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
    /// The work of applying these records.
    pub(super) fn work_on(&self, records: Arc<Vec<Record>>) -> ApplyWork {
        let mut maps: HashMap<ReplicaId, MapFile> = HashMap::default();
        let mut kept = Vec::new();
        for record in records.iter() {
            if let Some(replica) = self.replicas.get(&record.replica) {
                maps.entry(record.replica).or_insert_with(|| replica.map.file().clone());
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
            space: SpaceWork::default(),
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
                add(layer, extent, Cell::Unwritten.encode(self.salt, map, extent));
            }
        }
    }
}
