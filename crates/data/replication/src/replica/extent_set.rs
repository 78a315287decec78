//! A set of extents, which takes about a bit for each if they are close together.

use quoin_types::ExtentIndex;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ExtentSet {
    /// One bit for each extent, 64 to an entry. No entry is zero.
    words: BTreeMap<u32, u64>,
    len: u64,
}

fn place_of(extent: ExtentIndex) -> (u32, u64) {
    (extent.0 / 64, 1 << (extent.0 % 64))
}

impl ExtentSet {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn insert(&mut self, extent: ExtentIndex) {
        let (at, bit) = place_of(extent);
        let word = self.words.entry(at).or_default();
        self.len += u64::from(*word & bit == 0);
        *word |= bit;
    }

    /// Returns whether it was in the set.
    pub(super) fn remove(&mut self, extent: ExtentIndex) -> bool {
        let (at, bit) = place_of(extent);
        let Some(word) = self.words.get_mut(&at).filter(|word| **word & bit != 0) else { return false };
        *word &= !bit;
        if *word == 0 {
            self.words.remove(&at);
        }
        self.len -= 1;
        true
    }

    /// The first one that is not below `from`.
    pub(super) fn first_from(&self, from: ExtentIndex) -> Option<ExtentIndex> {
        let (first, bit) = place_of(from);
        self.words.range(first..).find_map(|(at, word)| {
            let word = if *at == first { word & !(bit - 1) } else { *word };
            (word != 0).then(|| ExtentIndex(at * 64 + word.trailing_zeros()))
        })
    }

    pub(super) fn pop_first(&mut self) -> Option<ExtentIndex> {
        let first = self.first_from(ExtentIndex::ZERO)?;
        self.remove(first);
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::random::Random;
    use std::collections::BTreeSet;

    #[test]
    fn it_behaves_like_a_plain_set() {
        let (mut set, mut plain, mut random) = (ExtentSet::default(), BTreeSet::new(), Random::new(1));
        for _ in 0..5000 {
            let extent = ExtentIndex(random.below(400) as u32);
            match random.below(4) {
                0 => assert_eq!(set.remove(extent), plain.remove(&extent)),
                1 => assert_eq!(set.pop_first(), plain.pop_first()),
                _ => {
                    set.insert(extent);
                    plain.insert(extent);
                }
            }
            assert_eq!(set.first_from(extent), plain.range(extent..).next().copied());
            assert_eq!(set.len(), plain.len() as u64);
        }
    }
}
