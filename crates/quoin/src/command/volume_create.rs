//! `quoin volume create`.

use crate::client::Client;
use crate::command::{node_label, volume_show};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, json, words};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quoin_api::v1::{self, CreateVolumeRequest, ReplicaState, Volume, VolumeState};
use quoin_types::limits::REPLICAS_MAX;
use quoin_types::{BLOCK_BYTES, Durability};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

/// A command that takes longer than this shows that it is at work.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How often to ask whether the replicas exist.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The volume's name, which is also its NBD export
    name: String,
    /// Its size, for example 10GiB. It is rounded up to whole blocks of 4 KiB
    #[arg(long)]
    size: Size,
    /// How many copies it has, each on another storage node
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    replicas: u32,
    /// The fewest copies to go on with; 1 lets a volume with two copies go on with one [default: a majority]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    min_replicas: Option<u32>,
    /// When a plain write is acknowledged: `flush`, or `write-through`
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
    /// Let no gateway open it before `quoin volume publish`
    #[arg(long)]
    guarded: bool,
    /// How long to wait until all copies have been created
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Period,
}

pub(crate) async fn run(client: &Client, args: CreateArgs) -> Result<Report, Failure> {
    let volume = with_spinner(client, &args.name, create(client, &args)).await?;
    let size = size_text(args.size, Size(volume.size_bytes));
    let replicas = words::count(volume.replicas as usize, "replica", "replicas");
    let text = format!("created {}: {size}, {replicas}\n", volume.name);
    Ok(Report::new(text, json::Volume::from(&volume)))
}

async fn create(client: &Client, args: &CreateArgs) -> Result<Volume, Failure> {
    let size = whole_blocks(args.size)?;
    let deadline = Instant::now() + args.wait.0;
    let placement = v1::Placement { on: node_label::parse(&args.on)?, local: args.local };
    let request = CreateVolumeRequest {
        name: args.name.clone(),
        size_bytes: size.0,
        replicas: args.replicas,
        durability: v1::Durability::from(args.durability).into(),
        segment_bytes: 0,
        min_replicas: args.min_replicas.unwrap_or(0),
        placement: Some(placement).filter(|wanted| *wanted != v1::Placement::default()),
        labels: node_label::parse(&args.label)?,
        guarded: args.guarded,
    };
    if request.placement.is_some() || request.guarded || !request.labels.is_empty() {
        // An older manager would ignore these fields. It refuses this call, which came with the same version.
        client.ask(async |mut cluster| cluster.get_quotas(v1::GetQuotasRequest {}).await).await?;
    }
    let mut volume = ask(client, &request).await?;
    while volume.state() != VolumeState::Ready {
        if Instant::now() >= deadline {
            return Err(still_creating(&volume));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        volume = volume_show::get(client, &args.name).await?;
    }
    Ok(volume)
}

async fn ask(client: &Client, request: &CreateVolumeRequest) -> Result<Volume, Failure> {
    match client.ask_raw(async |mut cluster| cluster.create_volume(request.clone()).await).await {
        Ok(volume) => Ok(volume.into_inner()),
        Err(status) if status.code() == Code::AlreadyExists => {
            Err(Failure::failed(format!("volume {} already exists", request.name))
                .hint(format!("choose another name, or see `quoin volume show {}`", request.name)))
        }
        Err(status) => Err(client.failure(&status)),
    }
}

/// The requested size, rounded up to whole blocks.
pub(crate) fn whole_blocks(asked: Size) -> Result<Size, Failure> {
    let size = asked.0.checked_next_multiple_of(BLOCK_BYTES).filter(|size| *size > 0);
    size.map(Size).ok_or_else(|| {
        Failure::bad_usage(format!("option `size` = {} bytes: no volume can have that size", asked.0))
            .hint("write for example 10GiB")
    })
}

/// The size of a volume for a message, also in bytes if it differs from the request.
pub(crate) fn size_text(asked: Size, size: Size) -> String {
    if asked == size {
        return size.to_string();
    }
    format!("{size} ({} bytes: {} rounded up to whole blocks of 4 KiB)", size.0, asked.0)
}

fn still_creating(volume: &Volume) -> Failure {
    let replicas = || volume.segments.iter().flat_map(|segment| &segment.replicas);
    let missing = replicas().filter(|replica| replica.state() == ReplicaState::Creating).count();
    let of_them = words::count(replicas().count(), "replica does", "replicas do");
    Failure::unavailable(format!("volume {} exists, but {missing} of {of_them} not exist yet", volume.name))
        .hint("it becomes ready by itself when their storage nodes are online: see `quoin status`")
}

/// Shows a spinner on a terminal if the command takes long.
async fn with_spinner<T>(client: &Client, name: &str, work: impl Future<Output = T>) -> T {
    let is_shown = std::io::stderr().is_terminal() && !client.is_json();
    tokio::pin!(work);
    if let Ok(done) = tokio::time::timeout(SILENCE_MAX, &mut work).await {
        return done;
    }
    if !is_shown {
        return work.await;
    }
    let spinner = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
        spinner.set_style(style);
    }
    spinner.set_message(format!("waiting until the replicas of {name} exist"));
    spinner.enable_steady_tick(Duration::from_millis(100));
    let done = work.await;
    spinner.finish_and_clear();
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_up_to_whole_blocks_and_that_is_shown() {
        for (asked, size) in
            [(4096, 4096), (1, 4096), (7_000_000_000, 7_000_002_560), (300_000_256, 300_003_328)]
        {
            assert_eq!(whole_blocks(Size(asked)), Ok(Size(size)));
        }
        assert!(whole_blocks(Size(0)).is_err() && whole_blocks(Size(u64::MAX)).is_err());
        assert_eq!(size_text(Size(4096), Size(4096)), "4 KiB");
        let text = size_text(Size(7_000_000_000), Size(7_000_002_560));
        assert_eq!(text, "6.5 GiB (7000002560 bytes: 7000000000 rounded up to whole blocks of 4 KiB)");
    }
}
