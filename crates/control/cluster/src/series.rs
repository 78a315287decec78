//! What the managers remember about each series of backups: enough to schedule its jobs and to raise alerts.
//!
//! A rebuild forgets this. Every policy then runs at once, and the movers search for the other series. All
//! times are in milliseconds since 1970, and 0 means never.

use crate::backups::{Backups, RepositoryId, Series};
use crate::codec::codec;
use crate::planner::expiry::Deletion;
use crate::policy::Policy;
use crate::read_back::{Damage, Dismissal, ReadBack};
use crate::{State, Volume};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeMap;

/// The run of a policy that makes a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The policy's name.
    pub policy: String,
    /// The group of snapshots, unless the volume was taken alone.
    pub group: Option<SnapshotId>,
    /// The volumes of that group.
    pub volumes: Vec<VolumeId>,
}

codec!(Origin <=> v1::BackupOrigin { policy, group, volumes });

/// What one policy has done in a series.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Runs {
    /// The name by which it knows the repository. Another policy may know it by another.
    pub repository: String,
    /// Whether the policy's next snapshot that becomes ready is backed up to this series.
    pub awaits_snapshot: bool,
    /// The job of its last run.
    pub job: u64,
    /// When the snapshot of its last complete backup was taken.
    pub backed_up_unix_ms: u64,
    /// That snapshot. Since format 9.
    pub snapshot: Option<SnapshotId>,
}

codec!(Runs <=> v1::StateRuns { repository, awaits_snapshot, job, backed_up_unix_ms, snapshot });

/// What is known about a series.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Record {
    /// The volume, which may be gone.
    pub volume_id: VolumeId,
    /// Its name in the last job.
    pub volume: String,
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name in the last job.
    pub repository: String,
    /// When this record began.
    pub created_unix_ms: u64,
    /// When the newest snapshot was taken that has been backed up.
    pub backed_up_unix_ms: u64,
    /// By the names of policies.
    pub runs: BTreeMap<String, Runs>,
    /// Whether a check has found damage since the last backup, so that policies do not wait for their next run.
    pub needs_backup: bool,
    /// Whether backups may have been deleted since the last collection.
    pub has_garbage: bool,
    /// When the last collection ended, in whatever way.
    pub collected_unix_ms: u64,
    /// Why it has left objects behind, in a sentence.
    pub collection_trouble: String,
    /// When the last check ended, in whatever way.
    pub check_ended_unix_ms: u64,
    /// When the last one was completed.
    pub checked_unix_ms: u64,
    /// The same for one that has read data.
    pub sampled_unix_ms: u64,
    /// What the last check has found, or why it has failed, in a sentence.
    pub check_trouble: String,
    /// When its newest backup last passed a drill.
    pub drilled_unix_ms: u64,
    /// How the last drill has failed, in a sentence.
    pub drill_trouble: String,
    /// Set if this cluster has deleted the volume while a policy backed it up.
    pub deletion: Option<Deletion>,
    /// How far its backups have been read back. Since format 9, like the rest.
    pub read_back: ReadBack,
    /// Which of them are damaged.
    pub damage: Damage,
    /// What the status no longer shows.
    pub dismissed: Dismissal,
}

codec!(Record <=> v1::StateSeries {
    volume_id, volume, repository_id, repository, created_unix_ms, backed_up_unix_ms, runs, needs_backup, has_garbage,
    collected_unix_ms, collection_trouble, check_ended_unix_ms, checked_unix_ms, sampled_unix_ms, check_trouble,
    drilled_unix_ms, drill_trouble, deletion, read_back, damage, dismissed
});

impl Record {
    /// Its series.
    pub fn series(&self) -> Series {
        (self.repository_id, self.volume_id)
    }

    /// What a policy has done here, unless it has been given another repository since.
    pub fn runs_of(&self, policy: &Policy) -> Option<&Runs> {
        self.runs.get(&policy.name).filter(|runs| policy.repository.as_ref() == Some(&runs.repository))
    }

    /// The policies that make its backups, once it has one. None does while its volume is a standby, or demoted.
    pub fn policies<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Policy> {
        let volume = self.volume_in(state).filter(|volume| self.backed_up_unix_ms > 0 && volume.is_primary());
        self.runs.keys().filter_map(|name| state.policies().get(name)).filter(move |policy| {
            self.runs_of(policy).is_some()
                && volume.is_some_and(|volume| policy.applies_to(&volume.name, &volume.settings.labels))
        })
    }

    /// Its volume, unless that is deleted, or is now backed up to another repository of the same name.
    pub fn volume_in<'a>(&self, state: &'a State) -> Option<&'a Volume> {
        let rank = |record: &Self| (record.backed_up_unix_ms, record.repository_id);
        let is_successor = |other: &Self| other.repository == self.repository && rank(other) > rank(self);
        let is_replaced = state.backups().records_of(self.volume_id).any(is_successor);
        state.living(self.volume_id).ok().filter(|volume| volume.retained.is_none() && !is_replaced)
    }
}

impl Backups {
    /// The records of all series, from those of this volume on.
    pub fn records_from(&self, volume: VolumeId) -> impl Iterator<Item = &Record> {
        self.records.range((volume, RepositoryId::default())..).map(|(_, record)| record)
    }

    /// The records of a volume's series.
    pub fn records_of(&self, volume: VolumeId) -> impl Iterator<Item = &Record> {
        self.records_from(volume).take_while(move |record| record.volume_id == volume)
    }

    /// When the newest snapshot of a volume was taken that has been backed up, to any repository.
    pub fn backed_up_unix_ms(&self, volume: VolumeId) -> u64 {
        self.records_of(volume).map(|record| record.backed_up_unix_ms).max().unwrap_or(0)
    }

    pub(crate) fn records_of_mut(&mut self, volume: VolumeId) -> impl Iterator<Item = &mut Record> {
        let own = (volume, RepositoryId::default())..=(volume, RepositoryId([u8::MAX; 16]));
        self.records.range_mut(own).map(|(_, record)| record)
    }

    /// When the snapshot of a policy's last backup of a volume was taken, and the record that says so.
    pub fn last_run(&self, policy: &Policy, volume: VolumeId) -> Option<(u64, &Record)> {
        let times = self
            .records_of(volume)
            .filter_map(|record| Some((record.runs_of(policy)?.backed_up_unix_ms, record)));
        times.filter(|(time, _)| *time > 0).max_by_key(|(time, _)| *time)
    }

    /// Whether the job of a policy's last run for a volume is still pending.
    pub fn is_running(&self, policy: &Policy, volume: VolumeId) -> bool {
        let mut runs = self.records_of(volume).filter_map(|record| record.runs_of(policy));
        runs.any(|runs| self.pending_job(runs.job).is_some())
    }
}
