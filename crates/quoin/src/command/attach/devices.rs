//! `quoin devices`: lists the volumes that are disks of this machine.

use crate::cli::Output;
use crate::failure::Failure;
use crate::view::{Report, attached};
use clap::Args;
use quoin_attach::device::{self, Attached, Places};

#[derive(Debug, Args)]
pub(crate) struct DevicesArgs {
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
}

pub(crate) fn run() -> Result<Report, Failure> {
    let found = Places::default().attached().map_err(|error| Failure::io("read /sys/block", &error))?;
    let shapes: Vec<_> = found.iter().map(attached::Attached::from).collect();
    Ok(Report::new(attached::table(&found), serde_json::json!({ "devices": shapes })))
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
