//! Gives a command line to its command.

use super::{Cli, Command, program};
use crate::command::{
    alerts, attach, backup, cluster, completions, console, csi, dev, df, disk, dismiss, drill, events,
    gateway, identity, install, key, login, man_pages, manager, mover, node, policy, quota, run_role,
    shutdown, snapshot, standby, status, support_bundle, token, top, volume,
};
use crate::failure::Failure;
use crate::roles;
use crate::runtime::block_on;
use clap::ArgMatches;

/// Runs the command. `matches` are those of the whole command line.
pub(crate) fn run(cli: Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let (_, matches) = matches.subcommand().expect("clap demands a command");
    match cli.command {
        Command::Dev(args) => block_on(dev::run(args)),
        Command::Init(args) => block_on(install::init::run(args)),
        Command::Join(args) => block_on(install::join::run(args)),
        Command::Leave(args) => block_on(install::leave::run(args)),
        Command::Volume(args) => volume::run(args),
        Command::Snapshot(args) => snapshot::run(args),
        Command::Backup(args) => backup::run(args),
        Command::Standby(args) => standby::run(args),
        Command::Key(args) => key::run(args),
        Command::Policy(args) => policy::run(args),
        Command::Node(args) => node::run(args),
        Command::Quota(args) => quota::run(args),
        Command::Events(args) => block_on(events::run(args)),
        Command::Cluster(args) => cluster::run(args),
        Command::Manager(args) => manager::run(args),
        Command::Identity(args) => identity::run(args),
        Command::Token(args) => token::run(args),
        Command::Login(args) => block_on(login::run(args)),
        Command::Status(args) => block_on(status::run(args)),
        Command::Df(args) => df::run(&args),
        Command::Alerts(args) => block_on(alerts::run(args)),
        Command::Dismiss(args) => dismiss::run(args),
        Command::Top(args) => block_on(top::run(args)),
        Command::Drill(args) => block_on(Box::pin(drill::run(*args))),
        Command::Console(args) => console::run(args),
        Command::SupportBundle(args) => support_bundle::run(&args),
        Command::Disk(args) => disk::run(args),
        Command::Attach(command) => attach::run(command, matches),
        Command::ClusterManager(args) => run_role(args, matches, roles::cluster_manager),
        Command::StorageNode(args) => run_role(args, matches, roles::storage_node),
        Command::Gateway(args) => gateway::run(*args, matches),
        Command::Mover(args) => mover::run(args, matches),
        Command::Csi(command) => csi::run(command, matches),
        Command::Completions(args) => completions::run(&args, program()),
        Command::ManPages(args) => man_pages::run(&args, program()),
        Command::BeforeShutdown(args) => block_on(shutdown::run(&args)),
    }
}
