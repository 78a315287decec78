//! For how long the other end of a TCP connection has sent nothing.

use rustix::fd::{AsFd, AsRawFd};
use std::mem::MaybeUninit;
use std::time::Duration;

/// The time since the last packet, which may be the answer to a keepalive probe. `None` if it is no TCP socket.
pub fn of_peer(socket: impl AsFd) -> Option<Duration> {
    let mut info = MaybeUninit::<libc::tcp_info>::zeroed();
    let mut bytes = size_of::<libc::tcp_info>() as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();
    // SAFETY: the kernel writes at most `bytes` bytes to `info`.
    let result = unsafe {
        libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &raw mut bytes)
    };
    // SAFETY: it has only integers, and began as zeros.
    let info = unsafe { info.assume_init() };
    (result == 0).then(|| Duration::from_millis(info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv).into()))
}
