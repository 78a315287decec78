//! Backups as CSI snapshots, for classes with the parameter `repository`.
//!
//! A backup is made from an ordinary snapshot, which is deleted when the backup is complete. The hidden one of a job would
//! not do: the caller is told the backup's instant before the upload, so a job that fails must be repeated with the same.

use super::repository::{self, Repository, refuse};
use super::{ask, if_found, names, snapshots};
use crate::v1::Snapshot;
use crate::{BackupHandle, Deadline, VolumeHandle};
use quoin_api::v1::backup_task::Kind;
use quoin_api::v1::{self as api, BackupJobStage as Stage};
use quoin_backup::{Backup, Description, Series};
use quoin_cluster::rules;
use quoin_restore::exact::Entry;
use quoin_restore::listing::reference;
use quoin_rpc::{Managers, Refusal};
use std::time::{Duration, UNIX_EPOCH};
use tonic::{Code, Result, Status};

/// The parameter of a VolumeSnapshotClass.
pub(super) const PARAMETER: &str = "repository";

/// Answers as soon as the snapshot is taken. The sidecar repeats the call until the backup is ready.
pub(super) async fn create(
    managers: &Managers,
    repository: &str,
    source: VolumeHandle,
    name: &str,
) -> Result<Snapshot> {
    // The managers would choose the only one, until there is a second.
    if repository.is_empty() {
        return Err(Status::invalid_argument(format!("the parameter `{PARAMETER}` is empty")));
    }
    let name = backup_name(name)?;
    let status = match advance(managers, repository, source, &name).await {
        Err(status) if status.code() == Code::FailedPrecondition => status,
        answer => return answer,
    };
    // After a final code, the VolumeSnapshot could go without another call, and leave the snapshot behind.
    match own_snapshot(managers, source, &name).await? {
        Some(snapshot) if !snapshot.incomplete => Err(Status::unavailable(status.message())),
        _ => Err(status),
    }
}

fn backup_name(given: &str) -> Result<String> {
    let name = names::name(given, rules::check_snapshot_name)?;
    let fits = name.len() <= BackupHandle::NAME_BYTES_MAX && name != Description::LATEST;
    Ok(if fits { name } else { names::hashed(given) })
}

fn snapshot_name(backup: &str) -> String {
    format!("{}{backup}", rules::BACKUP_SNAPSHOT_PREFIX)
}

async fn advance(
    managers: &Managers,
    repository: &str,
    volume: VolumeHandle,
    name: &str,
) -> Result<Snapshot> {
    let repository = Repository::named(managers, repository).await?;
    let handle = &BackupHandle { repository: repository.tag(), volume, name: name.to_owned() };
    // The jobs come first, because a repository lists a backup before the managers have accepted it.
    let last = last_job(managers, handle).await?;
    if let Some(uploading) = uploading(managers, handle, last.as_ref()).await? {
        return Ok(uploading);
    }
    let entry = look_up(&repository, handle, last.as_ref()).await?;
    let last = last.filter(|job| snapshot_of(job).is_some());
    // B1: only an accepted head is sure to stay.
    let is_settled = last.as_ref().is_none_or(|job| job.stage() == Stage::Done);
    if is_settled
        && entry.backup.is_some()
        && let Some(backup) = entry.offered(true).map_err(refuse)?
    {
        delete_own_snapshot(managers, handle).await?;
        return Ok(describe(handle, &backup));
    }
    if let Some(job) = &last {
        let has_snapshot = own_snapshot(managers, volume, name).await?.is_some();
        let why = match job.stage() {
            Stage::Cancelled => Some("was cancelled".to_owned()),
            _ if has_snapshot => None,
            Stage::Failed => Some(format!("has failed: {}", trouble(job))),
            _ => Some("was deleted".to_owned()),
        };
        // The snapshot stays. Otherwise this would begin again with a later instant once the job is forgotten.
        if let Some(why) = why {
            return Err(Status::failed_precondition(format!(
                "the backup {why}; make another VolumeSnapshot"
            )));
        }
    }
    let snapshot = snapshots::take(managers, volume, &snapshot_name(name)).await?;
    let of = api::SnapshotRef { volume: Some(volume.into()), id: snapshot.id, ..Default::default() };
    let request = api::CreateBackupRequest {
        of: Some(of),
        repository: repository.name().to_owned(),
        name: name.to_owned(),
    };
    match ask!(managers, create_backup, request).await {
        // Another call may have begun it first.
        Err(status) if Refusal::from(&status).code != "backup_pending" => {
            return Err(Status::unavailable(status.message()));
        }
        _ => {}
    }
    match last.filter(|job| job.stage() == Stage::Failed) {
        Some(job) => {
            Err(Status::aborted(format!("the backup has failed, and is tried again: {}", trouble(&job))))
        }
        None => Ok(unfinished(handle, &snapshot)),
    }
}

/// `None` if there is no such backup.
pub(super) async fn find(managers: &Managers, handle: &BackupHandle) -> Result<Option<Snapshot>> {
    let cluster = repository::cluster(managers).await?;
    let last = last_job_if_ours(managers, &cluster, handle).await?;
    if let Some(uploading) = uploading(managers, handle, last.as_ref()).await? {
        return Ok(Some(uploading));
    }
    let entry = look_up(&Repository::of(managers, &cluster, handle).await?, handle, last.as_ref()).await?;
    Ok(entry.offered(is_ours(&cluster, handle)).map_err(refuse)?.map(|backup| describe(handle, &backup)))
}

/// What the managers are to restore, and its size.
pub(super) async fn source(managers: &Managers, handle: &BackupHandle) -> Result<(api::BackupRef, u64)> {
    let cluster = repository::cluster(managers).await?;
    let last = last_job_if_ours(managers, &cluster, handle).await?;
    let repository = Repository::of(managers, &cluster, handle).await?;
    let entry = look_up(&repository, handle, last.as_ref()).await?;
    let Some(backup) = entry.restorable(is_ours(&cluster, handle)).map_err(refuse)? else {
        return Err(Status::not_found(format!("repository {} has no {handle}", repository.name())));
    };
    let series = Series { cluster: handle.volume.cluster, volume: handle.volume.volume };
    Ok((reference(repository.name(), series, &backup), backup.size_bytes))
}

/// Returns when the backup is no longer listed. B1: one of another cluster stays, because only that may change its series.
pub(super) async fn delete(managers: &Managers, handle: &BackupHandle) -> Result<()> {
    let cluster = repository::cluster(managers).await?;
    if !is_ours(&cluster, handle) {
        return Ok(());
    }
    let last = last_job(managers, handle).await?;
    if let Some(job) = last.as_ref().filter(|job| job.stage() == Stage::Pending) {
        if snapshot_of(job).is_none() {
            return until_deleted(managers, job.id).await;
        }
        match ask!(managers, cancel_backup_job, api::CancelBackupJobRequest { id: job.id }).await {
            Err(status) if quoin_rpc::is_unreachable(&status) => return Err(status),
            // It may have ended meanwhile. Either way, the deletion comes after it.
            _ => {}
        }
    }
    delete_own_snapshot(managers, handle).await?;
    let repository = Repository::of(managers, &cluster, handle).await?;
    let entry = look_up(&repository, handle, last.as_ref()).await?;
    // A job that was given up may still write its head, unless a later one has superseded it.
    let is_settled = last.as_ref().is_none_or(|job| job.stage() == Stage::Done);
    if entry.backup.is_none() && entry.is_certain && is_settled {
        return Ok(());
    }
    let volume = entry.backup.map(|backup| backup.about.volume.name).or(last.map(|job| job.volume));
    let request = api::DeleteBackupRequest {
        repository: repository.name().to_owned(),
        cluster_id: cluster.cluster_id,
        volume_id: handle.volume.volume.0,
        volume: volume.unwrap_or_else(|| handle.volume.to_string()),
        backup: Some(api::DeleteBackupTask { name: handle.name.clone() }),
    };
    let begun = ask!(managers, delete_backup, request).await?;
    until_deleted(managers, begun.job.unwrap_or_default().id).await
}

async fn until_deleted(managers: &Managers, id: u64) -> Result<()> {
    let deadline = Deadline::start();
    loop {
        let status = ask!(managers, list_backup_jobs, api::ListBackupJobsRequest { id }).await?.jobs.pop();
        let api::BackupJobStatus { job, detail, .. } = status.unwrap_or_default();
        let job = job.unwrap_or_default();
        match job.stage() {
            Stage::Done => return Ok(()),
            Stage::Pending => {
                deadline.pause(&format!("job {id}, which deletes the backup, {detail}")).await?;
            }
            Stage::Cancelled => return Err(Status::aborted("the deletion of the backup was cancelled")),
            Stage::Failed | Stage::Unspecified => {
                return Err(Status::unavailable(format!("cannot delete the backup: {}", trouble(&job))));
            }
        }
    }
}

/// A series that has lost its head lists deleted backups, too, so a deletion that the managers remember overrules it.
async fn look_up(
    repository: &Repository,
    handle: &BackupHandle,
    last: Option<&api::BackupJob>,
) -> Result<Entry> {
    if last.is_some_and(|job| snapshot_of(job).is_none() && job.stage() == Stage::Done) {
        return Ok(Entry { backup: None, is_certain: true });
    }
    repository.look_up(handle).await
}

fn is_ours(cluster: &api::ClusterStatus, handle: &BackupHandle) -> bool {
    cluster.cluster_id == handle.volume.cluster.0
}

/// Jobs name volumes by their number, which means another volume in another cluster.
async fn last_job_if_ours(
    managers: &Managers,
    cluster: &api::ClusterStatus,
    handle: &BackupHandle,
) -> Result<Option<api::BackupJob>> {
    if is_ours(cluster, handle) { last_job(managers, handle).await } else { Ok(None) }
}

/// The last job that makes or deletes a backup of this cluster, unless the managers have forgotten it.
async fn last_job(managers: &Managers, handle: &BackupHandle) -> Result<Option<api::BackupJob>> {
    let is_about_it = |job: &api::BackupJob| {
        let name = match job.task.as_ref().and_then(|task| task.kind.as_ref()) {
            Some(Kind::BackUp(task)) => &task.name,
            Some(Kind::Delete(task)) => &task.name,
            _ => return false,
        };
        *name == handle.name
            && job.volume_id == handle.volume.volume.0
            && job.repository_id.starts_with(&handle.repository)
    };
    let all = ask!(managers, list_backup_jobs, api::ListBackupJobsRequest { id: 0 }).await?.jobs;
    Ok(all.into_iter().filter_map(|status| status.job).rfind(is_about_it))
}

/// `None` unless the job makes a backup.
fn snapshot_of(job: &api::BackupJob) -> Option<u64> {
    match job.task.as_ref()?.kind.as_ref()? {
        Kind::BackUp(task) => Some(task.snapshot),
        _ => None,
    }
}

fn trouble(job: &api::BackupJob) -> String {
    if job.hint.is_empty() { job.trouble.clone() } else { format!("{} ({})", job.trouble, job.hint) }
}

/// The backup, if this job is still making it.
async fn uploading(
    managers: &Managers,
    handle: &BackupHandle,
    job: Option<&api::BackupJob>,
) -> Result<Option<Snapshot>> {
    let Some(id) = job.filter(|job| job.stage() == Stage::Pending).and_then(snapshot_of) else {
        return Ok(None);
    };
    let volume = if_found(handle.volume.get_even_if_retained(managers).await)?.unwrap_or_default();
    Ok(volume.snapshots.iter().find(|one| one.id == id).map(|snapshot| unfinished(handle, snapshot)))
}

async fn own_snapshot(managers: &Managers, of: VolumeHandle, backup: &str) -> Result<Option<api::Snapshot>> {
    let (volume, name) = (if_found(of.get_even_if_retained(managers).await)?, snapshot_name(backup));
    Ok(volume.and_then(|volume| volume.snapshots.into_iter().find(|one| one.name == name)))
}

async fn delete_own_snapshot(managers: &Managers, handle: &BackupHandle) -> Result<()> {
    match own_snapshot(managers, handle.volume, &handle.name).await? {
        Some(own) => snapshots::remove(managers, &snapshots::describe(handle.volume, &own).snapshot_id).await,
        None => Ok(()),
    }
}

fn unfinished(handle: &BackupHandle, snapshot: &api::Snapshot) -> Snapshot {
    shape(handle, snapshot.size_bytes, snapshot.created_unix_ms)
}

fn describe(handle: &BackupHandle, backup: &Backup) -> Snapshot {
    Snapshot { ready_to_use: true, ..shape(handle, backup.size_bytes, backup.about.created_unix_ms) }
}

fn shape(handle: &BackupHandle, size_bytes: u64, created_unix_ms: u64) -> Snapshot {
    Snapshot {
        snapshot_id: handle.to_string(),
        source_volume_id: handle.volume.to_string(),
        size_bytes: size_bytes.cast_signed(),
        creation_time: Some((UNIX_EPOCH + Duration::from_millis(created_unix_ms)).into()),
        ..Snapshot::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_fits_into_a_handle_and_those_of_kubernetes_are_kept() {
        let usual = "snapshot-0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f";
        assert_eq!(backup_name(usual).unwrap(), usual);
        for given in ["latest", "a b", &"a".repeat(51), &"a".repeat(128)] {
            let name = backup_name(given).unwrap();
            assert!(name != given && name.len() <= BackupHandle::NAME_BYTES_MAX, "{name}");
        }
        rules::check_snapshot_name(&snapshot_name(&"a".repeat(BackupHandle::NAME_BYTES_MAX))).unwrap();
    }
}
