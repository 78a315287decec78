//! The file behind a memory map. It stays open while descriptors are plentiful, and is otherwise opened for each use.
//! So a disk can be opened even if it has more maps than the process may have open files.

use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

pub(crate) enum MapFile {
    Open { file: File, descriptors_left: Arc<AtomicUsize> },
    Closed(PathBuf),
}

impl MapFile {
    /// Keeps the file open if one of the descriptors is left.
    pub(crate) fn new(file: File, path: PathBuf, descriptors_left: &Arc<AtomicUsize>) -> Self {
        match descriptors_left.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)) {
            Ok(_) => Self::Open { file: prepared(file), descriptors_left: descriptors_left.clone() },
            Err(_) => Self::Closed(path),
        }
    }

    /// Uses the file. If it had to be opened and was removed meanwhile, there is nothing left to do.
    pub(crate) fn with<T: Default>(&self, work: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        match self {
            Self::Open { file, .. } => work(file),
            Self::Closed(path) => match File::options().read(true).write(true).open(path) {
                Ok(file) => work(&prepared(file)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
                Err(error) => Err(error),
            },
        }
    }
}

impl Drop for MapFile {
    fn drop(&mut self) {
        if let Self::Open { descriptors_left, .. } = self {
            descriptors_left.fetch_add(1, Relaxed);
        }
    }
}

/// Reads should neither fetch their neighbours, nor wait for the filesystem's journal to record the time of access. If
/// the kernel refuses either, that only costs time.
fn prepared(file: File) -> File {
    let _ = fadvise(&file, 0, None, Advice::Random);
    let _ = fcntl_getfl(&file).and_then(|flags| fcntl_setfl(&file, flags | OFlags::NOATIME));
    file
}
