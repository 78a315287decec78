//! `quoin node drain`, and what other commands need of it.

use crate::client::Client;
use crate::command::change::WaitArgs;
use crate::command::{node_mode, node_show};
use crate::failure::Failure;
use crate::view::{Report, json, words};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quoin_api::v1::{Node, NodeDrain, NodeMode};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;

/// How often to ask how far it is.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// If none of the copies that are left can be moved for so long, the command fails.
const STUCK_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node's name or number
    node: String,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(crate) async fn run(client: &Client, args: DrainArgs) -> Result<Report, Failure> {
    let node = begin(client, &args.node).await?;
    if args.wait.no_wait {
        let copies = words::count(left(&node), "copy moves", "copies move");
        let text = format!("{copies} from {} to other nodes\n", node.name);
        return Ok(Report::new(text, json::Node::from(&node)));
    }
    let node = finish(client, node).await?;
    let text = format!("{} has no copies left, and gets no new ones\n", node.name);
    Ok(Report::new(text, json::Node::from(&node)))
}

/// Lets the managers move everything off a node.
pub(crate) async fn begin(client: &Client, name: &str) -> Result<Node, Failure> {
    node_mode::set(client, name, NodeMode::Draining).await
}

fn left(node: &Node) -> usize {
    node.drain.as_ref().map_or(0, |drain| drain.copies as usize)
}

/// Waits until a drained node is empty. If the command is interrupted, the managers go on.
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
    let mut bar = Bar::new(client, left(&node));
    let mut node = node;
    let mut stuck_since = None;
    let result = loop {
        if is_done(&node) {
            break Ok(node);
        }
        let Some(drain) = &node.drain else {
            break Err(Failure::failed(format!(
                "{} is no longer drained: somebody opened it again",
                node.name
            )));
        };
        if drain.copies == 0 {
            break Ok(node);
        }
        let since = *stuck_since.get_or_insert_with(Instant::now);
        if drain.held < drain.copies {
            stuck_since = None;
        } else if since.elapsed() > STUCK_MAX {
            break Err(stuck(&node, drain));
        }
        bar.show(drain);
        tokio::time::sleep(POLL_INTERVAL).await;
        node = node_show::get(client, &node.id.to_string()).await?;
    };
    bar.clear();
    result
}

fn stuck(node: &Node, drain: &NodeDrain) -> Failure {
    let name = &node.name;
    Failure::failed(format!("{name} cannot be drained now: {}", drain.detail)).hint(format!(
        "the drain continues once that has changed, and `quoin node uncordon {name}` ends it; to give the node another disk, run `quoin disk replace {name}`"
    ))
}

/// The bar on stderr, if that is a terminal.
struct Bar {
    total: u64,
    bar: Option<ProgressBar>,
}

impl Bar {
    fn new(client: &Client, copies: usize) -> Self {
        let total = copies as u64;
        let bar = (std::io::stderr().is_terminal() && !client.is_json()).then(|| ProgressBar::new(total));
        if let Some(bar) = &bar
            && let Ok(style) =
                ProgressStyle::with_template("{bar:30} {pos} of {len} copies moved, {elapsed} {msg}")
        {
            bar.set_style(style);
        }
        Self { total, bar }
    }

    fn show(&mut self, drain: &NodeDrain) {
        let Some(bar) = &self.bar else { return };
        // New segments may have come while the drain began.
        self.total = self.total.max(drain.copies.into());
        bar.set_length(self.total);
        bar.set_position(self.total - u64::from(drain.copies));
        bar.set_message(drain.detail.clone());
    }

    fn clear(&self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}
