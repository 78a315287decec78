//! `quoin snapshot`.

mod create;
mod delete;
mod list;

use super::answer;
use crate::cli::WithClient;
use crate::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Take a snapshot of a volume, even while it is in use
    Create(create::CreateArgs),
    /// List the snapshots of one volume, or of all
    List(list::ListArgs),
    /// Delete a snapshot
    Delete(delete::DeleteArgs),
}

pub(super) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Create(args) => create::run(client, args).await,
        Command::List(args) => list::run(client, args).await,
        Command::Delete(args) => delete::run(client, args).await,
    })
}
