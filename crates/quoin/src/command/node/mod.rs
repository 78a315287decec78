//! `quoin node`.

pub(crate) mod drain;
mod label;
mod list;
pub(crate) mod lookup;
mod maintenance;
mod mode;
mod remove;
mod show;

use super::answer;
use crate::cli::WithClient;
use crate::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List all storage nodes
    List,
    /// Show one storage node and what it holds
    Show(show::ShowArgs),
    /// Set or remove labels of a storage node, which volumes can ask for
    Label(label::LabelArgs),
    /// Give a storage node no new copies
    Cordon(mode::ModeArgs),
    /// Give a storage node new copies again, and move no more off it
    Uncordon(mode::ModeArgs),
    /// Move all copies off a storage node, even while they are in use
    Drain(drain::DrainArgs),
    /// Announce that a machine will be away, so that no copies are rebuilt because of that
    Maintenance(maintenance::MaintenanceArgs),
    /// Remove a storage node that is gone for good, after rebuilding its copies elsewhere
    Remove(remove::RemoveArgs),
}

pub(super) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::List => list::run(client).await,
        Command::Show(args) => show::run(client, args).await,
        Command::Label(args) => label::run(client, args).await,
        Command::Cordon(args) => mode::cordon(client, args).await,
        Command::Uncordon(args) => mode::uncordon(client, args).await,
        Command::Drain(args) => drain::run(client, args).await,
        Command::Maintenance(args) => maintenance::run(client, args).await,
        Command::Remove(args) => remove::run(client, args).await,
    })
}
