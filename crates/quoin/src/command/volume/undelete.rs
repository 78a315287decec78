//! `quoin volume undelete`.

use crate::client::{Client, Cluster};
use crate::command::wait::while_pending;
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::UndeleteVolumeRequest;
use quoin_csi::CLAIM_LABEL;

#[derive(Debug, Args)]
pub(crate) struct UndeleteArgs {
    /// The name that the volume had, or NAME~ID if several in the bin had it
    name: String,
    /// The name that it gets [default: the one that it had]
    new_name: Option<String>,
}

pub(crate) async fn run(client: &Client, args: UndeleteArgs) -> Result<Report, Failure> {
    let request = UndeleteVolumeRequest { name: args.name, new_name: args.new_name.unwrap_or_default() };
    let volume = while_pending(async || client.ask(Cluster::undelete_volume, request.clone()).await).await?;
    let name = &volume.name;
    let mut text = format!("undeleted {name}\n");
    if volume.labels.contains_key(CLAIM_LABEL) {
        text += &format!("to give it a claim again, apply what `quoin csi manifest {name}` prints\n");
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}
