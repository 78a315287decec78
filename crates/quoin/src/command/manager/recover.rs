//! `quoin manager recover`: offline, on the manager that has the most of the log.

use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_cluster_manager::{MemberError, StoreError, Survivor};
use quoin_disk::OsDir;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;

/// How long another manager may take to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data directory of the manager to recover from; it must not be running
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The manager's number, needed if an older version wrote the directory
    #[arg(long, value_name = "N")]
    id: Option<u64>,
    /// Storage nodes that the manager is not to wait for, because their disks are lost too
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<String>,
    /// Continue even if the last writes of a volume may be only on those nodes
    #[arg(long, requires = "lost")]
    accept_loss: bool,
    /// Recover. Without this, only show what the directory contains and what may be lost
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(args: RecoverArgs) -> Result<Report, Failure> {
    let survivor = read(&args.data_dir)?;
    let number = survivor.number.or(args.id).ok_or_else(|| {
        Failure::bad_usage("this directory does not say which manager it belongs to")
            .hint("add `--id N`, with the `id` from its configuration")
    })?;
    if args.id.is_some_and(|id| id != number) {
        return Err(Failure::bad_usage(format!("this directory belongs to manager {number}")));
    }
    for (other, address) in survivor.managers.iter().filter(|(other, _)| *other != number) {
        if answers(address).await {
            return Err(Failure::failed(format!("manager {other} is still running at {address}"))
                .hint(format!("start manager {number} instead: if a majority is running, nothing is lost. If that is not enough for a majority, stop manager {other} first")));
        }
    }
    let (term, index) = survivor.last;
    let mut text =
        format!("manager {number}: last entry {index} of term {term}, {} volumes\n", survivor.volumes);
    let json = serde_json::json!({
        "id": number,
        "term": term,
        "last_index": index,
        "volumes": survivor.volumes,
        "recovered": args.yes,
    });
    if !args.yes {
        let others: Vec<String> = survivor
            .managers
            .iter()
            .map(|(id, _)| id.to_string())
            .filter(|id| *id != number.to_string())
            .collect();
        let _ = write!(
            text,
            "\nRecovery makes it the only manager. It then asks all storage nodes for the volumes, snapshots and copies that only\n\
             the others knew. Their other changes are lost, such as publications and revocations.\n\
             First run this for the directory of every manager that is left, and\n\
             choose the one with the highest term, and of those the highest entry.\n\n\
             Then run it again there with --yes, and name any storage nodes that are lost too with --lost.\n\
             Start manager {number}, start the others ({}) with empty data\n\
             directories, and add them with `quoin manager add`.\n",
            others.join(", ")
        );
        return Ok(Report::new(text, json));
    }
    survivor
        .without_nodes(&args.lost, args.accept_loss)
        .recover(number, [random()?, random()?], quoin_os::clock::unix_ms())
        .map_err(|error| failure(&args.data_dir, &error))?;
    text.push_str(
        "Recovered. Start this manager, which is now the only one. It waits for all storage nodes, and `quoin status` says for which.\n\
         Then start the others with empty data directories, and add them with `quoin manager add`.\n\
         If members were revoked recently, check `quoin identity list`, and revoke them again.\n",
    );
    Ok(Report::new(text, json))
}

fn read(path: &Path) -> Result<Survivor, Failure> {
    // Opening a manager's directory creates its files, so a wrong path must be refused before.
    if !path.join("raft.redb").is_file() {
        return Err(Failure::not_found(format!("{} is not a cluster manager's directory", path.display()))
            .hint("such a directory has a file raft.redb"));
    }
    let directory =
        OsDir::open(path).map_err(|error| Failure::io(format!("open {}", path.display()), &error))?;
    Survivor::read(&directory).map_err(|error| failure(path, &error))
}

pub(super) fn failure(path: &Path, error: &MemberError) -> Failure {
    let failure = Failure::failed(format!("{}: {error}", path.display()));
    match error {
        MemberError::Store(StoreError::Io(error)) if error.kind() == ErrorKind::WouldBlock => {
            Failure::failed(format!("{} is in use", path.display())).hint("stop that manager first")
        }
MemberError::Store(StoreError::NotEmpty) => failure.hint("if a manager of this cluster is left, use `quoin manager recover`; otherwise give an empty directory"),
        _ => failure,
    }
}

async fn answers(address: &str) -> bool {
    matches!(tokio::time::timeout(ANSWERS_WITHIN, TcpStream::connect(address)).await, Ok(Ok(_)))
}

pub(super) fn random() -> Result<[u8; 16], Failure> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| Failure::failed(format!("cannot get random bytes: {error}")))?;
    Ok(bytes)
}
