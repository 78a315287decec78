//! The storage node: one process for one disk.
//!
//! [`node`] combines the disk engine with the replicas on it, without sockets, clocks or threads. The shell runs it.
//! [`convert`] translates the cluster managers' list of replicas. [`catalog`] and [`inventory`] are what the managers'
//! state can be rebuilt from.

pub mod catalog;
pub mod config;
pub mod convert;
pub mod inventory;
pub mod node;
mod shell;

pub use config::Config;
pub use shell::{RunError, run};
