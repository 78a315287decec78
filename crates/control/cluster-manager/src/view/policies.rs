//! How people and tools see policies.

use super::View;
use crate::findings::survey::{Delay, Findings};
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::backups::{Job, JobStage, Task};
use quoin_cluster::codec::Codec;
use quoin_cluster::planner::policies::{self, Obstacle};
use quoin_cluster::policy::{self, KEPT_MAX, Policy};
use quoin_cluster::rules::GROUP_MEMBERS_MAX;
use quoin_types::VolumeId;

/// How many volumes that have failed in a run are named.
const FAILED_NAMED_MAX: usize = 20;

impl View<'_> {
    /// All policies, each with how its volumes fare if the leader knows that yet.
    pub fn policies(&self) -> Vec<v1::ListedPolicy> {
        let (survey, nothing) = (self.duties.survey, Findings::default());
        let listed = self.state.policies().values().map(|policy| v1::ListedPolicy {
            policy: policy.to_message(),
            status: survey
                .map(|survey| self.status_of(survey.policies.get(&policy.name).unwrap_or(&nothing))),
        });
        listed.collect()
    }

    fn status_of(&self, findings: &Findings) -> v1::PolicyStatus {
        let late = findings.named.iter().map(|(volume, delay)| v1::LateVolume {
            name: self.name_of(*volume),
            detail: self.delay_in_words(*delay).text,
        });
        v1::PolicyStatus {
            volumes: findings.volumes,
            unused: findings.unused,
            late: findings.late,
            first_late: late.collect(),
            age_seconds: findings.age.as_secs(),
        }
    }

    /// How far a run that somebody has asked for has come. The last backups of deleted claims belong to it.
    pub(crate) fn policy_run(&self, policy: &Policy, run: v1::PolicyRun) -> v1::PolicyRunStatus {
        let (state, mut status) = (self.state, v1::PolicyRunStatus::default());
        for (_, volume) in state.volumes().range(..=VolumeId(run.last_volume)) {
            if !policies::covers(state, policy, volume) {
                continue;
            }
            status.volumes += 1;
            if !volume.is_in_bin() && !policies::lacks_run(state, policy, volume, run) {
                status.done += 1;
            } else if let Some(detail) = self.failure_in_run(policy, volume, run) {
                status.failed += 1;
                let named = v1::LateVolume { name: volume.name.clone(), detail };
                status.first_failed.extend((status.first_failed.len() < FAILED_NAMED_MAX).then_some(named));
            }
        }
        let no_mover = policy.repository.as_ref().and_then(|name| self.repository(name).err());
        let no_gateway = self.live.online_gateways().next().is_none().then_some(Delay::NoGateway);
        let no_gateway = no_gateway.map(|delay| self.delay_in_words(delay).text);
        let is_own = |job: &&Job| {
            matches!(job.task, Task::BackUp { .. }) && policy.repository.as_ref() == Some(&job.repository)
        };
        let failing = state.backups().pending().filter(is_own).find(|job| !job.trouble.is_empty());
        let waits_for =
            no_mover.map(|refused| refused.message).or(no_gateway).or(failing.map(|job| job.trouble.clone()));
        v1::PolicyRunStatus { waits_for: waits_for.unwrap_or_default(), ..status }
    }

    /// Why a volume gets nothing from that run, unless somebody helps or waits for long.
    fn failure_in_run(&self, policy: &Policy, volume: &Volume, run: v1::PolicyRun) -> Option<String> {
        let backups = self.state.backups();
        let jobs =
            backups.records_of(volume.id).filter_map(|record| backups.job(record.runs_of(policy)?.job));
        let mut own = jobs.filter(|job| job.task.snapshot().is_some_and(|id| id.0 > run.after_snapshot));
        if let Some(job) = own.find(|job| job.stage == JobStage::Failed) {
            return Some(format!("its backup has failed: {}", job.trouble));
        }
        let is_begun = policies::is_taking(policy, volume) || backups.is_running(policy, volume.id);
        let obstacle = policies::obstacle(self.state, policy, volume)
            .filter(|one| !is_begun && *one != Obstacle::Creating);
        obstacle.map(|obstacle| self.delay_in_words(Delay::Blocked(obstacle)).text)
    }

    /// What is wrong with policies, and with the labels that name them.
    pub(crate) fn policy_problems(&self) -> Vec<Remark> {
        let Some(survey) = self.duties.survey else { return Vec::new() };
        let late = survey.policies.iter().filter_map(|(name, findings)| self.lateness(name, findings));
        let idle = survey.idle_labels.iter().map(|(name, volume)| {
            let (volume, label) = (self.name_of(*volume), policy::label(name));
            if self.state.policies().contains_key(name) {
                format!("the label {label} of volume {volume} has no effect: its value must be true or false")
                    .into()
            } else {
                Remark::suggest(
                    &format!("volume {volume} asks for policy {name}, which does not exist: create it with "),
                    "quoin policy set",
                    &format!(", or remove the label {label}"),
                )
            }
        });
        late.chain(idle).collect()
    }

    /// Says that a policy is late, and why.
    pub(crate) fn lateness(&self, policy: &str, findings: &Findings) -> Option<Remark> {
        let (volume, delay) = findings.named.first()?;
        let (volume, why) = (self.name_of(*volume), self.delay_in_words(*delay));
        let what = match findings.late {
            1 => format!("policy {policy} is late for volume {volume}: "),
            late => format!("policy {policy} is late for {late} volumes, such as {volume}: "),
        };
        Some(why.prefixed(&what))
    }

    fn name_of(&self, volume: VolumeId) -> String {
        self.state.volumes().get(&volume).map_or_else(|| volume.to_string(), |volume| volume.name.clone())
    }

    fn delay_in_words(&self, delay: Delay) -> Remark {
        match delay {
            Delay::Queued => {
                "it waits for other volumes; a longer interval, or no `--at`, spreads the work".into()
            }
            Delay::Taking => "its snapshot needs a gateway and a majority of the copies".into(),
            Delay::Failed => Remark::suggest(
                "its snapshot was cancelled, and will be tried again; see ",
                "quoin events",
                "",
            ),
            Delay::Blocked(Obstacle::Creating) => "some copies have not been created yet".into(),
            Delay::Blocked(Obstacle::SourceLost) => {
                "a volume that has lost its source takes no snapshots".into()
            }
            Delay::Blocked(Obstacle::Restoring) => "a restore is still copying data".into(),
            Delay::Blocked(Obstacle::RollingBack) => "a rollback is still copying data".into(),
            Delay::Blocked(Obstacle::Rekeying) => "it is still being encrypted with its own key".into(),
            Delay::Blocked(Obstacle::TooMany) => {
                format!("it has more than {KEPT_MAX} snapshots; delete some, or let policies keep fewer")
                    .into()
            }
            Delay::GroupTooLarge => format!("a group has at most {GROUP_MEMBERS_MAX} volumes").into(),
            Delay::ManagersFull => "too few cluster managers have free disk space".into(),
            Delay::NoGateway => "no gateway is online".into(),
            Delay::Uploading => Remark::suggest(
                "its last backup is not complete, and further runs are skipped; see ",
                "quoin backup jobs",
                "",
            ),
            Delay::BackupFailed => Remark::suggest(
                "its last backup has failed, and will be tried again; see ",
                "quoin events",
                "",
            ),
            Delay::GroupIncomplete => Remark::suggest(
                "a backup in its group keeps failing, and is tried again at the next run; see ",
                "quoin events",
                "",
            ),
            Delay::NoMover => Remark::suggest(
                "no mover can use the policy's repository; ",
                "quoin backup list",
                " says why",
            ),
            Delay::MoversBusy => {
                "too many backup jobs are pending; add movers, or choose a longer interval".into()
            }
            Delay::NodeMemory(node) => {
                format!("storage node {} has no memory for more snapshots", self.node_name(node)).into()
            }
        }
    }
}
