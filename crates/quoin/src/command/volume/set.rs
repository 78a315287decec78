//! `quoin volume set`.

use super::{applied, forget_source, lookup};
use crate::client::{Client, Cluster};
use crate::command::{labels, policy};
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
    /// When writes survive a power failure: after the client's next flush (`flush`), or at once (`write-through`)
    #[arg(long, group = "change")]
    durability: Option<Durability>,
    /// Set these labels
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', group = "change")]
    label: Vec<String>,
    /// Remove the labels with these keys
    #[arg(long, value_name = "KEY", value_delimiter = ',', group = "change")]
    remove_label: Vec<String>,
    /// Put it under these policies
    #[arg(long, value_name = "NAME", value_delimiter = ',', group = "change")]
    policy: Vec<String>,
    /// Exempt it from these policies, even if its name has their prefix. Its snapshots stay
    #[arg(long, value_name = "NAME", value_delimiter = ',', group = "change")]
    no_policy: Vec<String>,
    /// Let any gateway open it again, without `quoin volume publish`
    #[arg(long, group = "change")]
    unguarded: bool,
    /// Continue without a source that is lost for good. Whatever was not copied from it is lost too
    #[arg(long, group = "change", conflicts_with_all = ["durability", "label", "remove_label", "policy", "no_policy", "unguarded"])]
    forget_source: bool,
    /// With --forget-source: do not ask for confirmation
    #[arg(long, requires = "forget_source")]
    yes: bool,
}

pub(crate) async fn run(client: &Client, args: SetArgs) -> Result<Report, Failure> {
    if args.forget_source {
        return forget_source::run(client, &args.name, args.yes).await;
    }
    let mut set_labels = labels::parse(&args.label)?;
    set_labels.extend(policy::labels(client, &args.policy, &args.no_policy).await?);
    let request = v1::ModifyVolumeRequest {
        set_labels,
        remove_labels: args.remove_label,
        durability: args.durability.map(v1::Durability::from).unwrap_or_default().into(),
        unguard: args.unguarded,
        min_replicas: None,
        volume: Some(lookup::get(client, &args.name).await?.reference()),
    };
    let volume = client.ask(Cluster::modify_volume, request).await?;
    if args.durability.is_some() {
        applied::check(client, &volume, "durability").await?;
    }
    Ok(Report::new(format!("changed {}\n", args.name), json::Volume::from(&volume)))
}
