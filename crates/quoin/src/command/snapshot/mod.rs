//! `quoin snapshot`.

mod create;
mod delete;
mod export;
mod group;
mod hold;
mod list;
pub(super) mod names;

use super::answer;
use crate::client::Client;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Take a snapshot of a volume, or of several at one instant, even while they are in use
    Create(create::CreateArgs),
    /// List the snapshots of one volume, or of all
    List(list::ListArgs),
    /// Copy a snapshot into a sparse file, straight from the storage nodes
    Export(export::ExportArgs),
    /// Delete a snapshot, or those with one name of several volumes
    Delete(delete::DeleteArgs),
    /// Keep a snapshot until the hold is released, even if it is deleted meanwhile
    Hold(hold::HoldArgs),
    /// Release a hold on a snapshot
    Release(hold::HoldArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| report(client, args.command).await)
}

pub(super) async fn report(client: &Client, command: Command) -> Result<Report, Failure> {
    match command {
        Command::Create(args) => create::run(client, args).await,
        Command::List(args) => list::run(client, args).await,
        Command::Export(args) => export::run(client, args).await,
        Command::Delete(args) => delete::run(client, args).await,
        Command::Hold(args) => hold::run(client, args, false).await,
        Command::Release(args) => hold::run(client, args, true).await,
    }
}
