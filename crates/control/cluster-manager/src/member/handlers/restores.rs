//! Requests to restore backups, and to remove pins (rule B4).
//!
//! A restore takes two commands: one for the job that pins the backup, and one that claims the pin. Only the second has
//! the request's id. A request that is repeated finds the job or the pin by the backup and the volume that it is for.

use super::backups::{check_names, show};
use super::clones::{check_upgraded, with_defaults};
use super::encryption::check_unwrappable;
use super::lookup::volume_of;
use super::volumes::{plan_creation, settings_of, until_created};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::{excluded, recorded};
use quoin_api::v1;
use quoin_cluster::backups::{Job, JobStage, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginBackupJob, BeginPin, RestoreVolume};
use quoin_cluster::restores::{BackupRef, PinPrefix, PinTask, UnclaimedPin, UnpinTask};
use quoin_cluster::{Feature, HasSettings, Outcome, Refusal, RefusalKind, Volume, VolumeSettings, rules};
use quoin_types::VolumeId;
use std::ops::ControlFlow::{self, Break, Continue};

/// What a request needs, or else its next step.
type Awaited<T, R> = Result<ControlFlow<Step<R>, T>, Refused>;

pub(crate) fn create(request: &v1::RestoreVolumeRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let wanted = request.volume.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
    let placement = settings_of(wanted)?.placement;
    match cx.trigger.clone() {
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(Err(refusal)) if refusal.kind() == RefusalKind::Stale => return Ok(Step::Read),
        Trigger::Applied(Err(refusal)) => return Err(excluded::explain(&cx.view(), refusal, &placement)),
        Trigger::Applied(Ok(Outcome::BackupJob(job))) => return Ok(until_pinned(job, cx)),
        Trigger::Applied(Ok(outcome)) => return until_created(volume_of(outcome)?, cx),
        Trigger::Recheck(Until::Created(id)) => return until_created(id, cx),
        Trigger::Current | Trigger::Recheck(_) => {}
    }
    check_upgraded(cx)?;
    // No backup is pinned for a request that is bound to fail.
    rules::check_volume_name(&wanted.name)?;
    if cx.state.volume_named(&wanted.name).is_some() {
        return Err(Refusal::VolumeExists(wanted.name.clone()).into());
    }
    let UnclaimedPin { job, found, .. } = match pinned(request.backup.as_ref(), &wanted.name, cx)? {
        Continue(pin) => pin,
        Break(step) => return Ok(step),
    };
    let settings = match request.data_only {
        true => VolumeSettings { wrapped_key: found.wrapped_key.clone(), ..VolumeSettings::default() },
        false => recorded::settings_of(&found),
    };
    let from = Volume { settings, ..Volume::default() };
    let wanted = with_recorded(wanted, &from, found.size_bytes);
    let Some(create) = plan_creation(&wanted, Some(&from), cx)? else {
        return Ok(Step::Wait(Until::Decidable));
    };
    // The placement may be the backup's, which nobody can tell once the command is refused.
    let explain = |refusal| excluded::explain(&cx.view(), refusal, &create.settings.placement);
    create.check(cx.state).map_err(explain)?;
    // Stewards need no key, so only the first client would find out. A gateway that has made a new key has both.
    if let Some(key) = found.wrapped_key.as_ref().filter(|_| create.settings.wrapped_key.is_none())
        && !check_unwrappable(key, &create.name, cx)?
    {
        return Ok(Step::Wait(Until::Decidable));
    }
    Ok(Step::propose(RestoreVolume { create, job }))
}

/// What a request leaves open is as in the volume that was backed up.
fn with_recorded(
    wanted: &v1::CreateVolumeRequest,
    from: &Volume,
    size_bytes: u64,
) -> v1::CreateVolumeRequest {
    let recorded = v1::CreateVolumeRequest::from_settings(&from.settings);
    let mut merged = with_defaults(wanted, from, size_bytes);
    if merged.min_replicas == 0 && merged.replicas == recorded.replicas {
        merged.min_replicas = recorded.min_replicas;
    }
    merged.placement = merged.placement.or(recorded.placement);
    merged.limits = merged.limits.or(recorded.limits);
    // With the original's labels, a drill's volume would count as one of its policies, and hold up their groups.
    if !merged.labels.contains_key(rules::TEMPORARY_LABEL) {
        merged.labels = recorded.labels.into_iter().chain(merged.labels).collect();
    }
    merged
}

pub(super) fn until_pinned<R>(job: u64, cx: &mut Context<'_>) -> Step<R> {
    cx.hurry = true;
    Step::Wait(Until::Pinned(job))
}

/// Refuses a request if the job that it has waited for has failed.
pub(super) fn check_awaited_job(cx: &Context<'_>) -> Result<(), Refused> {
    let backups = cx.state.backups();
    if let Trigger::Recheck(Until::Pinned(id)) = cx.trigger
        && let Some(job) =
            backups.job(id).filter(|job| matches!(job.stage, JobStage::Failed | JobStage::Cancelled))
    {
        let why = if job.stage == JobStage::Failed { job.trouble.as_str() } else { "it was cancelled" };
        let hint =
            if job.hint.is_empty() { "`quoin backup list` shows the backups that exist" } else { &job.hint };
        return Err(Refused::precondition("pin_failed", format!("{} has failed: {why}", job.title()), hint));
    }
    Ok(())
}

/// The pin for a restore to the volume with this name.
pub(super) fn pinned<R>(
    backup: Option<&v1::BackupRef>,
    volume: &str,
    cx: &Context<'_>,
) -> Awaited<UnclaimedPin, R> {
    check_awaited_job(cx)?;
    let backups = cx.state.backups();
    let backup = match resolved(backup, cx)? {
        Continue(backup) => backup,
        Break(step) => return Ok(Break(step)),
    };
    let cluster = cx.state.cluster_id().map(|id| id.to_string()).unwrap_or_default();
    let owner = format!("volume {volume} of cluster {cluster}");
    let is_own = |task: &PinTask| task.backup == backup && task.owner == owner;
    if let Some(pin) = backups.unclaimed().find(|pin| is_own(&pin.task)) {
        return Ok(Continue(pin.clone()));
    }
    let Some(job) = backups.pending().find(|job| matches!(&job.task, Task::Pin(task) if is_own(task))) else {
        return Ok(Break(Step::ProposeAlso(BeginPin { backup, owner, random: cx.request_id.0 }.into())));
    };
    await_job(job, cx).map(Break)
}

/// Lets a request wait for a job that writes a pin or a notice.
pub(super) fn await_job<R>(job: &Job, cx: &Context<'_>) -> Next<R> {
    let why = if job.failures > 0 {
        job.trouble.clone()
    } else {
        format!("it {}", cx.view().backup_job(job).detail)
    };
    let hint = if job.hint.is_empty() { "try again; `quoin backup jobs` shows the job" } else { &job.hint };
    let refused =
        Refused::precondition("pin_pending", format!("{} is not done yet: {why}", job.title()), hint);
    cx.wait_or(Until::Pinned(job.id), refused)
}

/// The backup that a request names, with the id of its repository.
fn resolved<R>(backup: Option<&v1::BackupRef>, cx: &Context<'_>) -> Awaited<BackupRef, R> {
    cx.require(Feature::Backups.since())?;
    let backup = backup.ok_or_else(|| Refused::invalid("the request names no backup"))?;
    check_names(&backup.volume, &backup.name)?;
    let (repository_id, repository) = match cx.view().repository(&backup.repository) {
        Ok((_, found)) => (found.id, found.name),
        Err(refused) if cx.view().is_opening(&backup.repository) => {
            return cx.wait_or(Until::Decidable, refused).map(Break);
        }
        Err(refused) => return Err(refused),
    };
    let backup = BackupRef::from_message(v1::BackupRef { repository_id, repository, ..backup.clone() });
    backup.map(Continue).map_err(|_| Refused::invalid("the id of the series or of the backup makes no sense"))
}

/// Only the operator can tell whether a pin of another cluster is forgotten.
pub(crate) fn unpin(request: &v1::UnpinBackupRequest, cx: &mut Context<'_>) -> Next<v1::BackupJobStatus> {
    let plan = |cx: &mut Context<'_>| {
        let pin: PinPrefix =
            *request.pin.first_chunk().ok_or_else(|| Refused::invalid("the request names no pin"))?;
        if cx.state.needs_pin(pin) {
            let hint = "it is removed when the restore has ended or was given up: see `quoin status`";
            return Err(Refused::precondition(
                "pin_needed",
                "a restore in this cluster needs that pin",
                hint,
            ));
        }
        let backup = match resolved(request.backup.as_ref(), cx)? {
            Continue(backup) => backup,
            Break(step) => return Ok(step),
        };
        Ok(Step::propose(BeginBackupJob {
            repository_id: backup.repository_id,
            repository: backup.repository.clone(),
            volume_id: VolumeId(0),
            volume: backup.volume.clone(),
            task: Task::Unpin(Box::new(UnpinTask { backup, pin })),
        }))
    };
    cx.change(plan, show)
}
