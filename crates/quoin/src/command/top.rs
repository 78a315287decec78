//! `quoin top`.

use super::watch::watch;
use crate::client::{Client, Cluster};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::view::{Report, json, performance};
use clap::{Args, ValueEnum};
use quoin_api::measured::{per_second, sum};
use quoin_api::v1::{DiskFigures, DiskWork, MeasureRequest, VolumeOrder};
use std::cmp::Reverse;

/// The time that the figures cover.
const LAST_MS: u64 = 5000;

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// What comes first
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
    /// Show the disks of the storage nodes instead of volumes
    #[arg(long)]
    nodes: bool,
    /// How many rows to show, at most 100
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    rows: u32,
    /// Show the figures once, instead of refreshing them until Ctrl-C
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Sort {
    /// The most requests per second
    #[default]
    Iops,
    /// The most bytes per second
    Bytes,
    /// The highest mean latency
    Latency,
}

pub(crate) async fn run(args: TopArgs) -> Result<(), Failure> {
    let client = &Client::new(&args.client)?;
    let report = async || if args.nodes { disks(client, &args).await } else { volumes(client, &args).await };
    match args.once {
        true => report().await?.print(client.output),
        false => watch(client, report).await,
    }
}

async fn volumes(client: &Client, args: &TopArgs) -> Result<Report, Failure> {
    let mut request = MeasureRequest { last_ms: LAST_MS, leading: args.rows, ..MeasureRequest::default() };
    request.set_order(match args.sort {
        Sort::Iops => VolumeOrder::Requests,
        Sort::Bytes => VolumeOrder::Bytes,
        Sort::Latency => VolumeOrder::Latency,
    });
    let all = client.ask(Cluster::measure, request).await?;
    Ok(Report::new(performance::volumes(&all), json::performance::top(&all)))
}

async fn disks(client: &Client, args: &TopArgs) -> Result<Report, Failure> {
    let request = MeasureRequest { last_ms: LAST_MS, all_nodes: true, ..MeasureRequest::default() };
    let mut all = client.ask(Cluster::measure, request).await?;
    all.disks.sort_by_cached_key(|disk| (Reverse(rank(disk, args.sort)), disk.node));
    all.disks.truncate(args.rows as usize);
    Ok(Report::new(performance::disks(&all), json::performance::top(&all)))
}

fn rank(disk: &DiskFigures, sort: Sort) -> u64 {
    let Some(work) = &disk.recent else { return 0 };
    match sort {
        Sort::Iops => per_second(sum(&[work.reads, work.writes]), work.length_ms),
        Sort::Bytes => {
            per_second(sum(&[work.read_bytes, work.write_bytes, work.repair_bytes]), work.length_ms)
        }
        Sort::Latency => sum(&DiskWork::STAGES.map(|stage| work.waits(stage).mean_us().unwrap_or(0))),
    }
}
