//! Facts about the filesystem below a directory.

use rustix::fs::{IFlags, SeekFrom, fstatfs, ioctl_getflags, ioctl_setflags, major, minor, seek};
use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// The magic numbers of `statfs(2)`.
const NAMES: [(u32, &str); 10] = [
    (0xef53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "zfs"),
    (0xca45_1a4e, "bcachefs"),
    (0xf2f5_2010, "f2fs"),
    (0x0102_1994, "tmpfs"),
    (0x794c_7630, "overlay"),
    (0x6969, "nfs"),
    (0x6573_5546, "fuse"),
];
/// These always overwrite allocated blocks in place.
const IN_PLACE: [&str; 2] = ["ext4", "xfs"];
/// These write every change to a new place, and no flag of a file reliably stops that.
pub const ALWAYS_COPYING: [&str; 2] = ["zfs", "bcachefs"];
const BTRFS: &str = "btrfs";

/// A filesystem's type and limits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Filesystem {
    /// Its type as `mount` calls it, or else its magic number.
    pub name: String,
    /// How large a file can be.
    pub file_bytes_max: u64,
    /// Whether overwriting this file takes new space, so that the disk engine cannot reserve what it needs.
    pub copies_on_write: bool,
}

impl Filesystem {
    /// The filesystem of a regular file.
    pub(crate) fn of(file: &fs::File) -> io::Result<Self> {
        let name = name_of(file)?;
        let copies_on_write = ALWAYS_COPYING.contains(&name.as_str())
            || (name == BTRFS && !ioctl_getflags(file)?.contains(IFlags::NOCOW));
        // No call reports the limit, but Linux refuses to seek beyond it.
        let can_reach = |bytes: &u64| seek(file, SeekFrom::Start(*bytes)).is_ok();
        let file_bytes_max =
            (0..63).rev().fold(0, |bytes, bit| Some(bytes | 1 << bit).filter(can_reach).unwrap_or(bytes));
        Ok(Self { name, file_bytes_max, copies_on_write })
    }

    /// Whether it is known to overwrite allocated blocks in place, which the disk engine relies on when space runs out.
    /// btrfs does that for the files that the engine creates.
    pub fn is_supported(&self) -> bool {
        self.is_always_in_place() || self.name == BTRFS
    }

    pub(crate) fn is_always_in_place(&self) -> bool {
        IN_PLACE.contains(&self.name.as_str())
    }
}

fn name_of(file: &fs::File) -> io::Result<String> {
    let magic = fstatfs(file)?.f_type as u32;
    let known = NAMES.iter().find(|(number, _)| *number == magic);
    Ok(known.map_or_else(|| format!("{magic:#x}"), |(_, name)| (*name).to_owned()))
}

/// New files inherit this flag of their directory. Those with data cannot get it any more.
pub(crate) fn avoid_copy_on_write(path: &Path) -> io::Result<()> {
    let dir = fs::File::open(path)?;
    if name_of(&dir)? == BTRFS {
        // Compressed files are always copied, so btrfs refuses the two flags together.
        ioctl_setflags(&dir, ioctl_getflags(&dir)?.difference(IFlags::COMPRESSED) | IFlags::NOCOW)?;
    }
    Ok(())
}

/// ext4 and XFS create a directory in `/sys/fs` when a device is mounted, and sysfs does not use an inode number twice.
/// Unlike the kernel's mount ids, this number is the same in every container and for every bind mount.
pub(crate) fn mount_id(path: &Path) -> Option<NonZeroU32> {
    let device = fs::metadata(path).ok()?.dev();
    let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    let name = link.file_name()?;
    let found =
        IN_PLACE.iter().find_map(|kind| fs::metadata(Path::new("/sys/fs").join(kind).join(name)).ok())?;
    NonZeroU32::new(found.ino() as u32)
}
