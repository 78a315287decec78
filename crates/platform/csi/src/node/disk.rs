//! What the kernel knows about a volume: its device, and where that is mounted.
//!
//! A staged filesystem is mounted on the staging directory. A staged block device is bound on a file in it, so that for
//! both kinds a mount proves that staging was completed. Every other mount of the volume counts as a target.

use crate::node::{Node, cannot};
use crate::{Claim, required};
use quoin_attach::device::Attached;
use quoin_attach::mounts::{Mount, Table, bound_device};
use std::path::{Path, PathBuf};
use std::{fs, io};
use tonic::{Result, Status};

/// The file in the staging directory of a block volume.
pub(super) const DEVICE_FILE: &str = "device";

/// An attached volume at one moment.
pub(super) struct Disk {
    pub(super) attached: Attached,
    number: String,
    table: Table,
}

impl Disk {
    pub(super) fn find(node: &Node, handle: &Claim) -> Result<Option<Self>> {
        let all = node.places.attached().map_err(cannot("read", &node.places.sys_block))?;
        let Some(attached) =
            all.into_iter().find(|one| Claim::of_device(&one.backend).as_ref() == Some(handle))
        else {
            return Ok(None);
        };
        let table = table(node)?;
        Ok(node.places.number(attached.device).map(|number| Self { attached, number, table }))
    }

    /// The disk and its mount, for a `volume_path`: a target or the staging directory.
    pub(super) fn at_volume_path(node: &Node, handle: &Claim, path: &str) -> Result<(Self, Mount)> {
        let found = Self::find(node, handle)?.and_then(|disk| {
            let mount = disk.staged(&resolve(path))?.clone();
            Some((disk, mount))
        });
        found.ok_or_else(|| Status::not_found(format!("volume {handle} is not mounted on {path}")))
    }

    fn owns(&self, mount: &Mount) -> bool {
        mount.is_on(&self.number) || bound_device(mount) == Some(self.attached.device)
    }

    /// All its mounts, oldest first.
    pub(super) fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.table.iter().filter(|mount| self.owns(mount))
    }

    /// Its mount on a path, unless something else covers that.
    pub(super) fn at(&self, path: &Path) -> Option<&Mount> {
        self.table.at(path).filter(|mount| self.owns(mount))
    }

    pub(super) fn staged(&self, staging: &Path) -> Option<&Mount> {
        self.at(staging).or_else(|| self.at(&staging.join(DEVICE_FILE)))
    }

    /// One of its mounts other than the staged one.
    pub(super) fn target(&self, staged: Option<&Mount>) -> Option<&Mount> {
        self.mounts().find(|mount| !staged.is_some_and(|staged| self.table.is_same_place(staged, mount)))
    }
}

pub(super) fn table(node: &Node) -> Result<Table> {
    Table::read(&node.places.mounts).map_err(cannot("read", &node.places.mounts))
}

/// A request's path to mount something on.
pub(super) fn mount_point(text: &str, field: &str) -> Result<PathBuf> {
    if !required(text, field)?.starts_with('/') || text.contains('\0') {
        return Err(Status::invalid_argument(format!("`{field}` is not an absolute path: {text:?}")));
    }
    Ok(resolve(text))
}

/// A path as the kernel lists it, even if its end does not exist. It only reads links, so a hung mount cannot block it.
pub(super) fn resolve(text: &str) -> PathBuf {
    let path = Path::new(text);
    let resolved = path.ancestors().find_map(|known| {
        let mut resolved = known.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(known).ok()?);
        Some(resolved)
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// Fails if anything is mounted on a path.
pub(super) fn require_vacant(node: &Node, path: &Path) -> Result<()> {
    match table(node)?.at(path) {
        Some(_) => Err(Status::already_exists(format!("something else is mounted on {}", path.display()))),
        None => Ok(()),
    }
}

/// Creates a file or a directory to mount something on.
pub(super) fn make_point(path: &Path, is_file: bool) -> Result<()> {
    let made = match path.parent().filter(|_| is_file) {
        Some(parent) => fs::create_dir_all(parent)
            .and_then(|()| fs::File::options().create(true).append(true).open(path).map(drop)),
        None => fs::create_dir_all(path),
    };
    made.map_err(cannot("create", path))
}

/// Removes a former mount point if it is empty. One with content stays, because that is somebody's data.
pub(super) fn remove_point(path: &Path) -> Result<()> {
    use io::ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound};
    let removed = fs::symlink_metadata(path).and_then(|found| match found.is_file() && found.len() == 0 {
        true => fs::remove_file(path),
        false => fs::remove_dir(path),
    });
    match removed {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | DirectoryNotEmpty) => Ok(()),
        removed => removed.map_err(cannot("remove", path)),
    }
}

/// Replaces a former mount point by a new directory, which unmounts it in all other mount namespaces. A pod that has
/// mounted a parent directory without propagation, as log collectors do, would otherwise keep its copy for ever.
pub(super) fn renew_point(path: &Path) -> Result<()> {
    // If it is not empty or something else is mounted there, detaching says that the device is in use.
    match fs::remove_dir(path) {
        Ok(()) => make_point(path, false),
        Err(_) => Ok(()),
    }
}
