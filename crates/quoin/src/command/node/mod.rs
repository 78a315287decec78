//! `quoin node`.

mod clear_errors;
pub(crate) mod drain;
mod label;
mod list;
pub(crate) mod lookup;
mod maintenance;
mod mode;
mod remove;
mod show;

use super::answer;
use crate::client::Client;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List all storage nodes
    List,
    /// Show one storage node and what it holds
    Show(show::ShowArgs),
    /// Set or remove a storage node's labels, which volumes can select with --on
    Label(label::LabelArgs),
    /// Stop placing new copies on a storage node
    Cordon(mode::ModeArgs),
    /// Allow new copies on a storage node again, and cancel its drain
    Uncordon(mode::ModeArgs),
    /// Move all copies off a storage node, even while they are in use
    Drain(drain::DrainArgs),
    /// Announce a machine's downtime, so that its copies are not rebuilt elsewhere
    Maintenance(maintenance::MaintenanceArgs),
    /// Clear the record of a disk's damage and I/O errors, once their cause is fixed
    ClearErrors(clear_errors::ClearErrorsArgs),
    /// Remove a storage node that is gone for good, after rebuilding its copies elsewhere
    Remove(remove::RemoveArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| report(client, args.command).await)
}

pub(super) async fn report(client: &Client, command: Command) -> Result<Report, Failure> {
    match command {
        Command::List => list::run(client).await,
        Command::Show(args) => show::run(client, args).await,
        Command::Label(args) => label::run(client, args).await,
        Command::Cordon(args) => mode::cordon(client, args).await,
        Command::Uncordon(args) => mode::uncordon(client, args).await,
        Command::Drain(args) => drain::run(client, args).await,
        Command::Maintenance(args) => maintenance::run(client, args).await,
        Command::ClearErrors(args) => clear_errors::run(client, args).await,
        Command::Remove(args) => remove::run(client, args).await,
    }
}
