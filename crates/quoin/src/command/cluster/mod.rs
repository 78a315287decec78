//! `quoin cluster`.

mod rename;
mod usage;

use super::answer;
use crate::common_args::WithClient;
use crate::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Change the name that `quoin status` and the console show
    Rename(rename::RenameArgs),
    /// Show the requests, latency and space of the whole cluster over time
    Usage(usage::UsageArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Rename(args) => rename::run(client, args).await,
        Command::Usage(args) => usage::run(client, args).await,
    })
}
