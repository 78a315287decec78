//! `quoin disk inventory`.

use super::offline;
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use quoin_cluster::rules::check_member_name;
use quoin_storage_node_shell::inventory;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct InventoryArgs {
    /// The storage node's `data_dir`; the node must not be running
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The file to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// The storage node's name, needed if the disk has no catalog
    #[arg(long)]
    name: Option<String>,
}

pub(crate) fn run(args: &InventoryArgs) -> Result<Report, Failure> {
    let (path, to) = (&args.directory, args.to.display());
    let mut found = inventory::take(&offline::open(path)?, quoin_os::clock::unix_ms())
        .map_err(|error| offline::failure(path, &error))?;
    // A node that was killed has left writes in the page cache. They are counted, so they must stay.
    let synced = File::open(path).and_then(|directory| Ok(rustix::fs::syncfs(directory)?));
    synced.map_err(|error| Failure::io(format!("sync {}", path.display()), &error))?;
    match (&args.name, found.name.as_str()) {
        (None, "") => {
            return Err(Failure::bad_usage(format!(
                "{} has no catalog that says which storage node it belongs to",
                path.display()
            ))
            .hint("add `--name NAME`, with the `name` from its configuration"));
        }
        (Some(name), "") => {
            check_member_name(name, "a node")
                .map_err(|refusal| Failure::bad_usage(refusal.to_string()).hint(refusal.hint()))?;
            found.name.clone_from(name);
        }
        (Some(name), known) if name != known => {
            return Err(Failure::bad_usage(format!("this disk belongs to storage node {known}")));
        }
        _ => {}
    }
    let written = File::create_new(&args.to).and_then(|mut file| file.write_all(&inventory::encode(&found)));
    written.map_err(|error| Failure::io(format!("create {to}"), &error))?;
    let text =
        format!("{}: {}, listed in {to}\n", found.name, words::count(found.replicas.len(), "copy", "copies"));
    Ok(Report::new(
        text,
        serde_json::json!({ "node": found.name, "replicas": found.replicas.len(), "file": to.to_string() }),
    ))
}
