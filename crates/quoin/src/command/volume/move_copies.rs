//! `quoin volume move`.

use super::{change, lookup};
use crate::client::{Client, Cluster};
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
    /// The storage node to move them to [default: the best one]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Only move the copy of this segment, from 0
    #[arg(long, value_name = "N")]
    segment: Option<u32>,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: MoveArgs) -> Result<Report, Failure> {
    let request = MoveReplicaRequest {
        volume: args.volume.clone(),
        segment: args.segment,
        from: args.from.clone(),
        to: args.to.clone().unwrap_or_default(),
    };
    let begun = lookup::ask_about(client, &args.volume, Cluster::move_replica, request).await?;
    let volume = change::wait(client, begun, &args.wait).await?;
    let verb = if args.wait.no_wait { "moving" } else { "moved" };
    let text = format!("{verb} the copies of {} off {}\n", volume.name, args.from);
    Ok(Report::new(text, json::Volume::from(&volume)))
}
