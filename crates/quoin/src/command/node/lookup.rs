//! Finds storage nodes, and helps with a misspelt name.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use quoin_api::v1::{GetNodeRequest, ListNodesRequest, Node};
use tonic::Code;

/// All storage nodes, in the manager's order.
pub(crate) async fn all(client: &Client) -> Result<Vec<Node>, Failure> {
    Ok(client.ask(Cluster::list_nodes, ListNodesRequest {}).await?.nodes)
}

/// The node with this name or number.
pub(crate) async fn get(client: &Client, name: &str) -> Result<Node, Failure> {
    match client.ask(Cluster::get_node, GetNodeRequest { name: name.to_owned(), rehearse_drain: false }).await
    {
        Err(status) if status.code() == Code::NotFound => {
            let nodes = all(client).await.unwrap_or_default();
            let names: Vec<String> = nodes.into_iter().map(|node| node.name).take(8).collect();
            let hint = match names.is_empty() {
                true => "no storage node has registered yet".to_owned(),
                false => format!("the nodes include {}; see `quoin node list`", names.join(", ")),
            };
            Err(Failure::not_found(format!("storage node {name} does not exist")).hint(hint))
        }
        answer => Ok(answer?),
    }
}
