//! `quoin standby`.

mod create;
mod list;
mod manifests;
pub(super) mod notices;
mod promote;

use super::answer;
use super::results::Results;
use crate::client::{Client, Cluster};
use crate::common_args::WithClient;
use crate::failure::Failure;
use clap::Subcommand;
use quoin_api::v1;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a volume that follows another site's backups, and admits no clients
    Create(Box<create::CreateArgs>),
    /// List the standbys, and how far behind they are
    List,
    /// Make ordinary volumes of standbys, with the newest backups
    Promote(promote::PromoteArgs),
    /// At the old site: keep using a volume although its standby was promoted, and end the alert
    Dismiss(notices::DismissArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Create(args) => create::run(client, &args).await,
        Command::List => list::run(client).await,
        Command::Promote(args) => promote::run(client, &args).await,
        Command::Dismiss(args) => notices::dismiss(client, &args).await,
    })
}

async fn standbys(client: &Client) -> Result<Vec<v1::StandbyStatus>, Failure> {
    Ok(client.ask(Cluster::list_standbys, v1::ListStandbysRequest {}).await?.standbys)
}
