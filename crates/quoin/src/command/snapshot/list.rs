//! `quoin snapshot list`.

use crate::client::Client;
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::{Report, json, lists};
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only list the snapshots of this volume
    volume: Option<String>,
    /// Also list deleted snapshots that are hidden until nothing needs them
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(client: &Client, args: ListArgs) -> Result<Report, Failure> {
    let mut volumes = match &args.volume {
        Some(name) => vec![lookup::get(client, name).await?],
        None => lookup::without_segments(client).await?,
    };
    for volume in &mut volumes {
        volume.snapshots.retain(|snapshot| args.all || !snapshot.hidden);
    }
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let of = |volume: &quoin_api::v1::Volume| -> Vec<json::Snapshot> {
        volume.snapshots.iter().map(|snapshot| json::Snapshot::within(volume, snapshot)).collect()
    };
    let shapes: Vec<json::Snapshot> = volumes.iter().flat_map(of).collect();
    let text = lists::snapshots(&volumes, client.paint, 0);
    Ok(Report::new(text, serde_json::json!({ "snapshots": shapes })))
}
