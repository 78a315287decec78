//! Arithmetic and words for the counts of a disk's errors.

use crate::v1::DiskErrors;
use std::fmt;

impl DiskErrors {
    /// Errors of both kinds together.
    pub fn count(self) -> u64 {
        self.damaged_extents.saturating_add(self.io_errors)
    }

    /// The higher count of each kind. Counts only rise, so this merges two reports about one disk in any order.
    #[must_use]
    pub fn at_least(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }

    /// The sum.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// What was added to an earlier count.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            damaged_extents: with(self.damaged_extents, other.damaged_extents),
            io_errors: with(self.io_errors, other.io_errors),
        }
    }
}

impl fmt::Display for DiskErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count| if count == 1 { "" } else { "s" };
        match (self.damaged_extents, self.io_errors) {
            (0, 0) => write!(f, "no errors"),
            (extents, 0) => write!(f, "{extents} damaged extent{}", plural(extents)),
            (0, errors) => write!(f, "{errors} I/O error{}", plural(errors)),
            _ => write!(f, "{} and {}", Self { io_errors: 0, ..*self }, Self { damaged_extents: 0, ..*self }),
        }
    }
}
