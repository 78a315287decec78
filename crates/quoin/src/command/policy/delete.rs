//! `quoin policy delete`.

use super::prune::{self, Doomed};
use super::{get, snapshots_of};
use crate::client::{Client, Cluster};
use crate::command::volume::lookup;
use crate::failure::{Failure, Kind};
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::DeletePolicyRequest;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// The policy's name
    name: String,
    /// Also delete its snapshots, even if the policy itself is gone already
    #[arg(long)]
    snapshots: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(
    client: &Client,
    DeleteArgs { name, snapshots, yes }: DeleteArgs,
) -> Result<Report, Failure> {
    let mut its = snapshots_by(client, &name).await?;
    let policy = match get(client, &name).await {
        Err(failure) if failure.kind == Kind::NotFound && snapshots && !its.is_empty() => None,
        found => Some(found?.policy),
    };
    prune::ask(&its, &name, yes || !snapshots).await?;
    if policy.is_some() {
        client.ask(Cluster::delete_policy, DeletePolicyRequest { name: name.clone() }).await?;
    }
    if snapshots {
        // It has taken more while the question was open.
        its = snapshots_by(client, &name).await?;
        prune::delete(client, &its).await?;
    }
    let count = words::count(its.len(), "snapshot", "snapshots");
    let mut text = match (snapshots, its.is_empty()) {
        (_, true) => format!("deleted policy {name}\n"),
        (true, _) => format!("deleted policy {name} and its {count}\n"),
        _ => format!("deleted policy {name}, but not its {count}: repeat with --snapshots for that\n"),
    };
    if let Some(repository) = policy.and_then(|policy| policy.repository) {
        text += &format!("its backups stay in repository {repository}, and no longer expire\n");
    }
    let snapshots_deleted = if snapshots { its.len() } else { 0 };
    Ok(Report::new(text, serde_json::json!({ "deleted": name, "snapshots_deleted": snapshots_deleted })))
}

async fn snapshots_by(client: &Client, policy: &str) -> Result<Vec<Doomed>, Failure> {
    let mut all = Vec::new();
    for volume in lookup::without_segments(client).await? {
        let names = snapshots_of(policy, &volume).map(|snapshot| snapshot.name.clone());
        all.extend(names.map(|name| Doomed { volume: volume.name.clone(), name }));
    }
    Ok(all)
}
