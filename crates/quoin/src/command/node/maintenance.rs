//! `quoin node maintenance`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::{time_limit, wait_until};
use crate::failure::{Failure, Kind};
use crate::units::duration::{Period, human};
use crate::view::{Report, json};
use clap::Args;
use quoin_api::v1::{AnnounceMaintenanceRequest, GetStatusRequest};
use quoin_rpc::is_unreachable;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

#[derive(Debug, Args)]
pub(crate) struct MaintenanceArgs {
    /// The machine's name, or the name or number of a storage node on it
    node: String,
    /// How long the machine will be down, at most 7 days
    #[arg(long = "for", value_name = "DURATION", required_unless_present = "end")]
    length: Option<Period>,
    /// End the maintenance
    #[arg(long, conflicts_with = "length")]
    end: bool,
    /// Announce it even if a volume or the managers need this machine
    #[arg(long)]
    force: bool,
    /// If it is refused, keep trying, for at most this long if a time is given
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["end", "force"])]
    wait: Option<Option<Period>>,
}

pub(crate) async fn run(client: &Client, args: MaintenanceArgs) -> Result<Report, Failure> {
    let length = args.length.map_or(Duration::ZERO, |Period(length)| length);
    if length.is_zero() && !args.end {
        return Err(
            Failure::bad_usage("--for must be more than zero").hint("to end a maintenance, use --end")
        );
    }
    let name = target(client, &args.node).await?;
    let for_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let request = AnnounceMaintenanceRequest {
        name,
        for_ms,
        force: args.force,
        exclusive: false,
        owner: String::new(),
    };
    let timeout = args.wait.map_or(Duration::ZERO, time_limit);
    let start = Instant::now();
    let reply = wait_until(async || match client.ask(Cluster::announce_maintenance, request.clone()).await {
        Err(status) if is_temporary(&status) && start.elapsed() < timeout => Ok(None),
        answer => Ok(Some(answer?)),
    })
    .await?;
    let names: Vec<&str> = reply.nodes.iter().map(|node| node.name.as_str()).collect();
    let names = if names.is_empty() { args.node.clone() } else { names.join(", ") };
    let text = match args.end {
        true => format!("ended the maintenance of {names}\n"),
        false if reply.nodes.is_empty() => format!("{names} in maintenance for {}\n", human(length)),
        false => format!(
            "{names} in maintenance for {}: copies are not rebuilt elsewhere until then\n",
            human(length)
        ),
    };
    let nodes: Vec<json::Node> = reply.nodes.iter().map(json::Node::from).collect();
    Ok(Report::new(text, serde_json::json!({ "nodes": nodes })))
}

/// What the managers call the machine: the id of one of its storage nodes, or its name if it has none.
async fn target(client: &Client, name: &str) -> Result<String, Failure> {
    let unknown = match lookup::get(client, name).await {
        Err(failure) if failure.kind == Kind::NotFound => failure,
        found => return found.map(|node| node.id.to_string()),
    };
    let status = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?;
    let machine = status.machines.iter().find(|machine| machine.name == name).ok_or(unknown)?;
    match status.nodes.iter().find(|node| machine.nodes.contains(&node.name)) {
        Some(node) => Ok(node.id.to_string()),
        None if !machine.managers.is_empty() => Ok(name.to_owned()),
        None => Err(Failure::not_found(format!("machine {name} has no storage node or manager"))
            .hint("it needs no maintenance: stop its clients, and then the machine")),
    }
}

/// Whether asking again may get another answer.
fn is_temporary(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition || is_unreachable(status)
}
