//! Promotes standbys (rules B8, B9).

use super::Outcome;
use super::rollback::check_may_roll_back;
use super::standbys::{begin_round, check_round, roll_back, settle_round};
use crate::backups::{Head, JobStage, Task};
use crate::codec::codec;
use crate::restores::{BackupRef, UnclaimedPin};
use crate::rules::ROLLBACK_VOLUMES_MAX;
use crate::standbys::AnnounceTask;
use crate::{Refusal, State};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// A standby, and the backup that its clients get.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromoteTarget {
    /// The volume.
    pub volume: VolumeId,
    /// The backup.
    pub backup: Option<Head>,
    /// The job that has pinned it, unless the volume already has it.
    pub job: Option<u64>,
    /// Whether the volume must do without the repository.
    pub is_offline: bool,
}

codec!(PromoteTarget <=> v1::PromoteTarget { volume, backup, job, is_offline });

/// How a standby comes to read as a backup.
enum Way {
    Stay,
    RollBack(SnapshotId),
    Restore(Box<UnclaimedPin>),
}

impl PromoteTarget {
    fn plan(&self, state: &State, force: bool) -> Result<(Way, AnnounceTask), Refusal> {
        let volume = state.living(self.volume)?;
        let (standby, name) = (volume.as_standby()?, volume.name.clone());
        let (way, backup, is_final) = if let Some(job) = self.job {
            let pin = check_round(state, volume, job, force)?;
            let backup = BackupRef { id: pin.found.id, ..pin.task.backup.clone() };
            (Way::Restore(Box::new(pin.clone())), backup, pin.found.is_final)
        } else {
            let point = match self.is_offline {
                true => state.fallbacks(volume).into_iter().find(|point| point.backup.id == self.backup),
                false => standby.shows(),
            };
            let point = point.ok_or_else(|| Refusal::StandbyChanged(name.clone()))?;
            let way = match point.snapshot.filter(|_| Some(point) != standby.shows()) {
                Some(snapshot) => {
                    check_may_roll_back(state, volume, volume.epoch, true)?;
                    Way::RollBack(snapshot)
                }
                None => Way::Stay,
            };
            (way, point.backup.clone(), point.is_final)
        };
        if backup.id != self.backup {
            return Err(Refusal::StandbyChanged(name));
        }
        // B8: without the repository, nobody knows whether the demotion was undone.
        if !force && (self.is_offline || !is_final) {
            return Err(Refusal::NotFinal { volume: name, backup: backup.name });
        }
        // A planned attempt may have been given up and dismissed, which must not hide a forced promotion.
        let notice = if force { !standby.notice } else { standby.notice };
        let (volume_id, created_unix_ms, is_planned) = (volume.id, state.unix_ms(), !force);
        Ok((way, AnnounceTask { backup, notice, volume_id, volume: name, created_unix_ms, is_planned }))
    }
}

/// Makes ordinary volumes of standbys, of all or of none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promote {
    /// One for each volume.
    pub targets: Vec<PromoteTarget>,
    /// Whether the operator has accepted that writes may be lost.
    pub force: bool,
}

codec!(Promote <=> v1::PromoteCommand { targets, force });

impl Promote {
    /// Checks how many volumes a request names.
    pub fn check_count(count: usize) -> Result<(), Refusal> {
        if (1..=ROLLBACK_VOLUMES_MAX).contains(&count) {
            return Ok(());
        }
        let message = format!("1 to {ROLLBACK_VOLUMES_MAX} volumes can be promoted together, not {count}");
        Err(Refusal::Invalid(message, "check the list of volumes"))
    }

    /// Checks all but the notices that must be written first, and returns those.
    pub fn check(&self, state: &State) -> Result<Vec<AnnounceTask>, Refusal> {
        Ok(self.plan(state)?.into_iter().map(|(_, task)| task).filter(|task| task.is_planned).collect())
    }

    fn plan(&self, state: &State) -> Result<Vec<(Way, AnnounceTask)>, Refusal> {
        Self::check_count(self.targets.len())?;
        let different: BTreeSet<VolumeId> = self.targets.iter().map(|target| target.volume).collect();
        if different.len() != self.targets.len() {
            return Err(Refusal::Invalid("a volume is named twice".to_owned(), "check the list of volumes"));
        }
        self.targets.iter().map(|target| target.plan(state, self.force)).collect()
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        // B8
        let is_written = |task: &AnnounceTask| {
            state.backups.ended().any(|job| job.stage == JobStage::Done && task.is_task_of(job))
        };
        if let Some(missing) = self.check(state)?.into_iter().rfind(|task| !is_written(task)) {
            return Err(Refusal::StandbyChanged(missing.volume));
        }
        for (way, task) in self.plan(state)? {
            let AnnounceTask { volume_id: id, ref volume, ref backup, .. } = task;
            // The end of a round could delete the snapshot that it goes back to.
            if !matches!(way, Way::RollBack(_)) {
                settle_round(state, id);
            }
            match way {
                Way::Stay => {}
                Way::RollBack(snapshot) => roll_back(state, id, snapshot, |_| {}),
                Way::Restore(pin) => begin_round(state, id, *pin),
            }
            state.change_volume(id, |volume| volume.standby = None);
            let how = if self.force { " by force" } else { "" };
            state.record(
                "standby_promoted",
                volume,
                format!("standby {volume} was promoted{how} to {backup}"),
            );
            if self.force {
                state.announce(task);
            }
        }
        Ok(Outcome::Done)
    }
}

impl State {
    /// Begins the job that writes the notice of a forced promotion. That is never refused, because nothing may hold one up.
    pub(super) fn announce(&mut self, task: AnnounceTask) {
        self.begin_for(&task.backup.clone(), Task::Announce(Box::new(task)));
    }
}
