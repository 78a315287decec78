//! Which volume capabilities Quoin has.

use crate::v1::VolumeCapability;
use crate::v1::volume_capability::AccessType;
use crate::v1::volume_capability::access_mode::Mode;
use tonic::Status;

/// A way to use a volume that Quoin supports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Access {
    /// `None` for a block device.
    pub(crate) mount: Option<Mount>,
    /// One of the modes for a single node, unless it is for a snapshot or a shared volume.
    pub(crate) mode: Mode,
}

/// How a volume is mounted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mount {
    /// What an empty volume is formatted with: `ext4`, `xfs`, or empty for either.
    pub(crate) filesystem: String,
    /// Options for `mount`. They may be confidential.
    pub(crate) flags: Vec<String>,
}

impl Access {
    /// Checks a request's capability for a volume.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is missing, incomplete or not supported.
    pub(crate) fn of(capability: Option<&VolumeCapability>) -> Result<Self, Status> {
        let access = Self::read(capability)?;
        match access.mode {
            Mode::MultiNodeReaderOnly | Mode::MultiNodeSingleWriter => Err(Status::invalid_argument(
                "ReadOnlyMany needs a VolumeSnapshot as its `dataSource`, and no other mode beside it: \
                 otherwise ask for ReadWriteOnce, which is for one node at a time",
            )),
            Mode::MultiNodeMultiWriter if access.mount.is_some() => Err(Status::invalid_argument(
                "ext4 and XFS work on one node at a time: ask for ReadWriteOnce. For a ReadWriteMany filesystem, \
                 use the class of a share (docs/kubernetes/shares.md); for a virtual machine, `volumeMode: Block`",
            )),
            _ => Ok(access),
        }
    }

    /// The same for a snapshot that is read in place.
    pub(crate) fn of_snapshot(capability: Option<&VolumeCapability>) -> Result<Self, Status> {
        let refusal =
            "this volume is a snapshot, which is read-only: for a writable clone, ask for ReadWriteOnce";
        Some(Self::read(capability)?)
            .filter(Self::is_read_only)
            .ok_or_else(|| Status::invalid_argument(refusal))
    }

    fn read(capability: Option<&VolumeCapability>) -> Result<Self, Status> {
        let capability =
            capability.ok_or_else(|| Status::invalid_argument("`volume_capability` is missing"))?;
        let mode = capability.access_mode.unwrap_or_default().mode();
        if mode == Mode::Unknown {
            return Err(Status::invalid_argument("the access mode is missing or unknown"));
        }
        let mount = match &capability.access_type {
            None => return Err(Status::invalid_argument("the access type (block or mount) is missing")),
            Some(AccessType::Block(_)) => None,
            Some(AccessType::Mount(mount)) if ["", "ext4", "xfs"].contains(&mount.fs_type.as_str()) => {
                Some(Mount { filesystem: mount.fs_type.clone(), flags: mount.mount_flags.clone() })
            }
            Some(AccessType::Mount(mount)) => {
                let message =
                    format!("the filesystem {:?} is not supported: choose ext4 or xfs", mount.fs_type);
                return Err(Status::invalid_argument(message));
            }
        };
        Ok(Self { mount, mode })
    }

    /// Whether the mode needs a shared volume.
    pub(crate) fn is_shared(&self) -> bool {
        self.mode == Mode::MultiNodeMultiWriter
    }

    /// Why a volume that is shared, or is not, cannot be used in this way. A shared one also takes the modes for a
    /// single node, because kubelet passes on only the first of a claim's modes.
    pub(crate) fn conflict(&self, volume_is_shared: bool) -> Option<&'static str> {
        match volume_is_shared {
            true if self.mount.is_some() => Some(
                "a shared volume cannot be mounted, because a second node would destroy its filesystem: \
                 ask for `volumeMode: Block`, or clone it into a ReadWriteOnce claim",
            ),
            false if self.is_shared() => Some(
                "the volume was created for one node at a time: \
                 ask for ReadWriteOnce, or clone it into a ReadWriteMany claim",
            ),
            _ => None,
        }
    }

    /// Whether the mode forbids writing.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly)
    }
}
