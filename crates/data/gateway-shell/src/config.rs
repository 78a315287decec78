//! The configuration of a gateway.

use crate::listen::ListenAddress;
use quoin_keys::KeyStore;
use quoin_rpc::membership::Membership;
use quoin_service::loopback::LoopbackUsers;
use quoin_tls::ClientCertificates;
use quoin_transport::LocalSockets;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration of a gateway. The binary has already checked it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name that the operator gave it, unique in the cluster.
    pub id: String,
    /// A directory on the machine's own disk, for the lock that proves former processes gone (rule R2), and for
    /// what is known about the managers (rule C7).
    pub data_dir: PathBuf,
    /// Where NBD and iSCSI are served; not empty.
    pub listen: Vec<ListenAddress>,
    /// The permissions of Unix sockets: anybody who may write to one may connect.
    pub socket_mode: u32,
    /// The address of `/healthz`, `/readyz` and `/metrics`.
    pub admin_listen: SocketAddr,
    /// Whether the metrics include the requests of each volume.
    pub metrics_per_volume: bool,
    /// The cluster managers, each as `host:port`.
    pub managers: Vec<String>,
    /// Its identity, and how it gets one.
    pub membership: Membership,
    /// The name of its machine; `None` for the boot id of the running kernel.
    pub machine: Option<String>,
    /// Its zone; `None` for that of the storage nodes on its machine.
    pub zone: Option<String>,
    /// TLS for clients, if it is offered.
    pub tls: Option<Tls>,
    /// The file with the [rules for NBD clients](quoin_gateway::access::NbdRules). Without it, everything is allowed.
    pub nbd_access_file: Option<PathBuf>,
    /// Who is served on loopback without a certificate, a shared key or CHAP. If it is `None`, the access files decide, and
    /// without one only root and the gateway's own user are served.
    pub loopback_users: Option<LoopbackUsers>,
    /// The settings for iSCSI.
    pub iscsi: Iscsi,
    /// Where the keys of encrypted volumes are found.
    pub keys: KeyStore,
    /// The limits on what clients can make it hold.
    pub limits: ClientLimits,
    /// The most bytes of requests in flight on one volume, before its clients have to wait.
    pub in_flight_bytes_max: usize,
    /// The most bytes per segment that are kept in memory for replicas that come back.
    pub retained_bytes_max: usize,
    /// The same for all segments of all volumes together.
    pub retained_total_bytes_max: usize,
    /// The directory with the sockets of this machine's storage nodes, if there is one.
    pub local_sockets: Option<LocalSockets>,
    /// TCP's congestion control for data connections over the network; `None` for the kernel's default.
    pub tcp_congestion_control: Option<String>,
    /// The most threads that serve volumes, and the most that send large writes for them; at least 1.
    pub threads_max: usize,
    /// Whether clients may offer to freeze their filesystems for snapshots.
    pub freeze_filesystems: bool,
    /// How long each thread polls for more work before it sleeps; zero to never poll.
    pub busy_poll: Duration,
    /// How often to report to the managers.
    pub heartbeat_interval: Duration,
    /// How long clients are still served when the machine shuts down.
    pub shutdown_wait: Duration,
}

/// The settings for iSCSI.
#[derive(Clone, Default, Debug)]
pub struct Iscsi {
    /// Where initiators reach this gateway, each as `host:port`. Empty if it does not serve iSCSI.
    pub advertise: Vec<String>,
    /// The file with the [rules and secrets](quoin_gateway::access). Without it, nothing is allowed.
    pub access_file: Option<PathBuf>,
}

/// The limits on what clients, known or not, can make a gateway hold.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// The most client connections at once.
    pub connections_max: usize,
    /// The most of them from one IP address.
    pub connections_per_address_max: usize,
    /// How long a client may take to choose a volume.
    pub handshake_timeout: Duration,
    /// How long a TCP client's machine may be silent, or leave sent data unacknowledged.
    pub peer_timeout: Duration,
    /// The most requests in flight on one connection.
    pub client_requests_max: usize,
    /// The most bytes held for one client: answers to reads in flight, answers not fetched, and incomplete requests.
    pub client_memory_bytes_max: usize,
    /// The same for all clients together. The threads that run have equal parts of it.
    pub clients_memory_bytes_max: usize,
}

/// TLS for clients.
#[derive(Clone, Debug)]
pub struct Tls {
    /// Whether TCP clients must use it. It stays optional on Unix sockets, which have permissions.
    pub required: bool,
    /// The files with the credentials.
    pub credentials: TlsCredentials,
}

/// How the gateway and its clients authenticate each other.
#[derive(Clone, Debug)]
pub enum TlsCredentials {
    /// The gateway has a certificate. Clients may need one, too.
    Certificate {
        /// The gateway's certificate, followed by those that lead to its CA, in PEM.
        certificate: PathBuf,
        /// Its key, in PEM.
        key: PathBuf,
        /// Whether clients must show a certificate.
        clients: ClientCertificates,
        /// The CA that signs clients' certificates, in PEM.
        client_ca: Option<PathBuf>,
    },
    /// Keys shared with the clients, in a file as GnuTLS's `psktool` writes it.
    Keys(PathBuf),
}

impl TlsCredentials {
    /// The paths of all files.
    pub(crate) fn files(&self) -> Vec<&Path> {
        match self {
            Self::Certificate { certificate, key, client_ca, .. } => {
                [Some(certificate), Some(key), client_ca.as_ref()]
                    .into_iter()
                    .flatten()
                    .map(PathBuf::as_path)
                    .collect()
            }
            Self::Keys(path) => vec![path],
        }
    }
}
