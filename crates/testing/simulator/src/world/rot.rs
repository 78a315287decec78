//! Damage to blocks and map entries: flipped bits, bad sectors, and writes that a disk has dropped or misplaced.

use super::World;
use quoin_disk::{Dir, File, OpenMode};
use quoin_store::View;
use quoin_types::extent::ExtentInfo;
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES, ExtentIndex, ReplicaId, Version, VolumeId};
use std::sync::Arc;

/// The size of a map's entry for an extent. The entries follow the map's header.
const ENTRY_BYTES: u64 = 96;
const ENTRIES_FROM: u64 = 4096;
/// Where an entry has its checksum.
const CHECKSUM_FROM: u64 = 92;
/// How often a map gets a bad sector instead, which takes dozens of extents.
const BAD_SECTOR_PERMILLE: u64 = 100;
/// How often a block is damaged on further copies, where that may happen.
const AGAIN_PERMILLE: u64 = 200;

/// How many slots of a disk are searched for a block. The first ones are used first.
const SLOTS_MAX: u64 = 256;

/// Which copies of a segment rot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Spread {
    OneCopy,
    /// All of them, but each in other extents.
    ByExtent,
    Anywhere,
}

/// An extent of one copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    volume: VolumeId,
    /// The offset of the extent in the volume.
    pub(super) offset: u64,
    pub(super) node: usize,
    pub(super) replica: ReplicaId,
    pub(super) extent: ExtentIndex,
}

/// A map entry as the map's file has it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct StoredEntry([u8; ENTRY_BYTES as usize]);

impl StoredEntry {
    const UNWRITTEN: Self = Self([0; ENTRY_BYTES as usize]);

    fn word(&self, at: usize) -> u64 {
        u64::from_le_bytes(self.0[at..at + 8].try_into().unwrap_or_default())
    }

    pub(super) fn slot(&self) -> u64 {
        self.word(0)
    }

    pub(super) fn version(&self) -> Version {
        quoin_types::Seq(self.word(8))
    }

    fn checksum(&self) -> &[u8] {
        &self.0[CHECKSUM_FROM as usize..]
    }
}

impl Place {
    fn entry_offset(self) -> u64 {
        ENTRIES_FROM + u64::from(self.extent.0) * ENTRY_BYTES
    }

    /// The block of the map whose digest covers the entry.
    fn checksum_block(self) -> u64 {
        (self.entry_offset() + CHECKSUM_FROM) / BLOCK_BYTES
    }
}

impl World {
    /// Damages a block of a volume, or a sector of one of its maps.
    pub(crate) fn rot(&mut self, id: VolumeId) {
        let Some((segment, extent)) = self.draw_extent(id, 0) else { return };
        let Some(place) = self.victim(id, segment, extent) else { return };
        if self.setup.rot != Some(Spread::ByExtent) && self.fault_random.permille(BAD_SECTOR_PERMILLE) {
            self.spoil_map_sector(place);
            let others = self.further_victims(place, segment);
            return others.into_iter().for_each(|place| self.spoil_map_sector(place));
        }
        let snapshots = self.managers.volume(id).into_iter().flat_map(|volume| &volume.snapshots);
        let views: Vec<View> =
            snapshots.map(|snapshot| View::Snapshot(snapshot.id)).chain([View::Live; 3]).collect();
        let view = self.fault_random.pick(&views);
        let Some(block) = self.any_block(place, view) else { return };
        self.damage_block(place, view, block);
        for place in self.further_victims(place, segment) {
            self.damage_block(place, view, block);
        }
    }

    /// Now and then, the same extent on most other copies.
    fn further_victims(&mut self, first: Place, segment: usize) -> Vec<Place> {
        if self.setup.rot != Some(Spread::Anywhere) || !self.fault_random.permille(AGAIN_PERMILLE) {
            return Vec::new();
        }
        let others = (0..self.nodes.len()).filter(|node| *node != first.node);
        let mut places = Vec::from_iter(
            others.filter_map(|node| self.place_of(first.volume, segment, first.extent.0.into(), node)),
        );
        places.retain(|_| self.fault_random.permille(800));
        places
    }

    /// Destroys a block of a volume or of its map on all copies. A standby is hit first, because there are few. Returns the
    /// volume if that has cost it data.
    pub(crate) fn destroy_a_block(&mut self) -> Option<VolumeId> {
        let ids = self.volume_ids();
        let any = self.fault_random.pick(&ids);
        let id = ids.into_iter().find(|id| self.closed_volume(*id).is_some()).unwrap_or(any);
        let tries = if self.closed_volume(id).is_some() { 16 } else { 1 };
        let (mut places, mut block) = (Vec::new(), None);
        for _ in 0..tries {
            let (segment, extent) = self.draw_extent(id, 0)?;
            places =
                (0..self.nodes.len()).filter_map(|node| self.place_of(id, segment, extent, node)).collect();
            block = places.first().and_then(|place| self.any_block(*place, View::Live));
            if block.is_some() {
                break;
            }
        }
        match block.filter(|_| self.fault_random.one_in(2)) {
            Some(block) => {
                places.into_iter().for_each(|place| _ = self.damage_block(place, View::Live, block));
            }
            None => places.into_iter().for_each(|place| self.spoil_map_sector(place)),
        }
        block.map(|_| id)
    }

    /// Damages some blocks of a volume on one node, such as the source of a resync.
    pub(super) fn rot_on(&mut self, id: VolumeId, node: usize) {
        for _ in 0..8 {
            let place = self
                .draw_extent(id, 0)
                .and_then(|(segment, extent)| self.place_of(id, segment, extent, node));
            if let Some(place) = place
                && let Some(block) = self.any_block(place, View::Live)
            {
                self.damage_block(place, View::Live, block);
            }
        }
    }

    /// One that has data.
    fn any_block(&mut self, place: Place, view: View) -> Option<u64> {
        let zeros = self.used_entry(place, view)?.zero_mask;
        let blocks: Vec<u64> =
            (0..BLOCKS_PER_EXTENT.into()).filter(|block| zeros >> block & 1 == 0).collect();
        blocks.get(self.fault_random.index(blocks.len().max(1))).copied()
    }

    /// Damages a node's map entry for any extent but a segment's last, and returns the segment and the extent.
    /// Prefers the node that is being read from.
    pub(crate) fn rot_entry(&mut self, id: VolumeId) -> Option<(usize, u64)> {
        const TRIES: usize = 8;
        let mut found = None;
        for _ in 0..TRIES {
            let (segment, extent) = self.draw_extent(id, 1)?;
            let place = self.victim(id, segment, extent)?;
            found = Some((place, segment, extent));
            if Some(self.nodes[place.node].id()) == self.last_reader {
                break;
            }
        }
        found.filter(|(place, ..)| self.damage_entry(*place)).map(|(_, segment, extent)| (segment, extent))
    }

    /// A segment and one of its extents, except for so many at its end.
    fn draw_extent(&mut self, id: VolumeId, spared: u64) -> Option<(usize, u64)> {
        let volume = self.managers.volume(id)?;
        let segment = self.fault_random.index(volume.segments.len());
        Some((segment, self.fault_random.below(volume.segment_bytes / EXTENT_BYTES - spared)))
    }

    fn victim(&mut self, id: VolumeId, segment: usize, extent: u64) -> Option<Place> {
        let replicas = &self.managers.volume(id)?.segments[segment].replicas;
        let number = match self.setup.rot? {
            Spread::OneCopy => 0,
            Spread::ByExtent => segment + extent as usize,
            Spread::Anywhere => self.fault_random.index(64),
        };
        // A volume that is being deleted may have no copies left.
        let node = self.node_index(replicas[number.checked_rem(replicas.len())?].node)?;
        self.place_of(id, segment, extent, node)
    }

    /// `None` if the node has no copy of the segment.
    pub(super) fn place_of(&self, id: VolumeId, segment: usize, extent: u64, node: usize) -> Option<Place> {
        let volume = self.managers.volume(id)?;
        let replica =
            volume.segments[segment].replicas.iter().find(|copy| copy.node == self.nodes[node].id())?.id;
        let offset = segment as u64 * volume.segment_bytes + extent * EXTENT_BYTES;
        Some(Place { volume: id, offset, node, replica, extent: ExtentIndex(extent as u32) })
    }

    fn file(&self, place: Place, name: &str) -> Option<Arc<dyn File>> {
        self.nodes[place.node].disk.files().open(name, OpenMode::Existing).ok()
    }

    fn map(&self, place: Place) -> Option<Arc<dyn File>> {
        self.file(place, &format!("map.{}", place.replica))
    }

    pub(super) fn stored_entry(&self, place: Place) -> Option<StoredEntry> {
        let mut entry = StoredEntry::UNWRITTEN;
        self.map(place)?.read_at(&mut entry.0, place.entry_offset()).ok().map(|()| entry)
    }

    /// Whether the map's file has the entry that the node uses. New entries may wait in memory.
    pub(super) fn is_entry_stored(&self, place: Place) -> bool {
        let used = self.used_entry(place, View::Live);
        used.zip(self.stored_entry(place)).is_some_and(|(used, stored)| used.version == stored.version())
    }

    pub(super) fn used_entry(&self, place: Place, view: View) -> Option<ExtentInfo> {
        self.nodes[place.node].node.as_ref()?.engine().extent_info(place.replica, view, place.extent).ok()?
    }

    pub(super) fn replace_entry(&mut self, place: Place, entry: &StoredEntry) -> bool {
        if self.stored_entry(place).is_some_and(|old| old.checksum() != entry.checksum()) {
            self.note_wrong_checksum(place, *entry);
        }
        let is_replaced = self.map(place).is_some_and(|map| overwrite(&*map, &entry.0, place.entry_offset()));
        self.entries_rotted += u64::from(is_replaced);
        is_replaced
    }

    /// E11: a node can put one checksum of a block right. A second that goes wrong before then costs the whole block.
    fn note_wrong_checksum(&mut self, place: Place, entry: StoredEntry) {
        let is_the_second = self.wrong_checksums.iter().any(|(other, wrong)| {
            (other.replica, other.checksum_block()) == (place.replica, place.checksum_block())
                && other.extent != place.extent
                && self.stored_entry(*other).is_some_and(|stored| stored.checksum() == wrong.checksum())
        });
        if is_the_second {
            quoin_types::mark!("faults.two_wrong_checksums_in_a_block");
            self.note_lost_map_block(place, place.checksum_block());
        }
        self.wrong_checksums.push((place, entry));
    }

    /// Flips a bit of an entry, or gives it the content of the next one. Returns whether there was an entry.
    pub(super) fn damage_entry(&mut self, place: Place) -> bool {
        let Some(mut entry) = self.stored_entry(place).filter(|entry| *entry != StoredEntry::UNWRITTEN)
        else {
            return false;
        };
        let next = self.stored_entry(Place { extent: place.extent.next(), ..place });
        match next.filter(|next| *next != StoredEntry::UNWRITTEN && self.fault_random.one_in(4)) {
            Some(misplaced) => entry = misplaced,
            None => {
                let bit = 1 << self.fault_random.below(8);
                let at = self.fault_random.index(ENTRY_BYTES as usize);
                // A second flip would undo the damage, and bring back an entry whose slot has been given away.
                if !self.flipped_bits.insert((place.replica, place.extent, at, bit)) {
                    return false;
                }
                entry.0[at] ^= bit;
            }
        }
        self.note_damage(place, place.offset..place.offset + EXTENT_BYTES);
        self.replace_entry(place, &entry)
    }

    fn spoil_map_sector(&mut self, place: Place) {
        let at = place.entry_offset();
        if self.nodes[place.node].disk.files().add_bad_sector(&format!("map.{}", place.replica), at).is_ok() {
            self.entries_rotted += 1;
            self.note_lost_map_block(place, at / BLOCK_BYTES);
        }
    }

    /// Counts all extents as damaged that have a part of their entry in this block of the place's map.
    fn note_lost_map_block(&mut self, place: Place, block: u64) {
        let page = block * BLOCK_BYTES - ENTRIES_FROM;
        let segment = place.offset - place.extent.byte_offset();
        let [first, end] = [page / ENTRY_BYTES, (page + BLOCK_BYTES).div_ceil(ENTRY_BYTES)];
        self.note_damage(place, segment + first * EXTENT_BYTES..segment + end * EXTENT_BYTES);
    }

    /// Returns whether the data file had the block. It is found by its checksum, because its entry may wait in memory.
    pub(super) fn damage_block(&mut self, place: Place, view: View, block: u64) -> bool {
        let info =
            self.used_entry(place, view).filter(|info| (info.zero_mask | info.loss.blocks) >> block & 1 == 0);
        let Some((info, data)) = info.zip(self.file(place, "data")) else { return false };
        let mut content = [0; BLOCK_BYTES as usize];
        let mut has_it = |at: &u64| {
            data.read_at(&mut content, *at).is_ok()
                && crc32fast::hash(&content) == info.checksums[block as usize]
        };
        let slots = 0..SLOTS_MAX.min(data.len().unwrap_or_default() / EXTENT_BYTES);
        let found: Vec<u64> =
            slots.map(|slot| slot * EXTENT_BYTES + block * BLOCK_BYTES).filter(|at| has_it(at)).collect();
        for at in &found {
            let offset = place.offset + block * BLOCK_BYTES;
            self.note_damage(place, offset..offset + BLOCK_BYTES);
            self.spoil(place, &*data, *at);
        }
        if found.len() > 1 {
            for other in self.equal_blocks(place, block, info.checksums[block as usize]) {
                let offset = other.offset + block * BLOCK_BYTES;
                self.observer.harm.damaged(other.volume, offset..offset + BLOCK_BYTES, other.replica);
            }
        }
        !found.is_empty()
    }

    /// The extents at other offsets of the same node whose block has this checksum, too.
    fn equal_blocks(&self, place: Place, block: u64, checksum: u32) -> Vec<Place> {
        let mut equal = Vec::new();
        for volume in self.managers.volumes() {
            let has_it = |other: &Place| {
                let views = volume.snapshots.iter().map(|it| View::Snapshot(it.id)).chain([View::Live]);
                let mut entries = views.filter_map(|view| self.used_entry(*other, view));
                entries.any(|entry| entry.checksums[block as usize] == checksum)
            };
            for segment in 0..volume.segments.len() {
                let extents = 0..volume.segment_bytes / EXTENT_BYTES;
                let places = extents.map_while(|at| self.place_of(volume.id, segment, at, place.node));
                equal.extend(places.filter(|other| other.offset != place.offset).filter(has_it));
            }
        }
        equal
    }

    fn spoil(&mut self, place: Place, data: &dyn File, at: u64) {
        let mut content = [0; BLOCK_BYTES as usize];
        match self.fault_random.below(5) {
            0 => return drop(self.nodes[place.node].disk.files().add_bad_sector("data", at)),
            // Its write was dropped.
            1 => {}
            // The write of a neighbour has landed here.
            2 => drop(data.read_at(&mut content, at ^ BLOCK_BYTES)),
            _ => {
                drop(data.read_at(&mut content, at));
                content[self.fault_random.index(BLOCK_BYTES as usize)] ^= 1 << self.fault_random.below(8);
            }
        }
        overwrite(data, &content, at);
    }

    fn note_damage(&mut self, place: Place, bytes: std::ops::Range<u64>) {
        self.trace.line(self.now, || format!("the bytes {bytes:?} are damaged in {place:?}"));
        self.observer.harm.damaged(place.volume, bytes, place.replica);
        self.observer.harm.last_at = self.now;
    }
}

fn overwrite(file: &dyn File, bytes: &[u8], at: u64) -> bool {
    file.write_at(bytes, at).and_then(|()| file.sync()).is_ok()
}
