//! Asks the filesystem where a file has blocks (`FS_IOC_FIEMAP`). Unlike `SEEK_DATA`, that also finds those that were
//! allocated but never written.

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::fs::File;
use std::io;

/// `struct fiemap` of `linux/fiemap.h`, without its array.
#[repr(C)]
#[derive(Default)]
struct Header {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct Extent {
    logical: u64,
    rest: [u64; 6],
}

#[repr(C)]
struct Request {
    header: Header,
    extent: Extent,
}

const _: () = assert!(size_of::<Header>() == 32 && size_of::<Extent>() == 56);

const FS_IOC_FIEMAP: Opcode = opcode::read_write::<Header>(b'f', 11);

/// The first place from `offset` on that has a block. Fails on filesystems that do not say, such as tmpfs.
pub(crate) fn next_block(file: &File, offset: u64) -> io::Result<Option<u64>> {
    let header = Header { start: offset, length: u64::MAX - offset, extent_count: 1, ..Header::default() };
    let mut request = Request { header, extent: Extent::default() };
    // SAFETY: this call takes a `struct fiemap`, and writes to it and to at most `extent_count` extents behind it.
    unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, Request>::new(&mut request)) }?;
    Ok((request.header.mapped_extents > 0).then(|| request.extent.logical.max(offset)))
}
