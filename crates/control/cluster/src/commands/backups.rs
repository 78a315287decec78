//! Jobs in repositories of backups: begun, given to movers, and ended (rules B1, B5).

use super::{BeginSnapshot, Outcome, demotion, read_back, series, usable};
use crate::backups::{
    Attempt, FAILURES_MAX, Head, JOBS_MAX, Job, JobStage, Lane, RepositoryId, Series, Task,
};
use crate::codec::{Codec, CodecError, codec};
use crate::restores::{PinnedBackup, UnclaimedPin};
use crate::snapshot_names::{unused_name, utc};
use crate::standbys::Withdrawal;
use crate::{Refusal, Snapshot, State, rules};
use quoin_api::v1;
use quoin_types::{InstanceId, SnapshotId, VolumeId};

/// Stands for a volume's newest backup.
const LATEST: &str = "latest";

/// Begins a backup of a snapshot, or of a volume as it is now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginBackup {
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name.
    pub repository: String,
    /// The volume.
    pub volume: VolumeId,
    /// Without one, a hidden snapshot is taken, which goes when the job ends.
    pub snapshot: Option<SnapshotId>,
    /// The backup's name. If it is empty, that of the snapshot is used, or else the time.
    pub name: String,
}

codec!(BeginBackup <=> v1::BeginBackupCommand { repository_id, repository, volume, snapshot, name });

impl BeginBackup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.begin(state, false, None).map(|(outcome, _)| outcome)
    }

    /// Also returns the backup's snapshot.
    pub(super) fn begin(
        &self,
        state: &mut State,
        is_final: bool,
        withdrawal: Option<Withdrawal>,
    ) -> Result<(Outcome, SnapshotId), Refusal> {
        check_room(state)?;
        let (series, volume) = ((self.repository_id, self.volume), state.living(self.volume)?);
        let given = self.snapshot.map(|id| usable(state, self.volume, id)).transpose()?;
        let name = match given {
            _ if !self.name.is_empty() => self.name.clone(),
            Some((_, snapshot)) => snapshot.name.clone(),
            None => name_by_time(state, series),
        };
        rules::check_member_name(&name, "a backup")?;
        if name == LATEST {
            let message = format!("a backup cannot be named `{LATEST}`, which stands for the newest one");
            return Err(Refusal::Invalid(message, "choose another name"));
        }
        if state.backups.pending().any(|job| makes(job, series, &name)) {
            return Err(Refusal::BackupPending { volume: volume.name.clone(), name });
        }
        // A deleted volume is kept as NAME~ID, but its backups are looked for under the name that it had.
        let volume_name = volume.former_name().to_owned();
        let snapshot = match self.snapshot {
            Some(id) => id,
            None => {
                let own =
                    BeginSnapshot { volume: volume.name.clone(), name: unused_name(&[volume], "backup") };
                let Outcome::Snapshot(id) = own.begin(state)? else { unreachable!("it begins a snapshot") };
                state.change_snapshot(self.volume, id, Snapshot::hide);
                id
            }
        };
        let task = Task::BackUp { name, snapshot, origin: None, is_final, withdrawal };
        Ok((begin(state, series, &self.repository, &volume_name, task), snapshot))
    }
}

fn makes(job: &Job, series: Series, backup: &str) -> bool {
    job.series() == series && matches!(&job.task, Task::BackUp { name, .. } if name == backup)
}

/// The time in UTC, with a number if another backup was begun in the same second.
fn name_by_time(state: &State, series: Series) -> String {
    let time = utc(state.unix_ms()).strftime("%Y%m%d-%H%M%S").to_string();
    let known = || state.backups.pending().chain(state.backups.ended());
    let (mut name, mut number) = (time.clone(), 1);
    while known().any(|job| makes(job, series, &name)) {
        number += 1;
        name = format!("{time}-{number}");
    }
    name
}

/// Begins a job that needs nothing of the cluster, so its volume may be gone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginBackupJob {
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name.
    pub repository: String,
    /// The volume.
    pub volume_id: VolumeId,
    /// Its name.
    pub volume: String,
    /// A task without a snapshot.
    pub task: Task,
}

codec!(BeginBackupJob <=> v1::BeginBackupJobCommand { repository_id, repository, volume_id, volume, task });

impl BeginBackupJob {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_room(state)?;
        let series = (self.repository_id, self.volume_id);
        Ok(begin(state, series, &self.repository, &self.volume, self.task.clone()))
    }
}

pub(super) fn check_room(state: &State) -> Result<(), Refusal> {
    if state.backups.pending().len() < JOBS_MAX { Ok(()) } else { Err(Refusal::TooManyBackupJobs(JOBS_MAX)) }
}

pub(super) fn begin(
    state: &mut State,
    series: Series,
    repository: &str,
    volume: &str,
    task: Task,
) -> Outcome {
    state.backups.last_job += 1;
    let id = state.backups.last_job;
    state.backups.insert(Job {
        id,
        repository_id: series.0,
        repository: repository.to_owned(),
        volume_id: series.1,
        volume: volume.to_owned(),
        task,
        stage: JobStage::Pending,
        attempt: None,
        failures: 0,
        trouble: String::new(),
        hint: String::new(),
        uploaded_bytes: 0,
    });
    Outcome::BackupJob(id)
}

/// Gives a job to a mover, under a new number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginAttempt {
    /// The job.
    pub job: u64,
    /// The mover's name.
    pub mover: String,
    /// Its process.
    pub instance: InstanceId,
}

codec!(BeginAttempt <=> v1::BeginAttemptCommand { job, mover, instance });

impl BeginAttempt {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let backups = &mut state.backups;
        let own = backups.job(self.job).ok_or(Refusal::BackupJobChanged)?;
        // B1
        let writes_head = |job: &Job| job.series() == own.series() && job.task.lane() == Lane::Heads;
        let excludes = |job: &Job| job.id == own.id || (writes_head(job) && writes_head(own));
        if backups.pending().any(|job| excludes(job) && job.attempt.is_some()) {
            return Err(Refusal::BackupJobChanged);
        }
        let number = backups.last_number + 1;
        let job = backups.pending_mut(self.job).ok_or(Refusal::BackupJobChanged)?;
        job.attempt = Some(Attempt { number, mover: self.mover.clone(), instance: self.instance });
        backups.last_number = number;
        Ok(Outcome::Done)
    }
}

/// How an attempt has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AttemptEnd {
    /// It has done the job.
    Done,
    /// It has done a part, on which the next one builds.
    Partial,
    /// It has failed, but another one may succeed.
    Failed,
    /// The job cannot be done.
    Refused,
}

/// What has become of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AttemptResult {
    /// How it has ended.
    pub end: AttemptEnd,
    /// The random part of the name of the head to accept.
    pub head: Option<[u8; 16]>,
    /// What it has uploaded.
    pub uploaded_bytes: u64,
    /// Why it has failed.
    pub trouble: String,
    /// What to do about that.
    pub hint: String,
    /// B5: the number of a head that has superseded it.
    pub highest_number: Option<u64>,
    /// The backup that it has pinned.
    pub pinned: Option<Box<PinnedBackup>>,
    /// Whether it was a collection that has left nothing but a head.
    pub is_series_empty: bool,
    /// What it has learned about its series. Since format 9.
    pub findings: Option<Box<v1::SeriesFindings>>,
}

codec!(AttemptResult <=> v1::AttemptResult {
    end, head, uploaded_bytes, trouble, hint, highest_number, is_series_empty, pinned, findings
});

impl AttemptResult {
    /// That of an attempt which may be repeated.
    pub fn failed(trouble: String, hint: &str) -> Self {
        let (end, hint) = (AttemptEnd::Failed, hint.to_owned());
        Self {
            end,
            head: None,
            uploaded_bytes: 0,
            trouble,
            hint,
            highest_number: None,
            is_series_empty: false,
            pinned: None,
            findings: None,
        }
    }
}

/// Ends an attempt, and accepts its head.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndAttempt {
    /// The job.
    pub job: u64,
    /// The attempt. B1: refused unless it is still the current one.
    pub number: u64,
    /// What has become of it.
    pub result: AttemptResult,
}

impl Codec<v1::EndAttemptCommand> for EndAttempt {
    fn to_message(&self) -> v1::EndAttemptCommand {
        v1::EndAttemptCommand { job: self.job, number: self.number, result: Some(self.result.to_message()) }
    }

    fn from_message(message: v1::EndAttemptCommand) -> Result<Self, CodecError> {
        let result = message.result.ok_or(CodecError::Field("the result of an attempt"))?;
        Ok(Self { job: message.job, number: message.number, result: AttemptResult::from_message(result)? })
    }
}

impl EndAttempt {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { job: id, number, ref result } = *self;
        let job = state.backups.pending_mut(id).ok_or(Refusal::BackupJobChanged)?;
        job.attempt.take_if(|attempt| attempt.number == number).ok_or(Refusal::BackupJobChanged)?;
        let has_advanced = matches!(result.end, AttemptEnd::Done | AttemptEnd::Partial);
        job.failures = if has_advanced { 0 } else { job.failures + 1 };
        job.uploaded_bytes = job.uploaded_bytes.saturating_add(result.uploaded_bytes);
        (job.trouble, job.hint) = (result.trouble.clone(), result.hint.clone());
        let job = job.clone();
        if let Some(random) = result.head.filter(|_| has_advanced) {
            state.backups.accepted.insert(job.series(), Head { number, random });
        }
        if let Some(highest) = result.highest_number {
            state.backups.jump_above(highest);
        }
        if let (Task::Pin(task), AttemptEnd::Done, Some(found)) = (&job.task, result.end, &result.pinned) {
            let pin = UnclaimedPin { job: id, task: (**task).clone(), found: (**found).clone() };
            state.backups.unclaimed.insert(id, pin);
        }
        match result.end {
            AttemptEnd::Done => end(state, id, JobStage::Done),
            AttemptEnd::Partial => {}
            AttemptEnd::Failed if job.failures < FAILURES_MAX => {
                let text = format!("{} is tried again: {}", job.title(), job.trouble);
                state.record_once("backup_retried", &job.volume, text);
            }
            AttemptEnd::Failed | AttemptEnd::Refused => end(state, id, JobStage::Failed),
        }
        if let Some(findings) = &result.findings {
            read_back::note_findings(state, &job, findings);
        }
        if result.is_series_empty {
            series::forget_if_dead(state, job.series());
        }
        Ok(Outcome::Done)
    }
}

/// Gives up a job, whether or not a mover has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AbandonBackupJob {
    /// The job.
    pub job: u64,
    /// Why it cannot be done. If this is empty, somebody has cancelled it.
    pub trouble: String,
    /// What to do about that.
    pub hint: String,
}

codec!(AbandonBackupJob <=> v1::AbandonBackupJobCommand { job, trouble, hint });

impl AbandonBackupJob {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let job = state.backups.pending_mut(self.job).ok_or(Refusal::BackupJobNotPending(self.job))?;
        (job.trouble, job.hint) = (self.trouble.clone(), self.hint.clone());
        end(state, self.job, if self.trouble.is_empty() { JobStage::Cancelled } else { JobStage::Failed });
        Ok(Outcome::BackupJob(self.job))
    }
}

/// Ends a pending job, and releases its snapshot.
fn end(state: &mut State, id: u64, stage: JobStage) {
    let Some(job) = state.backups.end(id, stage) else { return };
    state.index.released.extend(job.task.snapshot().map(|snapshot| (job.volume_id, snapshot)));
    if !job.task.is_about_pin() {
        series::note_end(state, &job);
        read_back::note_end(state, &job);
    }
    if let Task::Pin(task) = &job.task
        && !state.backups.unclaimed.contains_key(&id)
    {
        // An attempt may have written it all the same.
        state.unpin(&task.backup, task.pin);
    }
    // B9: the repository may be away for long, and nobody would ask again.
    if let (JobStage::Failed, Task::Announce(task)) = (stage, &job.task)
        && !task.is_planned
        && job.failures >= FAILURES_MAX
    {
        return state.announce((**task).clone());
    }
    let (kind, what) = match (stage, &job.task) {
        (JobStage::Done, Task::Announce(_)) => ("promotion_announced", "was written".to_owned()),
        (JobStage::Done, Task::Pin(_) | Task::Unpin(_)) => return,
        (JobStage::Done, Task::BackUp { .. }) => ("backup_created", "is complete".to_owned()),
        (JobStage::Done, Task::Prune { .. } | Task::Collect | Task::Check { .. }) => return,
        (JobStage::Done, Task::ReadBack(_) | Task::Mark(_) | Task::Search) => return,
        (JobStage::Done, Task::Expire { .. }) if job.trouble.is_empty() => {
            ("backups_expired", "is complete".to_owned())
        }
        (JobStage::Done, Task::Expire { .. }) => {
            ("expiry_postponed", format!("is put off for a day: {}", job.trouble))
        }
        (JobStage::Done, Task::Repair) => ("series_repaired", "is complete".to_owned()),
        (JobStage::Done, Task::Delete { .. } | Task::DeleteSeries { .. }) => {
            ("backup_deleted", "is complete".to_owned())
        }
        (JobStage::Cancelled, _) => ("backup_cancelled", "was cancelled".to_owned()),
        (JobStage::Failed | JobStage::Pending, _) => {
            ("backup_failed", format!("has failed: {}", job.trouble))
        }
    };
    state.record(kind, &job.volume, format!("{} {what}", job.title()));
    if stage == JobStage::Done && job.task.is_withdrawal() {
        demotion::note_withdrawal(state, &job);
    }
}
