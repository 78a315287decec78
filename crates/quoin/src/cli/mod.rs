//! The top level of the command line, which is a contract (docs/reference/cli.md). Subcommands are declared in the
//! folders of [`command`].

mod dispatch;
mod examples;
mod guesses;
mod help;
mod spelling;
#[cfg(test)]
mod tests;

pub(crate) use dispatch::run;
pub(crate) use guesses::refusal;

use crate::command;
use crate::common_args::WithClient;
use crate::options::RoleArgs;
use crate::options::manager::ManagerOptions;
use crate::options::mover::MoverOptions;
use crate::options::storage_node::StorageNodeOptions;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;

/// All commands, with their whole help.
pub(crate) fn program() -> clap::Command {
    examples::add_to(help::group_commands(Cli::command().args(spelling::common_flags())))
}

/// Reads a command line, which begins with the program's name.
pub(crate) fn parse(
    program: &mut clap::Command,
    words: &[OsString],
) -> Result<(Cli, ArgMatches), clap::Error> {
    let words = spelling::with_command_first(program, words);
    let mut read = |words: &[OsString]| -> Result<(Cli, ArgMatches), clap::Error> {
        let matches = program.try_get_matches_from_mut(words)?;
        Ok((Cli::from_arg_matches(&matches)?, matches))
    };
    // In `attach --wait 7d`, that word has always been a volume. So it is only a time where it cannot be a name.
    match (read(&words), spelling::with_wait_joined(&words)) {
        (Err(_), Some(joined)) => read(&joined),
        (as_written, _) => as_written,
    }
}

/// Replicated block storage: virtual disks that survive the loss of any machine
#[derive(Debug, Parser)]
#[command(name = "quoin", version = env!("QUOIN_VERSION"), max_term_width = 110, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, for trials and development
    Dev(command::dev::DevArgs),
    /// Start a new cluster on this machine, and print a token for the next ones
    Init(command::install::init::InitArgs),
    /// Add this machine to a cluster, with a token
    Join(command::install::join::JoinArgs),
    /// Take a machine out of the cluster, after moving its copies away
    Leave(command::install::leave::LeaveArgs),
    /// Create, import, list, show, resize, move and delete volumes
    Volume(WithClient<command::volume::Command>),
    /// Create, list and delete snapshots of volumes
    Snapshot(WithClient<command::snapshot::Command>),
    /// Set up, create, restore, list, delete, export, serve and check backups
    Backup(WithClient<command::backup::Command>),
    /// Follow another site's volumes through their backups, and take over from it
    Standby(WithClient<command::standby::Command>),
    /// Make keys for encrypted volumes and for backups
    Key(WithClient<command::key::Command>),
    /// Take snapshots or backups on a schedule, and delete old ones
    Policy(WithClient<command::policy::Command>),
    /// List, show, label, cordon, drain and remove storage nodes
    Node(WithClient<command::node::Command>),
    /// Limit how much storage volumes may use
    Quota(WithClient<command::quota::Command>),
    /// Show recent events in the cluster
    Events(command::events::EventsArgs),
    /// Rename the cluster, or show its load and space over the last hours
    Cluster(WithClient<command::cluster::Command>),
    /// List, add, replace, remove and recover cluster managers
    Manager(WithClient<command::manager::Command>),
    /// Create the cluster's CA, list and revoke its members, and require certificates
    Identity(WithClient<command::identity::Command>),
    /// Create, list and delete the tokens with which machines and people join
    Token(WithClient<command::token::Command>),
    /// Get a certificate for yourself, with a token
    Login(command::login::LoginArgs),
    /// Show the health of the cluster and of every copy of every volume
    Status(command::status::StatusArgs),
    /// Show how much more fits, when the disks will be full, and what takes the space
    Df(command::df::DfArgs),
    /// Send alerts by mail or through a command of yours, or test that
    Alerts(WithClient<command::alerts::Command>),
    /// Hide a note or a warning from the status, if you have decided to live with it
    Dismiss(WithClient<command::dismiss::Command>),
    /// Show the rates and latencies of the busiest volumes or disks
    Top(command::top::TopArgs),
    /// Test the cluster with a checked load, faults or a power cut
    Drill(Box<command::drill::DrillArgs>),
    /// Serve the web interface, or log in to a shared one
    Console(command::console::ConsoleArgs),
    /// Collect what is needed to ask for help, without keys or the data of volumes
    SupportBundle(command::support_bundle::BundleArgs),
    /// Add, replace or remove a disk, or examine or export one that is not in use
    Disk(WithClient<command::disk::Command>),
    #[command(flatten)]
    Attach(command::attach::Command),
    /// Run a cluster manager
    ClusterManager(RoleArgs<ManagerOptions>),
    /// Run a storage node
    StorageNode(RoleArgs<StorageNodeOptions>),
    /// Run a gateway, or list and forget gateways
    Gateway(Box<command::gateway::GatewayArgs>),
    /// Run a mover, which makes backups
    Mover(RoleArgs<MoverOptions>),
    /// Run a component of the Kubernetes CSI driver
    #[command(subcommand)]
    Csi(command::csi::Command),
    /// Print a shell completion script
    Completions(command::completions::CompletionsArgs),
    /// Write a manual page for each command
    #[command(hide = true)]
    ManPages(command::man_pages::ManPagesArgs),
    /// While this machine shuts down, unmount its volumes and wait for the machines that need it
    #[command(name = command::shutdown::COMMAND, hide = true)]
    BeforeShutdown(command::shutdown::ShutdownArgs),
}
