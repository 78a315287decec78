//! Describes volumes and snapshots as NBD exports.

use crate::control::{AttachmentInfo, OpenError, OpenErrorKind};
use crate::core::SnapshotRef;
use quoin_nbd::{BlockSizes, ExportError, ExportErrorKind, ExportInfo, PAYLOAD_BYTES_MAX};
use quoin_types::{BLOCK_BYTES, ClusterId};

/// Added to a volume's name, this names its read-only export. No volume's name may contain it.
const READ_ONLY_SUFFIX: &str = "+ro";
/// Added to the name of an attached volume, this names an empty export that exists only if the volume is shared.
pub const SHARED_SUFFIX: &str = "+shared";

/// The volume or [snapshot](quoin_types::SnapshotName) that an export's name refers to, and whether it asks for
/// reading only.
pub fn exported_volume(name: &str) -> (&str, bool) {
    name.strip_suffix(READ_ONLY_SUFFIX).map_or((name, false), |name| (name, true))
}

/// Describes the export with this name. Only a client that opens it learns the attachment.
pub fn export_info(
    name: &str,
    size_bytes: u64,
    read_only: bool,
    attachment: Option<AttachmentInfo>,
) -> ExportInfo {
    ExportInfo {
        name: name.into(),
        description: "a replicated Quoin volume".into(),
        size_bytes,
        read_only: read_only || exported_volume(name).1,
        multi_conn: true,
        block_sizes: BlockSizes::new(1, BLOCK_BYTES as u32, PAYLOAD_BYTES_MAX)
            .expect("sizes that fit each other"),
        attachment: attachment.map(Into::into),
    }
}

/// Describes the export of a snapshot. It has no attachment, so its id takes the place of the epochs: what a client has
/// cached stays valid exactly as long as that is the same.
pub fn snapshot_info(name: &str, cluster: ClusterId, of: SnapshotRef, size_bytes: u64) -> ExportInfo {
    let (volume, id) = (of.volume.0, of.snapshot.0);
    ExportInfo {
        description: "a snapshot of a Quoin volume".into(),
        attachment: Some(quoin_nbd::AttachmentInfo {
            cluster: cluster.0,
            volume,
            epoch: id,
            unbroken_since: id,
        }),
        ..export_info(name, size_bytes, true, None)
    }
}

impl From<AttachmentInfo> for quoin_nbd::AttachmentInfo {
    fn from(info: AttachmentInfo) -> Self {
        Self {
            cluster: info.cluster.0,
            volume: info.volume.0,
            epoch: info.epoch.0,
            unbroken_since: info.unbroken_since.0,
        }
    }
}

impl From<&OpenError> for ExportError {
    fn from(error: &OpenError) -> Self {
        let kind = match error.kind {
            OpenErrorKind::Unknown => ExportErrorKind::Unknown,
            OpenErrorKind::Unavailable => ExportErrorKind::Shutdown,
            OpenErrorKind::Denied => ExportErrorKind::Policy,
        };
        let elsewhere = error.elsewhere.map(Into::into);
        Self { kind, message: error.message.clone(), elsewhere }
    }
}
