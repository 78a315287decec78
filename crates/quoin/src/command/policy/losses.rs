//! What a change of a policy would cost: snapshots and backups that only the new terms let go, and volumes that get no more.

use super::prune::expired_snapshots;
use super::show::is_under;
use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::failure::Failure;
use crate::view::words;
use quoin_api::v1::{GetStatusRequest, Volume, VolumeState};
use quoin_backup::Backup;
use quoin_cluster::policy::Policy;
use quoin_diagnosis::words::list;
use quoin_types::units::duration::human;
use std::collections::BTreeMap;
use std::time::Duration;

/// Each loss, in words that follow the policy's name. A new policy can cause some too, because it takes over what an earlier
/// one with its name has left.
pub(super) async fn of(
    client: &Client,
    former: Option<&Policy>,
    policy: &Policy,
    volumes: &[Volume],
) -> Vec<String> {
    let mut losses = Vec::from_iter(
        dropped(former, policy, volumes).into_iter().chain(snapshots(former, policy, volumes)),
    );
    let former = former.filter(|former| former.repository == policy.repository);
    let Some(repository) = policy.repository.as_deref() else { return losses };
    if former.is_some_and(|former| keeps_all_of(former, policy, volumes)) {
        return losses;
    }
    match backups(client, repository, former, policy, volumes).await {
        Ok(found) => losses.extend(found),
        Err(failure) if former.is_some() => {
            losses.push(format!("may delete backups, which cannot be counted now: {}", failure.message));
        }
        // The movers of a new repository often come later.
        Err(_) => {}
    }
    losses
}

fn dropped(former: Option<&Policy>, policy: &Policy, volumes: &[Volume]) -> Option<String> {
    let former = former?;
    let ends_backups = former.repository.is_some() && policy.repository.is_none();
    let is_dropped =
        |volume: &&Volume| is_under(former, volume) && (ends_backups || !is_under(policy, volume));
    let names = Vec::from_iter(volumes.iter().filter(is_dropped).map(|volume| volume.name.clone()));
    let what = if former.repository.is_some() { "make backups" } else { "take snapshots" };
    let count = words::count(names.len(), "volume", "volumes");
    (!names.is_empty()).then(|| format!("would no longer {what} of {count}: {}", list(&names)))
}

fn snapshots(former: Option<&Policy>, policy: &Policy, volumes: &[Volume]) -> Option<String> {
    let of_volume = |volume| {
        let anyway = former.map(|former| expired_snapshots(former, volume)).unwrap_or_default();
        expired_snapshots(policy, volume)
            .iter()
            .filter(|one| anyway.iter().all(|other| other.id != one.id))
            .count()
    };
    let count = volumes.iter().map(of_volume).sum();
    (count > 0).then(|| format!("would delete {}", words::count(count, "snapshot", "snapshots")))
}

/// Whether no backup can be lost, so that the repository need not be asked.
fn keeps_all_of(former: &Policy, policy: &Policy, volumes: &[Volume]) -> bool {
    policy.keep.covers(former.keep)
        && sooner_expiry(Some(former), policy).is_none()
        && volumes.iter().all(|volume| is_under(former, volume) || !is_under(policy, volume))
}

/// The time for which the backups of deleted volumes are kept, if it becomes shorter.
fn sooner_expiry(former: Option<&Policy>, policy: &Policy) -> Option<Duration> {
    let before = former.and_then(|former| former.keep_deleted_seconds).unwrap_or(u64::MAX);
    policy.keep_deleted_seconds.filter(|seconds| *seconds < before).map(Duration::from_secs)
}

async fn backups(
    client: &Client,
    repository: &str,
    former: Option<&Policy>,
    policy: &Policy,
    volumes: &[Volume],
) -> Result<Vec<String>, Failure> {
    let (_, all) = movers::list(client, Some(repository), None, None).await?;
    let cluster = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?.cluster_id;
    let living = volumes.iter().filter(|volume| !volume.retained && volume.state() != VolumeState::Deleting);
    let living = BTreeMap::from_iter(living.map(|volume| (volume.id, volume)));
    let (mut pruned, mut of_deleted) = (0, 0);
    for listed in all.iter().filter(|listed| cluster == listed.series.cluster.0) {
        let Some(volume) = living.get(&listed.series.volume.0) else {
            of_deleted +=
                listed.backups.iter().filter(|one| one.about.policy.as_ref() == Some(&policy.name)).count();
            continue;
        };
        let expired = |policy: Option<&Policy>| -> Vec<&Backup> {
            let policy = policy.filter(|policy| is_under(policy, volume));
            policy
                .map(|policy| quoin_mover::expired(&listed.backups, &policy.name, policy.keep))
                .unwrap_or_default()
        };
        let anyway = expired(former);
        pruned +=
            expired(Some(policy)).iter().filter(|one| anyway.iter().all(|other| other.id != one.id)).count();
    }
    let backups = |count| words::count(count, "backup", "backups");
    let expiring = sooner_expiry(former, policy).filter(|_| of_deleted > 0).map(|time| {
        format!(
            "would delete up to {} of volumes that have been deleted for {}",
            backups(of_deleted),
            human(time)
        )
    });
    Ok((pruned > 0)
        .then(|| format!("would delete {}", backups(pruned)))
        .into_iter()
        .chain(expiring)
        .collect())
}
