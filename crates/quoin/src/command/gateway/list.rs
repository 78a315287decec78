//! `quoin gateway list`.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json, lists};
use quoin_api::v1::ListGatewaysRequest;

pub(crate) async fn run(client: &Client) -> Result<Report, Failure> {
    let mut gateways =
        client.ask(Cluster::list_gateways, ListGatewaysRequest { with_absent: true }).await?.gateways;
    gateways.sort_by(|a, b| a.id.cmp(&b.id));
    let shapes: Vec<json::Gateway> = gateways.iter().map(json::Gateway::from).collect();
    Ok(Report::new(lists::gateways(&gateways, client.paint, 0), serde_json::json!({ "gateways": shapes })))
}
