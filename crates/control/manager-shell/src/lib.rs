//! The shell of a cluster manager: sockets, tasks, the thread and time. It decides nothing; `quoin_cluster_manager`
//! does.
//!
//! [`run`] runs one manager; three of them survive the loss of any one. This is a crate of its own because most of what
//! has to be compiled for a manager is its gRPC services, which the simulator and the manager's own tests do without.

mod admin;
mod audit;
mod ca_files;
mod callers;
mod channels;
mod config;
mod directory;
mod driver;
mod figures;
mod history;
mod ports;
mod revoked;
mod route;
mod run;
mod services;
mod signer;
mod transport;
mod usage;
mod watch;

pub use ca_files::is_ca_pending;
pub use config::{Config, Peer};
pub use run::{RunError, run};
