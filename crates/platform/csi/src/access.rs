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
    /// One of the modes for a single node.
    pub(crate) mode: Mode,
}

/// How a volume is mounted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mount {
    /// `ext4`, `xfs`, or empty for either.
    pub(crate) filesystem: String,
    /// Options for `mount`. They may be confidential.
    pub(crate) flags: Vec<String>,
}

impl Access {
    /// Checks a request's capability.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if it is missing, incomplete or not supported.
    pub(crate) fn of(capability: Option<&VolumeCapability>) -> Result<Self, Status> {
        let capability =
            capability.ok_or_else(|| Status::invalid_argument("`volume_capability` is missing"))?;
        let mode = match capability.access_mode.unwrap_or_default().mode() {
            Mode::Unknown => return Err(Status::invalid_argument("the access mode is missing or unknown")),
            Mode::MultiNodeReaderOnly | Mode::MultiNodeSingleWriter | Mode::MultiNodeMultiWriter => {
                return Err(Status::invalid_argument(
                    "a Quoin volume is used on one node at a time: ask for ReadWriteOnce or ReadWriteOncePod",
                ));
            }
            mode => mode,
        };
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

    /// Whether the mode forbids writing.
    pub(crate) fn is_read_only(&self) -> bool {
        self.mode == Mode::SingleNodeReaderOnly
    }
}
