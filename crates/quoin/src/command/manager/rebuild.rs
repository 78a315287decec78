//! `quoin manager rebuild`: offline, from the inventories of all storage nodes' disks.

use super::recover::{failure, random};
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::{Report, table, words};
use clap::Args;
use quoin_api::v1::Inventory;
use quoin_cluster::State;
use quoin_cluster::rebuild::{Condition, Finding, Rebuilt, Unfit, rebuild};
use quoin_cluster_manager::Survivor;
use quoin_disk::OsDir;
use quoin_storage_node_shell::inventory;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

/// The inventory of a disk with 20,000 copies has about 1 MiB.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(crate) struct RebuildArgs {
    /// One file from `quoin disk inventory` for each storage node
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The empty data directory of the first new manager; it must not be running
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// That manager's number: the `id` in its configuration
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// Storage nodes that have no inventory because their disks are lost too
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<String>,
    /// Continue even if volumes are incomplete or may lack their last writes
    #[arg(long)]
    accept_loss: bool,
    /// Rebuild the data. Without this, only show what was found
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(args: &RebuildArgs) -> Result<Report, Failure> {
    let inventories: Vec<Inventory> = args.files.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
    let Rebuilt { state, missing, volumes } =
        rebuild(&inventories, quoin_os::clock::unix_ms()).map_err(|unfit| {
            Failure::failed(unfit.to_string()).hint(match unfit {
                Unfit::Outdated(_) => {
                    "take that inventory again; if it is recent, compare the clocks of the two machines"
                }
                _ => "give one file for each disk that was in the cluster when the managers were lost",
            })
        })?;
    let mut text = findings(inventories.len(), &missing, &volumes);
    if args.yes {
        check_losses(args, &missing, &volumes)?;
        write(args, state)?;
        text += &format!(
            "\nStart manager {}, then the storage nodes, then the gateways. Start the other managers with empty data\ndirectories, and add them with `quoin manager add`.\n",
            args.id
        );
    } else {
        text += "\nNothing was written. Stop all gateways, and run this again with --yes.\n";
    }
    let volume = |found: &Finding| json!({ "name": found.name, "size_bytes": found.size_bytes, "copies": found.copies, "condition": word(found.condition).0 });
    let volumes: Vec<_> = volumes.iter().map(volume).collect();
    Ok(Report::new(
        text,
        json!({ "id": args.id, "nodes": inventories.len(), "missing": missing, "volumes": volumes, "rebuilt": args.yes }),
    ))
}

fn read(path: &Path) -> Result<Inventory, Failure> {
    let bytes = quoin_input::read(path, FILE_BYTES_MAX)
        .map_err(|error| Failure::io(format!("read {}", path.display()), &error))?;
    inventory::decode(&bytes).map_err(|why| {
        Failure::failed(format!("{} cannot be used as an inventory: {why}", path.display()))
            .hint("`quoin disk inventory DIR --to FILE` writes one; copy it as a binary file")
    })
}

/// A condition in a word, and what it means.
fn word(condition: Condition) -> (&'static str, &'static str) {
    match condition {
        Condition::Whole => ("whole", ""),
        Condition::Doubtful => ("doubtful", ": its last writes may be only on missing disks"),
        Condition::LacksSource => ("lacks_source", ": part of what it inherits from a snapshot has no copy"),
        Condition::Incomplete => ("incomplete", ": part of it has no copy, so it is left out"),
    }
}

fn findings(nodes: usize, missing: &[String], volumes: &[Finding]) -> String {
    let row = |found: &Finding| {
        let (word, meaning) = word(found.condition);
        vec![
            found.name.clone(),
            Size(found.size_bytes).to_string(),
            found.copies.to_string(),
            format!("{word}{meaning}"),
        ]
    };
    let table = table::table(
        &["VOLUME", "SIZE", "COPIES", "CONDITION"],
        volumes.iter().map(row).collect(),
        0,
        "no volumes were found",
    );
    let missing = match missing {
        [] => String::new(),
        names => format!("; missing: {}. Volumes that were only there are not listed", names.join(", ")),
    };
    format!("{table}\n{}{missing}\n", words::count(nodes, "storage node", "storage nodes"))
}

/// A disk that was merely forgotten must not cost any data.
fn check_losses(args: &RebuildArgs, missing: &[String], volumes: &[Finding]) -> Result<(), Failure> {
    if missing.iter().any(|name| !args.lost.contains(name)) {
        return Err(Failure::failed(format!("there is no inventory of {}", missing.join(", "))).hint(
            format!(
                "add the missing inventories; if the disks are gone for good, give `--lost {}`",
                missing.join(",")
            ),
        ));
    }
    match volumes.iter().find(|found| found.condition != Condition::Whole).filter(|_| !args.accept_loss) {
        None => Ok(()),
        Some(found) => {
            let (word, meaning) = word(found.condition);
            Err(Failure::failed(format!("volume {} is {word}{meaning}", found.name))
                .hint("run this without --yes to see all volumes; --accept-loss continues anyway"))
        }
    }
}

fn write(args: &RebuildArgs, state: State) -> Result<(), Failure> {
    let (path, ids) = (&args.data_dir, [random()?, random()?]);
    let directory = fs::create_dir_all(path).and_then(|()| OsDir::open(path));
    let directory = directory.map_err(|error| {
        let path = path.display();
        Failure::io(format!("open {path}"), &error).hint(format!(
            "create it as root for the manager's user: `install -d -m 700 -o quoin -g quoin {path}`"
        ))
    })?;
    Survivor::with_state(&directory, state)
        .and_then(|first| first.recover(args.id, ids, quoin_os::clock::unix_ms()))
        .map_err(|error| failure(path, &error))
}
