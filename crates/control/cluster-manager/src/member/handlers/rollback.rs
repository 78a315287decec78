//! An operator's request to roll volumes back (rule F7). It only takes the first step; the leader's duties take the
//! others, whether or not anybody waits.

use super::clones::has_gateway;
use super::lookup::{owner_of, snapshot_referred_to, until_unused, visible_snapshot};
use super::restores::{end_trial, pinned_on, terms, until_pinned};
use super::snapshots::{check_memory, snapshot_of};
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until};
use crate::view::cluster_id;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{BeginRollback, RestoreInPlace, RollbackTarget, why_not_undoable};
use quoin_cluster::planner::sizes::{restore_growth, rollback_growth};
use quoin_cluster::{Command, Outcome, RefusalKind, Rollback, State, Volume};
use quoin_types::{NodeId, SnapshotId};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(crate) fn roll_back(request: &v1::RollBackRequest, cx: &mut Context<'_>) -> Next<v1::RollBackReply> {
    BeginRollback::check_count(request.to.len())?;
    if request.despite_clients && (!request.plan_only || request.backup.is_some()) {
        return Err(Refused::invalid("only the plan of a rollback to snapshots can ignore clients"));
    }
    match cx.trigger {
        Trigger::Applied(Ok(Outcome::BackupJob(job))) => Ok(until_pinned(job, cx)),
        Trigger::Applied(Ok(outcome)) => until_done(snapshot_of(outcome)?, request, cx),
        Trigger::Recheck(Until::RolledBack(id)) => until_done(id, request, cx),
        Trigger::Current if request.wait_for != 0 => until_done(SnapshotId(request.wait_for), request, cx),
        _ => cx.change(|cx| plan(request, cx), |_, _| Err(super::other_request())),
    }
}

fn plan(request: &v1::RollBackRequest, cx: &mut Context<'_>) -> Next<v1::RollBackReply> {
    for to in &request.to {
        cx.caller.may_replace(owner_of(cx.state, to)?, "roll back")?;
    }
    if request.backup.is_some() {
        return plan_restore(request, cx);
    }
    let found = request.to.iter().map(|to| visible_snapshot(cx.state, Some(to)));
    let found = found.collect::<Result<Vec<_>, _>>()?;
    let targets = found.iter().map(|(volume, to)| RollbackTarget {
        volume: volume.id,
        snapshot: to.id,
        expected_epoch: volume.epoch,
        accepts_loss: accepts_loss(request, volume),
    });
    let command = BeginRollback { targets: targets.collect() };
    let volumes = command.check(cx.state, request.despite_clients)?;

    let sizes = cx.live.copy_sizes();
    let parts = volumes.iter().zip(found).map(|(volume, (_, to))| {
        let changed = |node| cx.live.changed_since(cx.state, node, volume.id, to.id);
        Part {
            volume,
            to: Some(to.to_message()),
            growth: rollback_growth(cx.state, &sizes, (volume, to), changed),
        }
    });
    propose(command.into(), &parts.collect::<Vec<_>>(), request, cx)
}

/// Even a plan needs a mover to describe the backup. Unless it is a dry run, its pin waits for the request that follows.
fn plan_restore(request: &v1::RollBackRequest, cx: &mut Context<'_>) -> Next<v1::RollBackReply> {
    let volume = match request.to.as_slice() {
        [to] if to.id == 0 && to.name.is_empty() => owner_of(cx.state, to)?,
        _ => return Err(Refused::invalid("a rollback to a backup takes one volume, and no snapshot")),
    };
    let is_trial = request.plan_only && request.is_dry_run;
    let job = match pinned_on(terms(request.risks, is_trial), request.backup.as_ref(), &volume.name, cx)? {
        ControlFlow::Continue(pin) => pin.job,
        ControlFlow::Break(step) => return Ok(step),
    };
    let next = propose_restore(volume, job, request, cx);
    if is_trial { end_trial(job, next, cx) } else { next }
}

fn propose_restore(
    volume: &Volume,
    job: u64,
    request: &v1::RollBackRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RollBackReply> {
    let accepts_loss = accepts_loss(request, volume);
    let command = RestoreInPlace { volume: volume.id, job, expected_epoch: volume.epoch, accepts_loss };
    let growth = restore_growth(volume, command.check(cx.state)?.1.found.data_bytes);
    propose(command.into(), &[Part { volume, to: None, growth }], request, cx)
}

fn accepts_loss(request: &v1::RollBackRequest, volume: &Volume) -> bool {
    request.plan_only || request.accept_loss.contains(&volume.id.0)
}

/// One volume of a rollback.
struct Part<'a> {
    volume: &'a Volume,
    to: Option<v1::Snapshot>,
    /// The most that it writes to each node.
    growth: BTreeMap<NodeId, u64>,
}

/// Checks what only the leader knows. Then proposes the command, or answers with the plan.
fn propose(
    command: Command,
    parts: &[Part<'_>],
    request: &v1::RollBackRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RollBackReply> {
    let (mut needs, mut volumes) = (BTreeMap::new(), Vec::new());
    for Part { volume, to, growth } in parts {
        check_memory(&[volume], cx)?;
        let space_bytes = growth.values().sum::<u64>().div_ceil(volume.settings.replicas.into());
        growth.iter().for_each(|(node, bytes)| *needs.entry(*node).or_default() += *bytes);
        let why = why_not_undoable(cx.state, volume);
        volumes.push(v1::RollbackPlan {
            to: to.clone(),
            space_bytes,
            undoable: why.is_none(),
            why_not_undoable: why.unwrap_or_default().to_owned(),
            ..about(volume, cx)
        });
    }
    if !request.despite_space {
        check_room(&needs, cx)?;
    }
    // The gateways of all volumes are asked at once.
    let mut wait = None;
    for Part { volume, .. } in parts {
        wait = wait.or(until_unused(volume, "unmount it, and disconnect its clients first", cx)?);
    }
    if let Some(wait) = wait {
        return Ok(wait);
    }
    for Part { volume, .. } in parts {
        // Without a steward, the volume would admit no clients for good.
        if !has_gateway(volume, cx)? {
            return Ok(Step::Wait(Until::Decidable));
        }
    }
    if request.plan_only {
        return Ok(Step::Answer(v1::RollBackReply { volumes, done: false, id: 0 }));
    }
    Ok(Step::Propose(command))
}

fn about(volume: &Volume, cx: &Context<'_>) -> v1::RollbackPlan {
    let reference = v1::VolumeRef { cluster_id: cluster_id(cx.state), id: volume.id.0 };
    v1::RollbackPlan { volume: Some(reference), volume_name: volume.name.clone(), ..Default::default() }
}

/// A fill that finds no room stops until there is some, and takes it from the writes of other volumes.
fn check_room(needs: &BTreeMap<NodeId, u64>, cx: &Context<'_>) -> Result<(), Refused> {
    let mut fitting = cx.live.fitting(cx.state);
    for (node, bytes) in needs.iter().filter_map(|(id, bytes)| Some((cx.state.nodes().get(id)?, *bytes))) {
        let Some(free) = fitting(node.id, bytes) else { continue };
        if bytes > free {
            let (name, mib) = (&node.name, |bytes: u64| bytes.div_ceil(1 << 20));
            let message = format!(
                "the rollback may need up to {} MiB on storage node {name}, which has {} MiB free",
                mib(bytes),
                free >> 20
            );
            let hint = "it only needs as much as has changed since the snapshot; free some space, or use --ignore-space if you know that this fits";
            return Err(Refused::new(RefusalKind::Exhausted, "no_room", message, hint));
        }
    }
    Ok(())
}

/// Answers once all volumes admit clients again, or when the request's time is nearly up.
fn until_done(
    id: SnapshotId,
    request: &v1::RollBackRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RollBackReply> {
    cx.hurry = matches!(cx.trigger, Trigger::Applied(_));
    let volumes = request.to.iter().map(|to| owner_of(cx.state, to)).collect::<Result<Vec<_>, _>>()?;
    let is_this = |rollback: &Option<Rollback>| rollback.as_ref().is_some_and(|rollback| rollback.id == id);
    if let Some(volume) = volumes.iter().find(|one| !is_this(&one.rollback) && !is_this(&one.rolled_back)) {
        return Err(not_rolled_back(cx.state, volume, &volumes, id));
    }
    let done = volumes.iter().all(|volume| is_this(&volume.rolled_back));
    if !done && cx.has_time_for(TIME_TO_ANSWER) {
        return Ok(Step::Wait(Until::RolledBack(id)));
    }
    cx.changed.extend(volumes.iter().map(|volume| volume.id));
    let report = |(volume, to): (&Volume, &v1::SnapshotRef)| {
        let mark_name = undone_by(cx.state, volume, id).unwrap_or_default().to_owned();
        let to = snapshot_referred_to(cx.state, Some(to)).ok().map(|(_, to)| to.to_message());
        v1::RollbackPlan { to, undoable: !mark_name.is_empty(), mark_name, ..about(volume, cx) }
    };
    let volumes = volumes.into_iter().zip(&request.to).map(report).collect();
    Ok(Step::Answer(v1::RollBackReply { volumes, done, id: id.0 }))
}

/// Why a volume no longer has a rollback, and how to undo that of the others, which goes on without it.
fn not_rolled_back(state: &State, volume: &Volume, all: &[&Volume], id: SnapshotId) -> Refused {
    let name = &volume.name;
    let message = if volume.retained.is_some() {
        format!("volume `{name}` was deleted during its rollback")
    } else if volume.rolled_back.as_ref().is_some_and(|later| later.id > id) {
        format!("volume `{name}` was rolled back by another request in the meantime")
    } else {
        format!(
            "the rollback of volume `{name}` was cancelled: a salvage has lost its snapshot, \
             or the managers were recovered"
        )
    };
    let marks = all.iter().filter_map(|other| Some((other.name.as_str(), undone_by(state, other, id)?)));
    let (others, marks): (Vec<_>, Vec<_>) = marks.unzip();
    let hint = match marks.first() {
        Some(mark) => format!(
            "the other volumes are rolled back; to undo that: quoin volume rollback {} {mark}",
            others.join(" ")
        ),
        None => "`quoin events` says what has happened, and `quoin snapshot list` which snapshots are left"
            .to_owned(),
    };
    Refused::precondition("rollback_cancelled", message, &hint)
}

/// The name of the snapshot that undoes a volume's rollback, if there is or will be one.
fn undone_by<'a>(state: &State, volume: &'a Volume, id: SnapshotId) -> Option<&'a str> {
    if let Some(waiting) = volume.rollback.as_ref().filter(|rollback| rollback.id == id) {
        return why_not_undoable(state, volume).is_none().then_some(waiting.mark_name.as_str());
    }
    let name = &volume.rolled_back.as_ref().filter(|rollback| rollback.id == id)?.mark_name;
    volume.snapshot_named(name).filter(|mark| !mark.hidden && state.is_complete(mark)).map(|_| name.as_str())
}
