//! `quoin devices`: lists the volumes that are disks of this machine.

use super::publication::keep_trying;
use crate::command::wait::Deadline;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use crate::view::{Report, attached};
use clap::Args;
use quoin_attach::Users;
use quoin_attach::device::{self, Attached, Places};

#[derive(Debug, Args)]
pub(crate) struct DevicesArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// Show only this disk, and exit with 3 if it is not attached
    #[arg(value_name = "VOLUME|/dev/nbdN")]
    name: Option<String>,
    /// Print only its state: serving, waiting, failed, unserved or unknown
    #[arg(long, requires = "name")]
    state: bool,
    /// First wait until it has this size, after `quoin volume resize`
    #[arg(long, value_name = "SIZE", requires = "name")]
    min_size: Option<Size>,
    /// How long to wait for --min-size
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(num_args = 0..=1, default_missing_value = "30s")]
    wait: Period,
}

pub(crate) async fn run(args: &DevicesArgs) -> Result<Report, Failure> {
    let found = match &args.name {
        Some(name) => vec![grown(name, args.min_size.unwrap_or(Size(0)), args.wait).await?],
        None => Places::default().attached().map_err(|error| Failure::io("read /sys/block", &error))?,
    };
    let text = match found.first().filter(|_| args.state) {
        Some(disk) => format!("{}\n", attached::state(disk)),
        None => attached::table(&found),
    };
    // Only JSON needs the look at every process.
    let users = if args.output == Output::Json { Users::find() } else { Users::default() };
    let shapes: Vec<_> = found.iter().map(|disk| attached::Attached::new(disk, &users)).collect();
    if !args.state && args.output == Output::Table {
        shapes.iter().filter(|disk| disk.swap).for_each(warn_of_swap);
    }
    Ok(Report::new(text, serde_json::json!({ "devices": shapes })))
}

fn warn_of_swap(disk: &attached::Attached) {
    eprintln!("warning: this machine swaps to {}, and can freeze when its memory is full", disk.volume);
    eprintln!(
        "hint: `swapon --show` lists the swap areas, and `swapoff` turns one off; swap to a local disk"
    );
}

async fn grown(name: &str, size: Size, wait: Period) -> Result<Attached, Failure> {
    keep_trying(Deadline::after(Some(wait)), async || match named(name)? {
        disk if disk.size_bytes >= size.0 => Ok(disk),
        disk => Err(Failure::unavailable(format!("{} has not grown to {size}", disk.device))
            .hint(format!("`quoin volume show {}` shows the volume's size", disk.backend.volume))),
    })
    .await
}

/// A volume's disk.
pub(super) fn of_volume(volume: &str) -> Result<Option<Attached>, Failure> {
    Places::default().find(volume).map_err(|error| Failure::io("read /sys/block", &error))
}

/// Finds a device by its own name, its volume's, or its mount point.
pub(crate) fn find(name: &str) -> Result<Option<Attached>, Failure> {
    device::named(&Places::default(), name).map_err(|error| Failure::io("read /sys/block", &error))
}

/// The volume or device that the user named. It must be attached on this machine.
pub(crate) fn named(name: &str) -> Result<Attached, Failure> {
    find(name)?.ok_or_else(|| {
        Failure::not_found(format!("{name} is not attached on this machine"))
            .hint("name an attached volume, its device or its mount point; `quoin devices` lists them")
    })
}
