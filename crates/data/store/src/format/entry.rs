//! An entry of an extent map. It describes one extent of one replica, live or in a layer.

use super::Salt;
use super::superblock::CAPACITY_BYTES_MAX;
use crate::space::slots::Slot;
use quoin_types::extent::{ExtentInfo, INHERITED_MARK, Loss, inherited_blocks};
use quoin_types::{EXTENT_BYTES, ExtentIndex, ReplicaId, Seq, Version};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes of an entry on the disk.
pub(crate) const ENTRY_BYTES: usize = 96;
/// The mask of an extent whose blocks all read as zeros.
pub(crate) const ALL_ZERO: u16 = 0xffff;
const NO_SLOT: u64 = u64::MAX;

const KIND_EMPTY: u8 = 1;
const KIND_ENTRY: u8 = 2;
const KIND_UNWRITTEN: u8 = 3;
const KIND_LOST: u8 = 4;
const KIND_BORROWING: u8 = 5;

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Bytes {
    slot: U64,
    version: U64,
    checksums: [U32; 16],
    zero_mask: U16,
    kind: u8,
    is_version_unknown: u8,
    borrowed_slot: U32,
    borrowed_mask: U16,
    lost_mask: U16,
    checksum: U32,
}

const _: () = assert!(size_of::<Bytes>() == ENTRY_BYTES);
const _: () = assert!(CAPACITY_BYTES_MAX / EXTENT_BYTES <= 1 << 32, "a borrowed slot has four bytes");

/// An encoded entry.
pub(crate) type EntryBytes = [u8; ENTRY_BYTES];

/// The number of a layer in its replica. It rises with each snapshot, and is never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Layer(pub(crate) u32);

impl Layer {
    /// The live replica, as opposed to what is kept for a snapshot.
    pub(crate) const LIVE: Layer = Layer(0);
}

/// The map of one layer of one replica. An entry is valid only in its own map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct MapId {
    pub(crate) replica: ReplicaId,
    pub(crate) layer: Layer,
}

impl MapId {
    pub(crate) const fn live(replica: ReplicaId) -> Self {
        Self { replica, layer: Layer::LIVE }
    }
}

/// The state of an extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// Where its data is; `None` when every block is zero.
    pub(crate) slot: Option<Slot>,
    /// The seq of the last write.
    pub(crate) version: Version,
    /// Bit set: the block reads as zeros, whatever the slot holds.
    pub(crate) zero_mask: u16,
    /// The checksum of each block that is not zero. The others have 0 or, if the entry has a slot, [`INHERITED_MARK`].
    pub(crate) checksums: [u32; 16],
    /// E6: blocks that are not in `slot`, but still in that of an older entry of the extent.
    pub(crate) borrowed: Option<Borrowed>,
    /// L1: blocks that must not be read, whatever the slot holds. They have their place in it like any data.
    pub(crate) loss: Loss,
}

/// Blocks that an entry reads from a slot that it does not own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Borrowed {
    pub(crate) slot: Slot,
    /// Invariants: it is not empty, and has no block of the entry's zero mask.
    pub(crate) mask: u16,
}

/// What a map contains for an extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cell {
    /// No entry. In the live map: the extent was never written. In a layer: it
    /// did not change while this was the newest one, and is as in the next newer one.
    Empty,
    /// An entry.
    Entry(Entry),
    /// Only in a layer: the extent had not been written yet.
    Unwritten,
    /// Only in a layer: the state of the extent is unknown, because its entry was damaged.
    Lost,
}

impl Entry {
    /// An extent that no write ever touched.
    pub(crate) const UNTOUCHED: Entry = Entry {
        slot: None,
        version: Seq::ZERO,
        zero_mask: ALL_ZERO,
        checksums: [0; 16],
        borrowed: None,
        loss: Loss::NONE,
    };

    /// What stands in for a damaged entry. It needs a slot and a bound for its version before it is stored.
    pub(crate) const UNKNOWN: Entry = Entry { zero_mask: 0, loss: Loss::ALL, ..Entry::UNTOUCHED };

    /// An extent zeroed by `version`. It keeps an entry (rule S3).
    pub(crate) const fn zeroed(version: Version) -> Entry {
        Entry { version, ..Entry::UNTOUCHED }
    }

    /// The live entry of an extent after `version` has zeroed all of it. `stored` is its former entry; `None` if that
    /// is damaged. An extent without data stays as it is, which costs nothing, and peers learn enough from the entry
    /// that it has or lacks (rule S3).
    pub(crate) fn after_zero(stored: Option<Entry>, version: Version) -> Entry {
        match stored {
            Some(entry) if entry.slot.is_none() => entry,
            _ => Entry::zeroed(version),
        }
    }

    pub(crate) fn info(&self) -> ExtentInfo {
        let Self { version, zero_mask, checksums, loss, .. } = *self;
        ExtentInfo { version, zero_mask, checksums, loss }
    }

    /// The same entry, before a write or trim with this seq changes its blocks. The seq replaces a mere bound.
    pub(crate) fn changed_by(self, seq: Seq) -> Entry {
        let version = if self.loss.is_version_unknown { seq } else { self.version.max(seq) };
        Entry { version, loss: Loss::of(self.loss.blocks), ..self }
    }

    pub(crate) const fn is_lost(&self, block: u32) -> bool {
        self.loss.blocks >> block & 1 == 1
    }

    pub(crate) const fn is_zero(&self, block: u32) -> bool {
        self.zero_mask >> block & 1 == 1
    }

    pub(crate) const fn is_inherited(&self, block: u32) -> bool {
        self.is_zero(block) && self.checksums[block as usize] == INHERITED_MARK
    }

    /// F6: the blocks that a clone reads from its source.
    pub(crate) fn inherited(&self) -> u16 {
        if self.zero_mask == 0 { 0 } else { inherited_blocks(self.zero_mask, &self.checksums) }
    }

    /// The blocks whose data is in its own slot.
    pub(crate) fn own_mask(&self) -> u16 {
        !(self.zero_mask | self.borrowed.map_or(0, |borrowed| borrowed.mask))
    }

    /// The slots that have its data, each with the blocks that are there.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (Slot, u16)> + use<> {
        let own = self.slot.map(|slot| (slot, self.own_mask()));
        own.into_iter().chain(self.borrowed.map(|borrowed| (borrowed.slot, borrowed.mask)))
    }

    /// The slot that has a block's data; `None` if it is zero.
    pub(crate) fn slot_of(&self, block: u32) -> Option<Slot> {
        self.sources().find(|(_, mask)| mask >> block & 1 == 1).map(|(slot, _)| slot)
    }

    /// The block gets new data, in the entry's own slot.
    pub(crate) fn set_data(&mut self, block: u32, checksum: u32) {
        self.stop_borrowing(block);
        self.loss.blocks &= !(1 << block);
        self.zero_mask &= !(1 << block);
        self.checksums[block as usize] = checksum;
    }

    pub(crate) fn set_zero(&mut self, block: u32) {
        self.stop_borrowing(block);
        self.loss.blocks &= !(1 << block);
        self.zero_mask |= 1 << block;
        self.checksums[block as usize] = 0;
    }

    pub(crate) fn set_inherited(&mut self, block: u32) {
        self.set_zero(block);
        self.checksums[block as usize] = INHERITED_MARK;
    }

    fn stop_borrowing(&mut self, block: u32) {
        let rest = self.borrowed.map(|borrowed| Borrowed { mask: borrowed.mask & !(1 << block), ..borrowed });
        self.borrowed = rest.filter(|rest| rest.mask != 0);
    }

    /// Whether this code could have made it.
    fn is_sound(&self) -> bool {
        let may_borrow =
            |Borrowed { slot, mask }| mask != 0 && mask & self.zero_mask == 0 && Some(slot) != self.slot;
        self.slot.is_none_or(|slot| slot.0 < CAPACITY_BYTES_MAX / EXTENT_BYTES)
            && (self.zero_mask == ALL_ZERO) == self.slot.is_none()
            && self.borrowed.is_none_or(may_borrow)
            && self.loss.fits(self.zero_mask)
    }
}

impl Cell {
    /// What the live map contains for an extent with this entry.
    pub(crate) fn live(entry: Entry) -> Cell {
        if entry == Entry::UNTOUCHED { Cell::Empty } else { Cell::Entry(entry) }
    }

    /// The entry of an extent for which the live map contains this; `None` if it is unknown.
    pub(crate) fn as_live(self) -> Option<Entry> {
        match self {
            Cell::Empty => Some(Entry::UNTOUCHED),
            Cell::Entry(entry) => Some(entry),
            Cell::Unwritten | Cell::Lost => None,
        }
    }

    /// The slot that it owns.
    pub(crate) fn slot(&self) -> Option<Slot> {
        match self {
            Cell::Entry(entry) => entry.slot,
            Cell::Empty | Cell::Unwritten | Cell::Lost => None,
        }
    }

    /// Whether it says that something is lost.
    pub(crate) fn has_loss(&self) -> bool {
        match self {
            Cell::Entry(entry) => entry.loss.is_some(),
            Cell::Lost => true,
            Cell::Empty | Cell::Unwritten => false,
        }
    }

    /// The slot that it borrows from.
    pub(crate) fn borrowed_slot(&self) -> Option<Slot> {
        match self {
            Cell::Entry(entry) => entry.borrowed.map(|borrowed| borrowed.slot),
            Cell::Empty | Cell::Unwritten | Cell::Lost => None,
        }
    }

    pub(crate) fn encode(&self, salt: Salt, map: MapId, extent: ExtentIndex) -> EntryBytes {
        let (kind, entry) = match self {
            Cell::Empty => (KIND_EMPTY, &Entry::UNTOUCHED),
            Cell::Entry(entry) if entry.borrowed.is_some() => (KIND_BORROWING, entry),
            Cell::Entry(entry) => (KIND_ENTRY, entry),
            Cell::Unwritten => (KIND_UNWRITTEN, &Entry::UNTOUCHED),
            Cell::Lost => (KIND_LOST, &Entry::UNTOUCHED),
        };
        let mut bytes = Bytes {
            slot: U64::new(entry.slot.map_or(NO_SLOT, |slot| slot.0)),
            version: U64::new(entry.version.0),
            checksums: entry.checksums.map(U32::new),
            zero_mask: U16::new(entry.zero_mask),
            kind,
            is_version_unknown: entry.loss.is_version_unknown.into(),
            borrowed_slot: U32::new(entry.borrowed.map_or(0, |borrowed| borrowed.slot.0 as u32)),
            borrowed_mask: U16::new(entry.borrowed.map_or(0, |borrowed| borrowed.mask)),
            lost_mask: U16::new(entry.loss.blocks),
            checksum: U32::new(0),
        };
        bytes.checksum = U32::new(checksum(&bytes, salt, map, extent));
        zerocopy::transmute!(bytes)
    }

    /// Reads an entry; `None` if it is damaged, or belongs to another extent, layer or replica.
    pub(crate) fn decode(bytes: &[u8], salt: Salt, map: MapId, extent: ExtentIndex) -> Option<Cell> {
        let bytes = Bytes::ref_from_bytes(bytes).ok()?;
        if bytes.checksum.get() != checksum(bytes, salt, map, extent) {
            return None;
        }
        match bytes.kind {
            KIND_EMPTY => Some(Cell::Empty),
            KIND_ENTRY | KIND_BORROWING => {
                let slot = Some(bytes.slot.get()).filter(|slot| *slot != NO_SLOT).map(Slot);
                let entry = Entry {
                    slot,
                    version: Seq(bytes.version.get()),
                    zero_mask: bytes.zero_mask.get(),
                    checksums: bytes.checksums.map(U32::get),
                    borrowed: (bytes.kind == KIND_BORROWING).then(|| Borrowed {
                        slot: Slot(bytes.borrowed_slot.get().into()),
                        mask: bytes.borrowed_mask.get(),
                    }),
                    loss: Loss {
                        blocks: bytes.lost_mask.get(),
                        is_version_unknown: bytes.is_version_unknown != 0,
                    },
                };
                entry.is_sound().then_some(Cell::Entry(entry))
            }
            KIND_UNWRITTEN => Some(Cell::Unwritten),
            KIND_LOST => Some(Cell::Lost),
            _ => None,
        }
    }
}

fn checksum(bytes: &Bytes, salt: Salt, map: MapId, extent: ExtentIndex) -> u32 {
    // In one piece, because shorter ones than 16 bytes are summed with tables, which are rarely in the processor's cache.
    let mut covered = [0_u8; 16 + ENTRY_BYTES - 4];
    covered[..8].copy_from_slice(&map.replica.0.to_le_bytes());
    covered[8..12].copy_from_slice(&map.layer.0.to_le_bytes());
    covered[12..16].copy_from_slice(&extent.0.to_le_bytes());
    covered[16..].copy_from_slice(&bytes.as_bytes()[..ENTRY_BYTES - 4]);
    salt.checksum(&[&covered])
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::DiskId;

    #[test]
    fn an_entry_is_valid_only_where_it_was_written() {
        let salt = Salt::of_disk(DiskId([3; 16]));
        let (map, extent) = (MapId { replica: ReplicaId(4), layer: Layer(2) }, ExtentIndex(5));
        let mut entry = Entry { slot: Some(Slot(9)), ..Entry::zeroed(Seq(77)) };
        entry.set_data(3, 0xabcd);
        let borrowed = Some(Borrowed { slot: Slot(u32::MAX.into()), mask: 1 << 3 });
        let borrowing = Entry { borrowed, ..entry };
        let with_loss =
            [Entry { loss: Loss::of(1 << 3), ..entry }, Entry { slot: entry.slot, ..Entry::UNKNOWN }];
        let entries = [entry, borrowing].into_iter().chain(with_loss).map(Cell::Entry);
        for cell in entries.chain([Cell::Empty, Cell::Unwritten, Cell::Lost]) {
            let bytes = cell.encode(salt, map, extent);
            let decode = |map, extent| Cell::decode(&bytes, salt, map, extent);
            assert_eq!(decode(map, extent), Some(cell));
            assert_eq!(decode(map, ExtentIndex(6)), None);
            assert_eq!(decode(MapId { layer: Layer(3), ..map }, extent), None);
            assert_eq!(decode(MapId { replica: ReplicaId(5), ..map }, extent), None);
            for bit in 0..ENTRY_BYTES * 8 {
                let mut damaged = bytes;
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Cell::decode(&damaged, salt, map, extent), None);
            }
        }
        assert_eq!(Cell::decode(&[0; ENTRY_BYTES], salt, map, extent), None);
    }
}
