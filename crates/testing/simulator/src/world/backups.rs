//! The operator backs up volumes and snapshots, deletes backups, repairs and deletes series, and cancels jobs
//! while the faults go on.

use super::bucket::series_of;
use super::mover::{MoverProcess, opening};
use super::visitor::Visitor;
use super::{Process, World};
use crate::checker::{backups_are_whole, restores_are_pinned, sources_are_inherited, standbys_follow};
use crate::faults::Fault;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_backup::Series;
use quoin_cluster::SnapshotState;
use quoin_cluster::backups::{Job, JobStage, Task};
use quoin_cluster_manager::member::Request;
use quoin_types::VolumeId;
use quoin_types::random::Random;
use std::collections::BTreeSet;

/// The average time between the actions of the operator, and between those of the visitor.
const ACTION_GAP: Nanos = 60 * MILLISECOND;
/// No further job is begun in a series that has this many.
const PENDING_MAX: usize = 2;
/// With this many backups in a series, one is deleted before another is made.
const BACKUPS_MAX: usize = 4;

impl World {
    /// Creates the repository, and the movers on the machines from this one on.
    pub(super) fn prepare_backups(&mut self, first_machine: usize) {
        let (repository, calls) = backups_are_whole::open(&mut self.bucket.objects);
        let random = Random::new(self.id_random.next());
        let result = opening::check_mishaps(&self.bucket.objects, repository.id(), random);
        self.fail_if(result);
        self.visitor = Some(Visitor::new((repository, calls)));
        for index in 0..self.setup.backups.movers {
            self.movers.push(MoverProcess::new(first_machine + index, &mut self.id_random));
            self.start_mover_later(index, 0);
        }
    }

    /// The series that have objects, even if their volumes are gone.
    pub(crate) fn all_series(&self) -> BTreeSet<Series> {
        // Neighbours are mostly in the same folder, whose name is parsed only once.
        let mut last = None;
        let names = self.bucket.objects.objects.keys().filter(|name| {
            let folder = name.split('/').nth(1);
            std::mem::replace(&mut last, folder) != folder
        });
        names.filter_map(|name| series_of(name)).collect()
    }

    fn pending_jobs(&self, volume: VolumeId) -> impl Iterator<Item = &Job> {
        self.managers.backups.pending().filter(move |job| job.volume_id == volume)
    }

    /// Lets the operator and the visitor do one thing each, and schedules the next.
    pub(crate) fn act_on_backups(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.fault_random.wait(ACTION_GAP);
        self.end_later(Fault::Backups, 0, 0, wait);
        let Some(cluster) = self.managers.cluster else { return };
        let mut volumes = self.volume_ids();
        volumes.extend(self.all_series().iter().map(|series| series.volume));
        let series = Series { cluster, volume: self.fault_random.pick(&volumes) };
        self.visitor_acts(series);
        let listed = self.observer.backups.listed(series).len();
        match self.fault_random.below(20) {
            _ if self.setup.backs_up_groups && !self.fault_random.one_in(30) => {}
            0 => self.cancel_job(series.volume),
            _ if self.pending_jobs(series.volume).count() >= PENDING_MAX => {}
            1 => self.repair_or_delete_series(series),
            choice if listed >= BACKUPS_MAX || (listed > 0 && choice < 7) => self.delete_backup(series),
            choice => drop(self.back_up(series.volume, choice > 15)),
        }
    }

    /// Backs up a volume, or perhaps one of its snapshots, which may be older than the last backup. Returns the name.
    pub(crate) fn back_up(&mut self, id: VolumeId, may_be_old: bool) -> String {
        self.backups_requested += 1;
        let name = format!("backup-{}", self.backups_requested);
        let snapshots = self.managers.volume(id).into_iter().flat_map(|volume| &volume.snapshots);
        let usable = snapshots.filter(|one| may_be_old && one.state == SnapshotState::Ready && !one.hidden);
        let usable: Vec<u64> = usable.map(|snapshot| snapshot.id.0).collect();
        let snapshot = if usable.is_empty() { 0 } else { self.fault_random.pick(&usable) };
        let of = Some(v1::SnapshotRef { volume: self.volume_ref(id), id: snapshot, ..Default::default() });
        self.operate(Request::CreateBackup(v1::CreateBackupRequest {
            of,
            name: name.clone(),
            ..Default::default()
        }));
        name
    }

    /// Deletes a backup of a series, preferably one that is being restored. If there is none, the job still writes a head.
    pub(crate) fn delete_backup(&mut self, series: Series) {
        let listed = self.observer.backups.listed(series);
        let restores = self.managers.volumes().flat_map(|volume| &volume.restores);
        let restored: Vec<&str> = restores.map(|restore| restore.backup.name.as_str()).collect();
        let chosen = listed.iter().find(|backup| restored.contains(&backup.about.name.as_str()));
        let chosen = chosen.or_else(|| listed.get(self.fault_random.index(listed.len().max(1))));
        let name = chosen.map_or("none", |backup| &backup.about.name).to_owned();
        self.observer.backups.given_up(series, &name);
        self.operate(Request::DeleteBackup(v1::DeleteBackupRequest {
            cluster_id: series.cluster.0.to_vec(),
            volume_id: series.volume.0,
            volume: format!("volume-with-id-{}", series.volume),
            backup: Some(v1::DeleteBackupTask { name }),
            ..Default::default()
        }));
    }

    /// Nothing is damaged, so a repair must change nothing that is listed.
    fn repair_or_delete_series(&mut self, series: Series) {
        let is_gone = self.managers.volume(series.volume).is_none();
        let reference = Some(v1::SeriesRef {
            cluster_id: series.cluster.0.to_vec(),
            volume_id: series.volume.0,
            volume: format!("volume-with-id-{}", series.volume),
            ..Default::default()
        });
        if is_gone {
            self.observer.backups.all_given_up(series);
            self.operate(Request::DeleteSeries(v1::DeleteSeriesRequest { series: reference }));
        } else {
            self.operate(Request::RepairSeries(v1::RepairSeriesRequest { series: reference }));
        }
    }

    /// Cancels the oldest job of a volume.
    pub(super) fn cancel_job(&mut self, volume: VolumeId) {
        let oldest = self.pending_jobs(volume).next().map(|job| job.id);
        if let Some(id) = oldest {
            self.operate(Request::CancelBackupJob(v1::CancelBackupJobRequest { id }));
        }
    }

    /// The managers' state has changed.
    pub(super) fn follow_backups(&mut self) {
        sources_are_inherited::read_new_snapshots(self);
        let result = restores_are_pinned::follow(self).and_then(|()| backups_are_whole::follow_jobs(self));
        let result = result.and_then(|()| standbys_follow::follow(self));
        self.fail_if(result);
    }

    /// All managers are lost. Returns the time that the rebuild is told.
    pub(super) fn backups_at_rebuild(&mut self) -> u64 {
        let has_clock = !self.movers.is_empty() && !self.setup.backups.has_wrong_clock;
        self.observer.backups.forget_jobs(has_clock);
        self.observer.standbys.present.clear();
        self.observer.standbys.moved.clear();
        self.observer.standbys.withdrawn.clear();
        if has_clock {
            return super::policy::wall_clock();
        }
        // B5: the new numbers may be those of heads or results that are still on their way, or lower. So the operator
        // stops the movers, and waits for their last requests.
        (0..self.movers.len()).for_each(|index| self.kill(Process::Mover(index), 0));
        self.bucket.drop_movers_calls();
        self.managers.drop_movers_calls();
        0
    }

    /// Whether no job is pending or about to be, and nobody uses the bucket.
    pub(crate) fn backups_are_at_rest(&mut self) -> bool {
        !self.managers.is_called_by(Process::Operator)
            && self.managers.backups.pending().len() == 0
            && self.movers.iter().all(MoverProcess::is_idle)
            && self.visitor.iter().all(Visitor::is_idle)
            && self.bucket.is_idle()
    }

    /// Whether the managers have reported a backup as complete.
    pub(crate) fn is_backed_up(&self, backup: &str) -> bool {
        let mut done = self.managers.backups.ended().filter(|job| job.stage == JobStage::Done);
        done.any(|job| matches!(&job.task, Task::BackUp { name, .. } if name == backup))
    }
}
