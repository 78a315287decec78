//! `quoin node drain`. Replacing a disk and removing a node also drain it.

use super::{lookup, mode};
use crate::client::Client;
use crate::command::wait::{NoWaitArgs, Progress, wait_until};
use crate::failure::Failure;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::{Node, NodeDrain, NodeMode};
use std::time::Duration;
use tokio::time::Instant;

/// If none of the copies that are left can be moved for so long, the command fails.
const STUCK_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node's name or number
    node: String,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: DrainArgs) -> Result<Report, Failure> {
    let node = begin(client, &args.node).await?;
    if args.wait.no_wait {
        let node = until_planned(client, node).await?;
        return Ok(Report::new(outlook(&node), json::Node::from(&node)));
    }
    let late = || {
        Failure::unavailable(format!("{} is not drained yet", args.node))
            .hint("the drain continues; repeat the command to wait for it again")
    };
    let node = args.wait.deadline().limit(finish(client, node), late).await?;
    Ok(Report::new(outlook(&node), json::Node::from(&node)))
}

/// Waits until the leader has looked for places for the copies, which it does once in each heartbeat.
async fn until_planned(client: &Client, node: Node) -> Result<Node, Failure> {
    let id = node.id.to_string();
    let planned = wait_until(async || {
        let node = lookup::get(client, &id).await?;
        let is_open = node.drain.as_ref().is_some_and(|drain| drain.copies > 0 && !drain.planned());
        Ok((!is_open).then_some(node))
    });
    tokio::time::timeout(STUCK_MAX, planned).await.unwrap_or(Ok(node))
}

/// What becomes of a node's copies, as far as that is known.
fn outlook(node: &Node) -> String {
    let name = &node.name;
    let Some(drain) = &node.drain else { return format!("drain cancelled: {name} was uncordoned\n") };
    let copies = words::count(left(node), "copy", "copies");
    let marked = format!("{name} is marked for draining");
    match drain.detail.as_str() {
        _ if drain.copies == 0 => format!("drained {name}: it has no copies left and gets no new ones\n"),
        "" if drain.planned() => format!("moving {copies} from {name} to other nodes\n"),
        "" => format!("{marked}; `quoin node show {name}` says whether its {copies} can move\n"),
        why => {
            let which = if (1..drain.copies).contains(&drain.held) { "some of its" } else { "its" };
            format!(
                "{marked}, but {which} {copies} cannot move now\n  {why}\n\
                 the drain resumes when that is resolved, and `quoin node uncordon {name}` cancels it\n"
            )
        }
    }
}

/// Lets the managers move everything off a node.
pub(crate) async fn begin(client: &Client, name: &str) -> Result<Node, Failure> {
    mode::set(client, name, NodeMode::Draining).await
}

fn left(node: &Node) -> usize {
    node.drain.as_ref().map_or(0, |drain| drain.copies as usize)
}

/// Waits until a drained node is empty. If the command is interrupted, the managers continue.
pub(crate) async fn finish(client: &Client, node: Node) -> Result<Node, Failure> {
    follow(client, node, |_| false, stuck).await
}

/// Waits until a drained node is empty or `is_done`. If no copy can leave it for a while, `stuck` says why.
pub(crate) async fn follow(
    client: &Client,
    node: Node,
    mut is_done: impl FnMut(&Node) -> bool,
    stuck: impl Fn(&Node, &NodeDrain) -> Failure,
) -> Result<Node, Failure> {
    let (id, mut total) = (node.id.to_string(), left(&node) as u64);
    let mut bar = Progress::new(client.output, "{bar:30} {pos} of {len} copies moved, {elapsed} {msg}");
    let mut last_movable = Instant::now();
    let mut last_copies = 0;
    wait_until(async || {
        let node = lookup::get(client, &id).await?;
        let drain = match &node.drain {
            _ if is_done(&node) => return Ok(Some(node)),
            Some(drain) if drain.copies == 0 => return Ok(Some(node)),
            Some(drain) => drain,
            None => {
                return Err(Failure::failed(format!("drain cancelled: {} was uncordoned", node.name)));
            }
        };
        // Copies that are held can still leave: one of two does when the other continues alone.
        if std::mem::replace(&mut last_copies, drain.copies) > drain.copies || drain.held < drain.copies {
            last_movable = Instant::now();
        } else if last_movable.elapsed() > STUCK_MAX {
            return Err(stuck(&node, drain));
        }
        // Segments may have been added just as the drain began.
        total = total.max(drain.copies.into());
        bar.show(total - u64::from(drain.copies), total, drain.detail.clone());
        Ok(None)
    })
    .await
}

fn stuck(node: &Node, drain: &NodeDrain) -> Failure {
    let name = &node.name;
    Failure::failed(format!("{name} cannot be drained now: {}", drain.detail)).hint(format!(
        "the drain resumes when that is resolved, and `quoin node uncordon {name}` cancels it; to replace the node's disk, run `quoin disk replace {name}`"
    ))
}
