//! Finds files whose names are known in part, and makes a place for a test's own.

use crate::target;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The paths in a directory; none if it does not exist.
pub fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// A path in a directory whose name fits.
pub fn find(dir: &Path, fits: impl Fn(&str) -> bool) -> Option<PathBuf> {
    entries(dir).find(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(&fits))
}

/// A temporary directory that other users cannot enter, so that the keys in it are not exposed.
///
/// # Panics
/// If it cannot be created.
pub fn private_dir() -> TempDir {
    let mode = fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix("quoin-e2e-").permissions(mode).tempdir().expect("a temporary directory")
}

/// The package of the program whose name ends like this.
pub fn package(end: &str) -> PathBuf {
    let found = find(&target().join("package"), |name| name.ends_with(end) && !name.contains("proxmox"));
    found.unwrap_or_else(|| panic!("no package *{end}: `cargo xtask package` builds it"))
}
