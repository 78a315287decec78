//! `quoin volume rename`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::while_pending;
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::RenameVolumeRequest;

#[derive(Debug, Args)]
pub(crate) struct RenameArgs {
    /// The volume's name
    name: String,
    /// Its new name. The NBD export and the iSCSI target are renamed too, so check the access rules of both
    new_name: String,
}

pub(crate) async fn run(client: &Client, args: RenameArgs) -> Result<Report, Failure> {
    let volume = Some(lookup::get(client, &args.name).await?.reference());
    let request = RenameVolumeRequest { volume, name: args.new_name };
    let volume = while_pending(async || client.ask(Cluster::rename_volume, request.clone()).await).await?;
    Ok(Report::new(format!("renamed {} to {}\n", args.name, volume.name), json::Volume::from(&volume)))
}
