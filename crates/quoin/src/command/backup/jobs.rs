//! `quoin backup jobs` and `cancel`, and how other commands wait for a job.

use crate::client::{Client, Cluster};
use crate::command::wait::{Deadline, Progress, wait_until};
use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use crate::view::table::table;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::backup_task::Kind as Task;
use quoin_api::v1::{
    BackUpTask, BackupJob, BackupJobStage, BackupJobStatus, CancelBackupJobRequest, ListBackupJobsRequest,
};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// For how long a wait continues while no manager answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const JOBS_HINT: &str = "`quoin backup jobs` shows the jobs";

#[derive(Debug, Args)]
pub(crate) struct JobsArgs {
    /// Also list those that have ended lately
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CancelArgs {
    /// The job's number, which `quoin backup jobs` shows
    job: u64,
}

/// A job, as the managers have described it.
pub(crate) struct Job {
    pub(crate) job: BackupJob,
    detail: String,
    done_bytes: u64,
    total_bytes: u64,
}

impl From<BackupJobStatus> for Job {
    fn from(BackupJobStatus { job, detail, done_bytes, total_bytes }: BackupJobStatus) -> Self {
        Self { job: job.unwrap_or_default(), detail, done_bytes, total_bytes }
    }
}

impl Job {
    /// What it does, and the name of its backup.
    fn task(&self) -> (&'static str, &str) {
        match self.job.task.as_ref().and_then(|task| task.kind.as_ref()) {
            Some(Task::Pin(task)) => ("pin", task.backup.as_ref().map_or("", |backup| &backup.name)),
            Some(Task::Announce(task)) => {
                ("announce", task.backup.as_ref().map_or("", |backup| &backup.name))
            }
            Some(Task::Unpin(task)) => ("unpin", task.backup.as_ref().map_or("", |backup| &backup.name)),
            Some(Task::BackUp(task)) => ("create", task.name.as_str()),
            Some(Task::Delete(task)) => ("delete", task.name.as_str()),
            Some(Task::Prune(_)) => ("prune", ""),
            Some(Task::Expire(_)) => ("expire", ""),
            Some(Task::Collect(_)) => ("collect", ""),
            Some(Task::Check(_)) => ("check", ""),
            Some(Task::DeleteSeries(_)) => ("delete", ""),
            Some(Task::Repair(_)) => ("repair", ""),
            Some(Task::ReadBack(_)) => ("read", ""),
            Some(Task::Mark(_)) => ("mark", ""),
            Some(Task::Search(_)) => ("search", ""),
            None => ("unknown", ""),
        }
    }

    /// `VOLUME@BACKUP`, or only the volume if the job is not about one backup.
    pub(crate) fn backup(&self) -> String {
        match self.task().1 {
            "" => self.job.volume.clone(),
            name => format!("{}@{name}", self.job.volume),
        }
    }

    /// What it works on, as the object of a sentence.
    pub(super) fn object(&self) -> String {
        let what = if self.task().1.is_empty() { "the backups of" } else { "backup" };
        format!("{what} {}", self.backup())
    }

    fn state(&self) -> &'static str {
        match self.job.stage() {
            BackupJobStage::Pending => "pending",
            BackupJobStage::Done => "done",
            BackupJobStage::Failed => "failed",
            BackupJobStage::Cancelled => "cancelled",
            BackupJobStage::Unspecified => "unknown",
        }
    }

    pub(crate) fn json(&self) -> Value {
        let (job, (task, name)) = (&self.job, self.task());
        // Progress comes from the mover that has the job, and none has it any more.
        let done_bytes = if job.stage() == BackupJobStage::Done { self.total_bytes } else { self.done_bytes };
        json!({
            "job": job.id,
            "task": task,
            "volume": job.volume,
            "name": name,
            "repository": job.repository,
            "state": self.state(),
            "detail": self.detail,
            "mover": job.attempt.as_ref().map(|attempt| &attempt.mover),
            "done_bytes": done_bytes,
            "total_bytes": self.total_bytes,
            "uploaded_bytes": job.uploaded_bytes,
            "failures": job.failures,
            "error": Some(&job.trouble).filter(|trouble| !trouble.is_empty()),
        })
    }

    fn row(&self) -> Vec<String> {
        let mut notes = vec![self.detail.clone(), self.job.trouble.clone()];
        if self.job.attempt.is_some() && self.total_bytes > 0 {
            notes.insert(1, format!("at {} of {}", Size(self.done_bytes), Size(self.total_bytes)));
        }
        notes.retain(|note| !note.is_empty());
        let (id, repository) = (self.job.id.to_string(), self.job.repository.clone());
        let state = if words::is_failing(&self.job) { "failing" } else { self.state() };
        vec![id, self.task().0.to_owned(), self.backup(), repository, state.to_owned(), notes.join("; ")]
    }

    /// Managers whose state was rebuilt may have given its number to another job. The snapshot does not count, because
    /// that is taken again if a client connects.
    fn is_same(&self, other: &Self) -> bool {
        let without_snapshot = |job: &BackupJob| match job.task.clone()?.kind? {
            Task::BackUp(task) => Some(Task::BackUp(BackUpTask { snapshot: 0, ..task })),
            task => Some(task),
        };
        self.job.volume_id == other.job.volume_id
            && without_snapshot(&self.job) == without_snapshot(&other.job)
    }

    /// Waits until the job is done. It continues if the command is interrupted.
    pub(crate) async fn wait(self, client: &Client) -> Result<Self, Failure> {
        let (id, mut bar) = (self.job.id, Progress::new(client.output, super::check::BAR));
        let (mut answered_at, mut last_trouble) = (Instant::now(), String::new());
        wait_until(async || {
            let reply = client.ask(Cluster::list_backup_jobs, ListBackupJobsRequest { id }).await;
            let jobs = match reply.map_err(Failure::from) {
                Err(failure) if failure.kind != Kind::Unavailable => return Err(failure),
                Err(_) if answered_at.elapsed() < SILENCE_MAX => return Ok(None),
                Err(failure) => return Err(failure.hint(format!("job {id} may continue: {JOBS_HINT}"))),
                Ok(reply) => reply.jobs,
            };
            answered_at = Instant::now();
            let found = jobs.into_iter().map(Self::from).find(|now| now.is_same(&self));
            let now =
                found.ok_or_else(|| Failure::failed(format!("job {id} was forgotten")).hint(JOBS_HINT))?;
            match now.job.stage() {
                // The size is that of the snapshot, which may have been deleted with the end of the job.
                BackupJobStage::Done => {
                    return Ok(Some(Self { total_bytes: now.total_bytes.max(self.total_bytes), ..now }));
                }
                BackupJobStage::Pending => {}
                _ => return Err(now.failure()),
            }
            if !now.job.trouble.is_empty() && now.job.trouble != last_trouble && !client.is_json() {
                last_trouble.clone_from(&now.job.trouble);
                eprintln!("warning: {last_trouble}; the job is tried again");
            }
            bar.show(now.done_bytes, now.total_bytes.max(1), now.detail);
            Ok(None)
        })
        .await
    }

    /// The same, up to a deadline.
    pub(crate) async fn wait_within(self, client: &Client, deadline: Deadline) -> Result<Self, Failure> {
        let message = format!("job {} to {} {} is not done yet", self.job.id, self.task().0, self.object());
        let late = || Failure::unavailable(message).hint(format!("it continues: {JOBS_HINT}"));
        deadline.limit(self.wait(client), late).await
    }

    fn failure(&self) -> Failure {
        let why =
            if self.job.trouble.is_empty() { "the job was cancelled" } else { self.job.trouble.as_str() };
        let hint = match self.job.hint.as_str() {
            "" => "`quoin backup list` shows the backups that exist",
            hint => hint,
        };
        Failure::failed(format!("cannot {} {}: {why}", self.task().0, self.object())).hint(hint)
    }
}

pub(super) async fn list(client: &Client, args: &JobsArgs) -> Result<Report, Failure> {
    let reply = client.ask(Cluster::list_backup_jobs, ListBackupJobsRequest { id: 0 }).await?;
    let all = reply.jobs.into_iter().map(Job::from);
    let jobs: Vec<Job> = all.filter(|one| args.all || one.job.stage() == BackupJobStage::Pending).collect();
    let heading = ["JOB", "TASK", "BACKUP", "REPOSITORY", "STATE", "DETAIL"];
    let text = table(&heading, jobs.iter().map(Job::row).collect(), 0, "no jobs");
    Ok(Report::new(text, json!({ "jobs": jobs.iter().map(Job::json).collect::<Vec<_>>() })))
}

pub(super) async fn cancel(client: &Client, args: &CancelArgs) -> Result<Report, Failure> {
    let job =
        Job::from(client.ask(Cluster::cancel_backup_job, CancelBackupJobRequest { id: args.job }).await?);
    let text = format!(
        "cancelled job {}\nIf it was about to finish, it may still {} {}.\n",
        args.job,
        job.task().0,
        job.backup()
    );
    Ok(Report::new(text, job.json()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::BackupTask;

    fn backing_up(volume_id: u64, name: &str, snapshot: u64) -> Job {
        let kind = Some(Task::BackUp(BackUpTask { name: name.to_owned(), snapshot, ..Default::default() }));
        let job = BackupJob { volume_id, task: Some(BackupTask { kind }), ..Default::default() };
        BackupJobStatus { job: Some(job), ..Default::default() }.into()
    }

    #[test]
    fn a_job_is_still_recognized_after_its_snapshot_was_taken_again() {
        let job = backing_up(1, "monday", 7);
        assert!(job.is_same(&backing_up(1, "monday", 8)));
        assert!(!job.is_same(&backing_up(1, "tuesday", 7)));
        assert!(!job.is_same(&backing_up(2, "monday", 7)));
    }
}
