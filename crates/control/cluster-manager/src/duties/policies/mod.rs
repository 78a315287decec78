//! Takes the snapshots that policies ask for, and deletes those that they no longer keep.
//!
//! The duty goes round all volumes, a bounded number in each run. It sets no timers, so a clock that jumps or a new
//! leader changes nothing but what the next round finds. Volumes that are due wait in a queue, which keeps a policy for
//! the whole cluster from flooding the log or taking all stewards.
//!
//! A policy that makes backups takes its snapshots here too. The command that keeps one also begins its job.

mod announcer;
mod memory;

use super::Duty;
use crate::findings::survey::{Delay, Survey};
use crate::view::View;
use announcer::Announcer;
use memory::NodeMemory;
use quoin_api::v1;
use quoin_cluster::backups::JOBS_MAX;
use quoin_cluster::commands::{BeginScheduled, DeleteSnapshot};
use quoin_cluster::planner::policies::{self, Obstacle, Standing};
use quoin_cluster::policy::Policy;
use quoin_cluster::rules::GROUP_MEMBERS_MAX;
use quoin_cluster::{ClusterTime, Command, State, Volume};
use quoin_types::VolumeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// About how many pairs of a volume and a policy one run examines, and how many commands it returns.
const EXAMINED_MAX: usize = 2048;
const COMMANDS_MAX: usize = 256;
/// The most snapshots of attached volumes that are taken at once.
const AT_ONCE: usize = 256;
/// The same for detached volumes, for each gateway. That leaves half of its stewards for repairs.
const STEWARDED_AT_ONCE: usize = super::stewards::STEWARDED_MAX / 2;
/// A snapshot that takes longer no longer keeps others waiting.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// No backup is begun while so many jobs are pending. Each keeps a snapshot, and people need room for their own.
const PENDING_MAX: usize = JOBS_MAX / 4;
/// The pause after a snapshot that came to nothing. It doubles so many times.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const DOUBLINGS_MAX: u32 = 6;
/// After so many runs that have backed up only a part of a group, it keeps to its schedule. Each further one would add a
/// backup to the other volumes, and those count among the ones that are kept.
const PARTIAL_RUNS_MAX: u32 = 2;

/// What gets a snapshot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Job {
    policy: String,
    /// `None` for all volumes of the policy, as a group.
    volume: Option<VolumeId>,
}

/// A job that is due, until its snapshot is ready or its backup complete.
#[derive(Debug, Default)]
struct Wait {
    since: ClusterTime,
    /// The id of the policy's newest snapshot at that time, or the time of its newest backup.
    newest: Option<u64>,
    /// The time of the newest backup of any of its volumes, and how often that has changed without ending the wait.
    backed_up: Option<u64>,
    partial_runs: u32,
    /// The last run that somebody had asked for at that time.
    requested: Option<v1::PolicyRun>,
    /// The last round that has found it due.
    round: u64,
    is_queued: bool,
    attempts: u32,
    not_before: ClusterTime,
}

/// The jobs of either attached or detached volumes.
#[derive(Debug, Default)]
struct Lane {
    queue: VecDeque<Job>,
    begun: Vec<(Job, ClusterTime)>,
}

#[derive(Debug, Default)]
pub(crate) struct Policies {
    round: u64,
    /// The volume with which the present round continues; `None` between two rounds.
    next: Option<VolumeId>,
    next_round_at: ClusterTime,
    waits: BTreeMap<Job, Wait>,
    /// For attached volumes, and for detached ones.
    lanes: [Lane; 2],
    /// The volumes of each policy for a group, as the last round has found them.
    groups: BTreeMap<String, Vec<VolumeId>>,
    memory: NodeMemory,
    /// The [`backlog`] in this run.
    backlog: usize,
    /// What the present round has found so far.
    partial: Survey,
    /// What the last round has found.
    survey: Option<Survey>,
    announcer: Announcer,
}

impl Duty for Policies {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let mut commands = Vec::new();
        self.backlog = backlog(view);
        self.follow_begun(view, &mut commands);
        self.continue_round(view, &mut commands);
        self.begin_queued(view, &mut commands);
        commands
    }
}

impl Policies {
    /// What the last round has found; `None` until this leader has completed one.
    pub(crate) fn survey(&self) -> Option<&Survey> {
        self.survey.as_ref()
    }

    /// A round may take half a minute, so the snapshots that were begun are looked at more often.
    fn follow_begun(&mut self, view: View<'_>, commands: &mut Vec<Command>) {
        for lane in 0..self.lanes.len() {
            let mut begun = std::mem::take(&mut self.lanes[lane].begun);
            begun.retain(|(job, at)| {
                self.resolve(view.state, job).is_some_and(|(policy, volumes)| {
                    self.visit(view, job, policy, &volumes, commands).0 == Standing::Taking
                        && view.now().since(*at) < STUCK_AFTER
                })
            });
            self.lanes[lane].begun = begun;
        }
    }

    fn continue_round(&mut self, view: View<'_>, commands: &mut Vec<Command>) {
        let first = match self.next.take() {
            Some(next) => next,
            None if view.now() < self.next_round_at => return,
            None => {
                self.round += 1;
                self.next_round_at = view.now().after(view.live.interval());
                self.memory = NodeMemory::default();
                VolumeId(0)
            }
        };
        let (state, mut examined) = (view.state, 0);
        for (id, volume) in state.volumes().range(first..) {
            if examined >= EXAMINED_MAX || commands.len() >= COMMANDS_MAX {
                self.next = Some(*id);
                return;
            }
            // Finding that a policy does not apply is cheap.
            examined += 1 + state.policies().len() / 16;
            if !volume.deleting && volume.retained.is_none() && volume.is_primary() {
                self.partial.check_labels(state, volume);
            }
            for policy in state.policies().values().filter(|policy| policies::covers(state, policy, volume)) {
                if is_in_group(policy, volume) {
                    self.partial.add_member(policy, *id);
                } else {
                    examined += 1;
                    self.examine(view, &Job { policy: policy.name.clone(), volume: Some(*id) }, commands);
                }
            }
        }
        self.end_round(view, commands);
    }

    fn end_round(&mut self, view: View<'_>, commands: &mut Vec<Command>) {
        self.groups = std::mem::take(&mut self.partial.members);
        for policy in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.examine(view, &Job { policy, volume: None }, commands);
        }
        self.partial.add_surplus();
        self.waits.retain(|_, wait| wait.round == self.round);
        let survey = std::mem::take(&mut self.partial);
        commands.extend(self.announcer.events(view, &survey));
        self.survey = Some(survey);
    }

    /// Visits a job as part of a round.
    fn examine(&mut self, view: View<'_>, job: &Job, commands: &mut Vec<Command>) {
        let Some((policy, volumes)) = self.resolve(view.state, job) else { return };
        let (standing, delay) = self.visit(view, job, policy, &volumes, commands);
        let waited = self.waits.get(job).map_or(Duration::ZERO, |wait| view.now().since(wait.since));
        for volume in volumes {
            self.partial.add(
                view.state,
                view.live,
                policy,
                volume,
                standing,
                delay.map(|delay| (delay, waited)),
            );
        }
    }

    /// Applies retention if a job's snapshot has become ready or finds no room, and queues the job if it is due.
    /// Returns where it stands, and what it waits for.
    fn visit(
        &mut self,
        view: View<'_>,
        job: &Job,
        policy: &Policy,
        volumes: &[&Volume],
        commands: &mut Vec<Command>,
    ) -> (Standing, Option<Delay>) {
        let (newest, backed_up) = match policy.repository {
            Some(_) => {
                let times = volumes.iter().map(|volume| policies::last_taken(view.state, policy, volume));
                (times.clone().min().flatten(), times.max().flatten())
            }
            None => {
                (volumes.iter().filter_map(|volume| Some(policies::newest(policy, volume)?.id.0)).max(), None)
            }
        };
        let standing = standing(view, policy, volumes);
        // Only one leader sees a snapshot become ready, and only once. If that is missed, the next one deletes two.
        if self.waits.get(job).is_some_and(|wait| newest > wait.newest) {
            self.waits.remove(job);
            // An earlier leader may have dated it.
            let is_believed = |volume: &&&Volume| {
                policies::newest(policy, volume)
                    .is_some_and(|newest| view.live.believes(newest.created_unix_ms))
            };
            commands.extend(volumes.iter().filter(is_believed).flat_map(|volume| deletions(policy, volume)));
        } else if standing == Standing::Blocked(Obstacle::TooMany)
            && view.live.believes(view.live.surroundings().unix_ms)
        {
            // There is no next one then. This ends at the limit, so a wrong clock still cannot wipe out the history.
            let full = volumes.iter().filter(|volume| policies::has_too_many(view.state, policy, volume));
            commands.extend(full.flat_map(|volume| deletions(policy, volume)));
        }
        let delay = match standing {
            Standing::Current | Standing::Unused => {
                self.waits.remove(job);
                return (standing, None);
            }
            Standing::Taking => Some(Delay::Taking),
            Standing::Uploading => Some(Delay::Uploading),
            Standing::Blocked(obstacle) => Some(Delay::Blocked(obstacle)),
            Standing::Due => self.hindrance(view, policy, volumes),
        };
        let requested = view.state.requested_run(&policy.name);
        let new = || Wait { since: view.now(), newest, backed_up, requested, ..Wait::default() };
        let wait = self.waits.entry(job.clone()).or_insert_with(new);
        wait.round = self.round;
        // Somebody waits for this run, and has probably mended what made the last ones fail.
        if std::mem::replace(&mut wait.requested, requested) != requested {
            (wait.attempts, wait.partial_runs, wait.not_before) = (0, 0, view.now());
        }
        wait.partial_runs += u32::from(std::mem::replace(&mut wait.backed_up, backed_up) != backed_up);
        let is_current = |volume: &&Volume| self::standing(view, policy, &[volume]) == Standing::Current;
        if standing == Standing::Due
            && wait.partial_runs >= PARTIAL_RUNS_MAX
            && volumes.iter().any(is_current)
        {
            return (standing, Some(Delay::GroupIncomplete));
        }
        if delay.is_none() && !wait.is_queued && view.now() >= wait.not_before {
            wait.is_queued = true;
            self.lanes[lane_of(volumes)].queue.push_back(job.clone());
        }
        let failed = if policy.repository.is_some() { Delay::BackupFailed } else { Delay::Failed };
        (standing, delay.or(Some(if wait.attempts > 0 { failed } else { Delay::Queued })))
    }

    /// What only the leader knows against a snapshot of these volumes.
    fn hindrance(&mut self, view: View<'_>, policy: &Policy, volumes: &[&Volume]) -> Option<Delay> {
        if volumes.len() > GROUP_MEMBERS_MAX {
            return Some(Delay::GroupTooLarge);
        }
        if view.live.surroundings().are_managers_full {
            return Some(Delay::ManagersFull);
        }
        if view.live.online_gateways().next().is_none() {
            return Some(Delay::NoGateway);
        }
        if let Some(repository) = &policy.repository {
            if view.repository(repository).is_err() {
                return Some(Delay::NoMover);
            }
            if self.backlog >= PENDING_MAX {
                return Some(Delay::MoversBusy);
            }
        }
        volumes.iter().find_map(|volume| self.memory.lacking(view, volume)).map(Delay::NodeMemory)
    }

    fn begin_queued(&mut self, view: View<'_>, commands: &mut Vec<Command>) {
        // A new leader does not know yet which volumes are idle, and how much memory the nodes have.
        if view.live.is_leader_new() || self.lanes.iter().all(|lane| lane.queue.is_empty()) {
            return;
        }
        let stewarded = AT_ONCE.min(view.live.online_gateways().count() * STEWARDED_AT_ONCE);
        for (lane, at_once) in [AT_ONCE, stewarded].into_iter().enumerate() {
            for _ in 0..EXAMINED_MAX {
                let Lane { queue, begun } = &mut self.lanes[lane];
                let Some(job) = queue.pop_front_if(|_| begun.len() < at_once) else { break };
                if let Some(command) = self.begin(view, &job, lane) {
                    commands.push(command);
                    self.lanes[lane].begun.push((job, view.now()));
                }
            }
        }
    }

    /// Begins a job whose turn has come, if nothing has changed meanwhile. Otherwise the next round finds it again.
    fn begin(&mut self, view: View<'_>, job: &Job, lane: usize) -> Option<Command> {
        self.waits.get_mut(job).filter(|wait| wait.is_queued)?.is_queued = false;
        let ((policy, volumes), unix_ms) = (self.resolve(view.state, job)?, view.live.surroundings().unix_ms);
        let is_due = standing(view, policy, &volumes) == Standing::Due;
        if !is_due || lane_of(&volumes) != lane || self.hindrance(view, policy, &volumes).is_some() {
            return None;
        }
        volumes.iter().for_each(|volume| self.memory.take(view.state, volume));
        let wait = self.waits.get_mut(job)?;
        wait.not_before = view.now().after(RETRY_AFTER * (1 << wait.attempts.min(DOUBLINGS_MAX)));
        wait.attempts = wait.attempts.saturating_add(1);
        let (name, repository_id) = match &policy.repository {
            Some(repository) => {
                let name = policies::backup_name(view.state, policy, &volumes, unix_ms);
                (name, Some(view.repository(repository).ok()?.0))
            }
            None => (policies::snapshot_name(policy, &volumes, unix_ms), None),
        };
        let volumes = volumes.iter().map(|volume| volume.id).collect();
        Some(BeginScheduled { policy: policy.name.clone(), volumes, name, repository_id }.into())
    }

    /// A job's policy and volumes, if it still has any.
    fn resolve<'a>(&self, state: &'a State, job: &Job) -> Option<(&'a Policy, Vec<&'a Volume>)> {
        let policy = state.policies().get(&job.policy)?;
        let ids = if job.volume.is_none() { self.groups.get(&job.policy)? } else { job.volume.as_slice() };
        let is_its = |volume: &&Volume| {
            policies::covers(state, policy, volume) && is_in_group(policy, volume) == job.volume.is_none()
        };
        let volumes: Vec<_> = ids.iter().filter_map(|id| state.volumes().get(id)).filter(is_its).collect();
        (!volumes.is_empty()).then_some((policy, volumes))
    }
}

fn standing(view: View<'_>, policy: &Policy, volumes: &[&Volume]) -> Standing {
    let standing =
        policies::standing(view.state, policy, volumes, view.live.surroundings().unix_ms, |volume| {
            view.live.current_report(volume).filter(|report| report.clients == 0)?.unchanged_since
        });
    if standing == Standing::Current && volumes.iter().any(|volume| has_lost_backups(view, policy, volume)) {
        return policies::due_unless_blocked(view.state, policy, volumes);
    }
    standing
}

/// Whether a policy has backed up a volume, but only to repositories that were replaced since.
fn has_lost_backups(view: View<'_>, policy: &Policy, volume: &Volume) -> bool {
    let are_replaced = view.state.backups().records_of(volume.id).filter_map(|record| {
        let runs = record.runs_of(policy).filter(|runs| runs.backed_up_unix_ms > 0)?;
        Some(view.is_replaced(&runs.repository, record.repository_id))
    });
    are_replaced.min() == Some(true)
}

/// How many pending jobs count against further backups. Those of a repository that is away must not stop the policies of
/// the others, as long as room is left for people's own.
fn backlog(view: View<'_>) -> usize {
    let open: BTreeSet<_> = view.live.online_movers().flat_map(|(_, mover)| mover.open()).collect();
    let backups = view.state.backups();
    let stranded = backups.pending().filter(|job| !open.contains(&job.repository_id)).count();
    backups.pending().len() - stranded.min(JOBS_MAX / 2)
}

/// A deleted claim has left its group, and gets its last backup alone.
fn is_in_group(policy: &Policy, volume: &Volume) -> bool {
    policy.group && !volume.is_in_bin()
}

fn lane_of(volumes: &[&Volume]) -> usize {
    usize::from(volumes.iter().all(|volume| volume.serving().is_none()))
}

fn deletions(policy: &Policy, volume: &Volume) -> impl Iterator<Item = Command> {
    let expired = policies::to_delete(policy, volume).into_iter();
    expired.map(|snapshot| DeleteSnapshot { volume: volume.name.clone(), name: snapshot.name.clone() }.into())
}
