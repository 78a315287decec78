//! What other commands mean for a series of backups: a policy's snapshot becomes a job, and a job that ends is recorded
//! and may begin the next. That happens in the same command, so no change of leader can come in between.
//!
//! These jobs are begun even if too many are pending. Each replaces one that has ended, or had room when its run began.

use super::backups::begin;
use super::read_back::stop_reading;
use crate::backups::{Job, JobStage, Lane, RepositoryId, Series, Task};
use crate::planner::expiry::Deletion;
use crate::policy::Policy;
use crate::read_back::ReadBack;
use crate::restores::UnclaimedPin;
use crate::series::{Origin, Record};
use crate::{Feature, Snapshot, State};
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeMap;

/// The record of a series, which is created if necessary.
pub(super) fn record<'a>(
    state: &'a mut State,
    series: Series,
    repository: &str,
    volume: &str,
) -> &'a mut Record {
    let ((repository_id, volume_id), created_unix_ms) = (series, state.unix_ms());
    let read_back = ReadBack { since_ms: state.elapsed_ms, ..ReadBack::default() };
    let new = || Record { volume_id, repository_id, created_unix_ms, read_back, ..Record::default() };
    let record = state.backups.records.entry((volume_id, repository_id)).or_insert_with(new);
    (record.repository, record.volume) = (repository.to_owned(), volume.to_owned());
    record
}

/// A policy has begun a snapshot. It is backed up only if the policy says so now, whatever becomes of that meanwhile.
pub(super) fn await_snapshot(state: &mut State, policy: &Policy, volume: VolumeId, to: Option<RepositoryId>) {
    take_awaited(state, &policy.name, volume);
    if let Some((id, repository)) = to.zip(policy.repository.as_ref()) {
        let name = state.volumes[&volume].former_name().to_owned();
        let bin = state.volumes[&volume].bin();
        let record = record(state, (id, volume), repository, &name);
        let runs = record.runs.entry(policy.name.clone()).or_default();
        (runs.repository, runs.awaits_snapshot) = (repository.clone(), true);
        // A last backup expires like the others, even if it is the first.
        if let Some(bin) = bin {
            let deletion =
                record.deletion.get_or_insert_with(|| Deletion::at(bin.deleted_unix_ms, bin.since_ms));
            deletion.policies.insert(policy.name.clone(), 0);
        }
    }
}

/// The repository that awaited a policy's snapshot of a volume, and its name.
fn take_awaited(state: &mut State, policy: &str, volume: VolumeId) -> Option<(RepositoryId, String)> {
    let awaits = |record: &&Record| record.runs.get(policy).is_some_and(|runs| runs.awaits_snapshot);
    let id = state.backups.records_of(volume).find(awaits)?.repository_id;
    let runs = state.backups.records.get_mut(&(volume, id))?.runs.get_mut(policy)?;
    runs.awaits_snapshot = false;
    Some((id, runs.repository.clone()))
}

/// Backs up a snapshot that has become ready, if a policy has taken it for that. `members` are those of its group.
pub(super) fn back_up_awaited(
    state: &mut State,
    volume: VolumeId,
    snapshot: SnapshotId,
    members: &[VolumeId],
) {
    let found = &state.volumes[&volume];
    let Some(Snapshot { name, policy, group, .. }) = found.snapshot(snapshot).cloned() else { return };
    let volume_name = found.former_name().to_owned();
    let Some((id, repository)) = take_awaited(state, &policy, volume) else { return };
    let origin =
        Origin { policy: policy.clone(), group: group.map(|group| group.id), volumes: members.to_vec() };
    let task = Task::BackUp { name, snapshot, origin: Some(origin), is_final: false, withdrawal: None };
    begin(state, (id, volume), &repository, &volume_name, task);
    let job = state.backups.last_job;
    record(state, (id, volume), &repository, &volume_name).runs.entry(policy).or_default().job = job;
    state.change_snapshot(volume, snapshot, Snapshot::hide);
}

/// A volume is about to be deleted. Only the policies that it is under now may let its backups expire.
pub(super) fn note_deletion(state: &mut State, id: VolumeId) {
    let volume = &state.volumes[&id];
    let unix_ms = state.unix_ms();
    if !state.supports(Feature::Expiry) || unix_ms == 0 || volume.retained.is_some() || !volume.is_primary() {
        return;
    }
    let since_ms = state.elapsed_ms;
    for record in state.backups.records_of_mut(id) {
        let mut policies = BTreeMap::new();
        for policy in state.policies.values() {
            if record.runs_of(policy).is_some() && policy.applies_to(&volume.name, &volume.settings.labels) {
                policies.insert(policy.name.clone(), 0);
            }
        }
        if !policies.is_empty() {
            record.deletion = Some(Deletion { policies, ..Deletion::at(unix_ms, since_ms) });
        }
    }
}

/// A volume is undeleted, so its policies keep its backups again.
pub(super) fn cancel_expiry(state: &mut State, id: VolumeId) {
    state.backups.records_of_mut(id).for_each(|record| record.deletion = None);
}

/// A backup is restored. The others of its group may follow much later, so they are kept as if just deleted.
pub(super) fn put_off_expiry(state: &mut State, UnclaimedPin { task, found, .. }: &UnclaimedPin) {
    let (unix_ms, backup) = (state.unix_ms(), &task.backup);
    if !state.supports(Feature::GroupExpiry) || state.cluster_id() != Some(backup.cluster_id) {
        return;
    }
    for volume in found.group.iter().filter(|volume| **volume != backup.volume_id) {
        let record = state.backups.records.get_mut(&(*volume, backup.repository_id));
        if let Some(deletion) = record.and_then(|record| record.deletion.as_mut()) {
            (deletion.unix_ms, deletion.counted_ms, deletion.counted_unix_ms) = (unix_ms, 0, unix_ms);
            deletion.since_ms = state.elapsed_ms;
        }
    }
}

/// Records that a job has ended, while its snapshot still exists, and begins those that follow it.
pub(super) fn note_end(state: &mut State, job: &Job) {
    let (now, is_done) = (state.unix_ms(), job.stage == JobStage::Done);
    let trouble = match job.stage {
        JobStage::Done if job.trouble.is_empty() => Some(String::new()),
        JobStage::Done => Some(format!("{} has found damage: {}", job.title(), job.trouble)),
        JobStage::Failed => Some(format!("{} has failed: {}", job.title(), job.trouble)),
        JobStage::Cancelled | JobStage::Pending => None,
    };
    match &job.task {
        Task::BackUp { snapshot, origin, .. } if is_done => {
            note_backup(state, job, *snapshot, origin.as_ref());
        }
        // With a record, the series is collected daily, and so is what the job has uploaded.
        Task::BackUp { .. } => {
            record_of(state, job);
        }
        Task::Prune { .. } if is_done => record_of(state, job).has_garbage = true,
        Task::Expire { policy } => note_expiry(state, job, policy),
        Task::Delete { .. } if is_done => collect_soon(state, job),
        Task::DeleteSeries { other_cluster: None } if is_done => {
            record_of(state, job).backed_up_unix_ms = 0;
            collect_soon(state, job);
        }
        Task::Repair if is_done => {
            follow(state, job, Task::Check { per_million: 0 });
            collect_soon(state, job);
        }
        Task::Collect => {
            let goes_by_the_clock = !state.supports(Feature::ElapsedTime);
            let record = record_of(state, job);
            (record.has_garbage, record.collected_unix_ms) = (false, now);
            if let Some(deletion) = record.deletion.as_mut().filter(|_| goes_by_the_clock) {
                deletion.count(now);
            }
            if let Some(trouble) = trouble {
                record.collection_trouble = trouble;
            }
        }
        Task::Check { per_million } => {
            let record = record_of(state, job);
            record.check_ended_unix_ms = now;
            let Some(trouble) = trouble else { return };
            record.check_trouble.clone_from(&trouble);
            if !is_done {
                return;
            }
            record.checked_unix_ms = now;
            if *per_million > 0 {
                record.sampled_unix_ms = now;
            }
            record.needs_backup = !trouble.is_empty();
            if record.needs_backup {
                state.record("series_damaged", &job.volume, trouble);
            }
        }
        _ => {}
    }
}

fn note_backup(state: &mut State, job: &Job, snapshot: SnapshotId, origin: Option<&Origin>) {
    let taken = state.volumes.get(&job.volume_id).and_then(|volume| volume.snapshot(snapshot));
    // A snapshot from before times were recorded has none, but 0 would mean that there is no backup.
    let taken = taken.map_or(0, |snapshot| snapshot.created_unix_ms).max(1);
    let knows_runs = state.supports(Feature::RequestedRuns);
    let record = record_of(state, job);
    record.needs_backup = false;
    let Some(Origin { policy, volumes, .. }) = origin else {
        record.backed_up_unix_ms = record.backed_up_unix_ms.max(taken);
        return;
    };
    record.backed_up_unix_ms = taken;
    let runs = record.runs.entry(policy.clone()).or_default();
    (runs.backed_up_unix_ms, runs.snapshot) = (taken, knows_runs.then_some(snapshot));
    // The rules may have changed while the job ran.
    let known = state.policies.get(policy).filter(|known| known.repository.as_ref() == Some(&job.repository));
    let Some(keep) = known.map(|known| known.keep) else { return };
    // A group is pruned when all of it is backed up, so that a volume which fails does not cost it the complete ones.
    let backed_up = |volume: &VolumeId| {
        let record = state.backups.records.get(&(*volume, job.repository_id))?;
        (record.runs.get(policy)?.backed_up_unix_ms == taken)
            .then(|| (record.series(), record.volume.clone()))
    };
    let members = if volumes.is_empty() { std::slice::from_ref(&job.volume_id) } else { volumes };
    let all: Option<Vec<_>> = members.iter().map(backed_up).collect();
    for (series, volume) in all.unwrap_or_default() {
        begin(state, series, &job.repository, &volume, Task::Prune { policy: policy.clone(), keep });
    }
}

fn note_expiry(state: &mut State, job: &Job, policy: &str) {
    let now = state.unix_ms();
    let Some(deletion) = &mut record_of(state, job).deletion else { return };
    if job.stage == JobStage::Done && job.trouble.is_empty() {
        deletion.policies.remove(policy);
        collect_soon(state, job);
    } else if let Some(tried) = deletion.policies.get_mut(policy) {
        *tried = now;
    }
}

/// One collection serves all deletions that wait before it.
fn collect_soon(state: &mut State, job: &Job) {
    record_of(state, job).has_garbage = true;
    if !state.backups.pending().any(|other| other.series() == job.series() && other.task == Task::Collect) {
        follow(state, job, Task::Collect);
    }
}

/// A collection has left nothing of a series. If its volume is gone too, it needs no more of them.
pub(super) fn forget_if_dead(state: &mut State, series: Series) {
    let (repository, volume) = series;
    let needs_record = |job: &Job| job.series() == series && job.task.lane() == Lane::Heads;
    if state.living(volume).is_err() && !state.backups.pending().any(needs_record) {
        stop_reading(state, series);
        state.backups.records.remove(&(volume, repository));
        state.backups.accepted.remove(&series);
    }
}

fn record_of<'a>(state: &'a mut State, job: &Job) -> &'a mut Record {
    record(state, job.series(), &job.repository, &job.volume)
}

fn follow(state: &mut State, job: &Job, task: Task) {
    begin(state, job.series(), &job.repository, &job.volume, task);
}
