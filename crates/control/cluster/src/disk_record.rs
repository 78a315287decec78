//! A disk's record of damage and I/O errors, and the rule for when it keeps failing.
//!
//! The storage node counts over the disk's whole life. Clearing only notes how far that count had come, so it needs no
//! help from the node, and no report can bring back what was cleared.

use crate::codec::codec;
use quoin_api::v1::{self, DiskErrors};

/// A disk keeps failing after this many errors. One bad sector causes fewer, even if it holds map entries.
const ERRORS_MIN: u64 = 100;
/// Or after errors on this many occasions, each of which lasts for an hour.
const OCCASIONS_MIN: u32 = 3;
const OCCASION_MS: u64 = 3_600_000;
/// Both are counted anew after this long without an error.
const QUIET_MS: u64 = 30 * 86_400_000;

/// What a disk has got wrong.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct DiskRecord {
    /// Its errors since it was formatted.
    pub lifetime: DiskErrors,
    /// Those of them that an operator has cleared.
    pub cleared: DiskErrors,
    /// When the last of the others was recorded.
    pub last_unix_ms: u64,
    /// Whether it keeps failing. Time does not end that, since a disk that is not used makes no errors.
    pub is_failing: bool,
    /// The errors and occasions since it was last quiet for long, and when the last occasion began.
    recent: u64,
    occasions: u32,
    occasion_unix_ms: u64,
}

codec!(DiskRecord <=> v1::StateDiskRecord {
    lifetime, cleared, last_unix_ms, recent, occasions, occasion_unix_ms; is_failing: failing
});

impl DiskRecord {
    /// The errors that are not cleared.
    pub fn errors(&self) -> DiskErrors {
        self.lifetime.since(self.cleared)
    }

    /// The record after a report of the disk's errors since it was formatted.
    #[must_use]
    pub fn with(mut self, lifetime: DiskErrors, unix_ms: u64) -> Self {
        let new = lifetime.since(self.lifetime).count();
        if new == 0 {
            return self;
        }
        if unix_ms.saturating_sub(self.last_unix_ms) >= QUIET_MS {
            self.recent = 0;
            self.occasions = 0;
        }
        // The clock may have been set back.
        if self.occasions == 0 || unix_ms.abs_diff(self.occasion_unix_ms) >= OCCASION_MS {
            self.occasions = self.occasions.saturating_add(1);
            self.occasion_unix_ms = unix_ms;
        }
        self.lifetime = self.lifetime.at_least(lifetime);
        self.last_unix_ms = unix_ms;
        self.recent = self.recent.saturating_add(new);
        self.is_failing |= self.recent >= ERRORS_MIN || self.occasions >= OCCASIONS_MIN;
        self
    }

    /// Whether this record has an occasion or a verdict that an earlier one lacks, and not just higher counts.
    pub fn is_news_after(&self, earlier: &Self) -> bool {
        let news = |record: &Self| (record.is_failing, record.occasions, record.occasion_unix_ms);
        !earlier.is_failing && news(self) != news(earlier)
    }

    /// The record of a disk whose errors so far are all cleared.
    pub(crate) fn cleared_at(lifetime: DiskErrors) -> Self {
        Self { lifetime, cleared: lifetime, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 60;

    /// Whether a disk is failing after these numbers of new errors at these minutes.
    fn fails(reports: &[(u64, u64)]) -> bool {
        let add = |record: DiskRecord, (io_errors, minute): &(u64, u64)| {
            let new = DiskErrors { io_errors: *io_errors, damaged_extents: 0 };
            record.with(record.lifetime.plus(new), minute * 60_000)
        };
        reports.iter().fold(DiskRecord::default(), add).is_failing
    }

    #[test]
    fn a_disk_fails_after_many_errors_or_three_occasions() {
        assert!(!fails(&[(99, 0), (0, DAY), (0, 2 * DAY)]));
        assert!(fails(&[(99, 0), (1, 1)]));
        assert!(!fails(&[(1, 0), (1, 20), (1, 59), (1, 60), (1, 119)]));
        assert!(fails(&[(1, 0), (1, 60), (1, 29 * DAY)]));
    }

    #[test]
    fn a_quiet_month_forgives_errors_but_does_not_end_the_verdict() {
        assert!(!fails(&[(60, 0), (1, DAY), (60, 31 * DAY)]));
        assert!(fails(&[(100, 0), (1, 400 * DAY)]));
    }
}
