//! Gives jobs to movers, accepts their heads, and takes the jobs of silent movers back (rule B1).

use super::Duty;
use crate::view::View;
use crate::view::backups::{awaits_snapshot, subject};
use quoin_cluster::backups::{Attempt, Job, Lane, Series, Task};
use quoin_cluster::commands::{AbandonBackupJob, AttemptEnd, AttemptResult, BeginAttempt, EndAttempt};
use quoin_cluster::planner::expiry;
use quoin_cluster::{ClusterTime, Command, Format};
use quoin_types::InstanceId;
use std::collections::{BTreeMap, BTreeSet};

/// The most commands of one run.
const AT_ONCE: usize = 64;
/// How many jobs about pins a mover gets at once. They come on top of its others, so that no restore waits for a backup.
const PIN_JOBS_MAX: usize = 16;
/// The same for those that only read, so that no backup waits for them. Each has another repository, and takes 40 MiB.
const READING_JOBS_MAX: usize = 4;
/// For how many heartbeats a job waits for a repository whose name another one has. Its movers may only be restarting.
const REPLACED_AFTER: u32 = 60;

/// How many more jobs of each lane each mover may get.
type Room = BTreeMap<Lane, BTreeMap<InstanceId, usize>>;

#[derive(Debug, Default)]
pub(crate) struct BackupJobs {
    /// Since when this leader has seen each job wait after so many failures.
    failed_at: BTreeMap<(u64, u32), ClusterTime>,
    /// Since when this leader has seen each job wait for a repository that was replaced.
    replaced_at: BTreeMap<u64, ClusterTime>,
}

impl Duty for BackupJobs {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (backups, mut commands) = (view.state.backups(), Vec::new());
        let mut room = Room::new();
        for (instance, mover) in view.live.online_movers() {
            let lanes = [
                (Lane::Heads, mover.jobs_max),
                (Lane::Pins, PIN_JOBS_MAX),
                (Lane::Reading, READING_JOBS_MAX),
            ];
            for (lane, jobs_max) in lanes {
                room.entry(lane).or_default().insert(instance, jobs_max);
            }
        }
        for (job, attempt) in backups.pending().filter_map(|job| Some((job, job.attempt.as_ref()?))) {
            let room = room.entry(job.task.lane()).or_default();
            room.entry(attempt.instance).and_modify(|room| *room = room.saturating_sub(1));
        }
        let before = std::mem::take(&mut self.failed_at);
        let running = backups.pending().filter(|job| job.attempt.is_some() && job.task.lane() == Lane::Heads);
        let mut busy: BTreeSet<Series> = running.map(Job::series).collect();
        let mut pausing = BTreeMap::<Series, &str>::new();
        for job in backups.pending() {
            // The jobs of a series keep their order, even if the first one has to wait.
            let is_next = job.task.lane() != Lane::Heads
                || (busy.insert(job.series())
                    && pausing.get(&job.series()).is_none_or(|name| may_overtake(job, name)));
            let is_pausing = job.attempt.is_none() && !self.has_paused(view, job, &before);
            if is_next
                && is_pausing
                && let Task::BackUp { name, .. } = &job.task
            {
                busy.remove(&job.series());
                pausing.insert(job.series(), name);
            }
            let room = room.entry(job.task.lane()).or_default();
            let command = match &job.attempt {
                Some(attempt) => ended(view, job, attempt).or_else(|| without_snapshot(view, job)),
                None => without_snapshot(view, job).or_else(|| reprieved(view, job)).or_else(|| {
                    let may_begin = is_next && !is_pausing && commands.len() < AT_ONCE;
                    if may_begin { assign(view, job, room) } else { None }
                }),
            };
            if commands.len() < AT_ONCE {
                commands.extend(command);
            }
        }
        let room = AT_ONCE - commands.len();
        commands.extend(self.without_repository(view).into_iter().take(room));
        commands
    }
}

impl BackupJobs {
    /// Gives up the jobs whose repository was replaced. They would keep their snapshots, and hold up their policies.
    fn without_repository(&mut self, view: View<'_>) -> Vec<Command> {
        let before = std::mem::take(&mut self.replaced_at);
        let mut commands = Vec::new();
        // Pins and notices hold up nothing, and another site may still use that repository.
        let waiting =
            view.state.backups().pending().filter(|job| job.attempt.is_none() && !job.task.is_about_pin());
        for job in waiting.filter(|job| view.is_replaced(&job.repository, job.repository_id)) {
            let since = before.get(&job.id).copied().unwrap_or(view.now());
            self.replaced_at.insert(job.id, since);
            // The snapshot of a deleted volume may be all that is left of it, so only a person gives that up.
            let has_last_data = subject(view.state, job).is_some_and(|(volume, _)| volume.retained.is_some());
            if !has_last_data && view.now().since(since) >= view.live.interval() * REPLACED_AFTER {
                let trouble = "the movers now have another repository under that name".to_owned();
                let hint = "make new backups there; policies do that by themselves".to_owned();
                commands.push(AbandonBackupJob { job: job.id, trouble, hint }.into());
            }
        }
        commands
    }

    /// The first failure is followed by another attempt at once. After that, the pause doubles.
    fn has_paused(&mut self, view: View<'_>, job: &Job, before: &BTreeMap<(u64, u32), ClusterTime>) -> bool {
        if job.failures < 2 {
            return true;
        }
        let since = before.get(&(job.id, job.failures)).copied().unwrap_or(view.now());
        self.failed_at.insert((job.id, job.failures), since);
        view.now().since(since) >= view.live.interval() * 2_u32.saturating_pow(job.failures - 1)
    }
}

/// Whether a job may run while an earlier backup of its series pauses after failures. That may lack the room which the job
/// makes.
fn may_overtake(job: &Job, backup: &str) -> bool {
    job.task == Task::Collect || matches!(&job.task, Task::Delete { name } if name != backup)
}

/// Ends an attempt whose mover has finished it, or is gone.
fn ended(view: View<'_>, job: &Job, attempt: &Attempt) -> Option<Command> {
    let mover = view.live.movers().get(&attempt.instance);
    let is_gone = mover.map_or(!view.live.is_leader_new(), |mover| !view.live.is_mover_online(mover));
    let result = match mover.and_then(|mover| mover.results.get(&attempt.number)) {
        Some(result) => {
            view.try_another_mover(job, result).unwrap_or_else(|| judged(view, job, result.clone()))
        }
        None if is_gone => {
            let how = if mover.is_some_and(|mover| mover.left) { "was stopped" } else { "no longer reports" };
            AttemptResult::failed(format!("mover {} {how}", attempt.mover), "see that mover's log")
        }
        None => return None,
    };
    Some(EndAttempt { job: job.id, number: attempt.number, result }.into())
}

/// A result as the state takes it.
fn judged(view: View<'_>, job: &Job, mut result: AttemptResult) -> AttemptResult {
    result.findings.take_if(|_| view.state.format() < Format::V9);
    // Whoever waits for a backup should hear at once of what will not pass. The snapshot of a deleted volume gets its tries.
    let may_give_up = subject(view.state, job).is_some_and(|(volume, _)| volume.retained.is_none());
    let is_denied =
        view.failed_writes(job.repository_id).is_some_and(|all| all.iter().all(|(_, trial)| trial.is_denied));
    if result.end == AttemptEnd::Failed && may_give_up && is_denied {
        result.end = AttemptEnd::Refused;
    }
    result
}

/// Gives up a job whose snapshot has ended with its attachment, or was lost.
fn without_snapshot(view: View<'_>, job: &Job) -> Option<Command> {
    (job.task.snapshot().is_some() && subject(view.state, job).is_none()).then(|| {
        let trouble = "its snapshot could not be taken, or was lost".to_owned();
        let hint =
            "that happens if the volume is detached by force at that moment; make another backup".to_owned();
        AbandonBackupJob { job: job.id, trouble, hint }.into()
    })
}

/// Cancels a pruning that would go by a clock in doubt, and an expiry whose policy was corrected or whose volume was
/// undeleted while it waited. The next backup is followed by another pruning.
fn reprieved(view: View<'_>, job: &Job) -> Option<Command> {
    let record =
        || view.state.backups().records_of(job.volume_id).find(|record| record.series() == job.series());
    let is_due = match &job.task {
        Task::Prune { policy, .. } => {
            let runs = record().and_then(|record| record.runs.get(policy));
            view.live.believes(runs.map_or(0, |runs| runs.backed_up_unix_ms))
        }
        Task::Expire { policy } => {
            let elapsed_ms = view.live.elapsed_ms(view.state);
            record().is_some_and(|record| expiry::has_expired(view.state, record, policy, elapsed_ms))
        }
        _ => return None,
    };
    (!is_due).then(|| AbandonBackupJob { job: job.id, trouble: String::new(), hint: String::new() }.into())
}

/// Chooses the mover with the most room. After a failure they take turns, because one of them may be at fault.
fn assign(view: View<'_>, job: &Job, room: &mut BTreeMap<InstanceId, usize>) -> Option<Command> {
    if room.values().all(|room| *room == 0) || awaits_snapshot(view.state, job) {
        return None;
    }
    let able = view.live.online_movers().filter(|(instance, mover)| room[instance] > 0 && mover.can_do(job));
    let mut able: Vec<_> = able.collect();
    if job.task.lane() == Lane::Heads && view.failed_writes(job.repository_id).is_none() {
        able.retain(|(_, mover)| mover.failed_write(job.repository_id).is_none());
    }
    // A refused pin gets few attempts, so their order must not change in between.
    if job.failures == 0 || !job.task.is_about_pin() {
        able.sort_by_key(|(instance, _)| std::cmp::Reverse(room[instance]));
    }
    let (instance, mover) = able[(job.failures as usize).checked_rem(able.len())?];
    room.entry(instance).and_modify(|room| *room -= 1);
    Some(BeginAttempt { job: job.id, mover: mover.name.clone(), instance }.into())
}
