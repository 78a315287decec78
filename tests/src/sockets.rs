//! Finds the TCP sockets of processes in `/proc`.

use crate::dev::PATIENCE;
use crate::until;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

/// A connection of another process.
///
/// A process closes a connection when its peer times out. So whatever happens while the connection is still open has
/// not waited for that timeout.
pub struct Connection {
    pid: u32,
    inode: u64,
}

impl Connection {
    /// Waits until a process has a connection to this address.
    #[track_caller]
    pub fn find(pid: u32, to: SocketAddr) -> Self {
        until("an open connection", PATIENCE, || {
            let found = all().into_iter().find(|socket| socket.remote == to && is_open_in(pid, socket.inode));
            found.map(|socket| Self { pid, inode: socket.inode }).ok_or(format!("{pid} has none to {to}"))
        })
    }

    /// Whether the process still has this very connection.
    pub fn is_open(&self) -> bool {
        is_open_in(self.pid, self.inode)
    }
}

struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    inode: u64,
}

/// The inode of the socket with these addresses, unless its process has closed it.
pub(crate) fn inode(local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let socket = all().into_iter().find(|socket| (socket.local, socket.remote) == (local, remote))?;
    Some(socket.inode)
}

pub(crate) fn is_open_in(pid: u32, inode: u64) -> bool {
    let socket = format!("socket:[{inode}]");
    let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == socket.as_str()))
}

/// The open IPv4 sockets. The columns of `/proc/net/tcp` are the slot, the local and the remote address in hex, …, and
/// the inode as the tenth, which is 0 once the socket is closed; see proc(5).
fn all() -> Vec<Socket> {
    let address = |word: &str| {
        let (ip, port) = word.split_once(':')?;
        let ip = Ipv4Addr::from(u32::from_str_radix(ip, 16).ok()?.to_ne_bytes());
        Some(SocketAddr::from((ip, u16::from_str_radix(port, 16).ok()?)))
    };
    let socket = |line: &str| {
        let mut words = line.split_ascii_whitespace().skip(1);
        let (local, remote) = (address(words.next()?)?, address(words.next()?)?);
        let inode = words.nth(6)?.parse().ok().filter(|inode| *inode != 0)?;
        Some(Socket { local, remote, inode })
    };
    fs::read_to_string("/proc/net/tcp").unwrap_or_default().lines().filter_map(socket).collect()
}
