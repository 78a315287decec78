//! Finds out which process made a connection.

use super::Rules;
use crate::sockets;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// How often and how long to look: a process may connect before the test has named it.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
const LOOKS: u32 = 500;

/// The name of the process that made this connection, or `None` if the connection is gone or the process has no name.
pub(super) async fn of(stream: &TcpStream, rules: &watch::Sender<Rules>) -> Option<String> {
    let (caller, own) = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
    for _ in 0..LOOKS {
        let socket = sockets::inode(caller, own)?;
        let callers = rules.borrow().callers.clone();
        if let Some((_, name)) = callers.into_iter().find(|(pid, _)| sockets::is_open_in(*pid, socket)) {
            return Some(name);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    None
}
