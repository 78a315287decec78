//! Makes mounts and block devices read-only, with two system calls that `rustix` lacks.

use rustix::fd::{AsFd, AsRawFd};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use rustix::mount::MountAttrFlags;
use std::ffi::c_int;
use std::io;

const BLKROSET: Opcode = opcode::none(0x12, 93);

/// Makes a mount from `open_tree(2)` read-only, and keeps its other options.
///
/// # Errors
/// Those of `mount_setattr(2)`.
pub fn protect_mount(mount: impl AsFd) -> io::Result<()> {
    // `struct mount_attr`: what to set, what to clear, the propagation and a user namespace.
    let attributes = [u64::from(MountAttrFlags::MOUNT_ATTR_RDONLY.bits()), 0, 0, 0];
    let (mount, bytes) = (mount.as_fd().as_raw_fd(), size_of_val(&attributes));
    // SAFETY: the call only reads the path and `bytes` of the attributes, and both outlive it.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount,
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            attributes.as_ptr(),
            bytes,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Forbids or allows writing to a block device, like `blockdev --setro` and `--setrw`.
///
/// # Errors
/// It is not a block device, or the caller is not root.
pub fn protect_device(device: impl AsFd, read_only: bool) -> io::Result<()> {
    // SAFETY: the request only reads one `int`.
    Ok(unsafe { ioctl(device, Setter::<BLKROSET, c_int>::new(read_only.into())) }?)
}
