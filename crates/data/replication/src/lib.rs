//! The replication protocol of one segment, for both sides.
//!
//! [`writer`] is the gateway's side: it numbers writes, sends them to all voters, counts their positions, decides when
//! a client may be answered, attaches, and brings replicas back. [`replica`] is the storage node's side: it decides
//! what a replica may promise, accept and serve. [`reader`] reads snapshots from any replica, without an attachment.
//! [`flow`] measures the link to a node. None of them uses a socket, disk, clock, thread or random source. They take
//! the time as a parameter, and return messages and storage operations.
//!
//! `docs/internals/replication.md` states the rules and why they hold. Comments here cite them by number, such as W1.

pub mod flow;
pub mod history;
mod nearby;
pub mod reader;
pub mod replica;
pub mod timing;
pub mod writer;

pub use history::{common_point, end_point};
pub use nearby::{Distance, Nearby};
pub use timing::Timing;
