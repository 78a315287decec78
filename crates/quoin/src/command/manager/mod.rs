//! `quoin manager`.

mod change;
mod list;
mod rebuild;
mod recover;

use super::answer;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::runtime::block_on;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the cluster managers, and those waiting to join
    List,
    /// Add a manager under a new number
    Add(change::AddArgs),
    /// Replace a manager with one on another machine
    Replace(change::ReplaceArgs),
    /// Remove a manager
    Remove(change::RemoveArgs),
    /// Make another manager the leader
    TransferLeader(change::TransferArgs),
    /// Recover from one manager's data, after a majority of the managers is lost for good
    Recover(recover::RecoverArgs),
    /// Rebuild the managers' data from the storage nodes' disks, after all managers are lost for good
    Rebuild(rebuild::RebuildArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    let WithClient { client, command } = args;
    match command {
        Command::List => answer(&client, list::run),
        Command::Add(args) => answer(&client, async |client| change::add(client, args).await),
        Command::Replace(args) => answer(&client, async |client| change::replace(client, args).await),
        Command::Remove(args) => answer(&client, async |client| change::remove(client, args).await),
        Command::TransferLeader(args) => answer(&client, async |client| change::transfer(client, args).await),
        Command::Recover(args) => block_on(recover::run(args))?.print(client.output),
        Command::Rebuild(args) => rebuild::run(&args)?.print(client.output),
    }
}
