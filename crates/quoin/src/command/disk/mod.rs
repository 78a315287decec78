//! `quoin disk`.

mod check;
mod dump;
mod export;
mod inventory;
mod offline;
mod replace;

use super::{answer, install};
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::runtime::block_on;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Format and mount a device of this machine, or take a directory, and start a storage node on it
    Add(install::disk::AddArgs),
    /// Move the copies off a disk of this machine, remove its storage node, and unmount it. Nothing is erased
    Remove(install::disk::remove::RemoveArgs),
    /// Move a node's copies away so that its disk can be replaced; those that cannot move are rebuilt on the new disk
    Replace(replace::ReplaceArgs),
    /// List the volumes on stopped disks, or copy one into a sparse file; this needs no cluster
    Export(export::ExportArgs),
    /// Verify everything on a disk, without changing it
    Check(check::CheckArgs),
    /// Print the contents of a disk as text: its records and the entries of its maps
    Dump(dump::DumpArgs),
    /// Save the list of copies on a disk, for `quoin manager rebuild`
    Inventory(inventory::InventoryArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    let WithClient { client, command } = args;
    match command {
        Command::Add(args) => block_on(install::disk::add(args, &client)),
        Command::Remove(args) => block_on(install::disk::remove::run(args, &client)),
        Command::Replace(args) => answer(&client, async |client| replace::run(client, args).await),
        Command::Export(args) => block_on(export::run(&args, client.output))?.print(client.output),
        Command::Check(args) => check::run(&args, client.output),
        Command::Dump(args) => dump::run(&args),
        Command::Inventory(args) => inventory::run(&args)?.print(client.output),
    }
}
