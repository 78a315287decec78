//! `quoin node label`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::labels;
use crate::failure::Failure;
use crate::view::{Report, json, placement};
use clap::Args;
use quoin_api::pools::LABEL;
use quoin_api::v1::LabelNodeRequest;

#[derive(Debug, Args)]
pub(crate) struct LabelArgs {
    /// The node's name or number
    node: String,
    /// The labels to set, for example ssd=true
    #[arg(value_name = "KEY=VALUE", value_delimiter = ',', required_unless_present = "remove")]
    labels: Vec<String>,
    /// Remove the label with this key
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    remove: Vec<String>,
}

pub(crate) async fn run(client: &Client, args: LabelArgs) -> Result<Report, Failure> {
    let set = labels::parse(&args.labels)?;
    let names_pool = set.contains_key(LABEL);
    let node = lookup::get(client, &args.node).await?;
    let request = LabelNodeRequest { name: node.id.to_string(), set, remove: args.remove };
    let node = client.ask(Cluster::label_node, request).await?;
    if names_pool {
        let name = &node.name;
        eprintln!(
            "warning: the label {LABEL} does not put {name} in a pool, so any volume may still use it\n  \
             hint: for that, drain it, repeat `quoin disk add` with `--pool` (or change its setting `pool` and restart it), and uncordon it"
        );
    }
    let text = format!("labels of {}: {}\n", node.name, placement::labels(&node.labels));
    Ok(Report::new(text, json::Node::from(&node)))
}
