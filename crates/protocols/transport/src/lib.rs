//! Sends and receives frames over TCP, Unix sockets and any other [`Socket`]. Payloads are received
//! without a copy, and many frames are sent with one system call.
//!
//! All tasks of a connection run on one thread. An event handler queues frames in any number of [`Outbox`]es and
//! flushes them once at the end. The bytes then usually leave with one vectored write in the same task, without waking
//! another. Only when a socket is full does its writer task send the rest. An outbox with [`Senders`] leaves long
//! queues to their threads.

mod dialer;
mod greeting;
mod handover;
mod inbox;
mod outbox;
mod routes;
mod seldom;
mod senders;
mod sharing;
mod socket;
mod stream;
#[cfg(test)]
mod testing;
mod tls;
mod unix;

pub use dialer::Dialer;
pub use greeting::{Greeted, check_visitor, greet};
pub use inbox::{Inbox, ReadError};
pub use outbox::{Outbox, Queue};
pub use routes::{Routes, connect_over_network, until_shut_out};
pub use seldom::seldom;
pub use senders::Senders;
use sharing::Side;
pub use sharing::{Loans, SharedMemory};
pub use socket::Socket;
pub use stream::{MovingStream, Stream};
pub use unix::{LocalSockets, SocketFile, short_socket_path};

/// From this size on, data is large: it is received in memory of its own, from which it can be lent or written to a
/// device. Smaller data is cheaper to copy.
pub const LARGE_BYTES_MIN: usize = 64 * 1024;
