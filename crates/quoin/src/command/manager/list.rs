//! `quoin manager list`.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json, lists};
use quoin_api::v1::{ListManagersReply, ListManagersRequest};

pub(crate) async fn run(client: &Client) -> Result<Report, Failure> {
    let reply = all(client).await?;
    let shapes: Vec<json::Manager> = reply.managers.iter().map(json::Manager::from).collect();
    let mut text = lists::managers(&reply.managers, client.paint, 0);
    if !reply.detail.is_empty() {
        text.push_str(&format!("\n{}\n", reply.detail));
    }
    Ok(Report::new(text, serde_json::json!({ "managers": shapes, "detail": reply.detail })))
}

/// All managers, as the one that answers knows them.
pub(crate) async fn all(client: &Client) -> Result<ListManagersReply, Failure> {
    Ok(client.ask(Cluster::list_managers, ListManagersRequest {}).await?)
}
