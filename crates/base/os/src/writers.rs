//! Finds out whether a file is open for writing, in any process or in a loop device.

use rustix::fs::fstatfs;
use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const F_SETSIG: c_int = 10;
/// NFS and both versions of SMB. They refuse a lease whenever their server has not delegated the file.
const REMOTE: [u32; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];

/// Whether the kernel knows of a writer. It tells only the file's owner and root, and only on local filesystems. The
/// file must be open for reading only.
pub fn has_writer(file: &File) -> bool {
    if fstatfs(file).is_ok_and(|filesystem| REMOTE.contains(&(filesystem.f_type as u32))) {
        return false;
    }
    // SAFETY: the descriptor is open, and these commands take an integer.
    let control =
        |command: c_int, argument: c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
    // A writer that arrives during the lease causes a signal. The usual one would end this process.
    control(F_SETSIG, libc::SIGURG);
    if control(libc::F_SETLEASE, libc::F_RDLCK) != 0 {
        return io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock;
    }
    control(libc::F_SETLEASE, libc::F_UNLCK);
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_is_seen_until_it_closes_the_file() {
        let (writer, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let reader = File::open(&path).unwrap();
        assert!(has_writer(&reader));
        drop(writer);
        assert!(!has_writer(&reader));
    }
}
