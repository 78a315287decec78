//! `quoin policy prune`, for a policy that makes backups.

use super::prune::{LeadersClock, PruneArgs};
use super::show::is_under;
use crate::client::{Client, Cluster};
use crate::command::backup::jobs::Job;
use crate::command::backup::lookup::warn_of;
use crate::command::backup::movers;
use crate::command::confirm::confirm;
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::{Report, words};
use quoin_api::v1::{DeleteBackupRequest, DeleteBackupTask};
use quoin_backup::Backup;
use quoin_cluster::policy::Policy;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

/// How many jobs are begun before they are waited for. Those of one series then share a collection.
const AT_ONCE: usize = 128;

pub(super) async fn prune(
    client: &Client,
    policy: &Policy,
    repository: &str,
    clock: LeadersClock,
    &PruneArgs { dry_run, yes, .. }: &PruneArgs,
) -> Result<Report, Failure> {
    let doomed = expired(client, policy, repository, clock).await?;
    let names = doomed.iter().filter_map(|one| Some((&one.volume, &one.backup.as_ref()?.name)));
    let what = format!("{} of policy {}", words::count(doomed.len(), "backup", "backups"), policy.name);
    let text = if dry_run {
        let lines: String = names.clone().map(|(volume, name)| [volume, "@", name, "\n"].concat()).collect();
        format!("{lines}would delete {what}\n")
    } else {
        if !yes && !doomed.is_empty() && io::stdin().is_terminal() {
            confirm(&format!("Delete {what}? [y/N] "), "nothing was deleted").await?;
        }
        for requests in doomed.chunks(AT_ONCE) {
            let mut jobs = Vec::new();
            for request in requests {
                jobs.push(Job::from(client.ask(Cluster::delete_backup, request.clone()).await?));
            }
            for job in jobs {
                job.wait(client).await?;
            }
        }
        format!("deleted {what}\n")
    };
    let backups: Vec<_> = names.map(|(volume, name)| json!({ "volume": volume, "name": name })).collect();
    Ok(Report::new(text, json!({ "dry_run": dry_run, "snapshots": [], "backups": backups })))
}

/// Only volumes that are still under the policy lose backups, and only in series whose head can be read.
async fn expired(
    client: &Client,
    policy: &Policy,
    repository: &str,
    clock: LeadersClock,
) -> Result<Vec<DeleteBackupRequest>, Failure> {
    let volumes = lookup::without_segments(client).await?;
    let volumes: BTreeMap<_, _> =
        volumes.iter().filter(|one| is_under(policy, one)).map(|one| (one.id, one)).collect();
    let (repository, all) = movers::list(client, Some(repository), None, None).await?;
    all.iter().filter_map(|one| one.damage.as_ref()).for_each(warn_of);
    let mut doomed = Vec::new();
    for listed in all.iter().filter(|listed| listed.damage.is_none()) {
        let volume = volumes.get(&listed.series.volume.0);
        let Some(volume) = volume.filter(|volume| volume.cluster_id == listed.series.cluster.0) else {
            continue;
        };
        let expired = quoin_mover::expired(&listed.backups, &policy.name, policy.keep);
        let newest = listed.backups.iter().rfind(|backup| backup.about.policy.as_ref() == Some(&policy.name));
        if let Some(Backup { about, .. }) = newest.filter(|_| !expired.is_empty()) {
            clock.check(&volume.name, &about.name, about.created_unix_ms)?;
        }
        doomed.extend(expired.into_iter().map(|backup| DeleteBackupRequest {
            repository: repository.clone(),
            cluster_id: volume.cluster_id.clone(),
            volume_id: volume.id,
            volume: volume.name.clone(),
            backup: Some(DeleteBackupTask { name: backup.about.name.clone() }),
        }));
    }
    Ok(doomed)
}
