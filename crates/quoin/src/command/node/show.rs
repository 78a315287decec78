//! `quoin node show`.

use super::lookup;
use crate::client::Client;
use crate::command::volume;
use crate::failure::Failure;
use crate::units::duration::human;
use crate::units::size::Size;
use crate::view::{Report, json, lists, placement, table, words};
use clap::Args;
use quoin_api::v1::{Node, NodeHealth, ReplicaHealth, ReplicaRole, Volume};
use quoin_types::hex;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The node's name or number
    node: String,
    /// Fail unless the node is online, has all its copies, and they are known to be in sync; useful after a restart
    #[arg(long)]
    in_sync: bool,
}

pub(crate) async fn run(client: &Client, args: ShowArgs) -> Result<Report, Failure> {
    let node = lookup::get(client, &args.node).await?;
    let volumes = volume::lookup::on_node(client, node.id).await?;
    if args.in_sync {
        check_in_sync(&node, &volumes)?;
    }
    let text = render(client, &node, &volumes);
    let placements = json::placements(&volumes, node.id);
    Ok(Report::new(text, json::NodeDetail { node: json::Node::from(&node), placements }))
}

fn check_in_sync(node: &Node, volumes: &[Volume]) -> Result<(), Failure> {
    let may_be_behind = |volume: &&Volume| {
        let here = volume
            .segments
            .iter()
            .flat_map(|segment| &segment.replicas)
            .filter(|replica| replica.node == node.id);
        let mut voters =
            here.filter(|replica| !matches!(replica.role(), ReplicaRole::Unspecified | ReplicaRole::Learner));
        voters.any(|replica| match replica.health() {
            ReplicaHealth::Unknown => volume.unchecked || volume.attachment.is_some(),
            health => health != ReplicaHealth::InSync,
        })
    };
    let why = match volumes.iter().find(may_be_behind) {
        _ if node.health() != NodeHealth::Online => format!("storage node {} is not online", node.name),
        Some(volume) => format!("the copy of volume {} on {} is not in sync yet", volume.name, node.name),
        None if node.awaited_by.is_empty() => return Ok(()),
        None => format!(
            "volume {} is still waiting for its copy on the machine of {}",
            node.awaited_by, node.name
        ),
    };
    Err(Failure::unavailable(why).hint("`quoin status` shows why"))
}

fn copies(node: &Node) -> String {
    match &node.replica_limit {
        Some(limit) => format!("{} (at most {}, with {})", node.replicas, limit.max, limit.cause),
        None => node.replicas.to_string(),
    }
}

fn damage(node: &Node) -> String {
    let (_, text) = quoin_diagnosis::states::node_damage(node);
    match node.disk_record.and_then(|record| words::time(record.last_unix_ms)) {
        Some(time) => format!("{text}; last error at {time}"),
        None => text,
    }
}

fn render(client: &Client, node: &Node, volumes: &[Volume]) -> String {
    let mut text = table::fields(&[
        ("name", node.name.clone()),
        ("id", node.id.to_string()),
        ("health", lists::node_health(node, client.paint)),
        ("last report", format!("{} ago", human(Duration::from_millis(node.last_heartbeat_age_ms)))),
        ("zone", node.zone.clone()),
        ("machine", node.machine.clone()),
        ("labels", placement::labels(&node.labels)),
        ("data address", node.data_address.clone()),
        ("admin address", node.admin_address.clone()),
        ("disk", hex::encode(&node.disk)),
        ("device", lists::reported(&node.device)),
        ("serial", lists::reported(&node.serial)),
        ("used", space(node)),
        ("copies", copies(node)),
        ("damage", damage(node)),
        ("starts", node.start_count.to_string()),
        ("version", node.version.clone()),
    ]);
    let mut rows = Vec::new();
    for volume in volumes {
        for segment in &volume.segments {
            for replica in segment.replicas.iter().filter(|replica| replica.node == node.id) {
                rows.push(vec![
                    volume.name.clone(),
                    segment.index.to_string(),
                    replica.id.to_string(),
                    words::replica_health(replica.health()).replace('_', " "),
                ]);
            }
        }
    }
    text.push('\n');
    text.push_str(&table::table(&["VOLUME", "SEGMENT", "COPY", "HEALTH"], rows, 0, "it holds no copies"));
    text
}

fn space(node: &Node) -> String {
    let used = words::node_space(node);
    match node.unbacked_bytes {
        0 => used,
        _ => format!(
            "{used}; its capacity is {}, but its filesystem is shared or too small",
            Size(node.capacity_bytes)
        ),
    }
}
