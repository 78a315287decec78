//! The options of `quoin csi node`.

use super::value::{Endpoint, GatewayAddress, HostPort, List, LogFilter, MemberName};
use super::{Logging, Settings, options};
use crate::failure::Failure;
use crate::units::duration::Period;
use quoin_csi::node::Config;
use quoin_service::logging::LogFormat;
use std::net::SocketAddr;
use std::path::PathBuf;

options! { CsiNodeOptions, CsiNodeSettings {
    /// The socket on which CSI is served: unix:///PATH
    endpoint: Endpoint = "CSI_ENDPOINT", "URI";
    /// This node's id: the name of its gateway, and of the node in Kubernetes
    name: MemberName = "QUOIN_NAME", "NAME";
    /// The cluster managers: HOST:PORT,HOST:PORT,…
    managers: List<HostPort> = "QUOIN_MANAGERS", "LIST";
    /// The identity file of this node's gateway, which it shares
    identity: PathBuf = "QUOIN_IDENTITY", "FILE";
    /// Where `quoin attach-daemon` reaches the gateway: unix:///PATH or HOST:PORT
    gateway: GatewayAddress = "QUOIN_GATEWAY", "ADDRESS", default "unix:///run/quoin/nbd.sock";
    /// Kubelet's directory; the plugin refuses to start if it is the wrong one [default: not checked]
    kubelet_dir: PathBuf = "QUOIN_KUBELET_DIR", "DIR";
    /// The most volumes on this node; 0 for any number [default: one per 128MiB of memory, from 16 to 250]
    volumes_per_node: u32 = "QUOIN_VOLUMES_PER_NODE", "N";
    /// How long requests wait before they fail, if `quoin attach-daemon` is gone
    dead_timeout: Period = "QUOIN_DEAD_TIMEOUT", "DURATION", default "10m";
    /// Where /healthz, /readyz and /metrics are served [default: nowhere]
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT";
    /// What is logged, for example info,quoin_csi=warn [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

impl Settings for CsiNodeSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let config = Config {
            endpoint: self.endpoint.get()?.0,
            name: self.name.get()?.0,
            managers: self.managers.get()?.0.into_iter().map(|address| address.0).collect(),
            identity: self.identity.optional()?,
            gateway: self.gateway.get()?.0,
            kubelet_dir: self.kubelet_dir.optional()?,
            volumes_per_node: self.volumes_per_node.optional()?,
            dead_timeout: self.dead_timeout.get_if(|period| period.0.as_secs() > 0, "it is at least 1s")?.0,
            admin_listen: self.admin_listen.optional()?,
        };
        Ok((config, Logging::of(&self.log, &self.log_format)?))
    }
}
