//! A cluster manager without clock, socket and thread: a raft driver around the pure state machine of `quoin_cluster`.
//!
//! [`member`] answers requests. `identity` says whose data a directory holds, and `peers` who the other managers are;
//! `raft` owns raft-rs, the log on disk and the state machine.
//!
//! A `leader` also keeps what storage nodes and gateways have reported (`live`), and acts on it (`duties`). A [`view`]
//! combines both with the state; `machines`, `remains`, `safety`, `stopping` and [`forecast`] draw conclusions, and
//! `problems` puts it in words. Others read what a member publishes in [`shared`], people through [`lists`], storage
//! nodes and gateways through [`watch`], and readers of snapshots through [`location`]. `quoin_manager_shell` runs it.

pub mod alert_claims;
pub mod capacity;
mod drain;
mod duties;
mod excluded;
pub mod forecast;
mod identity;
mod leader;
pub mod lists;
mod live;
pub mod location;
mod machines;
pub mod member;
pub mod metrics;
mod peers;
mod problems;
mod raft;
mod recorded;
mod remains;
mod remark;
mod safety;
pub mod shared;
mod stopping;
pub mod usage;
pub mod view;
pub mod watch;

pub use problems::advice;
pub use raft::{MemberError, StoreError, Survivor};
