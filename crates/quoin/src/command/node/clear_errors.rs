//! `quoin node clear-errors`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::ClearDiskErrorsRequest;

#[derive(Debug, Args)]
pub(crate) struct ClearErrorsArgs {
    /// The node's name or number
    node: String,
}

pub(crate) async fn run(client: &Client, args: ClearErrorsArgs) -> Result<Report, Failure> {
    let before = lookup::get(client, &args.node).await?;
    let request = ClearDiskErrorsRequest { name: before.id.to_string() };
    let node = client.ask(Cluster::clear_disk_errors, request).await?;
    let errors = before.disk_record.and_then(|record| record.errors).unwrap_or_default();
    let mut text = format!("cleared the record of {}, which had {errors}\n", node.name);
    if node.damaged_extents > 0 {
        text += "its disk still has damage that is not repaired; `quoin status` shows it\n";
    }
    Ok(Report::new(text, json::Node::from(&node)))
}
