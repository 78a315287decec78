//! The digest of a block of map entries (E11): a polynomial, modulo 2⁶⁴, of the checksums of the entries that end in it.
//!
//! A CRC-32 of the block would not do, because all entries that end with their own CRC-32 look the same to it. The polynomial
//! also shows which checksum is wrong, if it is only one.

use super::BLOCK;
use super::entry::ENTRY_BYTES;
use std::num::NonZeroU64;

const CHECKSUM_BYTES: usize = 4;
/// Any odd number without a pattern would do.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
const INVERSE: u64 = 0xf1de_83e1_9937_733d;

const _: () = assert!(FACTOR.wrapping_mul(INVERSE) == 1);
const _: () = assert!(ENTRY_BYTES.is_multiple_of(CHECKSUM_BYTES), "no checksum spans two blocks");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Digest(pub(crate) NonZeroU64);

impl Digest {
    /// That of the block at this offset of a file, whose entries begin with its second block.
    pub(crate) fn of(block: &[u8; BLOCK], offset: u64) -> Self {
        let add = |sum: u64, at| sum.wrapping_mul(FACTOR).wrapping_add(checksum(block, at).into());
        Self(NonZeroU64::new(places(offset).fold(1, add)).unwrap_or(NonZeroU64::MAX))
    }

    /// Changes a block that should have this digest so that no outdated entry in it is valid. If only one checksum is
    /// wrong, it is put right, and then shows whether the rest of its entry is. Otherwise the block is zeroed.
    pub(crate) fn enforce(self, block: &mut [u8; BLOCK], offset: u64) {
        let mut difference = self.0.get().wrapping_sub(Self::of(block, offset).0.get());
        for at in places(offset).rev() {
            // For any other entry, the chance that this fits is 2⁻³².
            if let Ok(right) = u32::try_from(difference.wrapping_add(checksum(block, at).into())) {
                block[at..at + CHECKSUM_BYTES].copy_from_slice(&right.to_le_bytes());
                return;
            }
            difference = difference.wrapping_mul(INVERSE);
        }
        block.fill(0);
    }
}

/// Where the checksums are in the block at this offset.
fn places(offset: u64) -> impl DoubleEndedIterator<Item = usize> {
    let in_previous_block = ((offset - BLOCK as u64) % ENTRY_BYTES as u64) as usize;
    (ENTRY_BYTES - CHECKSUM_BYTES - in_previous_block..BLOCK).step_by(ENTRY_BYTES)
}

fn checksum(block: &[u8; BLOCK], at: usize) -> u32 {
    u32::from_le_bytes(block.as_chunks::<CHECKSUM_BYTES>().0[at / CHECKSUM_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> [u8; BLOCK] {
        std::array::from_fn(|at| (at % 251) as u8)
    }

    #[test]
    fn every_entrys_checksum_is_in_one_digest() {
        let found = (1..=6).flat_map(|block| places(block * 4096).map(move |at| block * 4096 + at as u64));
        assert!(found.eq((0..256).map(|entry| 4096 + entry * 96 + 92)));
    }

    /// Disks have digests, so the function must not change.
    #[test]
    fn it_is_computed_as_documented() {
        assert_eq!(Digest::of(&sample(), 8192).0.get(), 0xafaa_9521_3db8_3d22);
    }

    /// Two entries that change in the same way have the same bits of their checksums flipped.
    #[test]
    fn one_wrong_checksum_is_put_right_and_two_are_not_taken_for_one() {
        for offset in [4096, 8192, 12_288] {
            let digest = Digest::of(&sample(), offset);
            for (first, second) in places(offset).flat_map(|a| places(offset).map(move |b| (a, b))) {
                let mut block = sample();
                let expected = if first == second { block } else { [0; BLOCK] };
                block[first + 3] ^= 0x80;
                block[second + 3] ^= if first == second { 1 } else { 0x80 };
                digest.enforce(&mut block, offset);
                assert!(block == expected, "{offset}: {first} and {second}");
            }
        }
    }
}
