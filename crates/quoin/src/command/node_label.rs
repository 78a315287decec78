//! `quoin node label`.

use crate::client::Client;
use crate::command::node_show;
use crate::failure::Failure;
use crate::view::{Report, json, placement};
use clap::Args;
use quoin_api::v1::LabelNodeRequest;
use std::collections::BTreeMap;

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
    let set = parse(&args.labels)?;
    let node = node_show::get(client, &args.node).await?;
    let request = LabelNodeRequest { name: node.id.to_string(), set, remove: args.remove };
    let node =
        client.ask(async |mut cluster| Ok(cluster.label_node(request.clone()).await?.into_inner())).await?;
    let text = format!("labels of {}: {}\n", node.name, placement::labels(&node.labels));
    Ok(Report::new(text, json::Node::from(&node)))
}

/// Reads labels that are written as `KEY=VALUE`. The managers check their characters.
pub(crate) fn parse(words: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let mut labels = BTreeMap::new();
    for word in words {
        let refused = |why| {
            Failure::bad_usage(format!("the label `{}` {why}", word.escape_debug()))
                .hint("write each key once, as in ssd=true")
        };
        let (key, value) = word.split_once('=').ok_or_else(|| refused("has no value"))?;
        if labels.insert(key.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(refused("repeats a key"));
        }
    }
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_has_a_value_and_comes_once() {
        let read =
            |words: [&str; 2]| parse(&words.map(str::to_owned)).map(|labels| placement::labels(&labels));
        assert_eq!(read(["ssd=true", " rack = 7"]).unwrap(), "rack=7,ssd=true");
        assert!(read(["ssd=true", "rack"]).unwrap_err().message.contains("has no value"));
        assert!(read(["ssd=true", "ssd=false"]).unwrap_err().message.contains("repeats a key"));
    }
}
