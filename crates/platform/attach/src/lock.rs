//! The lock that lets only one process serve an attached volume. The file of the lock contains the pid of that process.

use crate::Error;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// The directory of the locks. Like the devices, it is gone after a reboot.
pub(crate) const DIRECTORY: &str = "/run/quoin/attach";

/// Held by the process that serves a volume.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Drop for Lock {
    /// A child that another thread is starting may have a copy of the descriptor, which would keep the lock.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Takes the lock of a volume. `None` if another process has it.
pub(crate) fn take(directory: &Path, volume: &str) -> Result<Option<Lock>, Error> {
    fs::create_dir_all(directory)
        .map_err(Error::io(format!("create the directory {}", directory.display())))?;
    let path = path(directory, volume);
    let open = || -> io::Result<Option<File>> {
        let mut file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(&path)?;
        loop {
            match file.try_lock() {
                Ok(()) => break,
                // Nobody holds it: `holder` was only looking.
                Err(TryLockError::WouldBlock) if file.try_lock_shared().is_ok() => file.unlock()?,
                Err(TryLockError::WouldBlock) => return Ok(None),
                Err(TryLockError::Error(error)) => return Err(error),
            }
            std::thread::yield_now();
        }
        file.set_len(0)?;
        writeln!(file, "{}", std::process::id())?;
        Ok(Some(file))
    };
    Ok(open().map_err(Error::io(format!("lock {}", path.display())))?.map(Lock))
}

/// The process that holds a volume's lock.
pub(crate) fn holder(directory: &Path, volume: &str) -> Option<u32> {
    let mut file = File::open(path(directory, volume)).ok()?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {}
        _ => return None,
    }
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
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
        assert_eq!(holder(&at, "vol1"), Some(std::process::id()));
        assert!(take(&at, "vol1").unwrap().is_none());
        assert!(take(&at, "../vol1").unwrap().is_some(), "another volume, and a file in the same directory");
        assert!(at.join("%2e%2e%2fvol1.lock").exists());
        let _copy_in_a_child = lock.as_ref().unwrap().0.try_clone().unwrap();
        drop(lock);
        assert_eq!(holder(&at, "vol1"), None);
        assert!(take(&at, "vol1").unwrap().is_some());
    }
}
