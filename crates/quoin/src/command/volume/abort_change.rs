//! `quoin volume abort-change`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::{AbortChangeRequest, Segment};

#[derive(Debug, Args)]
pub(crate) struct AbortChangeArgs {
    /// The volume's name
    volume: String,
}

pub(crate) async fn run(client: &Client, args: AbortChangeArgs) -> Result<Report, Failure> {
    let request = AbortChangeRequest { volume: args.volume.clone() };
    let volume = lookup::ask_about(client, &args.volume, Cluster::abort_change, request).await?;
    // Changes whose new copies already count cannot be cancelled, and are completed.
    let left = |segment: &&Segment| segment.change.is_some();
    let text = match volume.segments.iter().filter(left).count() {
        0 => format!("{} has no change in progress now\n", volume.name),
        left => {
            let segments = words::count(left, "segment is", "segments are");
            format!("cancelled, but {segments} already switching over and will finish\n")
        }
    };
    Ok(Report::new(text, json::Volume::from(&volume)))
}
