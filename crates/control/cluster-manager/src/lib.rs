//! A cluster manager without clock, socket and thread: a raft driver around the pure state machine of `quoin_cluster`.
//!
//! Each module uses only those that come before it here:
//!
//! 1. `identity` says whose data a directory holds, and `peers` who the other managers are. `live` has what storage nodes
//!    and gateways have reported to the leader; `machines` and `remains` draw conclusions from that.
//! 2. `findings` has what the leader's duties have found. A [`view`] combines all this with the state.
//! 3. The `duties` act on a view, and `problems` puts it in words. `stopping` and [`forecast`] say what would happen.
//! 4. A `leader` keeps the reports and duties of one term. Others read what a member publishes in [`shared`]: people through
//!    [`lists`], storage nodes and gateways through [`watch`], and readers of snapshots through [`location`].
//! 5. `raft` owns raft-rs, the log on disk and the state machine, and [`member`] answers requests.
//!
//! `quoin_manager_shell` runs it.

pub mod alert_claims;
mod duties;
mod findings;
pub mod forecast;
mod growth;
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
mod refused;
mod remains;
mod remark;
pub mod shared;
mod stopping;
pub mod usage;
mod versions;
pub mod view;
pub mod watch;

pub use problems::advice;
pub use raft::{MemberError, StoreError, Survivor};

pub use duties::DUTIES;
