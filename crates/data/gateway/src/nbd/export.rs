//! Describes volumes as NBD exports.

use crate::control::{AttachmentInfo, OpenError, OpenErrorKind};
use quoin_nbd::{BlockSizes, ExportError, ExportErrorKind, ExportInfo, PAYLOAD_BYTES_MAX};
use quoin_types::BLOCK_BYTES;

/// Added to a volume's name, this names its read-only export. No volume's name may contain it.
const READ_ONLY_SUFFIX: &str = "+ro";

/// The volume that an export's name refers to, and whether the export is read-only.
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
