//! The operator makes standbys, promotes them and demotes volumes while the faults go on (rules B6 to B8). There is only
//! one cluster, so a standby follows another of its volumes. Its clients keep trying to connect.

use super::restores::reference;
use super::sources::VOLUMES_MAX;
use super::{Process, World};
use crate::checker::restores_are_pinned::identify;
use crate::checker::standbys_follow::Promotion;
use crate::faults::Fault;
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_backup::{Backup, JobId, Series};
use quoin_cluster::Volume;
use quoin_cluster::standbys::Standby;
use quoin_cluster_manager::member::Request;
use quoin_types::{VolumeId, mark};

/// The average time between the operator's actions. Most of them are to wait, because rounds are 2 s apart.
const ACTION_GAP: Nanos = 300 * MILLISECOND;
/// How long the managers take to learn that clients have left, and how long those then stay away.
const LEAVING: Nanos = 150 * MILLISECOND;
const AWAY: Nanos = 700 * MILLISECOND;

fn series_of(standby: &Standby) -> Series {
    Series { cluster: standby.series.cluster_id, volume: standby.series.volume_id }
}

fn fallback(volume: &Volume) -> Option<(Series, JobId)> {
    identify(&volume.fallback()?.backup)
}

impl World {
    /// The volume, if it is a standby or demoted.
    pub(crate) fn closed_volume(&self, id: VolumeId) -> Option<&Volume> {
        self.managers.volume(id).filter(|volume| !volume.is_primary())
    }

    /// The volumes with clients that are standbys or demoted.
    fn closed_volumes(&self) -> Vec<Volume> {
        self.volumes.keys().filter_map(|id| self.closed_volume(*id)).cloned().collect()
    }

    /// Whether it is a standby, or one follows it.
    pub(super) fn is_at_two_sites(&self, id: VolumeId) -> bool {
        let follows = |volume: &Volume| volume.standby.as_ref().is_some_and(|one| one.series.volume_id == id);
        self.managers.volumes().any(|volume| follows(volume) || (volume.id == id && volume.standby.is_some()))
    }

    fn newest_backup(&mut self, series: Series) -> Option<Backup> {
        quoin_mover::newest(self.observer.backups.listed(series)).cloned()
    }

    /// The newest backup of a volume's own series.
    pub(super) fn newest_backup_of(&mut self, volume: VolumeId) -> Option<v1::BackupRef> {
        let series = Series { cluster: self.managers.cluster?, volume };
        self.newest_backup(series).map(|backup| reference(series, &backup))
    }

    /// B7: whether it is a standby that will get its lost blocks back from a backup.
    pub(super) fn heals_by_itself(&mut self, volume: &Volume) -> bool {
        let Some(standby) = &volume.standby else { return false };
        let newest = self.newest_backup(series_of(standby));
        newest.is_some_and(|newest| fallback(volume).is_some_and(|(_, id)| id == newest.id))
    }

    /// Takes one step towards a move between sites, and schedules the next.
    pub(crate) fn act_on_standbys(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.fault_random.wait(ACTION_GAP);
        self.end_later(Fault::Standbys, 0, 0, wait);
        let closed = self.closed_volumes();
        let Some((volume, standby)) = closed.iter().find_map(|one| Some((one, one.standby.as_ref()?))) else {
            return self.make_standby(closed.first());
        };
        let series = series_of(standby);
        let is_demoted = closed.iter().any(|one| one.id == series.volume);
        let newest = self.newest_backup(series).map(|backup| (series, backup.id));
        if self.setup.backs_up_groups && self.follow_partner(series) {
            return;
        }
        // Users of the API need not ask the planner, so the managers also get requests that it would not make.
        match self.fault_random.below(24) {
            choice if is_demoted && choice < 20 => {
                if choice >= 14 {
                    self.withdraw_demotion(series.volume);
                }
                match choice % 2 {
                    0 => self.promote(volume, newest, false, false),
                    _ => self.operate(Request::ListStandbys(v1::ListStandbysRequest {})),
                }
            }
            0 => self.promote(volume, newest, false, false),
            1 => self.operate(Request::ListStandbys(v1::ListStandbysRequest {})),
            5..=7 if self.setup.backs_up_groups => {
                self.operate(Request::ListStandbys(v1::ListStandbysRequest {}));
            }
            2 => self.promote(volume, fallback(volume), true, true),
            3 | 4 => self.when_unused(series.volume, Fault::Demotion(series.volume)),
            _ => {}
        }
    }

    /// Lets a new volume or an existing one follow another, preferably one that was demoted.
    fn make_standby(&mut self, demoted: Option<&Volume>) {
        let Some(cluster) = self.managers.cluster else { return };
        let [followed, other] =
            [(); 2].map(|()| self.fault_random.pick(&Vec::from_iter(self.volumes.keys().copied())));
        let series = Series { cluster, volume: followed };
        let Some(backup) = self.newest_backup(series) else { return };
        let id = demoted.map_or(other, |volume| volume.id);
        if let Some(volume) = demoted.filter(|_| self.fault_random.one_in(5)) {
            self.undo_demotion(volume);
        } else if demoted.is_some() && self.fault_random.one_in(3) {
            self.withdraw_demotion(id);
        } else if id != followed && (demoted.is_some() || !self.setup.backs_up_groups) {
            self.when_unused(id, Fault::Conversion(id, series, backup.id));
        } else if self.has_room_for_volume() {
            self.create_standby(series);
        }
    }

    fn create_standby(&mut self, series: Series) {
        let Some(backup) = self.first_backup(series) else { return };
        // A standby has the key of its backups.
        let wanted = self.expect_volume(series.volume, backup.size_bytes);
        let volume = Some(v1::CreateVolumeRequest { encrypt: String::new(), ..wanted });
        let backup = Some(reference(series, &backup));
        let restore = Some(v1::RestoreVolumeRequest { volume, backup, ..Default::default() });
        self.operate(Request::CreateStandby(v1::CreateStandbyRequest { restore }));
    }

    /// Adds a second standby, for a volume that is backed up together with this series. Returns whether it has tried that.
    fn follow_partner(&mut self, series: Series) -> bool {
        let group = self.newest_backup(series).and_then(|backup| backup.about.group);
        let mut partners = group.into_iter().flat_map(|group| group.volumes).map(VolumeId);
        let partner = partners.find(|id| self.volumes.contains_key(id) && !self.is_at_two_sites(*id));
        let has_room = self.observer.standbys.present.len() == 1 && self.volumes.len() <= VOLUMES_MAX;
        partner.filter(|_| has_room).map(|volume| self.create_standby(Series { volume, ..series })).is_some()
    }

    fn when_unused(&mut self, id: VolumeId, action: Fault) {
        if self.volumes.contains_key(&id) {
            let wait = LEAVING + self.unpublish_if_shared(id);
            self.send_clients_away(id, self.now + wait + AWAY);
            self.end_later(action, 0, 0, wait);
        }
    }

    pub(crate) fn convert_to_standby(&mut self, id: VolumeId, series: Series, backup: JobId) {
        let Some(volume) = self.managers.volume(id).map(|volume| volume.name.clone()) else { return };
        let backup = self.reference_to(series, backup);
        self.operate(Request::ConvertToStandby(v1::ConvertToStandbyRequest { volume, backup, notices: 0 }));
    }

    pub(crate) fn demote(&mut self, id: VolumeId) {
        let Some(volume) = self.managers.volume(id).map(|volume| volume.name.clone()) else { return };
        self.operate(Request::DemoteVolume(v1::DemoteVolumeRequest { volume, ..Default::default() }));
    }

    fn withdraw_demotion(&mut self, id: VolumeId) {
        let Some(volume) = self.managers.volume(id).map(|volume| volume.name.clone()) else { return };
        self.operate(Request::WithdrawDemotion(v1::WithdrawDemotionRequest { volume, ..Default::default() }));
    }

    fn undo_demotion(&mut self, volume: &Volume) {
        self.operate(Request::UndoDemotion(v1::UndoDemotionRequest { volume: volume.name.clone() }));
    }

    fn promote(&mut self, volume: &Volume, to: Option<(Series, JobId)>, is_offline: bool, force: bool) {
        let Some((series, backup)) = to else { return };
        let backup = self.reference_to(series, backup);
        let choice = v1::PromotionChoice { volume: volume.name.clone(), backup, is_offline };
        self.promote_all(v1::PromoteStandbysRequest { choices: vec![choice], force });
    }

    pub(super) fn backup_of(&mut self, choice: &v1::PromotionChoice) -> Option<(Series, Backup)> {
        let v1::BackupRef { cluster_id, volume_id, id, .. } = choice.backup.as_ref()?;
        let series = Series::from_ids(cluster_id, *volume_id)?;
        let mut known = self.observer.backups.ever_listed(series).into_iter();
        Some((series, known.find(|backup| Some(quoin_mover::head_of(backup.id)) == *id)?))
    }

    pub(super) fn promote_all(&mut self, request: v1::PromoteStandbysRequest) {
        for choice in &request.choices {
            let volume =
                self.managers.volumes().find(|volume| volume.name == choice.volume).map(|volume| volume.id);
            let Some((volume, (series, backup))) = volume.zip(self.backup_of(choice)) else { return };
            self.observer.standbys.requests.push(Promotion {
                volume,
                series,
                backup: backup.id,
                force: request.force,
            });
        }
        self.operate(Request::PromoteStandbys(request));
    }

    /// After the faults, opens all volumes to their clients. Each standby must first reach the newest backup by itself.
    pub(crate) fn open_closed_volumes(&mut self) {
        if self.managers.is_called_by(Process::Operator) {
            return;
        }
        for volume in self.closed_volumes() {
            let Some(standby) = &volume.standby else {
                self.undo_demotion(&volume);
                continue;
            };
            let is_behind = |newest: Backup| {
                standby.reached.as_ref().is_none_or(|point| {
                    point.backup.id.is_some_and(|id| id.number < newest.id.number)
                        && point.created_unix_ms < newest.about.created_unix_ms
                })
            };
            if standby.round.is_some() || self.newest_backup(series_of(standby)).is_some_and(is_behind) {
                continue;
            }
            match fallback(&volume) {
                Some(backup) => {
                    mark!("standbys.caught_up");
                    self.promote(&volume, Some(backup), true, true);
                }
                // A rebuild has ended its first round, and all backups of its series are deleted.
                None => self.delete_volume(volume.id),
            }
        }
    }
}
