//! Which releases can run in one cluster with this version. Stored data is another matter: it opens whatever wrote it.

use std::fmt;

/// A release, without its patch number, which changes nothing between programs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReleaseNumber {
    major: u32,
    minor: u32,
}

impl ReleaseNumber {
    /// The oldest one whose programs work with this version's.
    pub const OLDEST: Self = Self { major: 0, minor: 5 };

    /// The release with these numbers.
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// The release of a version as programs report it, such as `0.5.0+d345549f`.
    pub fn of(version: &str) -> Option<Self> {
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        Some(Self { major: numbers.next()??, minor: numbers.next()?? })
    }

    /// What to do about a program, or a cluster, that is older than [`ReleaseNumber::OLDEST`].
    pub fn way_to_upgrade(what: &str) -> String {
        format!(
            "upgrade {what} to {} first, or stop the whole cluster and upgrade everything at once",
            Self::OLDEST
        )
    }
}

impl fmt::Display for ReleaseNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}
