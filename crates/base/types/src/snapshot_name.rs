//! How snapshots are named as exports and on the command line. No volume's name has ever contained an `@`.

use crate::{SnapshotId, VolumeId};
use std::fmt;

/// A name that refers to a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotName<'a> {
    /// `VOLUME@SNAPSHOT`: whichever snapshot has these names now.
    Words(&'a str, &'a str),
    /// `@VOLUME.SNAPSHOT`, with ids: always the same snapshot. Another dot and any text may follow, by which a client
    /// tells its disks apart.
    Ids(VolumeId, SnapshotId),
}

impl<'a> SnapshotName<'a> {
    /// `None` for a name without an `@`, which refers to a volume. Does not check that such a snapshot can exist.
    pub fn parse(name: &'a str) -> Option<Self> {
        let (volume, snapshot) = name.split_once('@')?;
        let mut ids = snapshot.split('.').map(|id| id.parse().ok());
        Some(match (volume, ids.next().flatten(), ids.next().flatten()) {
            ("", Some(volume), Some(snapshot)) => Self::Ids(VolumeId(volume), SnapshotId(snapshot)),
            _ => Self::Words(volume, snapshot),
        })
    }
}

impl fmt::Display for SnapshotName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Words(volume, snapshot) => write!(f, "{volume}@{snapshot}"),
            Self::Ids(volume, snapshot) => write!(f, "@{volume}.{snapshot}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotName::{Ids, Words};
    use super::*;

    #[test]
    fn only_names_with_an_at_sign_refer_to_snapshots() {
        for (name, expected) in [
            ("team/db:data.0", None),
            ("7.12", None),
            ("db@monday", Some(Words("db", "monday"))),
            ("7@1.2", Some(Words("7", "1.2"))),
            ("@7", Some(Words("", "7"))),
            ("@7.12", Some(Ids(VolumeId(7), SnapshotId(12)))),
        ] {
            assert_eq!(SnapshotName::parse(name), expected);
            assert!(expected.is_none_or(|parsed| parsed.to_string() == name));
        }
        assert_eq!(SnapshotName::parse("@7.12.pvc.1"), Some(Ids(VolumeId(7), SnapshotId(12))));
    }
}
