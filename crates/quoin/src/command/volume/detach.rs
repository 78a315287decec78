//! `quoin volume detach`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::DetachVolumeRequest;
use std::io::{self, IsTerminal};

#[derive(Debug, Args)]
pub(crate) struct DetachArgs {
    /// The volume's name
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(client: &Client, args: DetachArgs) -> Result<Report, Failure> {
    let (name, volume) = (&args.name, lookup::get(client, &args.name).await?);
    let Some(gateway) = volume.attachment.as_ref().map(|attachment| &attachment.gateway) else {
        return Ok(Report::new(
            format!("{name} is not attached to any gateway\n"),
            json::Volume::from(&volume),
        ));
    };
    if !args.yes && io::stdin().is_terminal() {
        let question = format!(
            "Detach {name} from {gateway}? If that gateway is still running, its clients may get errors. [y/N] "
        );
        confirm(&question, "nothing was detached").await?;
    }
    // The gateway is named so that the volume stays where it is if another one has taken it over meanwhile.
    let request = DetachVolumeRequest { volume: Some(volume.reference()), gateway: gateway.clone() };
    let volume = client.ask(Cluster::detach_volume, request).await?;
    let text = match volume.attachment.as_ref().filter(|attachment| !attachment.steward) {
        Some(other) => format!("{name} is now attached to {}\n", other.gateway),
        None => format!("detached {name} from {gateway}\n"),
    };
    Ok(Report::new(text, json::Volume::from(&volume)))
}
