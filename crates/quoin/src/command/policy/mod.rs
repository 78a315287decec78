//! `quoin policy`.

mod backups;
mod delete;
mod list;
mod losses;
mod prune;
mod run;
mod set;
mod show;

use super::answer;
use crate::client::{Client, Cluster};
use crate::common_args::WithClient;
use crate::failure::Failure;
use clap::Subcommand;
use quoin_api::v1::{self, ListPoliciesRequest, PolicyStatus};
use quoin_cluster::Labels;
use quoin_cluster::codec::Codec;
use quoin_cluster::policy::{self, Policy, terms};
use serde_json::json;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a policy, or change its settings
    Set(set::SetArgs),
    /// List the policies
    List,
    /// Show a policy and its volumes
    Show(show::ShowArgs),
    /// Make a policy's snapshots or backups now, and wait for them
    Run(run::RunArgs),
    /// Delete a policy
    Delete(delete::DeleteArgs),
    /// Delete at once all snapshots or backups that a policy no longer keeps
    Prune(prune::PruneArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Set(args) => set::run(client, args).await,
        Command::List => list::run(client).await,
        Command::Show(args) => show::run(client, args).await,
        Command::Run(args) => run::run(client, args).await,
        Command::Delete(args) => delete::run(client, args).await,
        Command::Prune(args) => prune::run(client, args).await,
    })
}

/// A policy, and how its volumes fare unless the leader is too new to know.
struct Listed {
    policy: Policy,
    status: Option<PolicyStatus>,
}

async fn all(client: &Client) -> Result<Vec<Listed>, Failure> {
    let listed = client.ask(Cluster::list_policies, ListPoliciesRequest {}).await?.policies.into_iter();
    let read = |v1::ListedPolicy { policy, status }| {
        Some(Listed { policy: Codec::from_message(policy).ok()?, status })
    };
    Ok(listed.filter_map(read).collect())
}

/// The policy with this name.
async fn get(client: &Client, name: &str) -> Result<Listed, Failure> {
    let all = all(client).await?;
    let hint = match all.iter().take(8).map(|listed| listed.policy.name.as_str()).collect::<Vec<_>>() {
        names if names.is_empty() => "there are no policies yet; `quoin policy set` creates one".to_owned(),
        names => format!("the policies include {}; see `quoin policy list`", names.join(", ")),
    };
    let found = all.into_iter().find(|listed| listed.policy.name == name);
    found.ok_or_else(|| {
        Failure::not_found(format!("policy {} does not exist", name.escape_debug())).hint(hint)
    })
}

/// The labels that put a volume under some policies and exempt it from others. All must exist, because a misspelt name
/// would leave the volume without snapshots.
pub(super) async fn labels(client: &Client, under: &[String], exempt: &[String]) -> Result<Labels, Failure> {
    if let Some(name) = under.iter().find(|name| exempt.contains(name)) {
        return Err(Failure::bad_usage(format!(
            "both --policy and --no-policy name {}",
            name.escape_debug()
        )));
    }
    let mut labels = Labels::new();
    for name in under.iter().chain(exempt) {
        get(client, name).await?;
        labels.insert(policy::label(name), under.contains(name).to_string());
    }
    Ok(labels)
}

/// A policy's snapshots of a volume, oldest first.
fn snapshots_of<'a>(policy: &'a str, volume: &'a v1::Volume) -> impl Iterator<Item = &'a v1::Snapshot> {
    let is_ready = |snapshot: &&v1::Snapshot| snapshot.state() == v1::SnapshotState::Ready;
    // Snapshots that were taken by hand have an empty policy, and no name may match that.
    let is_its = move |snapshot: &&v1::Snapshot| !policy.is_empty() && snapshot.policy == policy;
    volume.snapshots.iter().filter(is_ready).filter(is_its)
}

impl Listed {
    fn json(&self) -> serde_json::Value {
        let (policy, keep) = (&self.policy, self.policy.keep);
        let status = self.status.as_ref().map(|status| {
            json!({
                "volumes": status.volumes,
                "unused": status.unused,
                "late": status.late,
                "age_seconds": status.age_seconds,
            })
        });
        json!({
            "name": policy.name,
            "every_seconds": policy.every_seconds,
            "at": terms::at(policy),
            "keep": {
                "last": keep.last,
                "hourly": keep.hourly,
                "daily": keep.daily,
                "weekly": keep.weekly,
                "monthly": keep.monthly,
                "yearly": keep.yearly,
                "within_seconds": keep.within_seconds,
            },
            "prefix": policy.prefix,
            "group": policy.group,
            "repository": policy.repository,
            "check": policy.check.map(|check| json!({ "every_seconds": check.every_seconds, "per_million": check.per_million })),
            "drill_every_seconds": policy.drill_every_seconds,
            "first_after_seconds": policy.first_after_seconds,
            "keep_deleted_seconds": policy.keep_deleted_seconds,
            "status": status,
        })
    }
}
