//! `quoin volume move`.

use super::{change, lookup};
use crate::client::{Client, Cluster};
use crate::command::node;
use crate::command::wait::NoWaitArgs;
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::MoveReplicaRequest;

#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The volume's name
    volume: String,
    /// The storage node to move copies from: a name or a number
    #[arg(long, value_name = "NODE")]
    from: String,
    /// The storage node to move them to [default: chosen by the placement rules]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Move only the copy of this segment; the first is 0
    #[arg(long, value_name = "N")]
    segment: Option<u32>,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: MoveArgs) -> Result<Report, Failure> {
    let from = node::lookup::get(client, &args.from).await?.name;
    let to = match &args.to {
        Some(to) => format!("storage node {}", node::lookup::get(client, to).await?.name),
        None => "other nodes".to_owned(),
    };
    let request = MoveReplicaRequest {
        volume: args.volume.clone(),
        segment: args.segment,
        from: args.from.clone(),
        to: args.to.clone().unwrap_or_default(),
    };
    let started = lookup::ask_about(client, &args.volume, Cluster::move_replica, request).await?;
    let volume = change::wait(client, started, &args.wait).await?;
    let verb = if args.wait.no_wait { "moving" } else { "moved" };
    let text = format!("{verb} the copies of volume {} from storage node {from} to {to}\n", volume.name);
    Ok(Report::new(text, json::Volume::from(&volume)))
}
