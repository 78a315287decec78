//! Reads and writes that bypass the page cache (`O_DIRECT`).
//!
//! The device reads the data from aligned memory that is used again and again, and consists of huge pages if the kernel
//! has some. Data that arrived in such memory ([`quoin_os::landing`]) is written from there, and anything else is
//! copied there first. A write to the page cache needs new pages instead, and the first access to those may cost more
//! than the device does. A device also takes one long piece of memory faster than hundreds of pages.

use crate::DIRECT_BYTES;
use crate::os::{SLICES_MAX, retry};
use quoin_os::landing::{CHUNK_BYTES_MAX, Landing};
use rustix::fs::{Mode, OFlags, open};
use rustix::io::{Errno, ReadWriteFlags, pread, pwritev2};
use std::fs;
use std::io::{self, IoSlice};
use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A file, opened a second time for direct reads and writes.
pub(crate) struct Direct {
    file: fs::File,
    /// Aligned memory for copies of unaligned data.
    landing: Arc<Landing>,
    /// Whether the filesystem accepted the flag, but then refused a direct write.
    refused: AtomicBool,
}

impl Direct {
    /// Opens the file again; `None` if the filesystem does not support direct writes.
    pub(crate) fn reopen(file: &fs::File, landing: Arc<Landing>) -> Option<Self> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
        let open_with = |flags: OFlags| retry(|| open(&*path, flags, Mode::empty()));
        // Recording the time of a read may wait for the filesystem's journal. Only the file's owner can turn that off.
        match open_with(flags | OFlags::NOATIME).or_else(|_| open_with(flags)) {
            Ok(file) => Some(Self { file: file.into(), landing, refused: AtomicBool::new(false) }),
            Err(_) => None,
        }
    }

    pub(crate) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        (!self.refused.load(Ordering::Relaxed)).then(|| self.file.as_fd())
    }

    /// Fills the buffer. `false` if that is left to the page cache, which also tells where the file ends.
    pub(crate) fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        if !is_aligned(buffer) || self.refused.load(Ordering::Relaxed) {
            return Ok(false);
        }
        match retry(|| pread(&self.file, &mut *buffer, offset)) {
            Ok(read) => Ok(read == buffer.len()),
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes all slices. `false`, perhaps with a part of them written, if they must go through the page cache. With
    /// [`ReadWriteFlags::DSYNC`] they are durable afterwards.
    pub(crate) fn write(
        &self,
        slices: &[IoSlice<'_>],
        offset: u64,
        flags: ReadWriteFlags,
    ) -> io::Result<bool> {
        assert_direct(slices, offset);
        if self.refused.load(Ordering::Relaxed) {
            Ok(false)
        } else if slices.iter().all(|slice| is_aligned(slice)) {
            self.write_in_place(slices, offset, flags)
        } else {
            self.write_copied(slices, offset, flags)
        }
    }

    /// Writes aligned slices without copying them.
    fn write_in_place(
        &self,
        slices: &[IoSlice<'_>],
        mut offset: u64,
        flags: ReadWriteFlags,
    ) -> io::Result<bool> {
        for group in slices.to_vec().chunks_mut(SLICES_MAX) {
            let length: usize = group.iter().map(|slice| slice.len()).sum();
            if !self.write_aligned(group, offset, flags)? {
                return Ok(false);
            }
            offset += length as u64;
        }
        Ok(true)
    }

    /// Copies slices to aligned memory, and writes them from there.
    fn write_copied(
        &self,
        slices: &[IoSlice<'_>],
        mut offset: u64,
        flags: ReadWriteFlags,
    ) -> io::Result<bool> {
        let mut left: usize = slices.iter().map(|slice| slice.len()).sum();
        let mut slices = slices.iter().map(|slice| &**slice);
        let mut slice = slices.next().unwrap_or_default();
        while left > 0 {
            let mut copy = self.landing.take(left.min(CHUNK_BYTES_MAX));
            while !copy.is_full() {
                let room = copy.unfilled();
                let (now, later) = slice.split_at(slice.len().min(room.len()));
                room[..now.len()].copy_from_slice(now);
                copy.advance(now.len());
                slice = if later.is_empty() { slices.next().unwrap_or_default() } else { later };
            }
            let copy = copy.freeze();
            if !self.write_aligned(&mut [IoSlice::new(&copy)], offset, flags)? {
                return Ok(false);
            }
            offset += copy.len() as u64;
            left -= copy.len();
        }
        Ok(true)
    }

    /// Writes at most [`SLICES_MAX`] aligned slices. `false` as in [`Direct::write`].
    fn write_aligned(
        &self,
        mut slices: &mut [IoSlice<'_>],
        mut offset: u64,
        flags: ReadWriteFlags,
    ) -> io::Result<bool> {
        // Skips empty slices. Nothing is left if all are empty.
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            match retry(|| pwritev2(&self.file, slices, offset, flags)) {
                // After a short write, the next one must begin aligned. So a few bytes are written twice.
                Ok(written) if written as u64 >= DIRECT_BYTES => {
                    let whole = written - written % DIRECT_BYTES as usize;
                    IoSlice::advance_slices(&mut slices, whole);
                    offset += whole as u64;
                }
                Ok(_) => return Ok(false),
                // An emulator may lack the call.
                Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => {
                    self.refused.store(true, Ordering::Relaxed);
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }
}

/// Whether a device can use the slice without a copy.
pub(crate) fn is_aligned(slice: &[u8]) -> bool {
    slice.as_ptr().addr().is_multiple_of(DIRECT_BYTES as usize)
        && slice.len().is_multiple_of(DIRECT_BYTES as usize)
}

/// Whether a write may bypass the page cache. If it shares a page with a write through the cache, that page could undo
/// it, or Linux could fail to drop the page and report an I/O error. Linux may take any direct write through the cache.
pub(crate) fn has_whole_pages(pieces: &[impl Deref<Target = [u8]>], offset: u64, page_bytes: u64) -> bool {
    let length: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
    offset.is_multiple_of(page_bytes) && length.is_multiple_of(page_bytes)
}

/// Panics unless offset and length are aligned as direct writes need it.
pub(crate) fn assert_direct(slices: &[IoSlice<'_>], offset: u64) {
    let length: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
    assert!(
        offset.is_multiple_of(DIRECT_BYTES) && length.is_multiple_of(DIRECT_BYTES),
        "a direct write of {length} bytes at {offset} is not aligned"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::os::unix::fs::FileExt;

    const UNSUPPORTED: &str = "these tests need a build directory whose filesystem supports O_DIRECT";

    /// A file beside this program, because a temporary directory may be in memory.
    fn file() -> (fs::File, Direct) {
        let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let direct = Direct::reopen(&file, Arc::default()).expect(UNSUPPORTED);
        (file, direct)
    }

    /// Bytes that differ from page to page, in page-aligned memory.
    fn landed(landing: &Landing, length: usize, seed: u32) -> Bytes {
        let mut chunk = landing.take(length);
        for (byte, at) in chunk.unfilled().iter_mut().zip(0_u32..) {
            *byte = ((at / 64).wrapping_mul(31) + at + seed) as u8;
        }
        chunk.advance(length);
        chunk.freeze()
    }

    fn expect_written(file: &fs::File, direct: &Direct, slices: &[&[u8]]) {
        let io_slices: Vec<IoSlice<'_>> = slices.iter().map(|slice| IoSlice::new(slice)).collect();
        for flags in [ReadWriteFlags::empty(), ReadWriteFlags::DSYNC] {
            file.set_len(0).unwrap();
            assert!(direct.write(&io_slices, 8192, flags).unwrap(), "{UNSUPPORTED}");
            let expected = slices.concat();
            let mut back = vec![0; expected.len()];
            file.read_exact_at(&mut back, 8192).unwrap();
            assert!(back == expected);
            assert_eq!(file.metadata().unwrap().len(), 8192 + expected.len() as u64);
        }
    }

    #[test]
    fn aligned_slices_are_written_without_a_copy() {
        let (file, direct) = file();
        let landing = Landing::default();
        let one = landed(&landing, 1 << 20, 1);
        let other = landed(&landing, 3 << 16, 2);
        let cut: Vec<&[u8]> = one.chunks(65_536).chain(other.chunks(4096).rev()).collect();
        expect_written(&file, &direct, &cut);
        expect_written(&file, &direct, &[&one[4096..8192], &one[8192..], &other, &one]);
        assert!(direct.landing.idle_blocks() == 0, "nothing was copied");
    }

    #[test]
    fn more_slices_may_be_written_than_one_call_takes() {
        let (file, direct) = file();
        let landing = Landing::default();
        let memory: Vec<Bytes> = (0..11).map(|seed| landed(&landing, 1 << 20, seed)).collect();
        let cut: Vec<&[u8]> = memory.iter().flat_map(|bytes| bytes.chunks(4096).rev()).collect();
        assert!(cut.len() > 2 * SLICES_MAX);
        expect_written(&file, &direct, &cut);
        assert!(direct.landing.idle_blocks() == 0, "nothing was copied");
    }

    #[test]
    fn unaligned_slices_are_copied() {
        let (file, direct) = file();
        let landing = Landing::default();
        let memory = landed(&landing, (1 << 20) + 8192, 1);
        // An unaligned address, unaligned lengths, and aligned slices among them.
        expect_written(&file, &direct, &[&memory[1..4097]]);
        expect_written(&file, &direct, &[&[], &memory[..4096]]);
        expect_written(&file, &direct, &[&memory[..1000], &memory[8192..12_288], &memory[1000..4096]]);
        let odd = &memory[3..3 + (1 << 20)];
        expect_written(&file, &direct, &[&memory[..1 << 20], odd, &memory[4096..8192], odd]);
        assert_eq!(direct.landing.idle_blocks(), 1, "one buffer was reused");
    }

    #[test]
    fn a_read_sees_what_is_only_in_the_page_cache() {
        let (file, direct) = file();
        let landing = Landing::default();
        let (written, mut room) = (landed(&landing, 1 << 20, 1), landing.take(1 << 20));
        file.write_all_at(&written, 4096).unwrap();
        let buffer = room.unfilled();
        assert!(direct.read(buffer, 4096).unwrap(), "{UNSUPPORTED}");
        assert!(*buffer == *written);
        assert!(!direct.read(buffer, 8192).unwrap(), "past the end");
        assert!(!direct.read(&mut buffer[1..4097], 4096).unwrap(), "not aligned");
    }

    #[test]
    fn an_empty_write_does_nothing() {
        let (file, direct) = file();
        let plain = ReadWriteFlags::empty();
        assert!(direct.write(&[], 0, plain).unwrap());
        assert!(direct.write(&[IoSlice::new(&[])], 0, plain).unwrap());
        assert_eq!(file.metadata().unwrap().len(), 0);
    }
}
