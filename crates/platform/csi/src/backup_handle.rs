//! The id under which Kubernetes knows a backup. It has nothing that only one cluster knows, not even the name that the
//! movers give to the repository.

use crate::VolumeHandle;
use quoin_cluster::rules;
use quoin_types::hex;
use std::fmt;

const PREFIX: &str = "backup/";

/// The beginning of a repository's id. All of it would leave no room for the names that Kubernetes gives to snapshots.
pub(crate) type RepositoryTag = [u8; 8];

/// `backup/REPOSITORY/CLUSTER.VOLUME/NAME`, which is also valid as a label.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BackupHandle {
    pub(crate) repository: RepositoryTag,
    /// The volume that was backed up. Its handle is also the name of its series.
    pub(crate) volume: VolumeHandle,
    pub(crate) name: String,
}

impl BackupHandle {
    /// The longest name with which every handle fits into the 128 bytes that CSI allows.
    pub(crate) const NAME_BYTES_MAX: usize = 50;

    /// `None` if Quoin cannot have issued this id.
    pub(crate) fn parse(id: &str) -> Option<Self> {
        let (tag, rest) = id.strip_prefix(PREFIX)?.split_once('/')?;
        let (volume, name) = rest.split_once('/')?;
        let mut repository = RepositoryTag::default();
        hex::decode_into(tag.as_bytes(), &mut repository)?;
        let handle = Self { repository, volume: VolumeHandle::parse(volume)?, name: name.to_owned() };
        // Calls are queued by id, so it must have only one spelling.
        (rules::check_snapshot_name(name).is_ok() && handle.to_string() == id).then_some(handle)
    }
}

impl fmt::Display for BackupHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}/{}/{}", hex::encode(&self.repository), self.volume, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Claim, SnapshotHandle};
    use quoin_types::{ClusterId, VolumeId};

    #[test]
    fn the_longest_handle_fits_and_is_never_taken_for_another_kind() {
        let volume = VolumeHandle { cluster: ClusterId([0xab; 16]), volume: VolumeId(u64::MAX) };
        let name = "1.2.".repeat(20)[..BackupHandle::NAME_BYTES_MAX].to_owned();
        let handle = BackupHandle { repository: [0xcd; 8], volume, name };
        let id = handle.to_string();
        assert_eq!((id.len(), BackupHandle::parse(&id)), (128, Some(handle)));
        assert!(Claim::parse(&id).is_none() && SnapshotHandle::parse(&id).is_none());
        rules::check_labels(&[("key".to_owned(), id.clone())].into()).unwrap();
        let others =
            [format!("{volume}.7"), format!("{id}/a"), id.replace("cd", "CD"), id.replacen("cd", "", 1)];
        assert_eq!(others.map(|id| BackupHandle::parse(&id)), [None, None, None, None]);
    }
}
