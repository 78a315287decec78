//! `quoin node list`.

use super::lookup;
use crate::client::Client;
use crate::failure::Failure;
use crate::view::{Report, json, lists};

pub(crate) async fn run(client: &Client) -> Result<Report, Failure> {
    let mut nodes = lookup::all(client).await?;
    nodes.sort_by_key(|node| node.id);
    let shapes: Vec<json::Node> = nodes.iter().map(json::Node::from).collect();
    let text = lists::nodes(&nodes, client.paint, 0);
    Ok(Report::new(text, serde_json::json!({ "nodes": shapes })))
}
