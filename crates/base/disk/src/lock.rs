//! Locks between processes. They belong to an open file description, so they end with the process, however it ends.

use rustix::fs::{FlockOperation, flock};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use std::any::Any;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::ptr;

/// A lock, held until dropped.
pub struct Lock {
    _held: Box<dyn Any + Send + Sync>,
}

impl Lock {
    /// A lock that ends when `held` is dropped.
    pub(crate) fn new(held: impl Any + Send + Sync) -> Self {
        Self { _held: Box::new(held) }
    }

    /// A lock that a killed process keeps until its [queues](crate::Queue) are empty, so that no write of theirs lands on
    /// top of its successor's. Linux waits for them just before it unmaps the process's memory. That comes after the files
    /// are closed if somebody is reading that memory, as `ps` does.
    pub(crate) fn outlasting_queues(locked: LockedFile) -> Self {
        Self::new((Mapping::of(&locked.file), locked))
    }
}

/// The address of a mapping that only keeps a file open.
struct Mapping(usize);

impl Mapping {
    /// `None` if the filesystem cannot map files. Those with queues can.
    fn of(file: &File) -> Option<Self> {
        // SAFETY: the kernel chooses an unused address, and nothing accesses it.
        let mapped = unsafe { mmap(ptr::null_mut(), 1, ProtFlags::empty(), MapFlags::PRIVATE, file, 0) };
        mapped.ok().map(|address| Self(address.addr()))
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this owns the mapping, and nothing refers to it.
        let _ = unsafe { munmap(ptr::without_provenance_mut(self.0), 1) };
    }
}

/// A file that this process has locked. The lock ends when this is dropped or the process ends.
#[derive(Debug)]
pub struct LockedFile {
    file: File,
}

/// Locks the file at `path` against all other open file descriptions, creating it if needed; `WouldBlock` if another
/// one holds the lock. Success proves that the process that held it before is gone (rule R2). The lock is taken with
/// `flock(2)`. Like an OFD lock, it belongs to the open file description, not to the process, so closing another
/// descriptor does not drop it.
pub fn lock_file(path: &Path) -> io::Result<LockedFile> {
    LockedFile::new(File::options().read(true).write(true).create(true).truncate(false).open(path)?)
}

impl LockedFile {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Self { file })
    }

    /// The whole content of the file.
    pub fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.file.seek(SeekFrom::Start(0))?;
        self.file.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Replaces the file's content, durably.
    pub fn write(&mut self, content: &[u8]) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(0))?;
        self.file.write_all(content)?;
        self.file.set_len(content.len() as u64)?;
        self.file.sync_data()
    }
}

impl Drop for LockedFile {
    /// Closing is not enough: a child that another thread is starting has a copy of the descriptor until its `exec`.
    fn drop(&mut self) {
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_holder_at_a_time_and_the_content_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.lock");
        let mut first = lock_file(&path).unwrap();
        first.write(b"instance 7, epoch 1234").unwrap();
        first.write(b"instance 7").unwrap();
        assert_eq!(lock_file(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(first);
        assert_eq!(lock_file(&path).unwrap().read().unwrap(), b"instance 7");
    }

    #[test]
    fn a_mapping_keeps_the_lock_of_a_closed_file() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let file = File::open(named.path()).unwrap();
        flock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
        let _mapping = Mapping::of(&file).unwrap();
        drop(file);
        assert_eq!(lock_file(named.path()).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let _copy = lock_file(&path).unwrap().file.try_clone().unwrap();
        lock_file(&path).unwrap();
    }
}
