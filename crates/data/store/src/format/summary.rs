//! The frames of a [summary](crate::summary), and the mark before them.

use super::{BLOCK, Salt};
use crate::Lsn;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(crate) const NAMES: [&str; 2] = ["summary.0", "summary.1"];
/// The first block has the mark.
pub(crate) const FIRST_FRAME: u64 = BLOCK as u64;
/// How many words of the bitmap of slots are written together.
pub(crate) const GROUP_WORDS: usize = 8;
/// How many digests are: those of a chunk of a live map.
pub(crate) const GROUP_BLOCKS: usize = 24;
const MAGIC: [u8; 8] = *b"QUOINSUM";
/// Older versions ignore such frames. They must not continue them, because they would leave the digests behind the maps.
const VERSION: u32 = 3;
/// Its header ends before the last count.
const VERSION_WITHOUT_DIGESTS: u32 = 2;

/// Which of 512 slots are used.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct SlotGroup {
    pub(crate) group: U32,
    pub(crate) words: [U64; GROUP_WORDS],
}

/// How many slots a replica has.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct SlotCount {
    pub(crate) replica: U64,
    pub(crate) slots: U64,
}

/// A version that no entry in a chunk of a live map exceeds.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct VersionBound {
    pub(crate) replica: U64,
    pub(crate) chunk: U32,
    pub(crate) version: U64,
}

/// Which entries a chunk of the pool has. If none is present, that is unknown.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct KeptEntries {
    pub(crate) place: U32,
    pub(crate) present: U128,
    pub(crate) slots: U128,
    pub(crate) borrowing: U128,
}

/// The digests of some blocks of a live map or of the pool; zero where none is known.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct DigestGroup {
    pub(crate) replica: U64,
    pub(crate) is_of_pool: U32,
    pub(crate) group: U32,
    pub(crate) digests: [U64; GROUP_BLOCKS],
}

/// The beginning of a frame. Nothing in it is verified before [`Summary::add_frame`].
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct FrameHeader {
    magic: [u8; 8],
    version: U32,
    checksum: U32,
    /// Those of the checkpoint that it belongs to.
    pub(crate) number: U64,
    pub(crate) incarnation: U64,
    /// How many items of each kind follow.
    counts: [U32; 5],
}

const HEADER_BYTES: usize = size_of::<FrameHeader>();
const ITEM_BYTES: [usize; 5] = [
    size_of::<SlotGroup>(),
    size_of::<SlotCount>(),
    size_of::<VersionBound>(),
    size_of::<KeptEntries>(),
    size_of::<DigestGroup>(),
];

const _: () = assert!(HEADER_BYTES == 52 && matches!(ITEM_BYTES, [68, 16, 20, 52, 208]));

/// The items of one frame or several. A later one replaces an earlier one about the same thing.
#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) slots: Vec<SlotGroup>,
    pub(crate) counts: Vec<SlotCount>,
    pub(crate) bounds: Vec<VersionBound>,
    pub(crate) kept: Vec<KeptEntries>,
    pub(crate) digests: Vec<DigestGroup>,
}

impl FrameHeader {
    /// Its own size, and how many items of each kind follow; `None` if it is not a header of a known version.
    fn layout(&self) -> Option<(usize, [U32; 5])> {
        let [slots, counts, bounds, kept, _] = self.counts;
        match (self.magic, self.version.get()) {
            (MAGIC, VERSION) => Some((HEADER_BYTES, self.counts)),
            (MAGIC, VERSION_WITHOUT_DIGESTS) => {
                Some((HEADER_BYTES - size_of::<U32>(), [slots, counts, bounds, kept, U32::ZERO]))
            }
            _ => None,
        }
    }

    /// The size of its frame, in whole blocks.
    pub(crate) fn frame_bytes(&self) -> Option<u64> {
        let (header_bytes, counts) = self.layout()?;
        let items = counts.iter().zip(ITEM_BYTES).map(|(count, bytes)| u64::from(count.get()) * bytes as u64);
        Some((header_bytes as u64 + items.sum::<u64>()).next_multiple_of(BLOCK as u64))
    }
}

impl Summary {
    /// Its frame for this checkpoint.
    pub(crate) fn encode(self, salt: Salt, number: u64, incarnation: u64) -> Vec<u8> {
        let Self { slots, counts, bounds, kept, digests } = self;
        let header = FrameHeader {
            magic: MAGIC,
            version: VERSION.into(),
            checksum: U32::ZERO,
            number: number.into(),
            incarnation: incarnation.into(),
            counts: [slots.len(), counts.len(), bounds.len(), kept.len(), digests.len()]
                .map(|count| U32::new(count as u32)),
        };
        let padding = [0; BLOCK - 1];
        let mut frame = [
            header.as_bytes(),
            slots.as_bytes(),
            counts.as_bytes(),
            bounds.as_bytes(),
            kept.as_bytes(),
            digests.as_bytes(),
            &padding,
        ]
        .concat();
        frame.truncate(frame.len() / BLOCK * BLOCK);
        let checksum = salt.checksum(&[&frame[..12], &frame[16..]]);
        frame[12..16].copy_from_slice(&checksum.to_le_bytes());
        frame
    }

    /// Adds the items of a frame; `None` if it is not whole.
    pub(crate) fn add_frame(&mut self, frame: &[u8], salt: Salt) -> Option<()> {
        let (header, _) = FrameHeader::ref_from_prefix(frame).ok()?;
        (header.checksum == salt.checksum(&[&frame[..12], &frame[16..]])).then_some(())?;
        let (header_bytes, [slots, counts, bounds, kept, digests]) = header.layout()?;
        let rest = take(&frame[header_bytes..], slots, &mut self.slots)?;
        let rest = take(rest, counts, &mut self.counts)?;
        let rest = take(rest, bounds, &mut self.bounds)?;
        let rest = take(rest, kept, &mut self.kept)?;
        take(rest, digests, &mut self.digests).map(drop)
    }
}

/// Adds the items at the beginning of these bytes, and returns the rest.
fn take<'a, T: Copy + FromBytes + Immutable + 'a>(
    bytes: &'a [u8],
    count: U32,
    all: &mut Vec<T>,
) -> Option<&'a [u8]> {
    let (items, rest) = <[T]>::ref_from_prefix_with_elems(bytes, count.get() as usize).ok()?;
    all.extend_from_slice(items);
    Some(rest)
}

/// The last record that the maps may have, and a checksum.
pub(crate) fn encode_mark(lsn: Lsn, salt: Salt) -> [u8; BLOCK] {
    let mut block = [0; BLOCK];
    let lsn = lsn.0.to_le_bytes();
    block[..8].copy_from_slice(&lsn);
    block[8..12].copy_from_slice(&salt.checksum(&[&lsn]).to_le_bytes());
    block
}

pub(crate) fn decode_mark(block: &[u8; BLOCK], salt: Salt) -> Option<Lsn> {
    let lsn = Lsn(u64::from_le_bytes(*block.first_chunk()?));
    (encode_mark(lsn, salt) == *block).then_some(lsn)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::DiskId;

    /// Otherwise the first start after an upgrade from 0.4.0 would read all maps.
    #[test]
    fn a_frame_without_digests_is_read() {
        let salt = Salt::of_disk(DiskId([1; 16]));
        let mut frame = [0; BLOCK];
        frame[..8].copy_from_slice(b"QUOINSUM");
        // The version, one item of the second kind, its replica, and its slots.
        for (at, value) in [(8, 2), (36, 1), (48, 200), (56, 9)] {
            frame[at] = value;
        }
        let checksum = salt.checksum(&[&frame[..12], &frame[16..]]);
        frame[12..16].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(FrameHeader::ref_from_prefix(&frame).unwrap().0.frame_bytes(), Some(4096));
        let mut summary = Summary::default();
        summary.add_frame(&frame, salt).unwrap();
        assert!(matches!(summary.counts[..], [count] if count.replica == 200 && count.slots == 9));
        assert!(summary.digests.is_empty());
    }
}
