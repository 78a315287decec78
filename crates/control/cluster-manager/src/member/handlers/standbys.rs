//! Requests to create and promote standbys, and to demote volumes (rules B6 to B9). Like restores, those that need a pin
//! take several commands, of which only the last has the request's id.

use super::backups::{show, with_repository};
use super::clones::has_gateway;
use super::lookup::{changed_volume, until_unused};
use super::restores::{self, await_job, check_awaited_job, pinned, until_checked};
use super::snapshots::check_memory;
use super::volumes::candidates;
use super::{Context, Next, Refused, Step, Trigger, Until};
use quoin_api::v1;
use quoin_cluster::backups::{Head, JobStage, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{
    BeginBackupJob, BeginRound, CreateStandby, Demote, DismissNotices, GrowStandby, Promote, PromoteTarget,
    UndoDemotion, WithdrawDemotion,
};
use quoin_cluster::standbys::AnnounceTask;
use quoin_cluster::{Command, Outcome, Refusal, Volume};
use quoin_types::VolumeId;
use std::ops::ControlFlow::{Break, Continue};

const CLIENTS_HINT: &str = "unmount it, and disconnect its clients first";

pub(crate) fn create(request: &v1::CreateStandbyRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let restore = request.restore.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
    if restore.risks.is_some_and(|risks| risks.no_pin) {
        return Err(Refused::invalid("a standby cannot do without pins"));
    }
    Ok(match restores::create(restore, cx)? {
        Step::Propose(Command::RestoreVolume(restore)) => Step::propose(CreateStandby { restore }),
        step => step,
    })
}

pub(crate) fn list(_: &v1::ListStandbysRequest, cx: &Context<'_>) -> Next<v1::ListStandbysReply> {
    cx.read(|view| Ok(v1::ListStandbysReply { standbys: view.standbys() }))
}

pub(crate) fn convert(request: &v1::ConvertToStandbyRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.volume)?;
        let (job, size_bytes) = match pinned(request.backup.as_ref(), &volume.name, cx)? {
            Continue(pin) => (pin.job, pin.found.size_bytes),
            Break(step) => return Ok(step),
        };
        let notices = Some(request.notices).filter(|notices| *notices != 0);
        let round =
            BeginRound { volume: volume.id, job, expected_epoch: volume.epoch, converts: true, notices };
        let checked = match round.check(cx.state) {
            Ok(_) | Err(Refusal::SmallerThanBackup { .. }) => Ok(()),
            Err(refusal) => Err(refusal),
        };
        // Growing cannot be undone, so it comes after all checks.
        match until_snapshot_is_possible(volume, checked, cx)? {
            Some(wait) => Ok(wait),
            None => Ok(until_grown(volume, size_bytes, cx)?.unwrap_or(Step::propose(round))),
        }
    };
    change_in_steps(plan, changed_volume, cx)
}

pub(crate) fn promote(
    request: &v1::PromoteStandbysRequest,
    cx: &mut Context<'_>,
) -> Next<v1::PromoteStandbysReply> {
    Promote::check_count(request.choices.len())?;
    change_in_steps(|cx| plan_promotion(request, cx), |_, _| Ok(v1::PromoteStandbysReply {}), cx)
}

/// Like [`Context::change`], but plans again after each command that does not have the request's id.
fn change_in_steps<R>(
    plan: impl FnOnce(&mut Context<'_>) -> Next<R>,
    reply: impl FnOnce(Outcome, &Context<'_>) -> Result<R, Refused>,
    cx: &mut Context<'_>,
) -> Next<R> {
    let is_applied = matches!(cx.trigger, Trigger::Applied(Ok(_)));
    cx.hurry |= is_applied;
    if is_applied && cx.state.answer_to(cx.request_id).is_none() { plan(cx) } else { cx.change(plan, reply) }
}

fn plan_promotion(
    request: &v1::PromoteStandbysRequest,
    cx: &mut Context<'_>,
) -> Next<v1::PromoteStandbysReply> {
    let (mut targets, mut wait) = (Vec::new(), None);
    for v1::PromotionChoice { volume, backup, is_offline } in &request.choices {
        let volume = cx.state.volume_called(volume)?;
        let id = backup.as_ref().and_then(|backup| Head::from_message(backup.id.clone()?).ok());
        let id = Some(id.ok_or_else(|| Refused::invalid("the request names no backup"))?);
        let standby = volume.as_standby()?;
        // B12: what it has completely, it does not fetch again.
        let has_copy = cx.state.fallbacks(volume).iter().any(|point| point.backup.id == id);
        let is_offline = *is_offline || (request.force && has_copy);
        let mut target = PromoteTarget { volume: volume.id, backup: id, job: None, is_offline };
        let step = if is_offline {
            None
        } else if standby.shows().is_some_and(|point| point.backup.id == id) {
            until_round_is_checked(volume, request.force, cx)?
        } else {
            match pinned(backup.as_ref(), &volume.name, cx)? {
                Continue(pin) => {
                    target.job = Some(pin.job);
                    until_grown(volume, pin.found.size_bytes, cx)?
                }
                Break(step) => Some(step),
            }
        };
        match step {
            // The jobs of the others are begun meanwhile.
            None | Some(Step::Wait(_)) => wait = wait.or(step),
            Some(step) => return Ok(step),
        }
        targets.push(target);
    }
    if let Some(wait) = wait {
        return Ok(wait);
    }
    let promote = Promote { targets, force: request.force };
    let step = match promote.check(cx.state) {
        Ok(notices) => until_announced(notices, cx)?,
        Err(refusal) => unless_busy(Err(refusal), cx)?,
    };
    Ok(step.unwrap_or(Step::propose(promote)))
}

/// B12: a round begins without a look for its backup's objects. `None` once nothing speaks against promoting to it.
fn until_round_is_checked<R>(
    volume: &Volume,
    force: bool,
    cx: &mut Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    let Some(round) = volume.as_standby()?.round.as_ref().filter(|_| volume.filled_round().is_none()) else {
        return Ok(None);
    };
    // What is left of its first backup may be all that there is.
    if force && volume.fallback().is_none() {
        return Ok(None);
    }
    if volume.restoring().is_some_and(|restore| restore.id == round.restore)
        && cx.view().cannot_be_filled(volume)
    {
        let message =
            format!("{} is incomplete: standby {} cannot copy all of it", round.backup, volume.name);
        return Err(Refused::precondition("backup_incomplete", message, "promote it to an earlier backup"));
    }
    until_checked(&round.backup, &volume.name, cx)
}

/// B8: has the notices of a planned promotion written, all at once; `None` if there are none left.
fn until_announced<R>(notices: Vec<AnnounceTask>, cx: &mut Context<'_>) -> Result<Option<Step<R>>, Refused> {
    check_awaited_job(cx)?;
    let (backups, now) = (cx.state.backups(), cx.view().now());
    let (awaited, mut first) = (&mut cx.duties.awaited_notices.0, None);
    for task in notices {
        let done = backups.ended().filter(|job| job.stage == JobStage::Done && awaited.contains_key(&job.id));
        let Some(job) = done.chain(backups.pending()).find(|job| task.is_task_of(job)) else {
            let (backup, created_unix_ms) = (task.backup.clone(), cx.live.surroundings().unix_ms);
            let begin = BeginBackupJob {
                repository_id: backup.repository_id,
                repository: backup.repository,
                volume_id: VolumeId(0),
                volume: backup.volume,
                task: Task::Announce(Box::new(AnnounceTask { created_unix_ms, ..task })),
            };
            return Ok(Some(Step::ProposeAlso(begin.into())));
        };
        awaited.insert(job.id, now);
        first = first.or((job.stage != JobStage::Done).then_some(job));
    }
    first.map(|job| await_job(job, cx)).transpose()
}

/// Makes a volume as large as a backup; `None` once it is.
fn until_grown<R>(volume: &Volume, size_bytes: u64, cx: &Context<'_>) -> Result<Option<Step<R>>, Refused> {
    if size_bytes <= volume.size_bytes {
        return Ok(None);
    }
    if let Some(grow) = GrowStandby::unblocking(cx.state, volume) {
        return Ok(Some(Step::ProposeAlso(grow.into())));
    }
    let name = volume.name.clone();
    if let Some(growing_to_bytes) = volume.growing_to_bytes {
        return cx
            .wait_or(Until::Decidable, Refusal::VolumeGrowing { name, growing_to_bytes }.into())
            .map(Some);
    }
    Ok(Some(match candidates(volume.fewest_replicas(), cx)? {
        Some(candidates) => Step::ProposeAlso(GrowStandby { name, size_bytes, candidates }.into()),
        None => Step::Wait(Until::Decidable),
    }))
}

/// Lets a request wait for a snapshot or a mark, which takes a moment; `None` if its command would be carried out.
fn unless_busy<R>(checked: Result<(), Refusal>, cx: &Context<'_>) -> Result<Option<Step<R>>, Refused> {
    match checked {
        Err(busy @ (Refusal::SnapshotInProgress(_) | Refusal::RollbackBeginning(_))) => {
            cx.wait_or(Until::Decidable, busy.into()).map(Some)
        }
        // The usual hint names a flag that these commands lack.
        Err(refusal @ Refusal::RollbackLoses { .. }) => {
            let hint = "try again when `quoin volume show` no longer says so";
            Err(Refused::precondition("rollback_loses_data", refusal.to_string(), hint))
        }
        Err(refusal) => Err(refusal.into()),
        Ok(()) => Ok(None),
    }
}

/// Lets a request wait until a volume has no clients, and a steward can take its snapshot; `None` once that is so.
fn until_snapshot_is_possible<R>(
    volume: &Volume,
    checked: Result<(), Refusal>,
    cx: &mut Context<'_>,
) -> Result<Option<Step<R>>, Refused> {
    if let Some(wait) = unless_busy(checked, cx)? {
        return Ok(Some(wait));
    }
    check_memory(&[volume], cx)?;
    if let Some(wait) = until_unused(volume, CLIENTS_HINT, cx)? {
        return Ok(Some(wait));
    }
    Ok((!has_gateway(volume, cx)?).then_some(Step::Wait(Until::Decidable)))
}

pub(crate) fn demote(request: &v1::DemoteVolumeRequest, cx: &mut Context<'_>) -> Next<v1::BackupJobStatus> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.volume)?;
        let step = with_repository(&request.repository, cx, |repository_id, found| {
            let (expected_epoch, repository) = (volume.epoch, found.name);
            Step::propose(Demote { volume: volume.id, expected_epoch, repository_id, repository })
        })?;
        let Step::Propose(Command::Demote(demote)) = &step else { return Ok(step) };
        Ok(until_snapshot_is_possible(volume, demote.check(cx.state), cx)?.unwrap_or(step))
    };
    cx.changed.extend(cx.state.volume_named(&request.volume).map(|volume| volume.id));
    change_in_steps(plan, show, cx)
}

pub(crate) fn withdraw_demotion(
    request: &v1::WithdrawDemotionRequest,
    cx: &mut Context<'_>,
) -> Next<v1::BackupJobStatus> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.volume)?;
        check_memory(&[volume], cx)?;
        with_repository(&request.repository, cx, |repository_id, found| {
            Step::propose(WithdrawDemotion { volume: volume.id, repository_id, repository: found.name })
        })
    };
    cx.change(plan, show)
}

pub(crate) fn undo_demotion(request: &v1::UndoDemotionRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        Ok(Step::propose(UndoDemotion { volume: cx.state.volume_called(&request.volume)?.id }))
    };
    cx.change(plan, changed_volume)
}

pub(crate) fn dismiss(request: &v1::DismissNoticesRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let plan = |cx: &mut Context<'_>| {
        let volume = cx.state.volume_called(&request.volume)?.id;
        Ok(Step::propose(DismissNotices { volume, notices: request.notices }))
    };
    cx.change(plan, changed_volume)
}
