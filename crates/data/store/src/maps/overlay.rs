//! Changes that are not in the live map yet (E1). Reads look here first. The data is in [`crate::apply::slot_data`].

use crate::Lsn;
use crate::format::entry::Entry;
use quoin_types::collections::HashMap;
use quoin_types::{ExtentIndex, Version};
use std::collections::BTreeMap;
use std::ops::Range;

/// The changes of one replica that are not applied yet.
#[derive(Default)]
pub(crate) struct Overlay {
    /// The latest entry of each changed extent, and its record.
    extents: HashMap<ExtentIndex, (Lsn, Entry)>,
    /// Ranges that were zeroed, by their first extent. They do not overlap. An extent that is not in `extents` still
    /// has its old entry in the map, and zeroing only changes it if it has data ([`Entry::after_zero`]). So of several
    /// records the first one counts, and a range costs the same whatever its length.
    zeroed: BTreeMap<u32, Zeroed>,
}

#[derive(Clone, Copy)]
struct Zeroed {
    end: u32,
    version: Version,
    lsn: Lsn,
}

impl Overlay {
    pub(super) fn is_empty(&self) -> bool {
        self.extents.is_empty() && self.zeroed.is_empty()
    }

    /// The extent's latest entry, if it is known without the map.
    pub(crate) fn get(&self, extent: ExtentIndex) -> Option<Entry> {
        self.extents.get(&extent).map(|(_, entry)| *entry)
    }

    /// The version that zeroed the extent's entry in the map, if any.
    pub(crate) fn zeroed_by(&self, extent: ExtentIndex) -> Option<Version> {
        let (_, zeroed) = self.zeroed.range(..=extent.0).next_back()?;
        (extent.0 < zeroed.end).then_some(zeroed.version)
    }

    /// Whether a change of the extent is not in the map yet.
    pub(crate) fn has(&self, extent: ExtentIndex) -> bool {
        self.extents.contains_key(&extent) || self.zeroed_by(extent).is_some()
    }

    /// The entries that are known without the map, from extent `from` on, in order.
    pub(crate) fn sorted_from(&self, from: ExtentIndex) -> Vec<(ExtentIndex, Entry)> {
        let all = self.extents.iter().filter(|(extent, _)| **extent >= from);
        let mut list: Vec<_> = all.map(|(extent, (_, entry))| (*extent, *entry)).collect();
        list.sort_unstable_by_key(|(extent, _)| *extent);
        list
    }

    /// Sets the extent's latest entry.
    pub(crate) fn put(&mut self, lsn: Lsn, extent: ExtentIndex, entry: Entry) {
        self.extents.insert(extent, (lsn, entry));
    }

    /// Zeroes these extents as a whole.
    pub(crate) fn zero(&mut self, lsn: Lsn, extents: Range<u32>, version: Version) {
        for extent in self.known_in(extents.clone()) {
            if let Some((since, entry)) = self.extents.get_mut(&extent) {
                let now = Entry::after_zero(Some(*entry), version);
                if now != *entry {
                    (*since, *entry) = (lsn, now);
                }
            }
        }
        let before = self.zeroed.range(..extents.start).next_back();
        let mut from = before.map_or(extents.start, |(_, zeroed)| zeroed.end.max(extents.start));
        while from < extents.end {
            let next = self.zeroed.range(from..extents.end).next();
            let (end, after) =
                next.map_or((extents.end, extents.end), |(start, zeroed)| (*start, zeroed.end));
            if from < end {
                self.zeroed.insert(from, Zeroed { end, version, lsn });
            }
            from = after;
        }
    }

    /// Changes of the extent up to `lsn` are in the map now.
    pub(crate) fn applied(&mut self, lsn: Lsn, extent: ExtentIndex) {
        if self.extents.get(&extent).is_some_and(|(since, _)| *since <= lsn) {
            self.extents.remove(&extent);
        }
    }

    /// As [`Overlay::applied`], for extents that were zeroed as a whole.
    pub(crate) fn applied_zero(&mut self, lsn: Lsn, extents: Range<u32>) {
        for extent in self.known_in(extents.clone()) {
            self.applied(lsn, extent);
        }
        let done = self.zeroed.range(extents).filter(|(_, zeroed)| zeroed.lsn <= lsn);
        let done: Vec<u32> = done.map(|(start, _)| *start).collect();
        for start in done {
            self.zeroed.remove(&start);
        }
    }

    /// Those of `self.extents` that are in the range. Searches whichever has fewer.
    fn known_in(&self, range: Range<u32>) -> Vec<ExtentIndex> {
        if range.len() <= self.extents.len() {
            range.map(ExtentIndex).filter(|extent| self.extents.contains_key(extent)).collect()
        } else {
            self.extents.keys().copied().filter(|extent| range.contains(&extent.0)).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::slots::Slot;
    use quoin_types::Seq;

    fn zeroed(overlay: &Overlay) -> Vec<u64> {
        let by = |extent| overlay.zeroed_by(ExtentIndex(extent)).map_or(0, |version| version.0);
        (0..12).map(by).collect()
    }

    #[test]
    fn the_first_of_overlapping_ranges_counts_until_it_is_applied() {
        let mut overlay = Overlay::default();
        overlay.zero(Lsn(1), 2..4, Seq(1));
        overlay.zero(Lsn(2), 6..8, Seq(2));
        overlay.zero(Lsn(3), 3..10, Seq(3));
        assert_eq!(zeroed(&overlay), [0, 0, 1, 1, 3, 3, 2, 2, 3, 3, 0, 0]);
        overlay.zero(Lsn(4), 0..12, Seq(4));
        assert_eq!(zeroed(&overlay), [4, 4, 1, 1, 3, 3, 2, 2, 3, 3, 4, 4]);
        overlay.applied_zero(Lsn(2), 2..4);
        overlay.applied_zero(Lsn(2), 6..8);
        assert_eq!(zeroed(&overlay), [4, 4, 0, 0, 3, 3, 0, 0, 3, 3, 4, 4]);
        overlay.applied_zero(Lsn(4), 3..10);
        overlay.applied_zero(Lsn(4), 0..12);
        assert!(overlay.zeroed.is_empty());
    }

    #[test]
    fn zeroing_changes_only_entries_with_data() {
        let data = Entry { slot: Some(Slot(3)), zero_mask: 1, ..Entry::zeroed(Seq(1)) };
        for range in [0..3, 0..1000] {
            let mut overlay = Overlay::default();
            overlay.put(Lsn(1), ExtentIndex(0), data);
            overlay.put(Lsn(2), ExtentIndex(1), Entry::zeroed(Seq(2)));
            overlay.put(Lsn(3), ExtentIndex(2), Entry::UNTOUCHED);
            overlay.zero(Lsn(4), range.clone(), Seq(4));
            let found = [0, 1, 2].map(|extent| overlay.get(ExtentIndex(extent)).unwrap());
            assert_eq!(found, [Entry::zeroed(Seq(4)), Entry::zeroed(Seq(2)), Entry::UNTOUCHED]);
            overlay.applied_zero(Lsn(3), range.clone());
            assert_eq!(overlay.sorted_from(ExtentIndex(0)), [(ExtentIndex(0), Entry::zeroed(Seq(4)))]);
            overlay.applied_zero(Lsn(4), range);
            assert!(overlay.extents.is_empty() && overlay.zeroed.is_empty());
        }
    }
}
