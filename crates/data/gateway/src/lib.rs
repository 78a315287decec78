//! The gateway's decisions: it serves volumes as block devices and replicates them. This crate uses no socket, clock
//! or thread. `quoin_gateway_shell` runs it, and so does the simulator.
//!
//! [`core`] combines volumes and replication. [`nbd`] translates between the core and an NBD session, and [`convert`]
//! between the core and the cluster managers. [`iscsi`] makes a volume an iSCSI target.

pub mod access;
pub mod convert;
pub mod core;
pub mod iscsi;
pub mod nbd;
