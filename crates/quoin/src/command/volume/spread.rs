//! `quoin volume spread`.

use super::{change, lookup};
use crate::client::{Client, Cluster};
use crate::command::node;
use crate::command::wait::NoWaitArgs;
use crate::failure::Failure;
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{ReplicaReason, ReplicaState, SpreadReplicasRequest, Volume};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

#[derive(Debug, Args)]
pub(crate) struct SpreadArgs {
    /// The volume's name [default: all volumes that have several copies on one machine]
    volume: Option<String>,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: SpreadArgs) -> Result<Report, Failure> {
    let nodes = node::lookup::all(client).await?;
    let machines: BTreeMap<u64, String> = nodes.into_iter().map(|node| (node.id, node.machine)).collect();
    let names = match &args.volume {
        Some(name) => vec![name.clone()],
        None => {
            let crowded = client.volumes(Default::default(), |volume| is_crowded(volume, &machines)).await?;
            crowded.into_iter().map(|volume| volume.name).collect()
        }
    };
    let (mut text, mut volumes) = (String::new(), Vec::new());
    let deadline = args.wait.deadline();
    // One after the other, because each one keeps the storage nodes busy.
    for name in &names {
        let mut is_apart = true;
        let volume = loop {
            let request = SpreadReplicasRequest { volume: name.clone() };
            let started = lookup::ask_about(client, name, Cluster::spread_replicas, request).await?;
            is_apart &= started.segments.iter().all(|segment| segment.change.is_none());
            if args.wait.no_wait {
                break started;
            }
            let has_skipped = is_spreading_by_itself(&started);
            let volume = change::finish(client, started, deadline).await?;
            if !has_skipped || !is_crowded(&volume, &machines) {
                break volume;
            }
        };
        if !args.wait.no_wait && is_crowded(&volume, &machines) {
            return Err(Failure::failed(format!("some copies of {name} still share a machine"))
                .hint("run this again when more machines have room for them"));
        }
        let words = match (is_apart, args.wait.no_wait) {
            (true, _) => "are on different machines",
            (false, true) => "are moving to different machines",
            (false, false) => "have moved to different machines",
        };
        writeln!(text, "the copies of {name} {words}").expect("writing to a String cannot fail");
        volumes.push(json::Volume::from(&volume));
    }
    if names.is_empty() {
        text.push_str("no volume has several copies on one machine\n");
    }
    Ok(Report::new(text, serde_json::json!({ "volumes": volumes })))
}

/// Whether the managers are moving a copy away from another one. They move one at a time, and a request skips its segment.
fn is_spreading_by_itself(volume: &Volume) -> bool {
    volume.segments.iter().any(|segment| {
        let is_new = |id| segment.change.as_ref().is_some_and(|change| change.add.contains(id));
        segment.replicas.iter().any(|copy| copy.reason() == ReplicaReason::Spread && is_new(&copy.id))
    })
}

/// Whether several copies of one segment are on one machine.
fn is_crowded(volume: &Volume, machines: &BTreeMap<u64, String>) -> bool {
    volume.segments.iter().any(|segment| {
        let there = segment.replicas.iter().filter(|replica| replica.state() != ReplicaState::Dropping);
        let on: Vec<&String> = there.filter_map(|replica| machines.get(&replica.node)).collect();
        let named: Vec<&&String> = on.iter().filter(|machine| !machine.is_empty()).collect();
        named.iter().collect::<BTreeSet<_>>().len() < named.len()
    })
}
