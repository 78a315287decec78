//! What a client learns when it opens a volume, or why it cannot.

use super::{Attached, Control};
use crate::convert;
use crate::core::Core;
use quoin_api::v1;
use quoin_types::{ClusterId, Epoch, VolumeId};

/// A volume that is attached for a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Description {
    /// The volume.
    pub id: VolumeId,
    /// Its size, in bytes.
    pub size_bytes: u64,
    /// Whether its publication forbids writing (rule P1).
    pub read_only: bool,
    /// Whether it is encrypted, so that storage nodes must not see what its clients write (rule K1).
    pub is_encrypted: bool,
    /// Whether gateways take turns on it.
    pub is_shared: bool,
    /// Its attachment. For a shared volume, that is this gateway's present or last turn.
    pub attachment: AttachmentInfo,
}

/// The attachment under which a gateway has a volume. Clients use it to find out whether their cached data is still
/// valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AttachmentInfo {
    /// The cluster.
    pub cluster: ClusterId,
    /// The volume.
    pub volume: VolumeId,
    /// The attachment's epoch.
    pub epoch: Epoch,
    /// The first epoch since which no other gateway had the volume for clients, and no accepted write was lost.
    pub unbroken_since: Epoch,
}

impl AttachmentInfo {
    /// Whether it continues an earlier attachment.
    pub fn continues(&self) -> bool {
        self.unbroken_since < self.epoch
    }
}

/// Why a client does not get a volume, or an answer about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenError {
    /// The reason, for programs.
    pub kind: OpenErrorKind,
    /// The reason, for people.
    pub message: String,
    /// If another gateway has the volume, its attachment there. It tells clients whether it is worth waiting.
    pub elsewhere: Option<AttachmentInfo>,
}

/// The kinds of [`OpenError`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenErrorKind {
    /// There is no such volume.
    Unknown,
    /// The gateway cannot answer now, whatever the volume.
    Unavailable,
    /// The volume exists, but this client cannot have it, or not now.
    Denied,
}

impl OpenError {
    /// An error that names no other attachment.
    pub fn new(kind: OpenErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), elsewhere: None }
    }
}

impl Control {
    /// Describes a volume, if it is attached for clients.
    pub fn describe(&self, core: &Core, id: VolumeId) -> Option<Description> {
        let Attached { read_only, .. } = *self.attached(id)?;
        let turn = core.last_turn(id);
        let own =
            turn.or_else(|| core.attachment(id)).filter(|attachment| !attachment.purpose.is_steward())?;
        let (epoch, unbroken_since) = (own.epoch, own.unbroken_since);
        let attachment = AttachmentInfo { cluster: self.cluster?, volume: id, epoch, unbroken_since };
        Some(Description {
            id,
            size_bytes: core.size_bytes(id)?,
            read_only,
            is_encrypted: core.is_encrypted(id),
            is_shared: turn.is_some(),
            attachment,
        })
    }

    /// The same by name.
    ///
    /// # Errors
    /// The volume is not attached.
    pub fn open(&self, core: &Core, name: &str) -> Result<Description, OpenError> {
        let described = self.attached_by_name(name).and_then(|volume| self.describe(core, volume.id));
        let message = "the volume has just been detached; try again";
        described.ok_or_else(|| OpenError::new(OpenErrorKind::Unavailable, message))
    }

    /// The attachment under which another gateway has a volume, or the next one if this gateway was fenced.
    pub fn attachment_elsewhere(&self, volume: &v1::Volume) -> Option<AttachmentInfo> {
        // T6: the turns of other gateways say nothing about this one's clients.
        let other = volume.attachment.as_ref().filter(|other| !other.steward && !volume.shared);
        let next = Epoch(volume.epoch).next();
        let (epoch, unbroken_since) = match other {
            Some(other) => (Epoch(other.epoch), convert::unbroken_since(other)),
            None if volume.guarded && !volume.is_published_to(&self.profile.name) => (next, next),
            None => return None,
        };
        Some(AttachmentInfo { cluster: self.cluster?, volume: VolumeId(volume.id), epoch, unbroken_since })
    }
}

/// Whether a gateway's publication forbids writing (rule P1).
pub fn is_read_only(volume: &v1::Volume, gateway: &str) -> bool {
    volume
        .publication_of(gateway)
        .or(volume.publication.as_ref())
        .is_some_and(|publication| publication.read_only)
}
