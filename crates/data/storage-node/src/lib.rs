//! The decisions of a storage node, which is one process for one disk. This crate uses no socket, clock or thread.
//! `quoin_storage_node_shell` runs it, and so does the simulator.
//!
//! [`node`] combines the disk engine with the replicas on it. [`agent`] reports to the cluster managers, and [`convert`]
//! translates their list of replicas. The managers' state can be rebuilt from [`catalog`] and [`inventory`], and
//! [`export`] reads volumes from stopped disks.

pub mod agent;
pub mod catalog;
pub mod convert;
pub mod export;
pub mod inventory;
pub mod node;
mod space_reports;
