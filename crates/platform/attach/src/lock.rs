//! The lock that lets only one process serve an attached volume. The file of the lock contains the pid of that process.

use crate::Error;
use quoin_disk::{LockedFile, lock_file};
use std::fmt::Write as _;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::{io, process, thread};

/// The directory of the locks. Like the devices, it is gone after a reboot.
pub(crate) const DIRECTORY: &str = "/run/quoin/attach";

/// Takes the lock of a volume. `None` if another process has it.
pub(crate) fn take(directory: &Path, volume: &str) -> Result<Option<LockedFile>, Error> {
    fs::create_dir_all(directory)
        .map_err(Error::io(format!("create the directory {}", directory.display())))?;
    let path = path(directory, volume);
    let lock = || loop {
        match lock_file(&path) {
            Ok(mut file) => {
                return file.write(format!("{}\n", process::id()).as_bytes()).map(|()| Some(file));
            }
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Err(_) if is_held(&File::open(&path)?) => return Ok(None),
            // Nobody holds it: `holder` was only checking.
            Err(_) => thread::yield_now(),
        }
    };
    lock().map_err(Error::io(format!("lock {}", path.display())))
}

/// Takes the lock that keeps commands on one volume apart. `None` if another process has it.
///
/// # Errors
///
/// Its file cannot be created.
pub fn lock_for_command(volume: &str) -> Result<Option<LockedFile>, Error> {
    take(&Path::new(DIRECTORY).join("commands"), volume)
}

/// The process that holds a volume's lock.
pub(crate) fn holder(directory: &Path, volume: &str) -> Option<u32> {
    let file = File::open(path(directory, volume)).ok().filter(is_held)?;
    io::read_to_string(file).ok()?.trim().parse().ok()
}

/// Whether a volume's lock can be seen, and nobody holds it.
pub(crate) fn is_free(directory: &Path, volume: &str) -> bool {
    File::open(path(directory, volume)).is_ok_and(|file| !is_held(&file))
}

/// If the lock is free, this holds a shared one until the file is closed.
fn is_held(file: &File) -> bool {
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

/// Encodes characters that volume names may contain but file names may not.
pub(crate) fn path(directory: &Path, volume: &str) -> PathBuf {
    let mut name = String::new();
    for byte in volume.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') {
            name.push(char::from(byte));
        } else {
            write!(name, "%{byte:02x}").expect("writing to a String cannot fail");
        }
    }
    directory.join(name + ".lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_process_gets_a_volumes_lock() {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path().join("attach");
        assert_eq!(holder(&at, "vol1"), None);
        let lock = take(&at, "vol1").unwrap();
        assert!(lock.is_some());
        assert_eq!(holder(&at, "vol1"), Some(process::id()));
        assert!(take(&at, "vol1").unwrap().is_none());
        assert!(take(&at, "../vol1").unwrap().is_some(), "another volume, and a file in the same directory");
        assert!(at.join("%2e%2e%2fvol1.lock").exists());
        drop(lock);
        assert_eq!(holder(&at, "vol1"), None);
        assert!(take(&at, "vol1").unwrap().is_some());
    }
}
