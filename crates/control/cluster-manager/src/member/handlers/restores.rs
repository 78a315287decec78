//! Requests to restore backups, and to remove pins (rule B4).
//!
//! A restore takes two commands: one for the job that pins the backup, and one that claims the pin. Only the second has
//! the request's id. A request that is repeated finds the job or the pin by the backup and the volume that it is for.

use super::backups::{check_names, show};
use super::lookup::volume_of;
use super::restore_plan::{describe, plan};
use super::volumes::{settings_of, until_created};
use super::{Context, Next, Refused, Step, Trigger, Until};
use crate::view::excluded;
use quoin_api::v1;
use quoin_cluster::backups::{Job, JobStage, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginBackupJob, BeginPin};
use quoin_cluster::restores::{BackupRef, PinPrefix, PinTask, PinTerms, UnclaimedPin, UnpinTask};
use quoin_cluster::{Outcome, Refusal, RefusalKind, rules};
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
    let pin = match pinned_for_new(request, &wanted.name, false, cx)? {
        Continue(pin) => pin,
        Break(step) => return Ok(step),
    };
    Ok(plan(request, wanted, &pin, cx)?.map_or(Step::Wait(Until::Decidable), Step::propose))
}

/// The dry run of [`create`].
pub(crate) fn rehearse(request: &v1::PlanRestoreRequest, cx: &mut Context<'_>) -> Next<v1::RestorePlan> {
    let Some(request @ v1::RestoreVolumeRequest { volume: Some(wanted), .. }) = &request.restore else {
        return Err(Refused::invalid("the request names no volume"));
    };
    if let Trigger::Applied(Ok(Outcome::BackupJob(job))) = cx.trigger {
        return Ok(until_pinned(job, cx));
    }
    let decide = |cx: &mut Context<'_>| -> Next<v1::RestorePlan> {
        let pin = match pinned_for_new(request, &wanted.name, true, cx)? {
            Continue(pin) => pin,
            Break(step) => return Ok(step),
        };
        let planned = plan(request, wanted, &pin, cx);
        let next = planned.map(|restore| match restore {
            Some(restore) => Step::Answer(describe(&restore, &pin, cx)),
            None => Step::Wait(Until::Decidable),
        });
        end_trial(pin.job, next, cx)
    };
    cx.change(decide, |_, _| Err(super::other_request()))
}

fn pinned_for_new<R>(
    request: &v1::RestoreVolumeRequest,
    name: &str,
    is_trial: bool,
    cx: &mut Context<'_>,
) -> Awaited<UnclaimedPin, R> {
    // No backup is pinned for a request that is bound to fail.
    rules::check_volume_name(name)?;
    if cx.state.volume_named(name).is_some() {
        return Err(Refusal::VolumeExists(name.to_owned()).into());
    }
    pinned_on(terms(request.risks, is_trial), request.backup.as_ref(), name, cx)
}

pub(super) fn terms(risks: Option<v1::RestoreRisks>, is_trial: bool) -> PinTerms {
    let v1::RestoreRisks { no_pin, incomplete } = risks.unwrap_or_default();
    PinTerms { no_pin, is_trial, looks_for_objects: !incomplete }
}

/// Gives up what the job of a dry run has found, unless the run goes on after this step.
pub(super) fn end_trial<R>(job: u64, next: Next<R>, cx: &mut Context<'_>) -> Next<R> {
    let has_ended = match &next {
        Ok(step) => matches!(step, Step::Answer(_)),
        Err(refused) => refused.code != "key_pending",
    };
    cx.duties.unclaimed_pins.spent.extend(has_ended.then_some(job));
    next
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

/// The pin of a complete backup, for a restore to the volume with this name.
pub(super) fn pinned<R>(
    backup: Option<&v1::BackupRef>,
    volume: &str,
    cx: &mut Context<'_>,
) -> Awaited<UnclaimedPin, R> {
    pinned_on(terms(None, false), backup, volume, cx)
}

/// Has a mover look for the objects of a backup that a volume has pinned already; `None` once it has found them all.
pub(super) fn until_checked<R>(
    backup: &BackupRef,
    volume: &str,
    cx: &mut Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    let usual = terms(None, false);
    let owner = owner(volume, cx);
    let is_own = |task: &PinTask| task.backup == *backup && task.owner == owner && task.terms == Some(usual);
    // The request may have asked for a pin before the volume had one, and that job looks for the objects too.
    let has_asked = cx.state.backups().unclaimed().any(|pin| is_own(&pin.task))
        || cx.state.backups().pending().any(|job| matches!(&job.task, Task::Pin(task) if is_own(task)));
    // Otherwise it writes nothing, because the repository may refuse that by now.
    let terms = PinTerms { no_pin: !has_asked, ..usual };
    Ok(pinned_on(terms, Some(&backup.to_message()), volume, cx)?.break_value())
}

/// Like [`pinned`]. B4: a request only gets what was pinned on its own terms, so none does without a pin unasked.
pub(super) fn pinned_on<R>(
    terms: PinTerms,
    backup: Option<&v1::BackupRef>,
    volume: &str,
    cx: &mut Context<'_>,
) -> Awaited<UnclaimedPin, R> {
    check_awaited_job(cx)?;
    let backups = cx.state.backups();
    let backup = match resolved(backup, cx)? {
        Continue(backup) => backup,
        Break(step) => return Ok(Break(step)),
    };
    let terms = Some(terms);
    let owner = owner(volume, cx);
    let is_own = |task: &PinTask| task.backup == backup && task.owner == owner && task.terms == terms;
    let spent = &mut cx.duties.unclaimed_pins.spent;
    let found = backups.unclaimed().find(|pin| is_own(&pin.task) && !spent.contains(&pin.job));
    if let Some(pin) = found {
        if let Some(refused) = obstacle(pin) {
            spent.insert(pin.job);
            return Err(refused);
        }
        return Ok(Continue(pin.clone()));
    }
    let Some(job) = backups.pending().find(|job| matches!(&job.task, Task::Pin(task) if is_own(task))) else {
        return Ok(Break(Step::ProposeAlso(
            BeginPin { backup, owner, random: cx.request_id.0, terms }.into(),
        )));
    };
    await_job(job, cx).map(Break)
}

/// How the pin for a request names its volume.
fn owner(volume: &str, cx: &Context<'_>) -> String {
    let cluster = cx.state.cluster_id().map(|id| id.to_string()).unwrap_or_default();
    format!("volume {volume} of cluster {cluster}")
}

/// What the mover has found that stands in the way of a restore.
fn obstacle(UnclaimedPin { task, found, .. }: &UnclaimedPin) -> Option<Refused> {
    let backup = &task.backup;
    if !found.pin_refusal.is_empty() {
        let message =
            format!("{backup} cannot be pinned in repository {}: {}", backup.repository, found.pin_refusal);
        let hint = "give the movers that permission, or restore with --no-pin, which loses what is not copied yet if any \
                    cluster deletes the backup meanwhile; a standby needs pins, unless it is promoted with --offline";
        return Some(Refused::precondition("pin_refused", message, hint));
    }
    (!found.lacking.is_empty()).then(|| {
        let hint = "bring that object back, or use another backup; `quoin backup restore --allow-incomplete` restores \
                    what is left";
        Refused::precondition("backup_incomplete", format!("{backup} is incomplete: {}", found.lacking), hint)
    })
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
