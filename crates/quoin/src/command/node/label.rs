//! `quoin node label`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::labels;
use crate::failure::Failure;
use crate::view::{Report, json, placement};
use clap::Args;
use quoin_api::v1::LabelNodeRequest;

#[derive(Debug, Args)]
pub(crate) struct LabelArgs {
    /// The node's name or number
    node: String,
    /// The labels to set, for example ssd=true
    #[arg(value_name = "KEY=VALUE", value_delimiter = ',', required_unless_present = "remove")]
    labels: Vec<String>,
    /// Remove the label with this key
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    remove: Vec<String>,
}

pub(crate) async fn run(client: &Client, args: LabelArgs) -> Result<Report, Failure> {
    let set = labels::parse(&args.labels)?;
    let node = lookup::get(client, &args.node).await?;
    let request = LabelNodeRequest { name: node.id.to_string(), set, remove: args.remove };
    let node = client.ask(Cluster::label_node, request).await?;
    let text = format!("labels of {}: {}\n", node.name, placement::labels(&node.labels));
    Ok(Report::new(text, json::Node::from(&node)))
}
