//! `quoin node remove`: rebuilds the copies of a lost storage node elsewhere, then forgets the node.

use super::{drain, lookup};
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::command::volume;
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::{Node, NodeHealth, Remedy, RemoveNodeRequest, Replica, ReplicaRole, Segment, Volume};
use quoin_cluster::majority::Tally;
use std::io::{self, IsTerminal};

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The node's name or number
    node: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(client: &Client, args: RemoveArgs) -> Result<Report, Failure> {
    let node = lookup::get(client, &args.node).await?;
    if matches!(node.health(), NodeHealth::Online | NodeHealth::Faulty) {
        return Err(Failure::failed(format!("storage node {} is online", node.name)).hint(
            "if it has just stopped, try again in a few seconds; if it is running, move its copies away with \
             `quoin node drain`, then stop it",
        ));
    }
    let holders = holders(client, &node).await?;
    if let Some((lost, advice)) = holders.iter().find_map(|volume| Some((volume, obstacle(volume, node.id)?)))
    {
        let message = format!("volume {} would have too few copies without {}", lost.name, node.name);
        return Err(Failure::failed(message).hint(advice));
    }
    if !args.yes && io::stdin().is_terminal() {
        let volumes = words::count(holders.len(), "volume gets a new copy", "volumes get new copies");
        let question = format!(
            "Remove {}? {volumes} elsewhere, and the node's disk can never rejoin the cluster. [y/N] ",
            node.name
        );
        confirm(&question, "nothing was removed").await?;
    }
    let drained = drain::begin(client, &node.id.to_string()).await?;
    drain::finish(client, drained).await?;
    client.ask(Cluster::remove_node, RemoveNodeRequest { name: node.id.to_string() }).await?;
    let text = format!("removed {}\n", node.name);
    Ok(Report::new(text, serde_json::json!({ "removed": node.name })))
}

/// The volumes that have voting or outdated copies on the node.
async fn holders(client: &Client, node: &Node) -> Result<Vec<Volume>, Failure> {
    let mut volumes = volume::lookup::on_node(client, node.id).await?;
    let is_here =
        |replica: &Replica| replica.node == node.id && (votes(replica) || words::is_outdated(replica));
    volumes.retain(|volume| served(volume).any(|segment| segment.replicas.iter().any(is_here)));
    Ok(volumes)
}

/// What to do first, if a volume cannot do without the node.
fn obstacle(volume: &Volume, node: u64) -> Option<String> {
    if volume.remedy() != Remedy::Unspecified {
        return quoin_cluster_manager::advice(volume);
    }
    // The managers give no advice while its gateway still reaches the node.
    let advice = || {
        let name = &volume.name;
        format!(
            "bring the node back; if it is lost for good, see `quoin status`, and `quoin volume salvage {name} --dry-run`"
        )
    };
    is_lost_without(volume, node).then(advice)
}

/// The segments that somebody may have written to. The managers replace the copies of all others by themselves.
fn served(volume: &Volume) -> impl Iterator<Item = &Segment> {
    let served = volume.size_bytes.div_ceil(volume.segment_bytes.max(1));
    let is_ready = volume.state() == quoin_api::v1::VolumeState::Ready;
    let served = if is_ready { usize::try_from(served).unwrap_or(usize::MAX) } else { 0 };
    volume.segments.iter().take(served)
}

fn votes(replica: &Replica) -> bool {
    matches!(replica.role(), ReplicaRole::Voter | ReplicaRole::Incoming | ReplicaRole::Outgoing)
}

/// Whether some segment has no majority left without this node, from which a new copy could be made.
fn is_lost_without(volume: &Volume, node: u64) -> bool {
    served(volume).filter(|segment| segment.change.is_none()).any(|segment| {
        let voters = segment.replicas.iter().filter(|replica| votes(replica));
        !Tally::of(voters, |voter| voter.node != node).has_majority()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::a_volume;

    #[test]
    fn a_node_is_needed_while_no_majority_is_left_without_it() {
        let mut volume = a_volume();
        assert!(!is_lost_without(&volume, 1) && !is_lost_without(&volume, 9));
        volume.segments[0].replicas.truncate(2);
        assert!(is_lost_without(&volume, 1) && !is_lost_without(&volume, 9));
        volume.segments[0].replicas.truncate(1);
        assert!(is_lost_without(&volume, 1));
    }
}
