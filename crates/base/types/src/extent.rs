//! What a replica knows about an extent, apart from its data.

use crate::{BLOCKS_PER_EXTENT, EXTENT_BYTES, Version};

/// The checksum of a block of zeros.
pub const ZERO_BLOCK_CHECKSUM: u32 = 0xc71c_0011;

/// What an entry has as the checksum of a block that its clone still inherits (rule F6). Such a block is in the zero mask,
/// so the replica itself reads it as zeros. The other blocks in that mask have the checksum 0.
pub const INHERITED_MARK: u32 = u32::from_le_bytes(*b"INHT");

/// The blocks that an entry marks as inherited, one bit each.
pub fn inherited_blocks(zero_mask: u16, checksums: &[u32; 16]) -> u16 {
    let marked = (0..BLOCKS_PER_EXTENT).filter(|block| checksums[*block as usize] == INHERITED_MARK);
    marked.fold(0, |blocks, block| blocks | 1 << block) & zero_mask
}

/// What a write within one extent does to the extent's other blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Others {
    /// They stay as they are.
    #[default]
    Kept,
    /// They become zeros.
    Zeroed,
    /// They are marked as inherited (rule F6).
    Inherited,
}

/// What a write records besides its data. A write that has any marks lies within one extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Marks {
    /// Those of its blocks that are recorded as lost, whatever its data has there (rule F9). Bit 0 is its first block.
    pub lost: u16,
    /// What becomes of the rest of the extent.
    pub others: Others,
}

impl Marks {
    /// Those of an ordinary write.
    pub const NONE: Self = Self { lost: 0, others: Others::Kept };

    /// The offset and length of what a write of these bytes changes.
    pub fn changed(self, offset: u64, length: u64) -> (u64, u64) {
        match self.others {
            Others::Kept => (offset, length),
            Others::Zeroed | Others::Inherited => (offset - offset % EXTENT_BYTES, EXTENT_BYTES),
        }
    }
}

/// What a replica cannot supply of an extent (rule L1).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Loss {
    /// The lost blocks, one bit each. None of them is known to be zeros. Their checksums are those of the content that
    /// they should have, or 0 if that is unknown, too.
    pub blocks: u16,
    /// Whether the extent's version is only an upper bound, because its map entry was damaged. All blocks are lost then.
    pub is_version_unknown: bool,
}

impl Loss {
    /// Nothing is lost.
    pub const NONE: Self = Self::of(0);
    /// Nothing is known.
    pub const ALL: Self = Self { blocks: u16::MAX, is_version_unknown: true };

    /// The loss of these blocks.
    pub const fn of(blocks: u16) -> Self {
        Self { blocks, is_version_unknown: false }
    }

    /// Whether anything is lost.
    pub const fn is_some(self) -> bool {
        self.blocks != 0
    }

    /// Whether an extent with these blocks of zeros can have this loss.
    pub const fn fits(self, zero_mask: u16) -> bool {
        self.blocks & zero_mask == 0 && (!self.is_version_unknown || self.blocks == u16::MAX)
    }
}

/// The content of a map entry, without the place of its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExtentInfo {
    /// The seq of the last write.
    pub version: Version,
    /// The blocks that read as zeros, one bit each.
    pub zero_mask: u16,
    /// The checksums of the other blocks, and [`INHERITED_MARK`] for those that are inherited.
    pub checksums: [u32; 16],
    /// What is lost.
    pub loss: Loss,
}

impl ExtentInfo {
    /// An extent of which nothing is known, except that no write after `bound` has changed it.
    pub const fn unknown(bound: Version) -> Self {
        Self { version: bound, zero_mask: 0, checksums: [0; 16], loss: Loss::ALL }
    }

    /// The version, unless it is only a bound.
    pub fn known_version(&self) -> Option<Version> {
        (!self.loss.is_version_unknown).then_some(self.version)
    }

    /// The blocks for which both name a checksum, but not the same one.
    pub fn contradictions(&self, other: &Self) -> u16 {
        let differs =
            |block: &u32| self.checksum(*block).zip(other.checksum(*block)).is_some_and(|(a, b)| a != b);
        (0..BLOCKS_PER_EXTENT).filter(differs).fold(0, |blocks, block| blocks | 1 << block)
    }

    /// A digest of the checksums, which is 0 for an extent of zeros. `None` if anything is lost. It leaves out the
    /// version, because equal replicas may disagree on that (rule S3).
    pub fn digest(&self) -> Option<u64> {
        if self.loss.is_some() {
            return None;
        }
        let checksums = (0..BLOCKS_PER_EXTENT).filter_map(|block| Some((block, self.checksum(block)?)));
        let with_data = checksums.filter(|(_, checksum)| *checksum != ZERO_BLOCK_CHECKSUM);
        Some(
            with_data.fold(0, |digest, (block, checksum)| {
                mix(digest, u64::from(block) << 32 | u64::from(checksum))
            }),
        )
    }

    /// The checksum of the content that a block should have, if that is known.
    fn checksum(&self, block: u32) -> Option<u32> {
        match self.checksums[block as usize] {
            INHERITED_MARK => Some(INHERITED_MARK),
            _ if self.zero_mask >> block & 1 == 1 => Some(ZERO_BLOCK_CHECKSUM),
            0 if self.loss.blocks >> block & 1 == 1 => None,
            checksum => Some(checksum),
        }
    }
}

/// Adds a word to a digest, with a step of SplitMix64. Storage nodes of different versions compare their digests, so this
/// must not change. A CRC would be a poor choice, because the words are CRCs themselves.
pub const fn mix(digest: u64, word: u64) -> u64 {
    let mut bits = (digest ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ bits >> 31
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seq;

    fn with(block: usize, checksum: u32) -> ExtentInfo {
        let mut checksums = [0; 16];
        checksums[block] = checksum;
        ExtentInfo { version: Seq(1), zero_mask: !(1 << block), checksums, loss: Loss::NONE }
    }

    #[test]
    fn a_digest_depends_only_on_what_the_blocks_read_as() {
        assert_eq!(with(0, 0).digest(), Some(0xe220_a839_7b1d_cdaf));
        assert_eq!(with(3, 7).digest(), ExtentInfo { version: Seq(9), ..with(3, 7) }.digest());
        assert_ne!(with(3, 7).digest(), with(4, 7).digest());
        assert_eq!(with(3, ZERO_BLOCK_CHECKSUM).digest(), Some(0));
        assert_eq!(ExtentInfo { loss: Loss::of(1 << 3), ..with(3, 7) }.digest(), None);
    }

    #[test]
    fn only_known_checksums_contradict_each_other() {
        assert_eq!(with(3, 7).contradictions(&with(4, 7)), 0b1_1000);
        assert_eq!(with(3, 7).contradictions(&ExtentInfo { loss: Loss::of(1 << 3), ..with(3, 8) }), 0b1000);
        assert_eq!(with(3, 7).contradictions(&ExtentInfo::unknown(Seq(5))), 0);
    }
}
