//! The kernel's table of mounts (proc(5)). No mount is asked itself, which would fail or hang when its device does.

use crate::fstab::unescaped;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// One line of `mountinfo`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// The mount point.
    pub point: PathBuf,
    /// The type of the filesystem.
    pub filesystem: String,
    /// The kernel's number for the mount.
    pub id: u64,
    /// That of the mount that it is on.
    pub parent: u64,
    /// What `mount` was given, such as the device's path.
    pub source: String,
    /// The filesystem's device, `major:minor`.
    number: String,
    /// What is mounted, as a path within the filesystem.
    pub root: PathBuf,
    options: String,
    filesystem_options: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let (own, common) = line.split_once(" - ")?;
        let (mut own, mut common) = (own.split(' '), common.split(' '));
        Some(Self {
            id: own.next()?.parse().ok()?,
            parent: own.next()?.parse().ok()?,
            number: own.next()?.to_owned(),
            root: unescaped(own.next()?).into(),
            point: unescaped(own.next()?).into(),
            options: own.next()?.to_owned(),
            filesystem: common.next()?.to_owned(),
            source: unescaped(common.next()?),
            filesystem_options: common.next()?.to_owned(),
        })
    }

    /// Its filesystem's device, `major:minor`.
    pub fn number(&self) -> &str {
        &self.number
    }

    /// Whether its filesystem is on the device `major:minor`.
    pub fn is_on(&self, number: &str) -> bool {
        self.number == number
    }

    /// Whether it has one of the options that each mount has for itself, such as `ro` or `noexec`.
    pub fn has(&self, option: &str) -> bool {
        self.options.split(',').any(|one| one == option)
    }

    /// Whether it was mounted for writing, but the filesystem no longer writes, as after an error.
    pub fn has_stopped_writing(&self) -> bool {
        let is_stop = |option| matches!(option, "ro" | "emergency_ro" | "shutdown");
        self.has("rw") && self.filesystem_options.split(',').any(is_stop)
    }
}

/// The mounts that a process sees, oldest first.
#[derive(Clone, Debug)]
pub struct Table(Vec<Mount>);

impl Table {
    /// Reads a `mountinfo` file.
    ///
    /// # Errors
    ///
    /// It cannot be read.
    pub fn read(path: &Path) -> io::Result<Self> {
        Ok(Self::parse(&String::from_utf8_lossy(&fs::read(path)?)))
    }

    /// Parses the text of a `mountinfo` file.
    pub fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(Mount::parse).collect())
    }

    /// All mounts.
    pub fn iter(&self) -> impl Iterator<Item = &Mount> {
        self.0.iter()
    }

    /// The topmost mount on a path.
    pub fn at(&self, point: &Path) -> Option<&Mount> {
        self.0.iter().rfind(|mount| mount.point == point)
    }

    /// The mount that has a path, which must be without links.
    pub fn below(&self, path: &Path) -> Option<&Mount> {
        path.ancestors().find_map(|above| self.at(above))
    }

    /// Where a path is in the mount that shows the most of its filesystem. For a bind mount, that is its source.
    pub fn origin(&self, path: &Path) -> Option<PathBuf> {
        let own = self.below(path)?;
        let within = own.root.join(path.strip_prefix(&own.point).ok()?);
        let showing =
            self.iter().filter(|mount| mount.number == own.number && within.starts_with(&mount.root));
        let widest = showing.min_by_key(|mount| mount.root.components().count())?;
        Some(widest.point.join(within.strip_prefix(&widest.root).ok()?))
    }

    /// Whether two mounts cover the same file or directory. Below a directory that is itself a shared bind mount, the
    /// kernel lists every mount under two paths.
    pub fn is_same_place(&self, one: &Mount, other: &Mount) -> bool {
        let place = |mount: &Mount| {
            let parent = self.iter().find(|parent| parent.id == mount.parent)?;
            Some((&parent.number, parent.root.join(mount.point.strip_prefix(&parent.point).ok()?)))
        };
        one.point == other.point || place(one).is_some_and(|found| Some(found) == place(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn understands_mountinfo() {
        let table = Table::parse(
            "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
             2 1 8:1 /data /kubelet rw shared:1 - ext4 /dev/sda1 rw\n\
             3 2 43:0 / /kubelet/a rw,noexec shared:2 master:1 - ext4 /dev/nbd0 rw,errors=remount-ro\n\
             4 1 43:0 / /data/a rw - ext4 /dev/nbd0 rw\n\
             5 1 43:32 /nbd1 /a rw - ext4 /dev/nbd1 ro\n\
             6 1 0:5 /nbd2 /b\\040-\\040c ro - devtmpfs udev rw\n",
        );
        let at = |path| table.at(Path::new(path)).unwrap();
        assert!(at("/kubelet/a").has("noexec") && at("/kubelet/a").is_on("43:0"));
        assert!(table.is_same_place(at("/kubelet/a"), at("/data/a")));
        assert!(!table.is_same_place(at("/kubelet/a"), at("/a")));
        assert_eq!(["/kubelet/a", "/a"].map(|path| at(path).has_stopped_writing()), [false, true]);
        assert_eq!(at("/b - c").root, Path::new("/nbd2"));
        assert_eq!(unescaped("a\\134b\\0409\\x"), "a\\b 9\\x");
    }
}
