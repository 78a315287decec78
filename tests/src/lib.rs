//! The harness of the end-to-end tests: real processes, clients and sockets.
//!
//! It starts the `quoin` binary that cargo has built, or the one that `QUOIN_BINARY` names. It waits for conditions
//! with a deadline, never for a fixed time. When a test ends, in whatever way, it kills every process that it has
//! started, by its pid.
//!
//! It uses only what a user has: the binary, its documented command line, NBD, iSCSI and CSI. From the project it
//! takes the CSI's messages, and the checked load, whose verdict rests only on what clients were told.

pub mod browser;
pub mod certificates;
pub mod clock;
mod cluster;
pub mod command;
pub mod console;
pub mod csi;
pub mod dev;
pub mod failing_disk;
pub mod files;
pub mod fuse;
pub mod guest;
pub mod http;
pub mod image;
pub mod iscsi;
pub mod keys;
pub mod load;
pub mod machines;
pub mod manual;
pub mod nbd;
pub mod nbdkit;
pub mod network;
pub mod pattern;
pub mod postgres;
pub mod processes;
pub mod qemu;
pub mod released;
pub mod roles;
pub mod s3;
pub mod s3_proxy;
pub mod sockets;
pub mod tripwire;

pub use browser::Browser;
pub use clock::until;
pub use cluster::Cluster;
pub use command::{Background, Ran, program, quoin, run, target};
pub use dev::Dev;
pub use guest::Guest;
pub use load::{Load, Record};
pub use nbd::Nbd;
pub use network::Network;
pub use qemu::Qemu;
pub use roles::Roles;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// A test that runs a cluster holds this. Tests in one process share a network, so one could take a port that another
/// has only freed for a restart. Tests that run side by side have a process and a network namespace each.
pub struct Turn(#[expect(dead_code, reason = "held, not read")] MutexGuard<'static, ()>);

impl Turn {
    /// Waits until no other cluster runs in this process.
    pub fn take() -> Self {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        Self(ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
