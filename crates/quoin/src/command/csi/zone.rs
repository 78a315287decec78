//! `quoin csi zone`: tells a pod the zone of its node, which the downward API of Kubernetes 1.34 cannot do.

use crate::failure::Failure;
use crate::options::value::{MachineName, Value};
use crate::runtime::block_on;
use quoin_kubernetes::Kubernetes;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The Kubernetes node
    #[arg(long, value_name = "NAME", value_parser = MachineName::read)]
    node: MachineName,
    /// The node's label that names its zone
    #[arg(long, value_name = "KEY", default_value = "topology.kubernetes.io/zone")]
    label: String,
    /// The configuration file to write. It is empty if the node has no such label
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// Check the arguments, without doing anything
    #[arg(long)]
    check_config: bool,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    if args.check_config {
        return Ok(());
    }
    let label = async { Kubernetes::from_environment().await?.node_label(&args.node.0, &args.label).await };
    let zone = block_on(async { label.await.map_err(|error| Failure::failed(error.to_string())) })?;
    let text = zone.map(|zone| format!("zone = {}\n", toml::Value::from(zone))).unwrap_or_default();
    std::fs::write(&args.output, text)
        .map_err(|error| Failure::io(format_args!("write {}", args.output.display()), &error))
}
