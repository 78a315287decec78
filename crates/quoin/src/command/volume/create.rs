//! `quoin volume create`.

use super::lookup;
use super::size::{size_text, whole_blocks};
use crate::client::{Client, Cluster};
use crate::command::labels;
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::{self, CreateVolumeRequest, ReplicaState, Volume, VolumeState};
use quoin_cluster::rules::REPLICAS_DEFAULT;
use quoin_types::Durability;
use quoin_types::limits::REPLICAS_MAX;
use tokio::time::Instant;
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The volume's name, which is also the name of its NBD export
    name: String,
    /// Its size, for example 10GiB. It is rounded up to whole blocks of 4 KiB
    #[arg(long)]
    size: Size,
    /// How many copies to keep, each on a different storage node
    #[arg(long, alias = "replicas", value_name = "N", default_value_t = REPLICAS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    copies: u32,
    /// The fewest copies it needs to stay available; 1 lets a volume with two copies survive the loss of one [default: a majority]
    #[arg(long, alias = "min-replicas", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    min_copies: Option<u32>,
    /// When writes survive a power failure: after the client's next flush (`flush`), or at once (`write-through`)
    #[arg(long, default_value_t)]
    durability: Durability,
    /// Place copies only on storage nodes with these labels, for example ssd=true
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    on: Vec<String>,
    /// Keep one copy on the machine where the volume is used, if that has a storage node
    #[arg(long)]
    local: bool,
    /// Labels of the volume, for example team=search
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    label: Vec<String>,
    /// Keep gateways from opening it until `quoin volume publish` names one
    #[arg(long)]
    guarded: bool,
    /// How long to wait until all copies have been created
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Period,
}

pub(crate) async fn run(client: &Client, args: CreateArgs) -> Result<Report, Failure> {
    let message = format!("creating the copies of {}", args.name);
    let volume = Progress::spinner(client.output).during(message, create_and_wait(client, &args)).await?;
    let size = size_text(args.size, Size(volume.size_bytes));
    let copies = words::count(volume.replicas as usize, "copy", "copies");
    let text = format!("created {}: {size}, {copies}\n", volume.name);
    Ok(Report::new(text, json::Volume::from(&volume)))
}

async fn create_and_wait(client: &Client, args: &CreateArgs) -> Result<Volume, Failure> {
    let start = Instant::now();
    create(client, args).await?;
    wait_until(async || match lookup::get(client, &args.name).await? {
        volume if volume.state() == VolumeState::Ready => Ok(Some(volume)),
        volume if start.elapsed() >= args.wait.0 => Err(still_creating(&volume)),
        _ => Ok(None),
    })
    .await
}

async fn create(client: &Client, args: &CreateArgs) -> Result<(), Failure> {
    let size = whole_blocks(args.size)?;
    let placement = v1::Placement { on: labels::parse(&args.on)?, local: args.local };
    let request = CreateVolumeRequest {
        name: args.name.clone(),
        size_bytes: size.0,
        replicas: args.copies,
        durability: v1::Durability::from(args.durability).into(),
        segment_bytes: 0,
        min_replicas: args.min_copies.unwrap_or(0),
        placement: Some(placement).filter(|wanted| *wanted != v1::Placement::default()),
        labels: labels::parse(&args.label)?,
        guarded: args.guarded,
    };
    if request.placement.is_some() || request.guarded || !request.labels.is_empty() {
        // An older manager would ignore these fields. It refuses this call, which came with the same version.
        client.ask(Cluster::get_quotas, v1::GetQuotasRequest {}).await?;
    }
    match client.ask(Cluster::create_volume, request).await {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::AlreadyExists => {
            Err(Failure::failed(format!("volume {} already exists", args.name))
                .hint(format!("choose another name, or see `quoin volume show {}`", args.name)))
        }
        Err(status) => Err(status.into()),
    }
}

fn still_creating(volume: &Volume) -> Failure {
    let replicas = || volume.segments.iter().flat_map(|segment| &segment.replicas);
    let missing = replicas().filter(|replica| replica.state() == ReplicaState::Creating).count();
    let all = words::count(replicas().count(), "copy", "copies");
    Failure::unavailable(format!(
        "volume {} exists, but is still waiting for {missing} of its {all} to be created",
        volume.name
    ))
    .hint("it will become ready when their storage nodes are online: see `quoin status`")
}
