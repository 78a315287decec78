//! Finds out what a device or directory has, and who uses it. It changes nothing.

use super::mounts;
use crate::command::install::CONFIG_DIR;
use crate::command::install::host::{bytes_of, output_of};
use crate::failure::Failure;
use crate::files::{self, cannot};
use crate::options::membership::IDENTITY_FILE;
use quoin_attach::filesystem::{self, Content};
use quoin_identity::IdentityFile;
use quoin_store::Identity;
use quoin_types::DiskId;
use rustix::fs::{Mode, OFlags, major, minor};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The label of the filesystems that are made here.
pub(super) const LABEL: &str = "quoin";

/// What was given to `quoin disk add`.
#[derive(Clone, Debug)]
pub(super) struct Source {
    /// Without links.
    pub(super) path: String,
    /// How fstab would name it; `None` for a device without a filesystem.
    pub(super) id: Option<String>,
    pub(super) content: Content,
    /// Whether it seems to be a storage node's disk.
    pub(super) is_quoins: bool,
    /// The size of a device, or the free space for a directory.
    pub(super) bytes: u64,
    pub(super) device: Option<Device>,
    /// The filesystem of a directory, if it needs new space for every overwrite.
    pub(super) copying_filesystem: Option<String>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Device {
    /// Differs after a reboot, or if another disk has taken its place.
    pub(super) instance: String,
    pub(super) partitions: Vec<String>,
}

impl Source {
    pub(super) fn inspect(given: &Path) -> Result<Self, Failure> {
        let hint = "name a block device, which `lsblk` lists, or an empty directory";
        let real = given.canonicalize().map_err(|error| {
            Failure::not_found(format!("cannot find {}: {error}", given.display())).hint(hint)
        })?;
        let metadata = real.metadata().map_err(cannot("read", &real))?;
        match real.to_str().filter(|path| !path.contains(char::is_control)) {
            None => Err(Failure::bad_usage("the path is not plain text").hint(hint)),
            Some(path) if metadata.is_dir() => Self::of_directory(path),
            Some(path) if metadata.file_type().is_block_device() => Self::of_device(path, metadata.rdev()),
            Some(path) => {
                Err(Failure::bad_usage(format!("{path} is neither a disk nor a directory")).hint(hint))
            }
        }
    }

    fn of_directory(path: &str) -> Result<Self, Failure> {
        let dir = Path::new(path);
        let table = mounts::table()?;
        let mount = table.below(dir);
        if let Some(kind @ ("tmpfs" | "devtmpfs" | "ramfs" | "nfs" | "nfs4" | "cifs" | "smb3")) =
            mount.map(|mount| mount.filesystem.as_str())
        {
            return Err(Failure::failed(format!("{path} is on {kind}, and not on a local disk"))
                .hint("use a device, or a directory on ext4 or XFS"));
        }
        let space = rustix::fs::statvfs(dir).map_err(|error| cannot("read", dir)(error.into()))?;
        Ok(Self {
            path: path.to_owned(),
            id: Some(path.to_owned()),
            content: if files::entries(dir)?.is_empty() {
                Content::Empty
            } else {
                Content::Other("files".to_owned())
            },
            is_quoins: dir.join(IDENTITY_FILE).exists(),
            bytes: space.f_bavail * space.f_frsize,
            device: None,
            copying_filesystem: mount
                .map(|mount| mount.filesystem.clone())
                .filter(|kind| quoin_disk::ALWAYS_COPYING.contains(&kind.as_str())),
        })
    }

    fn of_device(path: &str, number: u64) -> Result<Self, Failure> {
        let sys = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
        let sectors = attribute(&sys.join("size")).parse::<u64>();
        let sectors =
            sectors.map_err(|_| Failure::failed(format!("{} does not describe {path}", sys.display())))?;
        let children = files::entries(&sys)?.into_iter().filter(|child| child.join("partition").exists());
        let partitions: Vec<String> =
            children.filter_map(|child| Some(format!("/dev/{}", child.file_name()?.to_str()?))).collect();
        let content = match filesystem::look(Path::new(path)) {
            _ if !partitions.is_empty() => Content::Other(format!("partitions ({})", partitions.join(", "))),
            // This is how blkid says that it has found several.
            Err(quoin_attach::Error::Program { status, .. }) if status.code() == Some(8) => {
                Content::Other("several signatures".to_owned())
            }
            looked => looked.map_err(|error| Failure::failed(error.to_string()))?,
        };
        // A failure must not make a disk in service look like a stranger's, which --erase would erase.
        let tag = |name: &str| match content {
            Content::Filesystem(_) => output_of("blkid", &["-p", "-o", "value", "-s", name, path]),
            _ => Ok(String::new()),
        };
        let uuid = tag("UUID")?;
        let is_quoins = tag("LABEL")?.trim() == LABEL;
        let boot = attribute(Path::new("/proc/sys/kernel/random/boot_id"));
        let instance = format!("{boot} {number} {sectors} {}", attribute(&sys.join("diskseq")));
        Ok(Self {
            copying_filesystem: None,
            path: path.to_owned(),
            id: uuid.split_whitespace().next().map(|uuid| format!("UUID={uuid}")),
            content,
            is_quoins,
            bytes: sectors * 512,
            device: Some(Device { instance, partitions }),
        })
    }

    /// Refuses a device of which any part is in use.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        let Some(device) = &self.device else { return Ok(()) };
        let path = self.path.as_str();
        let is_part =
            |other: &Path| device.partitions.iter().chain([&self.path]).any(|own| Path::new(own) == other);
        // The kernel refuses this for all its own users, also of partitions and in other mount namespaces.
        let user =
            match rustix::fs::open(path, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty())
                .map(drop)
            {
                Err(rustix::io::Errno::BUSY) => {
                    Some("it is mounted, or held by swap, LVM, RAID or a program".to_owned())
                }
                Err(error) => return Err(Failure::io(format!("open {path}"), &error.into())),
                Ok(()) => other_user(is_part),
            };
        match user {
            Some(user) => Err(Failure::failed(format!("{path} is in use: {user}"))
                .hint(format!("check with `lsblk {path}` that it is the right device; even --erase leaves one alone that is in use"))),
            None => Ok(()),
        }
    }

    /// The identity of the storage node whose disk this is.
    pub(super) fn identity(&self) -> Result<IdentityFile, Failure> {
        if self.device.is_none() {
            return Ok(IdentityFile::load(&Path::new(&self.path).join(IDENTITY_FILE))?);
        }
        Ok(IdentityFile::parse(&self.read_from_device(IDENTITY_FILE)?)?)
    }

    /// The id by which the managers know this disk, if it can be read.
    pub(super) fn disk_id(&self) -> Option<DiskId> {
        let content = match self.device {
            Some(_) => self.read_from_device(Identity::FILE).ok()?,
            None => fs::read(Path::new(&self.path).join(Identity::FILE)).ok()?,
        };
        Identity::of_file(&content).map(|identity| identity.disk)
    }

    fn read_from_device(&self, file: &str) -> Result<Vec<u8>, Failure> {
        // This mount writes nothing, is invisible to others, and ends with its process. Any directory will do for it.
        let script = format!("mount -o ro,norecovery \"$0\" {CONFIG_DIR} && cat {CONFIG_DIR}/{file}");
        bytes_of("unshare", &["--mount", "sh", "-c", &script, &self.path])
    }

    /// Checks that this is what is mounted there, and not a clone with the same UUID.
    pub(super) fn check_mounted(&self, point: &Path) -> Result<(), Failure> {
        let own = fs::metadata(&self.path).map_err(cannot("read", Path::new(&self.path)))?;
        let mounted = point.metadata().map_err(cannot("read", point))?;
        let is_same = match self.device {
            Some(_) => mounted.dev() == own.rdev(),
            None => mounted.dev() == own.dev() && mounted.ino() == own.ino(),
        };
        let other = || {
            Failure::failed(format!("something other than {} is mounted on {}", self.path, point.display()))
                .hint("check /etc/fstab, and that no two devices have the same UUID")
        };
        is_same.then_some(()).ok_or_else(other)
    }
}

/// A line from the kernel; empty if it has none.
fn attribute(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// A user that does not claim the device, such as a virtual machine or a loop device.
fn other_user(is_part: impl Fn(&Path) -> bool) -> Option<String> {
    // Processes come and go meanwhile.
    let list = |dir: &Path| {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect::<Vec<_>>()
    };
    if list(Path::new("/sys/block"))
        .iter()
        .any(|disk| is_part(Path::new(&attribute(&disk.join("loop/backing_file")))))
    {
        return Some("a loop device is backed by it".to_owned());
    }
    list(Path::new("/proc")).iter().find_map(|process| {
        let pid: u32 = process.file_name()?.to_str()?.parse().ok()?;
        let has_it =
            list(&process.join("fd")).iter().any(|fd| fd.read_link().is_ok_and(|file| is_part(&file)));
        let name = attribute(&process.join("comm"));
        // These look at every device.
        let only_looks = name.contains("udev") || name == "multipathd";
        (has_it && !only_looks).then(|| format!("process {pid} ({}) has it open", name.escape_debug()))
    })
}
