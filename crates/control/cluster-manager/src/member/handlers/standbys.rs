//! Requests to create and promote standbys, and to demote volumes (rules B6 to B9). Like restores, those that need a pin
//! take several commands, of which only the last has the request's id.

use super::backups::{show, with_repository};
use super::clones::{check_upgraded, has_gateway};
use super::lookup::{changed_volume, until_unused};
use super::restores::{self, pinned};
use super::snapshots::check_memory;
use super::volumes::candidates;
use super::{Context, Next, Refused, Step, Trigger, Until};
use quoin_api::v1;
use quoin_cluster::backups::Head;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{
    BeginRound, CreateStandby, Demote, DismissNotices, Promote, PromoteTarget, ResizeVolume, UndoDemotion,
};
use quoin_cluster::{Command, Outcome, Refusal, Volume};
use std::ops::ControlFlow::{self, Break, Continue};

const CLIENTS_HINT: &str = "unmount it, and disconnect its clients first";

pub(crate) fn create(request: &v1::CreateStandbyRequest, cx: &mut Context<'_>) -> Next<v1::Volume> {
    let restore = request.restore.as_ref().ok_or_else(|| Refused::invalid("the request names no volume"))?;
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
        check_upgraded(cx)?;
        let volume = cx.state.volume_called(&request.volume)?;
        let job = match fitting_pin(volume, request.backup.as_ref(), cx)? {
            Continue(job) => job,
            Break(step) => return Ok(step),
        };
        let notices = Some(request.notices).filter(|notices| *notices != 0);
        let round =
            BeginRound { volume: volume.id, job, expected_epoch: volume.epoch, converts: true, notices };
        let checked = round.check(cx.state).map(drop);
        Ok(until_snapshot_is_possible(volume, checked, cx)?.unwrap_or(Step::propose(round)))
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

fn plan_promotion(request: &v1::PromoteStandbysRequest, cx: &Context<'_>) -> Next<v1::PromoteStandbysReply> {
    let (mut targets, mut wait) = (Vec::new(), None);
    for v1::PromotionChoice { volume, backup, is_offline } in &request.choices {
        let volume = cx.state.volume_called(volume)?;
        let id = backup.as_ref().and_then(|backup| Head::from_message(backup.id.clone()?).ok());
        let id = Some(id.ok_or_else(|| Refused::invalid("the request names no backup"))?);
        let mut target = PromoteTarget { volume: volume.id, backup: id, job: None, is_offline: *is_offline };
        if volume.as_standby()?.shows().is_none_or(|point| point.backup.id != id) && !is_offline {
            match fitting_pin(volume, backup.as_ref(), cx)? {
                Continue(job) => target.job = Some(job),
                // The pins of the others are begun meanwhile.
                Break(step @ Step::Wait(_)) => wait = wait.or(Some(step)),
                Break(step) => return Ok(step),
            }
        }
        targets.push(target);
    }
    if let Some(wait) = wait {
        return Ok(wait);
    }
    let notice = u64::from_le_bytes(*cx.request_id.0.first_chunk().expect("it has 16 bytes"));
    let promote = Promote { targets, force: request.force, notice };
    Ok(unless_busy(promote.check(cx.state), cx)?.unwrap_or(Step::propose(promote)))
}

/// The job that has pinned a backup for a volume, which is as large as that backup by then.
fn fitting_pin<R>(
    volume: &Volume,
    backup: Option<&v1::BackupRef>,
    cx: &Context<'_>,
) -> Result<ControlFlow<Step<R>, u64>, Refused> {
    let pin = match pinned(backup, &volume.name, cx)? {
        Continue(pin) => pin,
        Break(step) => return Ok(Break(step)),
    };
    let (name, size_bytes) = (volume.name.clone(), pin.found.size_bytes);
    if size_bytes <= volume.size_bytes {
        return Ok(Continue(pin.job));
    }
    if let Some(growing_to_bytes) = volume.growing_to_bytes {
        return cx
            .wait_or(Until::Decidable, Refusal::VolumeGrowing { name, growing_to_bytes }.into())
            .map(Break);
    }
    Ok(Break(match candidates(volume.settings.replicas, cx)? {
        Some(candidates) => Step::ProposeAlso(ResizeVolume { name, size_bytes, candidates }.into()),
        None => Step::Wait(Until::Decidable),
    }))
}

/// Lets a request wait for a snapshot or a mark, which takes a moment; `None` if its command would be carried out.
fn unless_busy<R>(checked: Result<(), Refusal>, cx: &Context<'_>) -> Result<Option<Step<R>>, Refused> {
    match checked {
        Err(busy @ (Refusal::SnapshotInProgress(_) | Refusal::RollbackBeginning(_))) => {
            cx.wait_or(Until::Decidable, busy.into()).map(Some)
        }
        Err(refusal) => Err(refusal.into()),
        Ok(()) => Ok(None),
    }
}

/// Lets a request wait until a volume has no clients, and a steward can take its snapshot; `None` once that is so.
fn until_snapshot_is_possible<R>(
    volume: &Volume,
    checked: Result<(), Refusal>,
    cx: &Context<'_>,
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
        // An older storage node would leave the demotion out of its catalog.
        check_upgraded(cx)?;
        let volume = cx.state.volume_called(&request.volume)?;
        let step = with_repository(&request.repository, cx, |repository_id, found| {
            let (expected_epoch, repository) = (volume.epoch, found.name);
            Step::propose(Demote { volume: volume.id, expected_epoch, repository_id, repository })
        })?;
        let Step::Propose(Command::Demote(demote)) = &step else { return Ok(step) };
        Ok(until_snapshot_is_possible(volume, demote.check(cx.state), cx)?.unwrap_or(step))
    };
    change_in_steps(plan, show, cx)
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
