//! The configuration of a storage node.

use quoin_rpc::membership::Membership;
use quoin_storage_node::node::Limits;
use quoin_transport::LocalSockets;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a storage node. The binary has already checked it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name that the operator gave it, unique in the cluster.
    pub name: String,
    /// The directory that it uses as its disk.
    pub data_dir: PathBuf,
    /// Where the data plane is served.
    pub listen: SocketAddr,
    /// The `host:port` at which gateways and peers reach the data plane; `None` for `listen`.
    pub advertise: Option<String>,
    /// Instead of `advertise`: they reach it at this machine's address in this network.
    pub advertise_network: Option<ipnet::IpNet>,
    /// The address of `/healthz`, `/readyz` and `/metrics`.
    pub admin_listen: SocketAddr,
    /// The cluster managers, each as `host:port`.
    pub managers: Vec<String>,
    /// Its identity, and how it gets one.
    pub membership: Membership,
    /// The failure domain above the machine.
    pub zone: String,
    /// Its pool, unless that is the default one.
    pub pool: Option<String>,
    /// The name of its machine; `None` for the boot id of the running kernel.
    pub machine: Option<String>,
    /// How much of the disk may be used; `None` for the filesystem's free space at the first start.
    pub capacity_bytes: Option<u64>,
    /// Whether `data_dir` is in a place that does not last. The managers are told.
    pub is_trial: bool,
    /// The size of one journal file.
    pub journal_file_bytes: u64,
    /// The number of journal files.
    pub journal_files: u32,
    /// The limits on background work.
    pub limits: Limits,
    /// The directory for sockets that processes of this machine use, if there is one.
    pub local_sockets: Option<LocalSockets>,
    /// TCP's congestion control for data connections over the network; `None` for the kernel's default.
    pub tcp_congestion_control: Option<String>,
    /// How long the thread polls for more work before it sleeps; zero to never poll.
    pub busy_poll: Duration,
    /// How often to report to the managers.
    pub heartbeat_interval: Duration,
    /// How long gateways are still served when the machine shuts down.
    pub shutdown_wait: Duration,
}
