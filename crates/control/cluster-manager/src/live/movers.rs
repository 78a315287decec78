//! What movers have reported. A mover stores nothing, so it is known by its process, and only to the leader.

use super::Live;
use quoin_api::v1;
use quoin_cluster::backups::{Job, RepositoryId, Task};
use quoin_cluster::commands::AttemptResult;
use quoin_cluster::{ClusterTime, Host};
use quoin_types::{ClusterId, InstanceId, SnapshotId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// For how long a silent mover is missed.
pub(super) const MOVER_SHOWN: Duration = Duration::from_secs(600);
/// The most movers that are known at once.
pub(crate) const MOVERS_MAX: usize = 256;

/// What a mover has said about a repository.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    Opening,
    Open(RepositoryId),
    Failed(String),
}

/// What a mover looks at: a series, or with the volume 0 the notices in all series of a cluster.
pub(crate) type Looked = (RepositoryId, ClusterId, VolumeId);

/// A mover's last heartbeat.
#[derive(Debug)]
pub(crate) struct MoverReport {
    pub(crate) at: ClusterTime,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) host: Option<Host>,
    pub(crate) jobs_max: usize,
    pub(crate) repositories: BTreeMap<String, Reach>,
    /// By the same names, on which terms it reads them back.
    pub(crate) read_back: BTreeMap<String, v1::ReadBackTerms>,
    /// And what has become of its last test objects there.
    pub(crate) write_trials: BTreeMap<String, v1::WriteTrial>,
    /// Whether it can note damage, which came with version 0.6.0.
    pub(crate) can_mark: bool,
    /// How far each attempt is, by its number.
    pub(crate) done_bytes: BTreeMap<u64, u64>,
    /// For how long an attempt has made no progress, if that is unusual.
    pub(crate) stalled: BTreeMap<u64, Duration>,
    /// The attempts that have ended.
    pub(crate) results: BTreeMap<u64, AttemptResult>,
    /// The restores that it has failed to serve lately.
    pub(crate) restore_troubles: BTreeMap<SnapshotId, v1::RestoreTrouble>,
    /// What it has last seen in repositories.
    pub(crate) sightings: BTreeMap<Looked, v1::Sighting>,
    pub(crate) left: bool,
    /// Whether another process has appeared in its place since.
    pub(crate) is_displaced: bool,
}

impl MoverReport {
    pub(crate) fn open(&self) -> impl Iterator<Item = RepositoryId> {
        self.repositories
            .values()
            .filter_map(|reach| if let Reach::Open(id) = reach { Some(*id) } else { None })
    }

    pub(crate) fn has_open(&self, repository: RepositoryId) -> bool {
        self.repositories.values().any(|reach| *reach == Reach::Open(repository))
    }

    fn name_of(&self, repository: RepositoryId) -> Option<&String> {
        self.repositories.iter().find(|(_, reach)| **reach == Reach::Open(repository)).map(|(name, _)| name)
    }

    /// `None` unless it has the repository open, and reads it back.
    pub(crate) fn read_back_terms(&self, repository: RepositoryId) -> Option<v1::ReadBackTerms> {
        self.read_back.get(self.name_of(repository)?).copied()
    }

    /// Its last test object in a repository that it has open, if that could not be written.
    pub(crate) fn failed_write(&self, repository: RepositoryId) -> Option<&v1::WriteTrial> {
        self.write_trials.get(self.name_of(repository)?).filter(|trial| !trial.trouble.is_empty())
    }

    /// Whether it could be given a job.
    pub(crate) fn can_do(&self, job: &Job) -> bool {
        match job.task {
            Task::ReadBack(_) | Task::Search => self.read_back_terms(job.repository_id).is_some(),
            Task::Mark(_) => self.can_mark && self.has_open(job.repository_id),
            _ => self.has_open(job.repository_id),
        }
    }
}

impl Live {
    /// Takes a heartbeat. Returns `false` if there is no room for another mover.
    pub(crate) fn hear_mover(&mut self, instance: InstanceId, report: MoverReport) -> bool {
        if self.movers.get(&instance).is_some_and(|known| known.left) {
            // It was sent before the mover said that it is stopping.
            return true;
        }
        if !self.movers.contains_key(&instance) {
            // Its predecessor may have been killed, or its farewell lost. One that still runs will report again.
            for known in self.movers.values_mut() {
                known.is_displaced |=
                    known.name == report.name && known.address == report.address && known.host == report.host;
            }
        }
        if self.movers.len() >= MOVERS_MAX && !self.movers.contains_key(&instance) {
            let gone = self.movers.iter().find(|(_, known)| !self.is_mover_online(known));
            let Some(gone) = gone.map(|(instance, _)| *instance) else { return false };
            self.movers.remove(&gone);
        }
        self.movers.insert(instance, report);
        true
    }

    /// The movers that have reported to this leader, including those that are gone.
    pub(crate) fn movers(&self) -> &BTreeMap<InstanceId, MoverReport> {
        &self.movers
    }

    pub(crate) fn is_mover_online(&self, report: &MoverReport) -> bool {
        !report.left && !report.is_displaced && self.is_recent(report.at)
    }

    /// Whether a mover has missed a heartbeat, although it may still count as online.
    pub(crate) fn is_mover_overdue(&self, report: &MoverReport) -> bool {
        self.now().since(report.at) > self.interval() * 3 / 2
    }

    /// Whether a mover is online or missed. One that has left is not, nor one whose name a later process has.
    pub(crate) fn is_mover_shown(&self, report: &MoverReport) -> bool {
        let is_replaced =
            || self.movers.values().any(|later| later.name == report.name && later.at > report.at);
        self.is_mover_online(report) || !(report.left || report.is_displaced || is_replaced())
    }

    pub(crate) fn online_movers(&self) -> impl Iterator<Item = (InstanceId, &MoverReport)> {
        let online = self.movers.iter().filter(|(_, report)| self.is_mover_online(report));
        online.map(|(instance, report)| (*instance, report))
    }
}
