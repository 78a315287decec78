//! `quoin node cordon` and `quoin node uncordon`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{Node, NodeMode, SetNodeModeRequest};

#[derive(Debug, Args)]
pub(crate) struct ModeArgs {
    /// The node's name or number
    node: String,
}

pub(crate) async fn cordon(client: &Client, args: ModeArgs) -> Result<Report, Failure> {
    let node = set(client, &args.node, NodeMode::Cordoned).await?;
    let text = format!("cordoned {}: it keeps its copies, but gets no new ones\n", node.name);
    Ok(Report::new(text, json::Node::from(&node)))
}

pub(crate) async fn uncordon(client: &Client, args: ModeArgs) -> Result<Report, Failure> {
    let node = set(client, &args.node, NodeMode::Open).await?;
    let text = format!("uncordoned {}: it can get new copies again\n", node.name);
    Ok(Report::new(text, json::Node::from(&node)))
}

/// Sets the mode of the node with this name or number.
pub(crate) async fn set(client: &Client, name: &str, mode: NodeMode) -> Result<Node, Failure> {
    // A name that is unknown gets an error with the known ones.
    let id = lookup::get(client, name).await?.id.to_string();
    Ok(client.ask(Cluster::set_node_mode, SetNodeModeRequest { name: id, mode: mode.into() }).await?)
}
