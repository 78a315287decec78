//! The gateway's decisions: it serves volumes as block devices and replicates them. This crate uses no socket, clock
//! or thread. `quoin_gateway_shell` runs it, and so does the simulator.
//!
//! [`core`] combines volumes and replication. [`control`] attaches volumes and reports to the cluster managers, whose
//! messages [`convert`] translates. [`nbd`] and [`iscsi`] serve a volume in their protocols. A gateway may have several
//! cores, and [`shards`] decides which has a volume. [`connections`] decides which clients must be disconnected.

pub mod access;
pub mod connections;
pub mod control;
pub mod convert;
pub mod core;
pub mod iscsi;
pub mod nbd;
pub mod shards;
