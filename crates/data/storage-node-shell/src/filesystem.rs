//! Fits the disk to the filesystem that it is on.

use super::RunError;
use quoin_disk::OsDir;
use quoin_input::mountinfo::Table;
use quoin_types::EXTENT_BYTES;
use rustix::process::{Resource, Signal, getrlimit};
use std::path::{Path, PathBuf};
use tokio::signal::unix::{SignalKind, signal};

/// Makes a write beyond `ulimit -f` fail as on a full filesystem. By default it kills the process.
pub(super) fn survive_file_size_limit() -> Result<(), RunError> {
    // The handler stays after its listener is dropped.
    signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))
        .map(drop)
        .map_err(RunError::io("cannot handle SIGXFSZ"))
}

/// Warns about a filesystem that is not supported, and returns how much of this capacity it allows.
pub(super) fn usable_capacity(dir: &OsDir, wanted: u64) -> Result<u64, RunError> {
    let filesystem = dir
        .filesystem()
        .map_err(RunError::io(format!("cannot examine the filesystem of {}", dir.path().display())))?;
    if !filesystem.is_supported() {
        tracing::warn!(
            filesystem = filesystem.name,
            "only ext4, XFS and btrfs are supported; if this filesystem fills up, the node may stop until space is freed"
        );
    }
    let capacity = wanted.min(filesystem.file_bytes_max / EXTENT_BYTES * EXTENT_BYTES);
    if capacity < wanted {
        tracing::warn!(
            wanted,
            capacity,
            filesystem = filesystem.name,
            "the capacity is limited, because all data is in one file and this filesystem allows no larger one; use XFS \
             for such a large disk"
        );
    }
    if let Some(limit) = getrlimit(Resource::Fsize).current.filter(|limit| *limit < capacity) {
        tracing::warn!(
            limit,
            capacity,
            "the disk will be full early, because this process has a limit on the size of files (`ulimit -f`)"
        );
    }
    Ok(capacity)
}

/// What the managers are told about the place of the disk.
pub(super) struct Place {
    /// The filesystem, if it needs new space to overwrite the disk's data; otherwise empty.
    pub(super) copying_filesystem: String,
    /// The device below it, if there is one.
    device: Option<PathBuf>,
}

impl Place {
    /// Examines a disk that is open.
    pub(super) fn of(dir: &OsDir) -> Self {
        let filesystem =
            dir.filesystem_of(quoin_store::DATA_FILE).ok().filter(|filesystem| filesystem.copies_on_write);
        let copying_filesystem = filesystem.map(|filesystem| filesystem.name).unwrap_or_default();
        let mounts = Table::read(Path::new("/proc/self/mountinfo")).ok();
        let mount = mounts
            .as_ref()
            .zip(dir.path().canonicalize().ok())
            .and_then(|(mounts, path)| mounts.below(&path));
        let device = mount.map(|mount| Path::new("/sys/dev/block").join(mount.number()));
        Self { copying_filesystem, device: device.filter(|device| device.exists()) }
    }

    /// Whether the device has been unplugged. The filesystem stays mounted then, and may not have noticed.
    pub(super) fn has_vanished(&self) -> bool {
        self.device.as_ref().is_some_and(|device| !device.exists())
    }
}
