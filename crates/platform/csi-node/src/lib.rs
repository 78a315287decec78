//! The CSI node plugin: attaches, formats, mounts and grows the volumes that are published to its machine.
//!
//! It serves no disk itself, because it has to be upgraded under load: `quoin attach-daemon` does. It remembers nothing
//! that a call depends on. The kernel knows what is attached and mounted, and the managers know what may be formatted,
//! so it may be killed at any moment.
//!
//! Calls that change a volume run on threads of their own, because the kernel makes them wait for as long as the volume
//! has no majority.

mod disk;
mod expand;
mod health;
mod node;
mod publish;
mod rules;
mod service;
mod stage;
mod sweep;
mod usage;

use node::Node;
use quoin_csi::Calls;
use quoin_csi::v1::node_server::NodeServer;
use quoin_rpc::Managers;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// The settings of the plugin.
#[derive(Clone, Debug)]
pub struct Config {
    /// The Unix socket on which CSI is served.
    pub endpoint: PathBuf,
    /// The node's id, which is the name of its gateway.
    pub name: String,
    /// The cluster managers, as `host:port`.
    pub managers: Vec<String>,
    /// Where the daemon reaches the gateway: `host:port` or `unix:///path`.
    pub gateway: String,
    /// Kubelet's directory, if the plugin runs under Kubernetes.
    pub kubelet_dir: Option<PathBuf>,
    /// The most volumes on this node: 0 for any number, `None` for what suits its memory.
    pub volumes_per_node: Option<u32>,
    /// How long requests wait while there is no daemon, before they fail.
    pub dead_timeout: Duration,
    /// Where health and metrics are served, if at all.
    pub admin_listen: Option<SocketAddr>,
}

/// Runs the plugin until `stop`.
///
/// # Errors
/// Kubelet's directory is wrong, a socket cannot be created, or an address is invalid.
pub async fn run(config: Config, stop: CancellationToken) -> io::Result<()> {
    // With a wrong directory everything would seem to work, but kubelet would never call.
    if let Some(directory) = config.kubelet_dir.as_ref().filter(|directory| !directory.join("pods").is_dir())
    {
        return Err(io::Error::other(format!(
            "{} is not kubelet's directory, because it has no `pods`: set the chart's `kubeletDir` to kubelet's \
             --root-dir",
            directory.display()
        )));
    }
    if let Err(status) = node::require_nbd() {
        tracing::error!("{}", status.message());
    }
    let mut registry = Default::default();
    let node = Arc::new(Node::new(Managers::new(&config.managers).map_err(io::Error::other)?, config));
    let service = service::Service { node: node.clone(), calls: Calls::new(&mut registry) };
    let ready = sweep::start(node.clone(), &mut registry);
    let admin = async {
        let Some(listen) = node.config.admin_listen else { return Ok(()) };
        quoin_service::admin::serve(listen, Arc::new(registry), ready, stop.clone()).await
    };
    let csi = quoin_csi::serve(&node.config.endpoint, Routes::new(NodeServer::new(service)), stop.clone());
    tokio::try_join!(admin, csi).map(drop)
}
