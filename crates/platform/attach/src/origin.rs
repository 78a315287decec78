//! The attachment that a device began with, and whether the device may continue under a later one.

use quoin_nbd::AttachmentInfo;
use quoin_types::{ClusterId, Epoch, SnapshotId, SnapshotName, VolumeId};
use std::fmt;
use std::str::FromStr;

/// The attachment under which a device was created. Everything that the kernel has cached of the volume was read or
/// written since then.
///
/// It never changes. A later attachment may turn out to be lossy (rule A2) only after the device has continued under
/// it. If the origin followed the attachments, that one would then count as the device's own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The volume's number in the cluster.
    pub volume: VolumeId,
    /// The number of the attachment; for a snapshot, its id.
    pub epoch: Epoch,
}

impl Origin {
    /// The export to reconnect to, for a device that was attached by this name. A snapshot is found by its ids, because
    /// its names may have changed, or passed to another one.
    pub(crate) fn export_for(self, name: &str) -> String {
        match SnapshotName::parse(name) {
            Some(SnapshotName::Words(..)) => {
                SnapshotName::Ids(self.volume, SnapshotId(self.epoch.0)).to_string()
            }
            Some(SnapshotName::Ids(..)) | None => name.to_owned(),
        }
    }

    /// Whether the kernel's cache is still valid under this attachment: it is the same volume, no other gateway had it
    /// for clients since, and nothing was lost (rules A2, C4).
    pub fn is_continued_by(self, now: &AttachmentInfo) -> bool {
        let is_same = now.cluster == self.cluster.0 && now.volume == self.volume.0;
        // If the managers issue lower numbers than before, they were restored from a backup and do not know what has
        // happened since.
        is_same && (now.unbroken_since..=now.epoch).contains(&self.epoch.0)
    }
}

impl From<AttachmentInfo> for Origin {
    fn from(now: AttachmentInfo) -> Self {
        Self { cluster: ClusterId(now.cluster), volume: VolumeId(now.volume), epoch: Epoch(now.epoch) }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.cluster, self.volume, self.epoch)
    }
}

/// The text is not an attachment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OriginError;

impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split('.');
        let cluster = parts.next().and_then(|part| part.parse().ok()).ok_or(OriginError)?;
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or(OriginError);
        let (volume, epoch) = (VolumeId(number()?), Epoch(number()?));
        parts.next().is_none().then_some(Self { cluster, volume, epoch }).ok_or(OriginError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_only_continues_within_an_unbroken_run() {
        let now =
            |unbroken_since, epoch| AttachmentInfo { cluster: [1; 16], volume: 7, epoch, unbroken_since };
        let origin = Origin::from(now(2, 5));
        for (since, epoch) in [(2, 5), (5, 5), (5, 6), (1, 100)] {
            assert!(origin.is_continued_by(&now(since, epoch)), "{since}..={epoch}");
        }
        for (since, epoch) in [(6, 6), (6, 100), (1, 4), (4, 4)] {
            assert!(!origin.is_continued_by(&now(since, epoch)), "{since}..={epoch}");
        }
        assert!(!origin.is_continued_by(&AttachmentInfo { volume: 8, ..now(1, 9) }), "another volume");
        assert!(!origin.is_continued_by(&AttachmentInfo { cluster: [2; 16], ..now(1, 9) }));
    }

    #[test]
    fn a_snapshots_device_returns_to_the_same_snapshot_and_to_no_other() {
        let snapshot = |id| AttachmentInfo { cluster: [1; 16], volume: 7, epoch: id, unbroken_since: id };
        let origin = Origin::from(snapshot(12));
        assert_eq!([11, 12, 13].map(|id| origin.is_continued_by(&snapshot(id))), [false, true, false]);
        let exports = ["db@monday", "@7.12.claim", "db"].map(|name| origin.export_for(name));
        assert_eq!(exports, ["@7.12", "@7.12.claim", "db"]);
    }

    #[test]
    fn origins_survive_formatting() {
        let origin = Origin { cluster: ClusterId([0xa0; 16]), volume: VolumeId(3), epoch: Epoch(u64::MAX) };
        assert_eq!(origin.to_string(), format!("{}.3.{}", "a0".repeat(16), u64::MAX));
        assert_eq!(origin.to_string().parse(), Ok(origin));
        let digits = "a0".repeat(16);
        for bad in ["", "a0.1.2", &digits, &format!("{digits}.1"), &format!("{digits}.1.2.3")] {
            assert_eq!(bad.parse::<Origin>(), Err(OriginError), "{bad}");
        }
    }
}
