//! How fast a volume's clients may read and write. The managers store this, and the volume's gateway enforces it.

use crate::units::duration::human;
use crate::units::size::Size;
use std::fmt;
use std::time::Duration;

/// The burst of a volume whose owner has not chosen one.
pub const BURST_MS_DEFAULT: u32 = 1000;

/// The limits of a volume. The default is to have none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct IoLimits {
    /// Requests per second; 0 for any number.
    pub iops: u32,
    /// Bytes per second, read and written together; 0 for any number.
    pub bytes_per_second: u64,
    /// For how long an unused allowance is saved up; 0 if there is no limit.
    pub burst_ms: u32,
}

/// New values for some of a volume's limits. The others stay as they are.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct IoLimitsChange {
    /// 0 removes this limit.
    pub iops: Option<u32>,
    /// 0 removes this limit.
    pub bytes_per_second: Option<u64>,
    /// It is forgotten with the last limit.
    pub burst_ms: Option<u32>,
}

impl IoLimits {
    /// Whether there is any limit.
    pub const fn any(self) -> bool {
        self.iops > 0 || self.bytes_per_second > 0
    }

    /// The limits after a change.
    #[must_use]
    pub fn with(self, change: IoLimitsChange) -> Self {
        let changed = Self {
            iops: change.iops.unwrap_or(self.iops),
            bytes_per_second: change.bytes_per_second.unwrap_or(self.bytes_per_second),
            burst_ms: change.burst_ms.unwrap_or(if self.any() { self.burst_ms } else { BURST_MS_DEFAULT }),
        };
        if changed.any() { changed } else { Self::default() }
    }
}

/// `3000 IOPS and 125 MiB/s, with a burst of 5 s`.
impl fmt::Display for IoLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.iops, self.bytes_per_second) {
            (0, 0) => return f.write_str("none"),
            (iops, 0) => write!(f, "{iops} IOPS")?,
            (0, bytes) => write!(f, "{}/s", Size(bytes))?,
            (iops, bytes) => write!(f, "{iops} IOPS and {}/s", Size(bytes))?,
        }
        write!(f, ", with a burst of {}", human(Duration::from_millis(self.burst_ms.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_what_it_does_not_name_until_the_last_limit_goes() {
        let change = |iops, bytes_per_second, burst_ms| IoLimitsChange { iops, bytes_per_second, burst_ms };
        let first = IoLimits::default().with(change(Some(3000), None, None));
        assert_eq!(first.to_string(), "3000 IOPS, with a burst of 1 s");
        let both = first.with(change(None, Some(125 << 20), Some(5000)));
        assert_eq!(both.to_string(), "3000 IOPS and 125 MiB/s, with a burst of 5 s");
        let second = both.with(change(Some(0), None, None));
        assert_eq!(second.to_string(), "125 MiB/s, with a burst of 5 s");
        assert_eq!(second.with(change(None, Some(0), None)), IoLimits::default());
    }
}
