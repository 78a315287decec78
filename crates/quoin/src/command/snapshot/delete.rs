//! `quoin snapshot delete`.

use crate::client::{Client, Cluster};
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::DeleteSnapshotRequest;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// The volume's name
    volume: String,
    /// The snapshot's name
    name: String,
}

pub(crate) async fn run(client: &Client, args: DeleteArgs) -> Result<Report, Failure> {
    let request = DeleteSnapshotRequest { volume: args.volume.clone(), name: args.name.clone() };
    lookup::ask_about(client, &args.volume, Cluster::delete_snapshot, request).await?;
    let text = format!("deleted snapshot {} of {}\n", args.name, args.volume)
        + &super::hold::still_needed(client, &args.volume, &args.name).await;
    Ok(Report::new(text, serde_json::json!({ "volume": args.volume, "deleted": args.name })))
}
