//! `quoin policy prune`.

use super::show::is_under;
use super::{get, snapshots_of};
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::command::volume::lookup;
use crate::command::wait::Progress;
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::DeleteSnapshotRequest;
use quoin_cluster::planner::policies::expired;
use serde::Serialize;
use std::io::{self, IsTerminal};
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// The policy's name
    name: String,
    /// Only list what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// A snapshot that is to be deleted.
#[derive(Serialize)]
pub(super) struct Doomed {
    pub(super) volume: String,
    pub(super) name: String,
}

pub(crate) async fn run(client: &Client, args: PruneArgs) -> Result<Report, Failure> {
    let policy = get(client, &args.name).await?.policy;
    if let Some(repository) = &policy.repository {
        return super::backups::prune(client, &policy, repository, args.dry_run, args.yes).await;
    }
    let mut doomed = Vec::new();
    for volume in lookup::without_segments(client).await?.iter().filter(|one| is_under(&policy, one)) {
        let snapshots: Vec<_> = snapshots_of(&policy.name, volume).collect();
        let times: Vec<_> = snapshots.iter().map(|snapshot| snapshot.created_unix_ms).collect();
        let of = |index: usize| Doomed { volume: volume.name.clone(), name: snapshots[index].name.clone() };
        doomed.extend(expired(policy.keep, &times).into_iter().map(of));
    }
    let count = words::count(doomed.len(), "snapshot", "snapshots");
    let text = if args.dry_run {
        let lines: String = doomed.iter().map(|one| [&one.volume, "@", &one.name, "\n"].concat()).collect();
        format!("{lines}would delete {count} of policy {}\n", policy.name)
    } else {
        ask(&doomed, &policy.name, args.yes).await?;
        delete(client, &doomed).await?;
        format!("deleted {count} of policy {}\n", policy.name)
    };
    Ok(Report::new(text, serde_json::json!({ "dry_run": args.dry_run, "snapshots": doomed, "backups": [] })))
}

pub(super) async fn ask(doomed: &[Doomed], policy: &str, yes: bool) -> Result<(), Failure> {
    if yes || doomed.is_empty() || !io::stdin().is_terminal() {
        return Ok(());
    }
    let count = words::count(doomed.len(), "snapshot", "snapshots");
    confirm(&format!("Delete {count} of policy {policy}? [y/N] "), "nothing was deleted").await
}

pub(super) async fn delete(client: &Client, doomed: &[Doomed]) -> Result<(), Failure> {
    let all = async {
        for (done, Doomed { volume, name }) in doomed.iter().enumerate() {
            let request = DeleteSnapshotRequest { volume: volume.clone(), name: name.clone() };
            // The policy itself may have been faster.
            if let Err(status) = client.ask(Cluster::delete_snapshot, request).await
                && status.code() != Code::NotFound
            {
                let mut failure = Failure::from(status);
                failure.message = format!("deleted only {done} of {}: {}", doomed.len(), failure.message);
                return Err(failure);
            }
        }
        Ok(())
    };
    let message = format!("deleting {}", words::count(doomed.len(), "snapshot", "snapshots"));
    Progress::spinner(client.output).during(message, all).await
}
