//! Chooses the sparse packs whose live pieces a backup uploads again, so that they can be collected one day.

use crate::format::names::PackId;
use crate::format::usage::{Row, Usage};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// A pack is sparse if less than this much of it is alive.
const LIVE_PERCENT_MIN: u64 = 40;
/// Vacating may add this share of what the last backup has uploaded of changes, and at least one pack.
const BUDGET_DIVISOR: u64 = 10;
const PACKS_MAX: usize = 4096;

/// The chosen packs, and the extents at which their pieces may be.
#[derive(Default)]
pub(super) struct Sparse(BTreeMap<PackId, RangeInclusive<u32>>);

impl Sparse {
    /// Takes the emptiest first, because they free the most for the least.
    pub(super) fn choose(usage: &Usage, changed_bytes: u64) -> Self {
        let live_percent = |row: &Row| u64::from(row.live_bytes) * 100 / u64::from(row.end.max(1));
        let mut sparse: Vec<_> = usage.rows().filter(|row| live_percent(row) < LIVE_PERCENT_MIN).collect();
        sparse.sort_by_key(|row| live_percent(row));
        let (mut chosen, mut bytes) = (BTreeMap::new(), 0);
        for row in sparse.into_iter().take(PACKS_MAX) {
            bytes += u64::from(row.live_bytes);
            if !chosen.is_empty() && bytes > changed_bytes / BUDGET_DIVISOR {
                break;
            }
            chosen.insert(row.pack, row.first..=row.last);
        }
        Self(chosen)
    }

    pub(super) fn contains(&self, pack: PackId) -> bool {
        self.0.contains_key(&pack)
    }

    /// The parts of these extents in which pieces of the packs may begin.
    pub(super) fn within(&self, extents: Range<u32>) -> impl Iterator<Item = Range<u32>> {
        let cut = move |range: &RangeInclusive<u32>| {
            extents.start.max(*range.start())..extents.end.min(range.end().saturating_add(1))
        };
        self.0.values().map(cut).filter(|part| !part.is_empty())
    }
}
