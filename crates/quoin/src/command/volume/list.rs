//! `quoin volume list`.

use crate::client::Client;
use crate::command::node;
use crate::failure::Failure;
use crate::view::{Report, json, lists};
use clap::Args;
use quoin_api::v1::ListVolumesRequest;
use quoin_cluster::labels::Selector;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// List only volumes with copies on this storage node
    #[arg(long)]
    node: Option<String>,
    /// List only volumes with this label, or with any value for this key. With several, all must match
    #[arg(long, value_name = "KEY=VALUE|KEY", value_delimiter = ',', value_parser = selector)]
    label: Vec<Selector>,
    /// Also list deleted volumes: those in the bin, and those that are retained for their snapshots
    #[arg(long)]
    all: bool,
    /// Add a column with the labels, as --label does
    #[arg(long)]
    show_labels: bool,
    /// Leave `segments` empty in JSON; in a large cluster they take gigabytes
    #[arg(long)]
    no_segments: bool,
}

fn selector(text: &str) -> Result<Selector, &'static str> {
    text.parse().map_err(|refusal: quoin_cluster::Refusal| refusal.hint())
}

pub(crate) async fn run(client: &Client, args: ListArgs) -> Result<Report, Failure> {
    let node = match &args.node {
        Some(name) => Some(node::lookup::get(client, name).await?.id),
        None => None,
    };
    let request = ListVolumesRequest {
        node: node.unwrap_or(0),
        without_segments: args.no_segments || !client.is_json(),
        labels: args.label.iter().map(ToString::to_string).collect(),
        // They keep a node from being removed, like any other.
        with_retained: args.all || node.is_some(),
        with_bin: args.all,
        ..Default::default()
    };
    let mut volumes = client.volumes(request, |_| true).await?;
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let text = match volumes.is_empty() && (node.is_some() || !args.label.is_empty()) {
        true => "no volumes match\n".to_owned(),
        false => lists::volumes(&volumes, args.show_labels || !args.label.is_empty(), client.paint, 0),
    };
    // With thousands of volumes, JSON is too costly to build for nothing, or to copy as `Report::new` does.
    let shapes: Option<Vec<_>> = client.is_json().then(|| volumes.iter().map(json::Volume::from).collect());
    Ok(Report { text, json: serde_json::json!({ "volumes": shapes }) })
}
