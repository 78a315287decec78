//! `quoin csi`: the roles that Kubernetes needs.

mod ca;
mod manifest;
pub(super) mod objects;
mod zone;

use super::run_role;
use crate::failure::Failure;
use crate::options::RoleArgs;
use crate::options::csi_controller::CsiControllerOptions;
use crate::options::csi_node::CsiNodeOptions;
use crate::options::operator::OperatorOptions;
use crate::roles;
use clap::{ArgMatches, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the controller plugin, which creates volumes and publishes them to nodes
    Controller(RoleArgs<CsiControllerOptions>),
    /// Run the node plugin, which attaches and mounts volumes; it needs `quoin attach-daemon`
    Node(RoleArgs<CsiNodeOptions>),
    /// Run the operator, which moves pods off dead machines and creates local volumes for Quoin's own pods
    Operator(RoleArgs<OperatorOptions>),
    /// Print a VolumeSnapshot and its content for a snapshot that Kubernetes did not take, or a volume's PersistentVolume
    Manifest(manifest::Args),
    /// Write the zone of a Kubernetes node into a configuration file for a storage node
    Zone(zone::Args),
    /// Write a manager's CAs from Kubernetes Secrets into files, and publish their certificates
    Ca(ca::Args),
}

/// `matches` are those of `csi`.
pub(crate) fn run(command: Command, matches: &ArgMatches) -> Result<(), Failure> {
    let (_, matches) = matches.subcommand().expect("clap demands a command");
    match command {
        Command::Controller(args) => run_role(args, matches, roles::csi_controller),
        Command::Node(args) => run_role(args, matches, roles::csi_node),
        Command::Operator(args) => run_role(args, matches, roles::operator),
        Command::Manifest(args) => manifest::run(&args),
        Command::Zone(args) => zone::run(&args),
        Command::Ca(args) => ca::run(&args),
    }
}
