//! `quoin volume list`.

use super::lookup::{on_node, without_segments};
use crate::client::Client;
use crate::command::node;
use crate::failure::Failure;
use crate::view::{Report, json, table};
use clap::Args;
use quoin_api::v1::ListVolumesRequest;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// List only volumes with copies on this storage node
    #[arg(long)]
    node: Option<String>,
    /// Leave `segments` empty in JSON; in a large cluster they take gigabytes
    #[arg(long)]
    no_segments: bool,
}

pub(crate) async fn run(client: &Client, args: ListArgs) -> Result<Report, Failure> {
    let with_segments = client.is_json() && !args.no_segments;
    let mut volumes = match &args.node {
        Some(name) => on_node(client, node::lookup::get(client, name).await?.id).await?,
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
