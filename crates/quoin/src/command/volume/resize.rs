//! `quoin volume resize`.

use super::size::{size_text, whole_blocks};
use super::{applied, create, lookup};
use crate::client::{Client, Cluster};
use crate::command::node;
use crate::command::wait::wait_until;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{ReplicaState, ResizeVolumeRequest, Volume};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(crate) struct ResizeArgs {
    /// The volume's name
    name: String,
    /// The new size; volumes cannot shrink. It is rounded up to whole blocks of 4 KiB
    #[arg(long)]
    size: Size,
    /// How long to wait until the copies of new segments have been created
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(num_args = 0..=1, default_missing_value = "30s")]
    wait: Period,
}

pub(crate) async fn run(client: &Client, args: ResizeArgs) -> Result<Report, Failure> {
    let size = whole_blocks(args.size)?;
    let volume = grow(client, &args.name, size.0, args.wait.0).await?;
    create::warn_of_missing_copies(&volume);
    // Somebody else may have made it larger still.
    let requested = if volume.size_bytes == size.0 { args.size } else { Size(volume.size_bytes) };
    let mut text = format!("resized {} to {}\n", volume.name, size_text(requested, Size(volume.size_bytes)));
    if let Some(gateway) = applied::gateway_behind(client, &volume).await? {
        text +=
            &format!("its clients will see the new size when gateway {gateway} reaches the managers again\n");
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

pub(super) async fn grow(
    client: &Client,
    name: &str,
    size_bytes: u64,
    patience: Duration,
) -> Result<Volume, Failure> {
    let start = Instant::now();
    let request = ResizeVolumeRequest { name: name.to_owned(), size_bytes };
    lookup::ask_about(client, name, Cluster::resize_volume, request).await?;
    wait_until(async || match lookup::get(client, name).await? {
        volume if volume.size_bytes >= size_bytes => Ok(Some(volume)),
        volume if start.elapsed() >= patience => Err(still_growing(client, &volume).await),
        _ => Ok(None),
    })
    .await
}

async fn still_growing(client: &Client, volume: &Volume) -> Failure {
    let replicas = volume.segments.iter().flat_map(|segment| &segment.replicas);
    let waiting_for: BTreeSet<u64> = replicas
        .filter(|replica| replica.state() == ReplicaState::Creating)
        .map(|replica| replica.node)
        .collect();
    let nodes = node::lookup::all(client).await.unwrap_or_default();
    let names: Vec<&str> = nodes
        .iter()
        .filter(|node| waiting_for.contains(&node.id))
        .map(|node| node.name.as_str())
        .take(8)
        .collect();
    let (name, size) = (&volume.name, Size(volume.size_bytes));
    let on = if names.is_empty() { String::new() } else { format!(" on {}", names.join(", ")) };
    Failure::unavailable(format!("volume {name} is still {size}: its new copies{on} do not exist yet")).hint(
        "it will grow when they do: start those storage nodes, or `quoin node remove` them if they are gone for good",
    )
}
