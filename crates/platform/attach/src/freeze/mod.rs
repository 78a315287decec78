//! Freezes the filesystem on a disk when its gateway is about to take a snapshot.
//!
//! A process that may see the disk's mounts makes the gateway an [`offer()`], and starts a [`child`] for each freeze.
//! `docs/internals/design.md`, "Freezing", explains why. The two watch over each other. In case both are killed, a file
//! says that the freeze is ours, so that the next process ends it, and never that of another program.

pub mod child;
mod offer;

pub use offer::offer;

use crate::device::{Attached, Device, Places};
use crate::mounts::{Table, bound_device};
use rustix::fs::{OFlags, major, minor};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

/// A disk whose filesystem may be frozen.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Target {
    /// The device.
    pub device: Device,
    /// Its backend identifier, because the device may pass to another volume.
    pub backend: String,
}

impl From<&Attached> for Target {
    fn from(attached: &Attached) -> Self {
        Self { device: attached.device, backend: attached.backend.to_string() }
    }
}

impl Target {
    /// Whether the device still belongs to the volume.
    pub fn exists(&self) -> bool {
        Places::default().backend(self.device).is_some_and(|backend| backend == self.backend)
    }

    /// Waits for the end of a freeze, or ends one that was left behind. None begins until the result is dropped.
    /// Call it before unmounting: a filesystem that is unmounted while it is frozen keeps its device busy.
    ///
    /// # Errors
    ///
    /// The lock cannot be taken, or the filesystem cannot be thawed.
    pub fn keep_thawed(&self) -> io::Result<File> {
        let record = self.open_record()?;
        record.lock()?;
        self.thaw_leftover(&record)?;
        Ok(record)
    }

    /// The file that is locked for a freeze, and contains the backend identifier while the filesystem may be frozen.
    fn record_path(&self) -> PathBuf {
        Places::default().run.join(format!("nbd{}.freeze", self.device.0))
    }

    fn open_record(&self) -> io::Result<File> {
        File::options().create(true).append(true).mode(0o600).open(self.record_path())
    }

    fn may_be_frozen(&self) -> bool {
        fs::read_to_string(self.record_path()).is_ok_and(|backend| backend == self.backend)
    }

    /// `record` must be locked.
    fn thaw_leftover(&self, record: &File) -> io::Result<()> {
        if self.may_be_frozen()
            && let Some(directory) = self.open_filesystem()?
        {
            thaw(&directory, record)?;
        }
        Ok(())
    }

    fn mount_points(&self) -> io::Result<Vec<PathBuf>> {
        let places = Places::default();
        let Some(number) = places.number(self.device) else { return Ok(Vec::new()) };
        Ok(freezable(&Table::read(&places.mounts)?, self.device, &number))
    }

    /// Opens a directory of the filesystem, if there is one to freeze. By now its path may lead to another filesystem,
    /// such as the machine's root, so only the open directory can tell.
    fn open_filesystem(&self) -> io::Result<Option<File>> {
        let points = self.mount_points()?;
        if points.is_empty() {
            return Ok(None);
        }
        let number = Places::default().number(self.device);
        let found = points.iter().find_map(|point| {
            let flags = OFlags::DIRECTORY.bits().cast_signed();
            let directory = File::options().read(true).custom_flags(flags).open(point).ok()?;
            let device = directory.metadata().ok()?.dev();
            (Some(format!("{}:{}", major(device), minor(device))) == number && self.exists())
                .then_some(directory)
        });
        found
            .map(Some)
            .ok_or_else(|| io::Error::other("its mount point is covered, or hidden from this process"))
    }
}

/// Returns whether the filesystem was frozen.
fn thaw(directory: &File, record: &File) -> io::Result<bool> {
    let was_frozen = match quoin_os::freeze::thaw(directory) {
        Ok(()) => true,
        Err(Errno::INVAL) => false,
        Err(errno) => return Err(errno.into()),
    };
    record.set_len(0)?;
    Ok(was_frozen)
}

/// Where a device's filesystem is mounted for writing, oldest first. If the device itself has been handed to a pod,
/// whatever is on it belongs to that pod.
fn freezable(table: &Table, device: Device, number: &str) -> Vec<PathBuf> {
    if table.iter().any(|mount| bound_device(mount) == Some(device)) {
        return Vec::new();
    }
    table
        .iter()
        .filter(|mount| mount.is_on(number) && mount.has("rw"))
        .map(|mount| mount.point.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_filesystems_and_those_of_raw_block_volumes_are_left_alone() {
        let table = Table::parse(
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
             2 1 43:0 / /staged rw - ext4 /dev/nbd0 rw\n\
             3 1 43:0 / /pod rw - ext4 /dev/nbd0 rw\n\
             4 1 43:32 / /snapshot ro - ext4 /dev/nbd1 ro\n\
             5 1 0:5 /nbd2 /raw/device rw - devtmpfs udev rw\n\
             6 1 43:64 / /theirs rw - xfs /dev/nbd2 rw\n",
        );
        let points = |index: u32| freezable(&table, Device(index), &format!("43:{}", index * 32));
        assert_eq!(points(0), ["/staged", "/pod"].map(PathBuf::from));
        assert!((1..=3).all(|index| points(index).is_empty()));
    }
}
