//! Keeps a role's data directory to the role's own user. A storage node's files have the volumes' data, and a manager's have
//! its tokens. Nothing else protects them in a container, whose umask lets everybody read.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

const FOR_OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// Closes the directory to other users. If it belongs to one of them, or they have to reach a socket in it, this closes the
/// role's own files in it instead.
pub(crate) fn make_private(dir: &Path, has_socket: bool) -> io::Result<()> {
    let found = dir.metadata()?;
    // A directory like /tmp has the files of other programs, even under the same user.
    if found.mode() & STICKY != 0 {
        return Ok(());
    }
    if is_own(&found) && !has_socket {
        return close(dir, &found);
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let found = entry.metadata()?;
        if found.is_file() && is_own(&found) {
            close(&entry.path(), &found)?;
        }
    }
    Ok(())
}

fn is_own(found: &Metadata) -> bool {
    found.uid() == rustix::process::geteuid().as_raw()
}

fn close(path: &Path, found: &Metadata) -> io::Result<()> {
    if found.mode() & FOR_OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !FOR_OTHERS))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The modes of a directory and of a file in it, afterwards.
    fn modes(before: u32, has_socket: bool) -> [u32; 2] {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().to_owned(), dir.path().join("data")];
        fs::write(&paths[1], "").unwrap();
        for (path, mode) in paths.iter().zip([before, 0o664]) {
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        make_private(dir.path(), has_socket).unwrap();
        paths.map(|path| path.metadata().unwrap().mode() & 0o1777)
    }

    #[test]
    fn the_files_are_closed_if_the_directory_has_to_stay_open() {
        assert_eq!(modes(0o775, false), [0o700, 0o664]);
        assert_eq!(modes(0o755, true), [0o755, 0o600]);
        assert_eq!(modes(0o1777, false), [0o1777, 0o664]);
    }
}
