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
use quoin_api::v1::{DeleteSnapshotRequest, ListPoliciesRequest, Snapshot, Volume};
use quoin_cluster::planner::policies::expired;
use quoin_cluster::policy::Policy;
use serde::Serialize;
use std::io::{self, IsTerminal};
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// The policy's name
    name: String,
    /// Only list what would be deleted
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
}

/// A snapshot that is to be deleted.
#[derive(Serialize)]
pub(super) struct Doomed {
    pub(super) volume: String,
    pub(super) name: String,
}

/// What the leader says about its clock. Managers of the last release say nothing.
#[derive(Clone, Copy)]
pub(super) struct LeadersClock {
    believed_until_unix_ms: Option<u64>,
}

impl LeadersClock {
    async fn ask(client: &Client) -> Result<Self, Failure> {
        let reply = client.ask(Cluster::list_policies, ListPoliciesRequest {}).await?;
        Ok(Self { believed_until_unix_ms: reply.believed_until_unix_ms })
    }

    /// Refuses to prune by the time of a volume's newest snapshot or backup, unless that can be believed.
    pub(super) fn check(self, volume: &str, newest: &str, unix_ms: u64) -> Result<(), Failure> {
        match self.believed_until_unix_ms {
            Some(0) => {
                Err(Failure::unavailable("nothing is pruned while the leading manager's clock is in doubt")
                    .hint("`quoin status` names the clock"))
            }
            Some(until) if unix_ms >= until => Err(Failure::unavailable(format!(
                "nothing is pruned, because {volume}@{newest} is dated in the future"
            ))
            .hint("check the managers' clocks, and try again after the policy's next run")),
            _ => Ok(()),
        }
    }
}

/// The snapshots of a volume that a policy no longer keeps. It only loses any while it is under the policy.
pub(super) fn expired_snapshots<'a>(policy: &'a Policy, volume: &'a Volume) -> Vec<&'a Snapshot> {
    if policy.repository.is_some() || !is_under(policy, volume) {
        return Vec::new();
    }
    let snapshots = Vec::from_iter(snapshots_of(&policy.name, volume));
    let times = Vec::from_iter(snapshots.iter().map(|snapshot| snapshot.created_unix_ms));
    expired(policy.keep, &times).into_iter().map(|index| snapshots[index]).collect()
}

pub(crate) async fn run(client: &Client, args: PruneArgs) -> Result<Report, Failure> {
    let policy = get(client, &args.name).await?.policy;
    let clock = LeadersClock::ask(client).await?;
    if let Some(repository) = &policy.repository {
        return super::backups::prune(client, &policy, repository, clock, &args).await;
    }
    let mut doomed = Vec::new();
    for volume in &lookup::without_segments(client).await? {
        let expired = expired_snapshots(&policy, volume);
        if let Some(newest) = snapshots_of(&policy.name, volume).last().filter(|_| !expired.is_empty()) {
            clock.check(&volume.name, &newest.name, newest.created_unix_ms)?;
        }
        let named = |one: &Snapshot| Doomed { volume: volume.name.clone(), name: one.name.clone() };
        doomed.extend(expired.into_iter().map(named));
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
