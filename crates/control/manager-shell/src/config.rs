//! The settings of a cluster manager.

use quoin_cluster::Naming;
use quoin_identity::Voucher;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The number and address of a cluster manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Its number, from 1.
    pub id: u64,
    /// Where the other managers and clients reach it: `host:port`.
    pub address: String,
}

/// The settings of a cluster manager. The binary has checked them.
#[derive(Clone, Debug)]
pub struct Config {
    /// This manager's number, from 1.
    pub id: u64,
    /// The machine that it runs on, if its operator has named it.
    pub machine: Option<String>,
    /// The directory of the raft log and the state.
    pub data_dir: PathBuf,
    /// The address of the gRPC service.
    pub listen: SocketAddr,
    /// The address that serves `/healthz`, `/readyz` and `/metrics`.
    pub admin_listen: SocketAddr,
    /// All managers, including this one. They found the cluster, and are where this one first looks for the others.
    pub peers: Vec<Peer>,
    /// Whether it never founds a cluster.
    pub join_only: bool,
    /// One raft tick. A leader that is silent for 10 to 20 of them is replaced; it sends heartbeats every 2.
    pub tick: Duration,
    /// How often storage nodes and gateways report; three missed reports make them unreachable.
    pub heartbeat_interval: Duration,
    /// How long a storage node must be absent before its copies are rebuilt elsewhere.
    pub replace_after: Duration,
    /// For how long a deleted volume stays in the bin.
    pub keep_in_bin: Duration,
    /// How volumes are named for iSCSI, if this manager founds the cluster.
    pub naming: Naming,
    /// The name that it gives the cluster, if that has none yet.
    pub cluster_name: Option<String>,
    /// The files of its CAs: one, or two while one replaces the other. Without any, it uses only plain text.
    pub ca: Vec<PathBuf>,
    /// Who confirms newcomers that have no join token.
    pub voucher: Option<Arc<dyn Voucher>>,
}
