//! What the other end of a socket has not read yet.

use rustix::fd::AsFd;
use rustix::ioctl::{Getter, Opcode, ioctl};
use std::ffi::c_int;

/// `SIOCOUTQ` (`unix(7)`), which has the same number as `TIOCOUTQ`.
const SIOCOUTQ: Opcode = 0x5411;

/// Whether the other end of a Unix stream socket has read everything that was sent, or is closed.
pub fn has_read_all(socket: impl AsFd) -> bool {
    !matches!(pending_bytes(socket), Some(1..))
}

/// How many of the bytes written to a TCP socket the other end has not acknowledged; `None` if the system does not
/// tell.
pub fn pending_bytes(socket: impl AsFd) -> Option<u64> {
    // SAFETY: the request writes one `int`, and has no other effect.
    let pending = unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) };
    pending.ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    #[test]
    fn notices_when_the_other_end_has_read_or_is_closed() {
        let (mut near, mut far) = UnixStream::pair().unwrap();
        assert!(has_read_all(&near));
        near.write_all(b"ab").unwrap();
        assert!(!has_read_all(&near));
        far.read_exact(&mut [0]).unwrap();
        assert!(!has_read_all(&near), "half of it is left");
        far.read_exact(&mut [0]).unwrap();
        assert!(has_read_all(&near));
        near.write_all(b"c").unwrap();
        drop(far);
        assert!(has_read_all(&near));
    }
}
