//! The options of `quoin csi controller`.

use super::value::{Endpoint, HostPort, List, LogFilter};
use super::{Logging, Settings, membership, options};
use crate::failure::Failure;
use quoin_csi::controller::Config;
use quoin_service::logging::LogFormat;
use std::net::SocketAddr;
use std::path::PathBuf;

options! { CsiControllerOptions, CsiControllerSettings {
    /// The socket on which CSI is served: unix:///PATH
    endpoint: Endpoint = "CSI_ENDPOINT", "URI";
    /// The cluster managers: HOST:PORT,HOST:PORT,…
    managers: List<HostPort> = "QUOIN_MANAGERS", "LIST";
    /// The file with a token from `quoin token create`. Needed only until this process has joined
    join: PathBuf = "QUOIN_JOIN", "FILE";
    /// The cluster's CA certificates, if `join` is a Kubernetes service account token
    join_ca: PathBuf = "QUOIN_JOIN_CA", "FILE";
    /// The file in which it keeps its key and certificate; required with `join`
    identity: PathBuf = "QUOIN_IDENTITY", "FILE";
    /// Where /healthz, /readyz and /metrics are served [default: nowhere]
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT";
    /// The most volumes that are published to one node; 0 for any number
    volumes_per_node: u32 = "QUOIN_VOLUMES_PER_NODE", "N", default "0";
    /// What is logged, for example info,quoin_csi=warn [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

impl Settings for CsiControllerSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let config = Config {
            endpoint: self.endpoint.get()?.0,
            managers: self.managers.get()?.0.into_iter().map(|address| address.0).collect(),
            membership: membership::resolve([&self.identity, &self.join, &self.join_ca], None)?,
            admin_listen: self.admin_listen.optional()?,
            volumes_per_node: self.volumes_per_node.get()?,
        };
        Ok((config, Logging::of(&self.log, &self.log_format)?))
    }
}
