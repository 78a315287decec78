//! Scrub: checks every map entry and every block of all replicas, lap after lap, as fast as the caller asks for it.
//!
//! It only finds damage. [`Engine::put_extent`] and [`Engine::repair_snapshot`] repair it (rule R3).

use crate::Error;
use crate::engine::Engine;
use crate::format::BLOCK;
use crate::format::entry::{Cell, ENTRY_BYTES, Entry, Layer, MapId};
use crate::maps::pool::CHUNK_ENTRIES;
use crate::maps::uncached::MapRead;
use crate::maps::view::View;
use crate::ops::read::{ExtentOutcome, ExtentPlan};
use crate::space::retired::ReadGuard;
use crate::space::slots::Slot;
use crate::write_back::Blocks;
use quoin_types::block::runs_of;
use quoin_types::{BlockIndex, EXTENT_BYTES, ExtentIndex, ReplicaId, SnapshotId, Version};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// How many chunks of a layer are read into the page cache ahead of a step: 768 KiB.
const LAYER_CHUNKS_AHEAD: usize = 64;

/// The position of a scrub. It refers to nothing in the engine, so replicas may come and go.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Scrub {
    replica: ReplicaId,
    /// The map that it has reached. The live one comes first.
    layer: Layer,
    next: ExtentIndex,
    /// Whether the last step has read the entries from here on into the page cache.
    has_read_ahead: bool,
    laps: u64,
}

impl Scrub {
    /// A scrub that continues from an earlier [`Scrub::position`].
    pub fn at(replica: ReplicaId, layer: u32, next: ExtentIndex) -> Self {
        Self { replica, layer: Layer(layer), next, ..Self::default() }
    }

    /// The replica, the number of its map, and the extent that come next. They keep their meaning after a restart.
    pub fn position(&self) -> (ReplicaId, u32, ExtentIndex) {
        (self.replica, self.layer.0, self.next)
    }

    /// How often everything was checked.
    pub fn laps(&self) -> u64 {
        self.laps
    }

    /// Whether the step must end here, because the next entries are not cached. Its job then reads them.
    fn waits_for_entries(&mut self, job: &mut ScrubJob, add_uncached: impl FnOnce(&mut MapRead)) -> bool {
        if std::mem::take(&mut self.has_read_ahead) {
            return false;
        }
        let mut read = MapRead::default();
        add_uncached(&mut read);
        job.ahead = read.if_any();
        self.has_read_ahead = job.ahead.is_some();
        self.has_read_ahead
    }
}

/// A step of a scrub. Run it on any thread, then pass it to [`Engine::finish_scrub`]. It may be dropped at any time.
pub struct ScrubJob {
    data: Arc<Blocks>,
    _guard: ReadGuard,
    extents: Vec<(MapId, ExtentIndex, Entry)>,
    found: Vec<(MapId, ExtentIndex)>,
    suspects: Vec<(MapId, ExtentIndex, Entry, Harm)>,
    /// Extents that are being written, and are checked all the same.
    busy: Vec<(MapId, ExtentIndex, Entry, ExtentPlan)>,
    /// Entries for the next step.
    ahead: Option<MapRead>,
    report: ScrubReport,
    has_run: bool,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubReport {
    /// Whether the device has failed most extents as a whole. That is a disk that cannot be read, rather than bad sectors.
    pub is_mostly_unreadable: bool,
    /// The number of extents checked.
    pub extents: u64,
    /// Bytes of maps and data checked.
    pub bytes: u64,
    /// How many of those are data.
    pub data_bytes: u64,
    /// The number of extents skipped because they are being written. The next lap checks them.
    pub skipped: u64,
    /// The damage found.
    pub damaged: Vec<Damage>,
}

/// What is wrong with an extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Harm {
    /// Its map entry does not match its checksum, so its content is unknown.
    Entry,
    /// This block (of the segment) does not match its checksum, or is recorded as lost.
    Block(BlockIndex),
    /// The device cannot read its data.
    Unreadable,
}

/// A damaged extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damage {
    /// Its replica.
    pub replica: ReplicaId,
    /// The snapshot that it is kept for; `None` for an extent of the live replica.
    pub snapshot: Option<SnapshotId>,
    /// Its index.
    pub extent: ExtentIndex,
    /// Its version, which a repair must name (rule R3); `None` if it is unknown.
    pub version: Option<Version>,
    /// What is wrong.
    pub harm: Harm,
}

impl Damage {
    /// Where it begins in its segment.
    pub fn byte_offset(&self) -> u64 {
        match self.harm {
            Harm::Block(block) => u64::from(block.0) * BLOCK as u64,
            Harm::Entry | Harm::Unreadable => self.extent.byte_offset(),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (replica, extent) = (self.replica, self.extent);
        match self.harm {
            Harm::Entry => write!(f, "the map entry of extent {extent} of copy {replica} is damaged"),
            Harm::Block(block) => {
                write!(f, "block {block} (extent {extent}) of copy {replica} is damaged")
            }
            Harm::Unreadable => write!(f, "extent {extent} of copy {replica} cannot be read"),
        }?;
        self.snapshot.map_or(Ok(()), |snapshot| write!(f, " (kept for snapshot {snapshot})"))
    }
}

impl ScrubJob {
    fn add(&mut self, map: MapId, extent: ExtentIndex, entry: Entry) {
        self.count(&entry);
        self.extents.push((map, extent, entry));
    }

    fn add_busy(&mut self, map: MapId, extent: ExtentIndex, entry: Entry, plan: ExtentPlan) {
        self.count(&entry);
        self.busy.push((map, extent, entry, plan));
    }

    fn count(&mut self, entry: &Entry) {
        self.report.extents += 1;
        let data_bytes = u64::from(entry.zero_mask.count_zeros()) * BLOCK as u64;
        self.report.bytes += ENTRY_BYTES as u64 + data_bytes;
        self.report.data_bytes += data_bytes;
    }

    /// Counts an entry without data to check.
    fn add_entry(&mut self) {
        self.report.extents += 1;
        self.report.bytes += ENTRY_BYTES as u64;
    }

    fn add_damaged(&mut self, map: MapId, extent: ExtentIndex) {
        self.add_entry();
        self.found.push((map, extent));
    }

    /// Skips an extent that is being written.
    fn skip(&mut self) {
        self.report.skipped += 1;
        self.report.bytes += ENTRY_BYTES as u64;
    }

    /// Verifies the data. What write-back has written is read from the device, not only from the page cache.
    pub fn run(&mut self) {
        if std::mem::replace(&mut self.has_run, true) {
            return;
        }
        self.ahead.take().iter().for_each(MapRead::run);
        for (.., entry, plan) in &mut self.busy {
            drop_cached(&self.data, entry);
            plan.run();
        }
        let with_data = self.extents.iter().filter(|(.., entry)| entry.slot.is_some()).count();
        let mut unreadable = 0;
        for (map, extent, entry) in std::mem::take(&mut self.extents) {
            let harm = harm_of(&self.data, extent, &entry);
            // Blocks that wait for write-back come from memory, and so do not show that the device works.
            let is_in_memory =
                entry.slot.is_some_and(|slot| !self.data.is_in_file(slot.byte_offset(), EXTENT_BYTES));
            let is_in_doubt = is_in_memory || harm == Some(Harm::Unreadable);
            unreadable += usize::from(is_in_doubt && !has_readable_end(&self.data, &entry));
            self.suspects.extend(harm.map(|harm| (map, extent, entry, harm)));
        }
        self.report.is_mostly_unreadable = 2 * unreadable > with_data;
    }
}

/// Whether the first or the last block of an extent's slot can be read, whatever it holds. A failing device is slow, so
/// the others are not tried.
fn has_readable_end(data: &Blocks, entry: &Entry) -> bool {
    let Some(start) = entry.slot.map(Slot::byte_offset) else { return true };
    [start, start + EXTENT_BYTES - BLOCK as u64]
        .into_iter()
        .any(|at| data.file().read_at(&mut [0; BLOCK], at).is_ok())
}

fn drop_cached(data: &Blocks, entry: &Entry) {
    for (slot, _) in entry.sources() {
        // If this fails, the data in the cache is verified, which is better than nothing.
        let _ = data.file().drop_cached(slot.byte_offset(), EXTENT_BYTES);
    }
}

fn harm_of(data: &Blocks, extent: ExtentIndex, entry: &Entry) -> Option<Harm> {
    drop_cached(data, entry);
    entry.sources().find_map(|(slot, mask)| harm_of_blocks(data, extent, entry, slot, mask))
}

/// The first damage in the blocks that an extent has in this slot. Neighbours are read together, so that the device gets
/// few requests.
pub(crate) fn harm_of_blocks(
    data: &Blocks,
    extent: ExtentIndex,
    entry: &Entry,
    slot: Slot,
    mask: u16,
) -> Option<Harm> {
    if let Some(block) = runs_of(mask & entry.loss.blocks).flatten().next() {
        return Some(Harm::Block(BlockIndex(extent.first_block().0 + block)));
    }
    runs_of(mask).find_map(|blocks| {
        let mut buffer = vec![0; blocks.len() * BLOCK];
        if data.read_at(&mut buffer, slot.byte_offset() + u64::from(blocks.start) * BLOCK as u64).is_err() {
            return Some(Harm::Unreadable);
        }
        let is_damaged =
            |(block, bytes): &(u32, &[u8])| crc32fast::hash(bytes) != entry.checksums[*block as usize];
        let (block, _) = blocks.zip(buffer.chunks(BLOCK)).find(is_damaged)?;
        Some(Harm::Block(BlockIndex(extent.first_block().0 + block)))
    })
}

impl Engine {
    /// Plans the next step: extents of about `budget_bytes` of map and data together. `None` at the end of a lap.
    pub fn start_scrub(&mut self, scrub: &mut Scrub, budget_bytes: u64) -> Option<ScrubJob> {
        let mut job = self.empty_scrub_job();
        let mut ids: Vec<ReplicaId> =
            self.replicas().map(|(id, _)| id).filter(|id| *id >= scrub.replica).collect();
        ids.sort_unstable();
        for id in ids {
            if id != scrub.replica {
                *scrub = Scrub { replica: id, laps: scrub.laps, ..Scrub::default() };
            }
            if !self.scrub_replica(scrub, budget_bytes, &mut job) {
                return Some(job);
            }
            *scrub = Scrub { replica: ReplicaId(id.0 + 1), laps: scrub.laps, ..Scrub::default() };
        }
        if job.report.bytes > 0 || job.report.skipped > 0 {
            return Some(job);
        }
        *scrub = Scrub { laps: scrub.laps + 1, ..Scrub::default() };
        None
    }

    /// Plans a step over those of these extents that a view has entries of its own for. It shares the others with a newer
    /// view. Unlike a lap, it includes extents that are being written, because no later step will return to them.
    pub fn start_scrub_of(&self, id: ReplicaId, view: View, extents: Range<u32>) -> Result<ScrubJob, Error> {
        let (replica, mut job) = (self.replica_ref(id)?, self.empty_scrub_job());
        let layers = self.own_layers(id, view)?;
        for extent in (extents.start..extents.end.min(replica.map.extents())).map(ExtentIndex) {
            let holder = layers.iter().find(|(_, map)| map.holds(extent));
            let (layer, is_pending) = match holder {
                Some((layer, map)) => (*layer, map.is_pending(extent)),
                None if view == View::Live => (Layer::LIVE, replica.overlay.has(extent)),
                None => continue,
            };
            let map = MapId { replica: id, layer };
            match self.look_up(map, extent) {
                Ok(entry) if is_pending => {
                    job.add_busy(map, extent, entry, self.plan_extent(id, view, extent)?);
                }
                Ok(entry) => job.add(map, extent, entry),
                Err(_) => job.add_damaged(map, extent),
            }
        }
        Ok(job)
    }

    fn empty_scrub_job(&self) -> ScrubJob {
        ScrubJob {
            data: self.write_back.blocks.clone(),
            _guard: self.space.read_guard(),
            extents: Vec::new(),
            found: Vec::new(),
            suspects: Vec::new(),
            busy: Vec::new(),
            ahead: None,
            report: ScrubReport::default(),
            has_run: false,
        }
    }

    /// Adds extents of one replica; `false` if the budget is used up before its end.
    fn scrub_replica(&mut self, scrub: &mut Scrub, budget_bytes: u64, job: &mut ScrubJob) -> bool {
        if scrub.layer == Layer::LIVE {
            if !self.scrub_live(scrub, budget_bytes, job) {
                return false;
            }
            (scrub.layer, scrub.next) = (Layer(1), ExtentIndex(0));
        }
        self.scrub_layers(scrub, budget_bytes, job)
    }

    fn scrub_layers(&self, scrub: &mut Scrub, budget_bytes: u64, job: &mut ScrubJob) -> bool {
        let Some(replica) = self.replicas.get(&scrub.replica) else { return true };
        for (layer, map) in replica.layer_maps.range(scrub.layer..) {
            if *layer != scrub.layer {
                (scrub.layer, scrub.next) = (*layer, ExtentIndex(0));
            }
            let next = scrub.next;
            if scrub.waits_for_entries(job, |read| {
                map.add_uncached_ahead(&self.pool, next, LAYER_CHUNKS_AHEAD, read);
            }) {
                return false;
            }
            let extents = map.chunks_from(next.0 / CHUNK_ENTRIES).flat_map(|chunk| map.extents_of(chunk));
            for extent in extents.filter(|extent| *extent >= next) {
                if job.report.bytes >= budget_bytes {
                    scrub.next = extent;
                    return false;
                }
                let id = MapId { replica: scrub.replica, layer: *layer };
                match map.get(&self.pool, extent) {
                    _ if map.is_pending(extent) => job.skip(),
                    Some(Cell::Lost) | None => job.add_damaged(id, extent),
                    Some(Cell::Entry(entry)) => job.add(id, extent, entry),
                    Some(Cell::Empty | Cell::Unwritten) => job.add_entry(),
                }
            }
        }
        true
    }

    fn scrub_live(&mut self, scrub: &mut Scrub, budget_bytes: u64, job: &mut ScrubJob) -> bool {
        let Some(replica) = self.replicas.get_mut(&scrub.replica) else { return true };
        let next = scrub.next;
        if scrub.waits_for_entries(job, |read| replica.map.add_uncached_ahead(next, read)) {
            return false;
        }
        let (mut ended, mut damaged) = (true, Vec::new());
        replica.map.scan(scrub.next, None, |extent, entry| {
            if job.report.bytes >= budget_bytes {
                ended = false;
                scrub.next = extent;
                return false;
            }
            match entry {
                _ if replica.overlay.has(extent) => job.skip(),
                Some(entry) => job.add(MapId::live(scrub.replica), extent, entry),
                None => damaged.push(extent),
            }
            true
        });
        for extent in damaged {
            replica.map.note_damaged(extent);
            job.add_damaged(MapId::live(scrub.replica), extent);
        }
        ended
    }

    /// Ends a step, after running it here if nobody has. What was written meanwhile does not count as damage.
    /// If the engine has ended, the report is empty.
    pub fn finish_scrub(&mut self, mut job: ScrubJob) -> ScrubReport {
        job.run();
        let ScrubJob { found, suspects, busy, mut report, .. } = job;
        for (map, extent) in found {
            match self.damage(map, extent, None, Harm::Entry) {
                Some(damage) if self.is_damaged(map, extent) => report.damaged.push(damage),
                _ => report.skipped += 1,
            }
        }
        for (map, extent, entry, harm) in suspects {
            match self.damage(map, extent, entry.info().known_version(), harm) {
                Some(damage) if self.is_still(map, extent, entry) => report.damaged.push(damage),
                _ => report.skipped += 1,
            }
        }
        // The entries that a failed device cannot read only look damaged.
        if self.is_poisoned() {
            quoin_types::mark!("scrub.disk_has_failed");
            return ScrubReport::default();
        }
        self.statistics.scrubbed_bytes += report.bytes;
        let mismatches = report.damaged.iter().filter(|damage| damage.harm != Harm::Unreadable);
        self.statistics.mismatches += mismatches.count() as u64;
        report
            .damaged
            .extend(busy.into_iter().filter_map(|(map, extent, _, plan)| self.damage_met(map, extent, plan)));
        report
    }

    /// The damage that the read of an extent has met, unless the extent has changed again meanwhile.
    fn damage_met(&mut self, map: MapId, extent: ExtentIndex, plan: ExtentPlan) -> Option<Damage> {
        match self.finish_extent(plan) {
            Ok(ExtentOutcome::Damaged { rest, .. }) => {
                let block = BlockIndex(extent.first_block().0 + rest.loss.blocks.trailing_zeros());
                self.damage(map, extent, rest.info().known_version(), Harm::Block(block))
            }
            Err(Error::Io { .. }) => self.damage(map, extent, None, Harm::Unreadable),
            _ => None,
        }
    }

    /// Describes damage; `None` if the replica or layer is gone.
    fn damage(
        &self,
        map: MapId,
        extent: ExtentIndex,
        version: Option<Version>,
        harm: Harm,
    ) -> Option<Damage> {
        let replica = self.replica_ref(map.replica).ok()?;
        let snapshot = match map.layer {
            Layer::LIVE => None,
            layer => Some(replica.live.layers.iter().find(|info| info.layer == layer)?.snapshot),
        };
        Some(Damage { replica: map.replica, snapshot, extent, version, harm })
    }

    /// Whether the map's entry is still damaged, and no change replaces it.
    fn is_damaged(&self, map: MapId, extent: ExtentIndex) -> bool {
        let Some(replica) = self.replicas.get(&map.replica) else { return false };
        match replica.layer_maps.get(&map.layer) {
            Some(layer) => matches!(layer.get(&self.pool, extent), None | Some(Cell::Lost)),
            None => replica.own(extent).is_err(),
        }
    }

    /// Whether the map still has this entry, and no change of it is pending.
    fn is_still(&self, map: MapId, extent: ExtentIndex, entry: Entry) -> bool {
        let Some(replica) = self.replicas.get(&map.replica) else { return false };
        match replica.layer_maps.get(&map.layer) {
            Some(layer) => {
                !layer.is_pending(extent) && layer.get(&self.pool, extent) == Some(Cell::Entry(entry))
            }
            None => !replica.overlay.has(extent) && replica.map.load(extent).is_ok_and(|now| now == entry),
        }
    }
}
