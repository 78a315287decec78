//! What only the operating system can provide: the machine's clock, memory that devices and other processes can read,
//! sockets that outlive a process, what their other ends have read or sent, read-only mounts, frozen filesystems, a file's writers, the process's
//! limits, and the scheduling of threads. Files are in `quoin_disk`.
//! The one cipher that has no safe binding is here, too.

#![allow(
    unsafe_code,
    reason = "shared memory, inherited descriptors, some system calls and XTS need it; outside of this crate and `quoin_disk` it is denied"
)]

pub mod clock;
pub mod control_groups;
pub mod freeze;
pub mod inherited;
pub mod landing;
pub mod processor;
pub mod read_only;
pub mod resources;
pub mod run_queue;
pub mod scheduling;
pub mod shared;
pub mod silence;
pub mod unread;
pub mod writers;
#[cfg(feature = "xts")]
pub mod xts;
