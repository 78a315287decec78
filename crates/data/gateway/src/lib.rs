//! The gateway: serves volumes as block devices and replicates them.
//!
//! [`core`] combines volumes and replication without sockets, clocks or threads. The shell runs it. [`nbd`]
//! translates between the core and the NBD session, [`convert`] between the core and the cluster managers. [`iscsi`]
//! makes a volume an iSCSI target.

pub mod access;
pub mod config;
pub mod convert;
pub mod core;
pub mod iscsi;
mod listen;
pub mod nbd;
mod shell;

pub use config::{ClientLimits, Config, Iscsi, Tls, TlsCredentials};
pub use listen::{ListenAddress, ListenAddressError};
pub use quoin_tls::ClientCertificates;
pub use shell::{RunError, check_tls, run};
