//! The summary: what the engine keeps in memory about the maps, saved with each checkpoint so that a start need not read
//! them (E10), and still notices outdated entries (E11).
//!
//! Without one that belongs to its checkpoint, a start reads all maps and trusts them. So it needs no new disk format,
//! and older versions simply ignore it.
//!
//! It is taken from the state after the last appended record, although the checkpoint covers fewer. So it may name more
//! slots and higher versions than the maps have, which the [survey](crate::survey) corrects.

pub(crate) mod files;

use crate::Engine;
use crate::format::checkpoint::Checkpoint;
use crate::format::summary::{KeptEntries, SlotCount, SlotGroup, Summary, VersionBound};
use crate::maps::digests::SavedDigests;
use crate::maps::layer::Chunk;
use crate::maps::map_file::bytes_of;
use crate::maps::pool::PoolChunk;
use crate::maps::replica::Replica;
use files::SummaryWrite;
use quoin_types::{ReplicaId, Seq};

/// So many slots that have become free are worth a checkpoint of their own: 1 GiB, and a 64th of the disk.
const FREED_SLOTS_MIN: u64 = 16 << 10;
const FREED_PARTS: u64 = 64;

impl Engine {
    /// Whether a start would now take far too many slots for used. They become free only after their checkpoint, and an
    /// idle disk makes no further one.
    pub(crate) fn summary_lacks_free_slots(&self) -> bool {
        let slots = self.space.slots();
        slots.free().saturating_sub(self.summaries.free_slots)
            >= FREED_SLOTS_MIN.max(slots.count() / FREED_PARTS)
    }

    /// The frame for a checkpoint that begins now.
    pub(crate) fn begin_summary(&mut self, checkpoint: &Checkpoint) -> Option<SummaryWrite> {
        self.summaries.free_slots = self.space.slots().free();
        let mut frame = self.summaries.next_frame(checkpoint)?;
        let all = frame.is_first();
        let groups = self.space.slots_mut().take_changed(all).into_iter();
        frame.items.slots = groups
            .map(|(group, words)| SlotGroup { group: group.into(), words: words.map(Into::into) })
            .collect();
        self.replicas.values_mut().for_each(|replica| add_replica(replica, all, &mut frame.items));
        self.pool.file().digests().take_changed(None, all, &mut frame.items.digests);
        Some(frame)
    }

    /// Takes over what a summary says about slots and live maps, before the journal is replayed. Returns the rest.
    pub(crate) fn restore_summary(&mut self, summary: Summary) -> (KeptByPlace, SavedDigests) {
        for SlotGroup { group, words } in summary.slots {
            self.space.slots_mut().restore(group.get(), words.map(Into::into));
        }
        for SlotCount { replica, slots } in summary.counts {
            if let Some(replica) = self.replicas.get_mut(&ReplicaId(replica.get())) {
                replica.extents_expected = slots.get().min(self.space.slots().count());
                replica.extents_summarized = Some(slots.get());
            }
        }
        for VersionBound { replica, chunk, version } in summary.bounds {
            if let Some(replica) = self.replicas.get_mut(&ReplicaId(replica.get())) {
                replica.map.restore_bound(chunk.get(), Seq(version.get()));
            }
        }
        self.replicas.values_mut().for_each(|replica| replica.map.assume_data());
        (KeptByPlace::new(summary.kept, self.pool.chunk_count()), SavedDigests::new(summary.digests))
    }

    /// E11: takes over the digests, after the replay. Apart from damaged blocks, the files can only have changed since the
    /// checkpoint if records follow it, and only where replay has stored or deferred an entry.
    pub(crate) fn restore_digests(&self, mut saved: SavedDigests, has_replayed: bool) {
        self.pool.file().digests().restore(saved.pool);
        for replica in self.replicas.values() {
            let mut digests = saved.live.remove(&replica.id).unwrap_or_default();
            if has_replayed {
                let (_, deferred) = replica.map.state();
                for (extent, _) in deferred.iter().flat_map(|entries| entries.iter()) {
                    digests.forget(bytes_of(extent.0..extent.0 + 1));
                }
            }
            replica.map.digests().restore(digests);
        }
    }
}

fn add_replica(replica: &mut Replica, all: bool, items: &mut Summary) {
    let id = replica.id.0.into();
    let slots = replica.slot_count();
    if replica.extents_summarized.replace(slots) != Some(slots) || all {
        items.counts.push(SlotCount { replica: id, slots: slots.into() });
    }
    for (chunk, version) in replica.map.take_bounds(all) {
        items.bounds.push(VersionBound { replica: id, chunk: chunk.into(), version: version.0.into() });
    }
    replica.map.digests().take_changed(Some(replica.id), all, &mut items.digests);
    for map in replica.layer_maps.values_mut() {
        map.take_changed(all, |Chunk { place, present, slots, borrowing }| {
            let [present, slots, borrowing] = [present, slots, borrowing].map(Into::into);
            items.kept.push(KeptEntries { place: place.0.into(), present, slots, borrowing });
        });
    }
}

/// What a summary says about the chunks of layers.
#[derive(Default)]
pub(crate) struct KeptByPlace {
    items: Vec<KeptEntries>,
    /// For each place in the pool, the index of its last item.
    latest: Vec<Option<u32>>,
}

impl KeptByPlace {
    fn new(items: Vec<KeptEntries>, places: usize) -> Self {
        let mut latest = vec![None; places];
        for (index, item) in (0..).zip(&items) {
            if let Some(latest) = latest.get_mut(item.place.get() as usize) {
                *latest = Some(index);
            }
        }
        Self { items, latest }
    }

    pub(crate) fn get(&self, place: PoolChunk) -> Option<Chunk> {
        let item = &self.items[(*self.latest.get(place.0 as usize)?)? as usize];
        Some(Chunk {
            place,
            present: item.present.get(),
            slots: item.slots.get(),
            borrowing: item.borrowing.get(),
        })
    }
}
