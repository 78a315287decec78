//! `quoin volume list`.

use crate::client::Client;
use crate::command::node_show;
use crate::failure::Failure;
use crate::view::{Report, json, table};
use clap::Args;
use quoin_api::v1::{ListVolumesRequest, Volume};

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only volumes with copies on this storage node
    #[arg(long)]
    node: Option<String>,
    /// Leave `segments` empty in JSON; in a large cluster they take gigabytes
    #[arg(long)]
    no_segments: bool,
}

pub(crate) async fn run(client: &Client, args: ListArgs) -> Result<Report, Failure> {
    let with_segments = client.is_json() && !args.no_segments;
    let mut volumes = match &args.node {
        Some(name) => on_node(client, node_show::get(client, name).await?.id).await?,
        None if with_segments => client.volumes(ListVolumesRequest::default(), |_| true).await?,
        None => without_segments(client).await?,
    };
    if !with_segments {
        volumes.iter_mut().for_each(|volume| volume.segments.clear());
    }
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let shapes: Vec<json::Volume> = volumes.iter().map(json::Volume::from).collect();
    let text = table::volumes(&volumes, client.paint, 0);
    Ok(Report::new(text, serde_json::json!({ "volumes": shapes })))
}

/// All volumes, without their segments.
pub(crate) async fn without_segments(client: &Client) -> Result<Vec<Volume>, Failure> {
    client.volumes(ListVolumesRequest { without_segments: true, ..Default::default() }, |_| true).await
}

/// The volumes with copies on a node.
pub(crate) async fn on_node(client: &Client, node: u64) -> Result<Vec<Volume>, Failure> {
    let is_there = |volume: &Volume| {
        volume.segments.iter().flat_map(|segment| &segment.replicas).any(|copy| copy.node == node)
    };
    client.volumes(ListVolumesRequest { node, ..Default::default() }, is_there).await
}
