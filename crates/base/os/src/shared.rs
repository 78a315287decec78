//! Memory that the processes of one machine share (`memfd_create(2)`). Each writes only its own, and maps that of the
//! others to read the data they lend it.
//!
//! The owner seals its memory, so that it never shrinks and no reader is killed by an access to a missing page
//! (SIGBUS). It hands out a read-only descriptor.

use crate::landing::CHUNK_BYTES_MAX;
use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::fs::{FallocateFlags, MemfdFlags, Mode, OFlags, SealFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::AsRawFd;
use std::slice;
use std::sync::{Arc, Mutex, PoisonError};

/// The most bytes that another process may share with this one. They take address space, not memory.
const PEER_BYTES_MAX: u64 = 4 << 30;

/// This process's own memory to share, in blocks of [`CHUNK_BYTES_MAX`]. Unused blocks take no memory.
#[derive(Debug)]
pub(crate) struct Arena {
    file: OwnedFd,
    /// The same file, opened read-only.
    read_only: OwnedFd,
    map: MmapRaw,
    unused: Mutex<Vec<usize>>,
}

/// A block of an arena.
#[derive(Debug)]
pub(crate) struct ArenaBlock {
    arena: Arc<Arena>,
    offset: usize,
}

impl Arena {
    /// Creates an arena of this many bytes, a multiple of the size of a block.
    pub(crate) fn new(bytes: usize) -> io::Result<Self> {
        let file = create()?;
        rustix::fs::ftruncate(&file, bytes as u64)?;
        let map = MmapOptions::new().len(bytes).map_raw(&file)?;
        rustix::fs::fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        // Only root can open it again for writing.
        rustix::fs::fchmod(&file, Mode::RUSR)?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let read_only = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        // Huge pages only make it faster.
        let _ = map.advise(Advice::HugePage);
        let unused = (0..bytes / CHUNK_BYTES_MAX).rev().map(|block| block * CHUNK_BYTES_MAX).collect();
        Ok(Self { file, read_only, map, unused: Mutex::new(unused) })
    }

    /// An unused block; `None` if there is none, or no memory for it.
    pub(crate) fn take(self: &Arc<Self>) -> Option<ArenaBlock> {
        let offset = self.unused.lock().unwrap_or_else(PoisonError::into_inner).pop()?;
        let block = ArenaBlock { arena: self.clone(), offset };
        // Allocate its pages now. If there are none, this gives an error instead of a signal at the first access.
        let populated = match self.map.advise_range(Advice::PopulateWrite, offset, CHUNK_BYTES_MAX) {
            // Linux before 5.14, where it gets no huge pages.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                let (offset, length) = (offset as u64, CHUNK_BYTES_MAX as u64);
                rustix::fs::fallocate(&self.file, FallocateFlags::empty(), offset, length).is_ok()
            }
            result => result.is_ok(),
        };
        populated.then_some(block)
    }

    /// The read-only descriptor for other processes.
    pub(crate) fn file(&self) -> BorrowedFd<'_> {
        self.read_only.as_fd()
    }

    /// The offset of these bytes in the arena; `None` if they are elsewhere.
    pub(crate) fn offset_of(&self, bytes: &[u8]) -> Option<u64> {
        let offset = bytes.as_ptr().addr().checked_sub(self.map.as_ptr().addr())?;
        (offset.checked_add(bytes.len())? <= self.map.len()).then_some(offset as u64)
    }
}

/// Creates a file in memory. It cannot be executed, if the kernel supports that (Linux 6.3).
fn create() -> io::Result<OwnedFd> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    match rustix::fs::memfd_create("quoin", flags | MemfdFlags::NOEXEC_SEAL) {
        Err(Errno::INVAL) => Ok(rustix::fs::memfd_create("quoin", flags)?),
        created => Ok(created?),
    }
}

impl ArenaBlock {
    /// A pointer to its [`CHUNK_BYTES_MAX`] bytes, which are mapped as long as `self` exists.
    pub(crate) fn as_mut_ptr(&self) -> *mut u8 {
        // SAFETY: blocks lie within the mapping that the pointer is derived from.
        unsafe { self.arena.map.as_mut_ptr().add(self.offset) }
    }
}

impl Drop for ArenaBlock {
    fn drop(&mut self) {
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // If this fails, the memory stays allocated until the block is used again.
        let _ = rustix::fs::fallocate(&self.arena.file, hole, self.offset as u64, CHUNK_BYTES_MAX as u64);
        self.arena.unused.lock().unwrap_or_else(PoisonError::into_inner).push(self.offset);
    }
}

/// Memory that another process of this machine shares, mapped read-only.
#[derive(Debug)]
pub struct PeerMemory {
    map: MmapRaw,
}

impl PeerMemory {
    /// Maps the memory behind a descriptor.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is not sealed or too large, another error if this process has no room for
    /// it.
    pub fn map(file: &OwnedFd) -> io::Result<Self> {
        let wrong = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let sealed = rustix::fs::fcntl_get_seals(file).map_err(|_| wrong("not shareable memory"))?;
        if !sealed.contains(SealFlags::SHRINK) {
            return Err(wrong("shared memory that could shrink"));
        }
        let bytes = rustix::fs::fstat(file)?.st_size.cast_unsigned();
        if bytes > PEER_BYTES_MAX {
            return Err(wrong("too much shared memory"));
        }
        Ok(Self { map: MmapOptions::new().len(bytes as usize).map_raw_read_only(file)? })
    }

    /// A part of the memory; `None` if the range is outside of it. Its content is valid only while the owner lends it.
    pub fn get(&self, offset: u64, length: usize) -> Option<&[u8]> {
        let offset = usize::try_from(offset).ok()?;
        if offset.checked_add(length)? > self.map.len() {
            return None;
        }
        // SAFETY: this range is mapped and readable as long as `self` exists, and sealed against shrinking. Its owner
        // is a process of this cluster, which reached a socket that only this user can reach. It does not change what
        // it has lent until it gets it back. If it did, the reader would get wrong bytes, and their checksums would
        // show that: only data of volumes is lent, and nobody takes a length or an index from it.
        Some(unsafe { slice::from_raw_parts(self.map.as_ptr().add(offset), length) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::landing::Landing;

    const BYTES: usize = 4 * CHUNK_BYTES_MAX;

    #[test]
    fn a_peer_reads_what_was_written_at_that_offset() {
        let landing = Landing::default();
        landing.share(BYTES).unwrap();
        let memory = landing.shared().unwrap();
        let peer = PeerMemory::map(&memory.try_clone_to_owned().unwrap()).unwrap();
        let mut chunk = landing.take(5000);
        chunk.unfilled().fill(7);
        chunk.advance(5000);
        let bytes = chunk.freeze();
        let slice = bytes.slice(4096..);
        let offset = landing.offset_of(&slice).unwrap();
        assert_eq!(peer.get(offset, slice.len()).unwrap(), slice);
        assert_eq!(landing.offset_of(&[7; 100]), None, "private memory");
        assert!(peer.get(BYTES as u64, 0).is_some() && peer.get(BYTES as u64, 1).is_none());
        assert!(peer.get(u64::MAX, 1).is_none() && peer.get(1, usize::MAX).is_none());
    }

    #[test]
    fn private_memory_is_used_only_while_all_shared_blocks_are_in_use() {
        let landing = Landing::default();
        landing.share(BYTES).unwrap();
        let shared = |length| landing.take_shared(length);
        let chunks: Vec<_> = (0..4).map(|_| shared(CHUNK_BYTES_MAX).unwrap()).collect();
        assert!(shared(1).is_none());
        let other = landing.take(4096);
        drop(chunks);
        let again: Vec<_> = (0..4).map(|_| shared(CHUNK_BYTES_MAX).unwrap()).collect();
        assert!(shared(1).is_none());
        drop((other, again));
        let mut chunk = landing.take(1);
        chunk.advance(1);
        assert!(landing.offset_of(&chunk.freeze()).is_some(), "a shared block is free again");
        assert!(shared(1).is_some());
    }

    #[test]
    fn without_shared_memory_there_is_none_to_take() {
        let landing = Landing::default();
        drop(landing.take(CHUNK_BYTES_MAX));
        assert!(landing.take_shared(1).is_none(), "a private block is free");
    }

    #[test]
    fn a_block_that_is_given_back_takes_no_memory() {
        let arena = Arc::new(Arena::new(BYTES).unwrap());
        let pages = || rustix::fs::fstat(&arena.file).unwrap().st_blocks;
        assert_eq!(pages(), 0);
        let block = arena.take().unwrap();
        assert!(pages() > 0);
        drop(block);
        assert_eq!(pages(), 0);
    }

    #[test]
    fn memory_that_may_shrink_or_is_too_large_is_not_mapped() {
        let refused = |file: &OwnedFd| PeerMemory::map(file).unwrap_err().kind();
        assert_eq!(refused(&tempfile::tempfile().unwrap().into()), io::ErrorKind::InvalidData);
        let memory = rustix::fs::memfd_create("test", MemfdFlags::ALLOW_SEALING).unwrap();
        rustix::fs::ftruncate(&memory, 4096).unwrap();
        assert_eq!(refused(&memory), io::ErrorKind::InvalidData);
        rustix::fs::fcntl_add_seals(&memory, SealFlags::SHRINK).unwrap();
        assert!(PeerMemory::map(&memory).is_ok());
        rustix::fs::ftruncate(&memory, PEER_BYTES_MAX + 1).unwrap();
        assert_eq!(refused(&memory), io::ErrorKind::InvalidData);
    }

    #[test]
    fn readers_cannot_write_to_shared_memory() {
        let arena = Arena::new(BYTES).unwrap();
        let file = arena.file().try_clone_to_owned().unwrap();
        assert!(MmapOptions::new().len(4096).map_raw(&file).is_err());
        assert!(rustix::io::pwrite(&file, b"x", 0).is_err());
        assert!(rustix::fs::ftruncate(&file, 0).is_err() && rustix::fs::ftruncate(&arena.file, 0).is_err());
    }
}
