//! Operators' requests about backups. They begin jobs, and do not wait for them.

use super::lookup::{owner_of, visible_snapshot};
use super::snapshots::check_memory;
use super::{Context, Next, Refused, Step, Trigger, Until, other_request};
use crate::view::{View, cluster_id};
use quoin_api::v1;
use quoin_cluster::Outcome;
use quoin_cluster::backups::{RepositoryId, Task};
use quoin_cluster::commands::{AbandonBackupJob, BeginBackup, BeginBackupJob};
use quoin_types::VolumeId;

/// The longest name that a repository can list.
const NAME_BYTES_MAX: usize = 255;

pub(crate) fn create(request: &v1::CreateBackupRequest, cx: &mut Context<'_>) -> Next<v1::BackupJobStatus> {
    let plan = |cx: &mut Context<'_>| {
        let of = request.of.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
        let volume = owner_of(cx.state, of)?;
        let snapshot = if of.id == 0 && of.name.is_empty() {
            check_memory(&[volume], cx)?;
            None
        } else {
            Some(visible_snapshot(cx.state, Some(of))?.1.id)
        };
        let (volume, name) = (volume.id, request.name.clone());
        with_repository(&request.repository, cx, |repository_id, found| {
            Step::propose(BeginBackup { repository_id, repository: found.name, volume, snapshot, name })
        })
    };
    cx.change(plan, show)
}

pub(crate) fn delete(request: &v1::DeleteBackupRequest, cx: &mut Context<'_>) -> Next<v1::BackupJobStatus> {
    let plan = |cx: &mut Context<'_>| {
        let v1::DeleteBackupTask { name } = request.backup.clone().unwrap_or_default();
        check_names(&request.volume, &name)?;
        // B1: another cluster numbers the jobs of that series.
        if request.cluster_id != cluster_id(cx.state) {
            let message = format!("backup {}@{name} was made by another cluster", request.volume);
            return Err(Refused::precondition(
                "backup_of_other_cluster",
                message,
                "delete it in that cluster; if that is gone for good, `quoin backup delete --series` deletes all its backups of the volume",
            ));
        }
        let (volume_id, volume) = (VolumeId(request.volume_id), request.volume.clone());
        with_repository(&request.repository, cx, |repository_id, found| {
            let task = Task::Delete { name };
            Step::propose(BeginBackupJob { repository_id, repository: found.name, volume_id, volume, task })
        })
    };
    cx.change(plan, show)
}

pub(super) fn check_names(volume: &str, backup: &str) -> Result<(), Refused> {
    if is_name(volume) && is_name(backup) {
        return Ok(());
    }
    Err(Refused::invalid("the request names no backup that a repository could have"))
}

pub(crate) fn cancel(request: &v1::CancelBackupJobRequest, cx: &Context<'_>) -> Next<v1::BackupJobStatus> {
    cx.propose(AbandonBackupJob { job: request.id, trouble: String::new(), hint: String::new() }, show)
}

pub(crate) fn jobs(request: &v1::ListBackupJobsRequest, cx: &Context<'_>) -> Next<v1::ListBackupJobsReply> {
    cx.read(|view| {
        if request.id != 0 {
            return Ok(v1::ListBackupJobsReply { jobs: vec![status(request.id, view)?] });
        }
        let mut all: Vec<_> = view.state.backups().ended().chain(view.state.backups().pending()).collect();
        all.sort_by_key(|job| job.id);
        Ok(v1::ListBackupJobsReply { jobs: all.into_iter().map(|job| view.backup_job(job)).collect() })
    })
}

pub(crate) fn find(request: &v1::FindRepositoryRequest, cx: &Context<'_>) -> Next<v1::FindRepositoryReply> {
    if cx.trigger == Trigger::Arrived {
        return Ok(Step::Read);
    }
    with_repository(&request.name, cx, |_, found| Step::Answer(found))
}

/// Whether a repository could have a backup or a volume of this name.
pub(super) fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// Continues once the movers have said which repository has this name.
pub(super) fn with_repository<R>(
    name: &str,
    cx: &Context<'_>,
    next: impl FnOnce(RepositoryId, v1::FindRepositoryReply) -> Step<R>,
) -> Next<R> {
    match cx.view().repository(name) {
        Ok((id, found)) => Ok(next(id, found)),
        Err(refused) if cx.view().is_opening(name) => cx.wait_or(Until::Decidable, refused),
        Err(refused) => Err(refused),
    }
}

pub(super) fn show(outcome: Outcome, cx: &Context<'_>) -> Result<v1::BackupJobStatus, Refused> {
    if let Outcome::BackupJob(id) = outcome { status(id, cx.view()) } else { Err(other_request()) }
}

fn status(id: u64, view: View<'_>) -> Result<v1::BackupJobStatus, Refused> {
    let job = view.state.backups().job(id).ok_or_else(|| {
        let message = format!("there is no backup job {id}, or it has ended long ago");
        Refused::not_found("backup_job_unknown", message, "`quoin backup list` shows the backups that exist")
    })?;
    Ok(view.backup_job(job))
}
