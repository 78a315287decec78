//! The commands, grouped by noun. Each folder declares its subcommands in its `mod.rs`, and has a file for each. A
//! command returns a [`Report`] to print, or a [`Failure`].

pub(crate) mod alerts;
pub(crate) mod attach;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod completions;
mod confirm;
pub(crate) mod console;
pub(crate) mod csi;
pub(crate) mod dev;
pub(crate) mod df;
pub(crate) mod disk;
pub(crate) mod dismiss;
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
pub(crate) mod mover;
pub(crate) mod node;
pub(crate) mod policy;
pub(crate) mod quota;
mod repeat;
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
use crate::client::Client;
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::options::harmless::only_harmless;
use crate::options::{Logging, Options, RoleArgs, Settings};
use crate::runtime::block_on;
use crate::transient;
use crate::view::Report;
use clap::{ArgMatches, Args};

/// Runs a role, or only checks and prints its settings.
pub(crate) fn run_role<O: Options<Merged: Settings<Config: Check>> + Args>(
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
    let (mut config, mut logging) = settings.resolve()?;
    if let Some(risk) =
        config.data_dir().and_then(|dir| transient::System::read().risk_at_start(dir, file.as_deref()))
    {
        if risk.is_certain {
            config.note_trial();
        }
        logging.warnings.push(risk.text);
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
