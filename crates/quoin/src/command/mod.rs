//! The commands, grouped by noun. Each folder declares its subcommands in its `mod.rs`, and has a file for each. A
//! command returns a [`Report`] to print, or a [`Failure`].

pub(crate) mod alerts;
pub(crate) mod attach;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod completions;
mod confirm;
pub(crate) mod console;
mod countdown;
pub(crate) mod csi;
pub(crate) mod disk;
pub(crate) mod drill;
pub(crate) mod events;
pub(crate) mod gateway;
pub(crate) mod identity;
mod image;
pub(crate) mod install;
pub(crate) mod key;
mod keys;
mod labels;
mod local_disks;
pub(crate) mod login;
pub(crate) mod man_pages;
pub(crate) mod manager;
mod mover;
pub(crate) mod node;
pub(crate) mod policy;
pub(crate) mod quota;
mod results;
pub(crate) mod shutdown;
pub(crate) mod snapshot;
pub(crate) mod standby;
pub(crate) mod status;
pub(crate) mod status_check;
pub(crate) mod support_bundle;
mod terminal;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod volume;
mod wait;
mod watch;
mod without;

use crate::check::{self, Check};
use crate::cli::{Cli, ClientArgs, Command};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::harmless::only_harmless;
use crate::options::{Logging, Options, RoleArgs, Settings};
use crate::view::Report;
use crate::{dev, roles, transient};
use clap::{ArgMatches, Args};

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
        Command::Alerts(args) => block_on(alerts::run(args)),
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
        Command::Completions(args) => completions::run(&args),
        Command::ManPages(args) => man_pages::run(&args),
        Command::BeforeShutdown(args) => block_on(shutdown::run(&args)),
    }
}

/// Runs a role, or only checks and prints its settings.
fn run_role<O: Options + Args>(
    args: RoleArgs<O>,
    matches: &ArgMatches,
    run: impl FnOnce(<O::Merged as Settings>::Config, &Logging) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let file = args.config.clone();
    if args.check.check_config {
        return check::run(args.check, file.as_deref(), || {
            let settings = args.load(matches)?;
            let (config, logging) = settings.resolve()?;
            logging.warnings.iter().for_each(check::warn);
            Ok((config, settings.to_string()))
        });
    }
    let settings = args.load(matches)?;
    let (config, mut logging) = settings.resolve()?;
    if let Some(dir) = config.data_dir() {
        logging.warnings.extend(transient::System::read().warning_at_start(dir, file.as_deref()));
    }
    quoin_service::support::set_settings(only_harmless(&settings.to_string()));
    run(config, &logging)
}

/// Runs a command that asks the managers, and prints its report.
fn answer(
    args: &ClientArgs,
    command: impl AsyncFnOnce(&Client) -> Result<Report, Failure>,
) -> Result<(), Failure> {
    block_on(async { command(&Client::new(args)?).await })?.print(args.output)
}

pub(crate) fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start a runtime", &error))?;
    let result = quoin_service::runtime::block_on(&runtime, command);
    // Do not wait for its threads: one may still be reading from the terminal.
    runtime.shutdown_background();
    result
}
