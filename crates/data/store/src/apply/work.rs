//! The work of an [`crate::ApplyJob`]. It has no access to the engine, so any thread may do it.

use super::copies::put_blocks;
use crate::format::Salt;
use crate::format::entry::{Cell, EntryBytes, Layer, MapId};
use crate::format::record::{Body, Record};
use crate::maps::entry_file::EntryFile;
use crate::maps::layer::{LayerChunk, LayerMap};
use crate::maps::live_map;
use crate::maps::map_file::MapFile;
use crate::maps::pool::{self, PoolChunk};
use crate::maps::replica::Replica;
use crate::space::job::{SpaceDone, SpaceWork};
use crate::space::slots::Slot;
use crate::startup::open::remove_if_possible;
use crate::summary::files::AppliedMark;
use crate::task::Work;
use crate::write_back::WriteBack;
use crate::{Engine, Error};
use quoin_disk::{Dir, File};
use quoin_types::collections::HashMap;
use quoin_types::{ExtentIndex, ReplicaId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

const WRITING_A_MAP: &str = "writing a map";

pub(super) struct ApplyWork {
    dir: Arc<dyn Dir>,
    data: Arc<dyn File>,
    write_back: Arc<WriteBack>,
    maps: HashMap<ReplicaId, MapFile>,
    pool: Arc<EntryFile>,
    salt: Salt,
    /// E1: all of them are durable.
    pub(super) records: Arc<Vec<Record>>,
    /// Entries of these records that go to layers, in order, with their offsets in the pool.
    kept: Vec<(u64, EntryBytes)>,
    mark: Option<AppliedMark>,
    pub(super) space: SpaceWork,
    /// Free chunks of the pool, which give their blocks back.
    pub(super) free_chunks: Vec<PoolChunk>,
    /// Dropped replicas that no checkpoint needs. Their slots are freed, then their files removed.
    pub(super) reclaim: Vec<Reclaim>,
}

/// The result of a job.
pub(super) struct Applied {
    pub(super) data_bytes: u64,
    pub(super) entries: u64,
    pub(super) space: SpaceDone,
    pub(super) free_chunks: Vec<PoolChunk>,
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
        let space = self.space.run(&*self.data)?;
        pool::punch(&self.pool, &self.free_chunks);
        self.mark.iter().for_each(AppliedMark::write);
        let data_bytes = put_blocks(&*self.dir, &self.write_back.blocks, &self.records)
            .map_err(Error::io("reading data"))?;
        let mut applied = Applied {
            data_bytes,
            entries: 0,
            space,
            free_chunks: self.free_chunks,
            zeroed: Vec::new(),
            reclaimed: Vec::new(),
        };
        // Zeroing reads the map, so it must find the entries of the records before it, and no others.
        for records in self.records.split_inclusive(|record| matches!(record.body, Body::Zero { .. })) {
            applied.entries += put_entries(&self.maps, records).map_err(Error::io(WRITING_A_MAP))?;
            let last = &records[records.len() - 1];
            if let Some(map) = self.maps.get(&last.replica) {
                let mut slots = Vec::new();
                applied.entries += zero_entries(map, last, &mut slots).map_err(Error::io(WRITING_A_MAP))?;
                applied.zeroed.extend((!slots.is_empty()).then_some((last.replica, slots)));
            }
        }
        if !self.records.is_empty() {
            self.write_back.sweep_entries().map_err(Error::io(WRITING_A_MAP))?;
        }
        pool::store(&self.pool, &self.kept, &self.write_back).map_err(Error::io(WRITING_A_MAP))?;
        applied.entries += self.kept.len() as u64;
        for Reclaim { id, map, chunks, layers } in self.reclaim {
            let kept = layers.iter().flat_map(|chunk| chunk.cells(&self.pool, self.salt));
            let mut slots: Vec<Slot> = kept.filter_map(|(_, cell)| cell?.slot()).collect();
            map.scan(chunks, ExtentIndex(0), |_, entry| {
                slots.extend(entry.and_then(|entry| entry.slot));
                true
            });
            let name = live_map::file_name(id);
            remove_if_possible(&*self.dir, &name)?;
            applied.reclaimed.push((id, slots));
        }
        Ok(applied)
    }
}

/// Gives the live maps the entries that these records list, all of a chunk at once, and returns their number. E3: during
/// recovery, some may already be there.
fn put_entries(maps: &HashMap<ReplicaId, MapFile>, records: &[Record]) -> io::Result<u64> {
    let mut all: Vec<(ReplicaId, ExtentIndex, &EntryBytes)> = Vec::with_capacity(records.len());
    for record in records {
        let live = record.body.changes().iter().filter(|change| change.layer == Layer::LIVE);
        all.extend(live.map(|change| (record.replica, change.extent, &change.encoded)));
    }
    // The sort is stable, so an extent's last entry still wins.
    all.sort_by_key(|(id, extent, _)| (*id, *extent));
    let mut count = 0;
    for of_replica in all.chunk_by(|a, b| a.0 == b.0) {
        let Some(map) = maps.get(&of_replica[0].0) else { continue };
        let entries: Vec<_> = of_replica.iter().map(|(_, extent, entry)| (*extent, **entry)).collect();
        map.put(&entries)?;
        count += entries.len() as u64;
    }
    Ok(count)
}

/// Changes the entries of the extents that the record zeroes as a whole, and returns their number. Adds their slots.
fn zero_entries(map: &MapFile, record: &Record, slots: &mut Vec<Slot>) -> io::Result<u64> {
    match &record.body {
        Body::Zero { first, count, version, .. } => {
            map.zero(&record.chunks, &(first.0..first.0 + count), *version, slots)
        }
        _ => Ok(0),
    }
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
            mark: records.last().and_then(|last| self.summaries.mark(last.lsn)),
            records,
            kept,
            free_chunks: Vec::new(),
            space: SpaceWork::default(),
            reclaim: Vec::new(),
        }
    }

    /// Adds the record's entries that go to layers. A layer that a later record has removed needs none.
    fn add_kept(
        &self,
        record: &Record,
        layers: &BTreeMap<Layer, LayerMap>,
        kept: &mut Vec<(u64, EntryBytes)>,
    ) {
        let mut add = |layer: Layer, extent, entry: EntryBytes| {
            let place = layers.get(&layer).and_then(|map| map.place_of(extent));
            kept.extend(place.map(|place| (place.entry_offset(extent), entry)));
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
