//! The table of mounts, and the changes to it that need no program.

use crate::Error;
use crate::device::Device;
use rustix::fs::{CWD, Dir, IFlags, Mode, OFlags};
use rustix::mount::{self, MoveMountFlags, OpenTreeFlags, UnmountFlags};
use std::io;
use std::path::Path;

pub use quoin_input::mountinfo::{Mount, Table};

/// The device whose file is bound at a mount.
pub fn bound_device(mount: &Mount) -> Option<Device> {
    let device: Device = mount.root.to_str()?.strip_prefix('/')?.parse().ok()?;
    (mount.filesystem.ends_with("tmpfs") && mount.point != device.path()).then_some(device)
}

/// Makes a mount or a file appear at a second path.
///
/// A read-only mount is so from its first moment. Remounting it afterwards would not reach the copies in other mount
/// namespaces, and a crash in between would leave it writable.
///
/// # Errors
///
/// Those of the kernel.
pub fn bind(source: &Path, target: &Path, read_only: bool) -> Result<(), Error> {
    let bind = || -> io::Result<()> {
        let copy =
            mount::open_tree(CWD, source, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
        if read_only {
            quoin_os::read_only::protect_mount(&copy)?;
        }
        Ok(mount::move_mount(&copy, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
    };
    bind().map_err(Error::io(format!("mount {} on {}", source.display(), target.display())))
}

/// Removes the topmost mount on a path; if `lazy`, even while programs use it. For a filesystem's last mount, this
/// waits until everything is written.
///
/// # Errors
///
/// [`Error::MountInUse`], or another error of the kernel.
pub fn unmount(point: &Path, lazy: bool) -> Result<(), Error> {
    let flags = if lazy { UnmountFlags::DETACH } else { UnmountFlags::empty() };
    mount::unmount(point, flags | UnmountFlags::NOFOLLOW).map_err(|errno| match errno {
        rustix::io::Errno::BUSY => Error::MountInUse(point.to_owned()),
        _ => Error::io(format!("unmount {}", point.display()))(errno.into()),
    })
}

/// Forbids or allows new files in the directory that a mount covers, even for root, as `chattr +i` does. Returns whether
/// that directory is empty: what is in it already stays writable.
///
/// # Errors
///
/// Its filesystem has no such flag, or cannot be written.
pub fn seal(point: &Path, is_sealed: bool) -> io::Result<bool> {
    let (parent, name) = point.parent().zip(point.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    // A copy of the parent's mount has none of the mounts below it.
    let bare =
        mount::open_tree(CWD, parent, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = rustix::fs::openat(&bare, name, flags, Mode::empty())?;
    let mut flags = rustix::fs::ioctl_getflags(&directory)?;
    flags.set(IFlags::IMMUTABLE, is_sealed);
    rustix::fs::ioctl_setflags(&directory, flags)?;
    rustix::fs::fsync(&directory)?;
    // The first two are `.` and `..`.
    Ok(Dir::read_from(&directory)?.nth(2).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_device_is_told_from_a_directory_of_that_name() {
        let table = Table::parse(
            "5 1 43:32 /nbd1 /a rw - ext4 /dev/nbd1 ro\n\
             6 1 0:5 /nbd2 /b ro - devtmpfs udev rw\n",
        );
        assert_eq!(Vec::from_iter(table.iter().map(bound_device)), [None, Some(Device(2))]);
    }
}
