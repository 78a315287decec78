//! Attaches volumes as disks of this machine. It configures Linux's NBD client over netlink, and runs the process that
//! serves one disk, or the [`daemon`] that serves all. [`Tools`] and [`mounts`] put filesystems on the disks, and
//! [`freeze`] prepares them for snapshots.
//!
//! The kernel gets one end of a socket pair for each connection. A [`Session`] relays requests between the other end
//! and the gateway, and remembers the unanswered ones. When the gateway goes away, the session reconnects and sends
//! them again, and the kernel notices only a pause. `docs/internals/design.md`, "Attaching disks", explains why the
//! kernel does not get the gateway's sockets.
//!
//! `quoin_nbd::client`, `netlink`'s messages and the decisions of [`filesystem`] are pure; the rest adds sockets and
//! files. The command line and its hints are in the binary.

pub mod daemon;
pub mod device;
mod deviceless;
mod duplex;
mod error;
pub mod filesystem;
pub mod freeze;
mod kernel;
mod link;
mod lock;
pub mod mounts;
mod names;
mod netlink;
mod origin;
mod polling;
mod probe;
mod readahead;
mod room;
mod selinux;
mod session;
mod stack;
mod state;
mod tools;
mod upstream;
mod users;

pub use deviceless::relay_without_device;
pub use error::Error;
pub use kernel::{TIMEOUT_DEFAULT, check_kernel};
pub use lock::lock_for_command;
pub use names::{Mark, Names};
pub use origin::{Origin, OriginError};
pub use probe::Probe;
pub use readahead::Readahead;
pub use selinux::has_selinux_policy;
pub use session::{Ended, Options, Session, detach, disconnect, has_failed};
pub use stack::Stack;
pub use state::State;
pub use tools::Tools;
pub use users::Users;
