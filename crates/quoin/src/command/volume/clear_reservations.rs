//! `quoin volume clear-reservations`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::ClearReservationsRequest;

#[derive(Debug, Args)]
pub(crate) struct ClearArgs {
    /// The volume's name
    name: String,
    /// Clear them even if the volume is in use: its clients have to reconnect, and hosts that were fenced can write again
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(client: &Client, args: ClearArgs) -> Result<Report, Failure> {
    let volume = Some(lookup::get(client, &args.name).await?.reference());
    let request = ClearReservationsRequest { volume, force: args.force };
    let volume = client.ask(Cluster::clear_reservations, request).await?;
    let text = format!("cleared the persistent reservation and all registrations of {}\n", args.name);
    Ok(Report::new(text, json::Volume::from(&volume)))
}
