//! A cluster manager without clock, socket and thread: a raft driver around the pure state machine of `quoin_cluster`.
//!
//! [`member`] decides what is answered and what a leader does by itself. `identity` says whose data a directory holds,
//! `peers` who the other managers are; `raft` owns raft-rs, the log on disk and the state machine; `live` and [`view`]
//! combine the state with what was heard recently, and `problems` puts that in words. Others read what a member
//! publishes in [`shared`], people through [`lists`], and storage nodes and gateways through [`watch`].
//! `quoin_manager_shell` runs it.

pub mod capacity;
mod drain;
mod excluded;
mod identity;
pub mod lists;
mod live;
pub mod member;
pub mod metrics;
mod peers;
mod problems;
mod raft;
pub mod shared;
mod stopping;
pub mod view;
pub mod watch;

pub use problems::advice;
pub use raft::{MemberError, StoreError, Survivor};
