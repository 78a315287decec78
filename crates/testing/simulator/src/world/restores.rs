//! The operator restores backups to new volumes and in place while the faults go on (rule F8). Those volumes are then
//! treated like all others in `sources.rs`.

use super::World;
use super::mover::REPOSITORY;
use crate::faults::Fault;
use crate::queue::MILLISECOND;
use quoin_api::v1;
use quoin_backup::{Backup, JobId, Series};
use quoin_cluster::Volume;
use quoin_cluster_manager::member::Request;
use quoin_types::VolumeId;

pub(super) fn reference(series: Series, backup: &Backup) -> v1::BackupRef {
    quoin_restore::listing::reference(REPOSITORY, series, backup)
}

impl World {
    /// Restores a backup in place, or to a new volume like this one. Returns whether there is any backup.
    pub(super) fn restore_backup(&mut self, volume: &Volume) -> bool {
        let latest = if self.fault_random.one_in(8) { self.latest_backup(&volume.name) } else { None };
        let Some((series, backup)) = latest.or_else(|| self.choose_backup(volume.id)) else { return false };
        if self.has_room_for_volume() && self.fault_random.permille(400) {
            let (wanted, backup) =
                (self.expect_volume(volume.id, backup.size_bytes), reference(series, &backup));
            self.operate(Request::RestoreVolume(v1::RestoreVolumeRequest {
                volume: Some(wanted),
                backup: Some(backup),
                ..Default::default()
            }));
        } else {
            // The plan pins the backup while the clients leave.
            self.restore_in_place(volume.id, series, backup.id, true);
            let heartbeat = self.setup.backups.heartbeat.as_nanos() as u64;
            let wait = heartbeat + self.fault_random.between(30, 200) * MILLISECOND;
            self.clear_volume_for(Fault::Restore(volume.id, series, backup.id), volume.id, wait);
        }
        true
    }

    /// Mostly one that the volume's own series lists. Others may be deleted, or too large, or have another key.
    fn choose_backup(&mut self, id: VolumeId) -> Option<(Series, Backup)> {
        let all: Vec<Series> = self.all_series().into_iter().collect();
        let random = &mut self.fault_random;
        let own = all.iter().find(|series| series.volume == id).filter(|_| random.permille(700));
        let series = *own.or_else(|| all.get(random.index(all.len().max(1))))?;
        let backups = match random.one_in(8) {
            true => self.observer.backups.ever_listed(series),
            false => self.observer.backups.listed(series).to_vec(),
        };
        Some((series, backups.get(random.index(backups.len().max(1)))?.clone()))
    }

    pub(super) fn reference_to(&mut self, series: Series, id: JobId) -> Option<v1::BackupRef> {
        let known = self.observer.backups.ever_listed(series);
        known.iter().find(|backup| backup.id == id).map(|backup| reference(series, backup))
    }

    pub(crate) fn restore_in_place(&mut self, id: VolumeId, series: Series, backup: JobId, plan_only: bool) {
        let backup = self.reference_to(series, backup);
        self.operate(Request::RollBack(v1::RollBackRequest {
            to: vec![v1::SnapshotRef { volume: self.volume_ref(id), ..Default::default() }],
            backup,
            accept_loss: vec![id.0],
            plan_only,
            ..Default::default()
        }));
    }
}
