//! `quoin volume resize`.

use crate::client::Client;
use crate::command::{node_list, volume_create, volume_show};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{ReplicaState, ResizeVolumeRequest, Volume};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

/// How often to ask whether it has grown.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct ResizeArgs {
    /// The volume's name
    name: String,
    /// Its new size, at least the present one. It is rounded up to whole blocks of 4 KiB
    #[arg(long)]
    size: Size,
    /// How long to wait until the copies of new segments have been created
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Period,
}

pub(crate) async fn run(client: &Client, args: ResizeArgs) -> Result<Report, Failure> {
    let size = volume_create::whole_blocks(args.size)?;
    let deadline = Instant::now() + args.wait.0;
    let request = || ResizeVolumeRequest { name: args.name.clone(), size_bytes: size.0 };
    let answer =
        client.ask_raw(async |mut cluster| Ok(cluster.resize_volume(request()).await?.into_inner())).await;
    let mut volume = match answer {
        Ok(volume) => volume,
        Err(status) if status.code() == Code::NotFound => {
            return Err(volume_show::not_found(client, &args.name).await);
        }
        Err(status) => return Err(client.failure(&status)),
    };
    while volume.size_bytes < size.0 {
        if Instant::now() >= deadline {
            return Err(still_growing(client, &volume).await);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        volume = volume_show::get(client, &args.name).await?;
    }
    // Somebody else may have made it larger still.
    let asked = if volume.size_bytes == size.0 { args.size } else { Size(volume.size_bytes) };
    let mut text =
        format!("{} has {}\n", volume.name, volume_create::size_text(asked, Size(volume.size_bytes)));
    if let Some(gateway) = volume.silent_gateway() {
        text += &format!("its clients see that when gateway {gateway} reaches the managers again\n");
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

async fn still_growing(client: &Client, volume: &Volume) -> Failure {
    let replicas = volume.segments.iter().flat_map(|segment| &segment.replicas);
    let awaited: BTreeSet<u64> = replicas
        .filter(|replica| replica.state() == ReplicaState::Creating)
        .map(|replica| replica.node)
        .collect();
    let nodes = node_list::all(client).await.unwrap_or_default();
    let names: Vec<&str> = nodes
        .iter()
        .filter(|node| awaited.contains(&node.id))
        .map(|node| node.name.as_str())
        .take(8)
        .collect();
    let (name, size) = (&volume.name, Size(volume.size_bytes));
    let on = if names.is_empty() { String::new() } else { format!(" on {}", names.join(", ")) };
    Failure::unavailable(format!("volume {name} still has {size}: its new copies{on} do not exist yet")).hint(
        "it grows by itself when they do: start those storage nodes, or `quoin node remove` them if they are gone for good",
    )
}
