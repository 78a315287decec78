//! `quoin volume set`.

use super::{applied, forget_source, lookup, relocation};
use crate::client::{Client, Cluster};
use crate::command::wait::NoWaitArgs;
use crate::command::{labels, policy};
use crate::failure::Failure;
use crate::options::value::PoolName;
use crate::view::{Report, json};
use clap::{ArgGroup, Args};
use quoin_api::{pools, v1, zones};
use quoin_cluster::Labels;
use quoin_diagnosis::copies::RISK_OF_ONE_ALONE;
use quoin_types::Durability;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct SetArgs {
    /// The volume's name
    name: String,
    /// When writes survive a power failure: after the client's next flush (`flush`), or at once (`write-through`)
    #[arg(long, group = "change")]
    durability: Option<Durability>,
    /// The fewest copies it needs to stay available; 1 lets a volume with two copies survive the loss of one
    #[arg(long, value_name = "N|majority", value_parser = minimum, group = "change")]
    min_copies: Option<u32>,
    /// Move its copies to this pool of disks, while it is in use
    #[arg(long, value_name = "NAME", group = "change")]
    pool: Option<PoolName>,
    /// Move its copies to storage nodes with these labels, which replace those that it has asked for so far
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', group = "change")]
    on: Vec<String>,
    /// Move its copies to storage nodes in these zones
    #[arg(long, value_name = "ZONE,...", value_parser = zones::parse, group = "change")]
    zones: Option<String>,
    /// Let it use all storage nodes of its pool again
    #[arg(long, group = "change", conflicts_with_all = ["on", "zones"])]
    anywhere: bool,
    #[command(flatten)]
    wait: NoWaitArgs,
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
    #[arg(long, group = "change", conflicts_with_all = ["durability", "min_copies", "pool", "on", "zones", "anywhere", "label", "remove_label", "policy", "no_policy", "unguarded"])]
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
    let node_labels = labels::parse(&args.on)?;
    let before = lookup::get(client, &args.name).await?;
    let on = new_on(&args, node_labels, &before);
    let moves = on.is_some() || args.pool.is_some();
    let request = v1::ModifyVolumeRequest {
        pool: args.pool.map(|pool| pool.0),
        on,
        set_labels,
        remove_labels: args.remove_label,
        durability: args.durability.map(v1::Durability::from).unwrap_or_default().into(),
        unguard: args.unguarded,
        min_replicas: args.min_copies,
        volume: Some(before.reference()),
    };
    let mut volume = client.ask(Cluster::modify_volume, request).await?;
    let mut text = format!("changed {}\n", args.name);
    if let Some(min) = args.min_copies {
        text += &effect_of_minimum(&volume, min);
    }
    if args.durability.is_some() {
        applied::check(client, &volume, "durability").await?;
    }
    if moves {
        volume = relocation::wait(client, volume, &args.wait).await?;
        text += &relocation::outcome(&volume);
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

/// The API replaces labels and zones together, but each of their flags leaves the other alone.
fn new_on(args: &SetArgs, node_labels: Labels, volume: &v1::Volume) -> Option<v1::NodeLabels> {
    if node_labels.is_empty() && args.zones.is_none() {
        return args.anywhere.then(v1::NodeLabels::default);
    }
    let mut former = volume.placement.clone().unwrap_or_default().on;
    former.remove(pools::LABEL);
    let former_zones = former.remove(zones::KEY);
    let mut labels = if node_labels.is_empty() { former } else { node_labels };
    labels.extend(args.zones.clone().or(former_zones).map(|list| (zones::KEY.to_owned(), list)));
    Some(v1::NodeLabels { labels })
}

/// In the API, 0 stands for a majority.
fn minimum(text: &str) -> Result<u32, &'static str> {
    if text == "majority" {
        return Ok(0);
    }
    text.parse::<u32>().ok().filter(|min| *min > 0).ok_or("write a number of copies, or `majority`")
}

/// A line for the report, or nothing.
fn effect_of_minimum(volume: &v1::Volume, min: u32) -> String {
    let is_alone = volume.segments.iter().any(|segment| segment.halves().iter().all(|half| half.len() <= 1));
    match (volume.replicas, min) {
        (2, 1) => format!("{RISK_OF_ONE_ALONE}\n"),
        (2.., _) if is_alone => {
            "One copy is alone now, and keeps taking writes until another has caught up.\n".to_owned()
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minimum_that_is_not_yet_met_is_reported() {
        let segment = v1::Segment { replicas: vec![v1::Replica::default()], ..Default::default() };
        let volume = v1::Volume { replicas: 2, segments: vec![segment], ..Default::default() };
        assert!(effect_of_minimum(&volume, minimum("majority").unwrap()).contains("alone now"));
        assert!(minimum("0").is_err());
    }
}
