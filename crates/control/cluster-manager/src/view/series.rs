//! How people and Prometheus see the series of backups.

use super::View;
use super::repositories::is_reading_late;
use crate::live::Reach;
use crate::remark::Remark;
use quoin_cluster::planner::drills;
use quoin_cluster::planner::upkeep::is_check_late;
use quoin_cluster::series::Record;
use quoin_types::VolumeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How many series have metrics of their own. There may be a hundred thousand.
const AGES_MAX: usize = 1000;

/// What goes on in one repository.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RepositoryFigures {
    /// The jobs that are pending.
    pub jobs: u64,
    /// Those of them whose last attempt has failed.
    pub failing_jobs: u64,
    /// The series whose last check has failed, or whose backups are damaged or cannot be read back.
    pub failed_checks: u64,
    /// The series whose check is overdue.
    pub late_checks: u64,
    /// The series whose last drill has failed.
    pub failed_drills: u64,
    /// The series whose drill is overdue.
    pub late_drills: u64,
    /// The series whose last collection has failed.
    pub blocked_collections: u64,
    /// Whether a policy names it, but no mover can write to it.
    pub is_unwritable: bool,
    /// What this cluster's backups need there.
    pub bytes: u64,
    /// Within which time all that is read back; 0 if it is not.
    pub read_back_period_seconds: u64,
    /// Whether the reading is behind that.
    pub is_read_back_late: bool,
}

/// How fresh a volume's backups in one repository are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ages {
    /// The volume's name.
    pub volume: String,
    /// The repository's name.
    pub repository: String,
    /// The age of the data in its last backup.
    pub backup_seconds: u64,
    /// The time since its last check, if it has had one.
    pub check_seconds: Option<u64>,
    /// The time since it last passed a drill, if it has.
    pub drill_seconds: Option<u64>,
}

impl View<'_> {
    /// The figures of each repository, by name.
    pub fn repository_figures(&self) -> BTreeMap<String, RepositoryFigures> {
        let (mut all, now) = (BTreeMap::<&str, RepositoryFigures>::new(), self.live.surroundings().unix_ms);
        for job in self.state.backups().pending() {
            let figures = all.entry(&job.repository).or_default();
            figures.jobs += 1;
            figures.failing_jobs += u64::from(job.failures > 0);
        }
        for record in self.records() {
            let figures = all.entry(&record.repository).or_default();
            let has_failed = self.check_trouble(record).or(self.reading_trouble(record)).is_some();
            figures.failed_checks += u64::from(has_failed || self.damaged_backups(record) > 0);
            figures.late_checks += u64::from(is_check_late(self.state, record, now));
            figures.failed_drills += u64::from(self.drill_trouble(record).is_some());
            figures.late_drills += u64::from(drills::late(self.state, record, now).is_some());
            figures.blocked_collections += u64::from(!record.collection_trouble.is_empty());
        }
        let (repositories, unwritable) = (self.repositories(), self.repositories_without_writer());
        for status in &repositories {
            let figures = all.entry(&status.name).or_default();
            (figures.bytes, figures.read_back_period_seconds) = (status.bytes, status.period_ms / 1000);
            figures.is_unwritable = unwritable.contains(status.name.as_str());
            figures.is_read_back_late = is_reading_late(status);
        }
        all.into_iter().map(|(name, figures)| (name.to_owned(), figures)).collect()
    }

    /// The volumes with the oldest last backups.
    pub fn backup_ages(&self) -> Vec<Ages> {
        let age = |unix_ms: u64| self.live.surroundings().unix_ms.saturating_sub(unix_ms) / 1000;
        let mut records: Vec<_> =
            self.records().filter(|record| record.volume_in(self.state).is_some()).collect();
        records.retain(|record| record.backed_up_unix_ms > 0);
        records.sort_by_key(|record| Reverse(age(record.backed_up_unix_ms)));
        let ages = |record: &Record| Ages {
            volume: self.volume_of(record).to_owned(),
            repository: record.repository.clone(),
            backup_seconds: age(record.backed_up_unix_ms),
            check_seconds: (record.checked_unix_ms > 0).then(|| age(record.checked_unix_ms)),
            drill_seconds: (record.drilled_unix_ms > 0).then(|| age(record.drilled_unix_ms)),
        };
        records.into_iter().take(AGES_MAX).map(ages).collect()
    }

    /// What is wrong with checks, drills and collections.
    pub(crate) fn series_problems(&self) -> Vec<Remark> {
        let mut found: Vec<Remark> = Vec::new();
        let now = self.live.surroundings().unix_ms;
        for record in self.records() {
            if let Some(trouble) = self.check_trouble(record) {
                let remedy = match record.needs_backup {
                    _ if record.check_ended_unix_ms != record.checked_unix_ms => "",
                    true => "; the next backup will not depend on it",
                    false => "; the volume has been backed up again since",
                };
                found.push(format!("{trouble}{remedy}").into());
            } else if is_check_late(self.state, record, now) {
                let (volume, repository) = (self.volume_of(record), &record.repository);
                found.push(
                    format!("the check of the backups of {volume} in repository {repository} is overdue")
                        .into(),
                );
            }
            found.extend(self.drill_problem(record, now));
            found.extend(
                Some(record.collection_trouble.as_str())
                    .filter(|trouble| !trouble.is_empty())
                    .map(Remark::from),
            );
        }
        found
    }

    fn drill_problem(&self, record: &Record, unix_ms: u64) -> Option<Remark> {
        if let Some(trouble) = self.drill_trouble(record) {
            return Some(format!("{trouble}; no drill has passed since").into());
        }
        let (policy, volume) = (&drills::late(self.state, record, unix_ms)?.name, self.volume_of(record));
        Some(Remark::suggest(
            &format!("the drill of the backups of {volume} is overdue: run "),
            &format!("quoin backup drill --policy {policy}"),
            " from a timer",
        ))
    }

    fn drill_trouble<'a>(&self, record: &'a Record) -> Option<&'a String> {
        Some(&record.drill_trouble)
            .filter(|trouble| !trouble.is_empty() && record.volume_in(self.state).is_some())
    }

    /// The name of a series' volume, which may have been renamed since the last job.
    pub(crate) fn volume_of<'a>(&'a self, record: &'a Record) -> &'a str {
        let volume = self.state.living(record.volume_id).ok().filter(|volume| volume.retained.is_none());
        volume.map_or(&record.volume, |volume| &volume.name)
    }

    /// The records of the repositories that are in use, because the troubles of others would never end. While no mover
    /// is online, all repositories count as in use, unless the operator has dismissed that.
    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        let policies = self.state.policies().values().filter_map(|policy| policy.repository.as_ref());
        let (mut names, mut ids) = (policies.collect::<BTreeSet<_>>(), BTreeSet::new());
        for (name, reach) in self.live.online_movers().flat_map(|(_, mover)| &mover.repositories) {
            names.insert(name);
            if let Reach::Open(id) = reach {
                ids.insert(*id);
            }
        }
        let is_unknown = self.live.online_movers().next().is_none();
        let all = self.state.backups().records_from(VolumeId(0));
        all.filter(move |record| {
            let Record { repository, repository_id, .. } = record;
            (is_unknown && !record.dismissed.absence)
                || ids.contains(repository_id)
                || (names.contains(repository) && !self.is_replaced(repository, *repository_id))
        })
    }

    /// A deleted volume gets no further check, so its trouble would never end.
    fn check_trouble<'a>(&self, record: &'a Record) -> Option<&'a String> {
        Some(&record.check_trouble)
            .filter(|trouble| !trouble.is_empty() && record.volume_in(self.state).is_some())
    }
}
