//! `quoin volume set`.

use crate::client::Client;
use crate::command::{node_label, volume_show};
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_types::Durability;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct SetArgs {
    /// The volume's name
    name: String,
    /// When a plain write is acknowledged: `flush`, or `write-through`
    #[arg(long, group = "change")]
    durability: Option<Durability>,
    /// Set these labels
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', group = "change")]
    label: Vec<String>,
    /// Remove the labels with these keys
    #[arg(long, value_name = "KEY", value_delimiter = ',', group = "change")]
    remove_label: Vec<String>,
    /// Let any gateway open it again, without `quoin volume publish`
    #[arg(long, group = "change")]
    unguarded: bool,
}

pub(crate) async fn run(client: &Client, args: SetArgs) -> Result<Report, Failure> {
    let request = v1::ModifyVolumeRequest {
        set_labels: node_label::parse(&args.label)?,
        remove_labels: args.remove_label,
        durability: args.durability.map(v1::Durability::from).unwrap_or_default().into(),
        unguard: args.unguarded,
        volume: Some(volume_show::get(client, &args.name).await?.reference()),
    };
    let volume = client.ask(async |mut cluster| cluster.modify_volume(request.clone()).await).await?;
    if let Some(gateway) = volume.get_ref().silent_gateway().filter(|_| args.durability.is_some()) {
        let message = format!(
            "the change is recorded, but gateway {gateway} does not report, and may still use the former durability"
        );
        return Err(Failure::unavailable(message).hint("it follows by itself when it reaches the managers"));
    }
    Ok(Report::new(format!("changed {}\n", args.name), json::Volume::from(volume.get_ref())))
}
