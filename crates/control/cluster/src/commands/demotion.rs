//! Demotes a volume in favour of its standby at another site, and undoes that (rules B8, B9).

use super::{AbandonBackupJob, BeginBackup, Outcome, check_epoch, check_unpublished};
use crate::backups::{Job, RepositoryId, Task};
use crate::codec::codec;
use crate::standbys::Withdrawal;
use crate::{Refusal, State};
use quoin_api::v1;
use quoin_types::{Epoch, VolumeId};

/// Takes a volume from its clients, and begins its final backup. Repeating it makes another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Demote {
    /// The volume.
    pub volume: VolumeId,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name.
    pub repository: String,
}

codec!(Demote <=> v1::DemoteCommand { volume, expected_epoch, repository_id, repository });

impl Demote {
    /// Checks what the backup does not check itself.
    pub fn check(&self, state: &State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let name = volume.name.clone();
        check_epoch(volume, self.expected_epoch)?;
        check_unpublished(volume)?;
        if volume.standby.is_some() {
            Err(Refusal::Standby(name))
        } else if volume.is_taking() {
            Err(Refusal::SnapshotInProgress(name))
        } else {
            Ok(())
        }
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.check(state)?;
        let Self { volume, repository_id, repository, .. } = self.clone();
        let backup = BeginBackup { repository_id, repository, volume, snapshot: None, name: String::new() };
        let (outcome, snapshot) = backup.begin(state, true, None)?;
        state.change_volume(volume, |volume| {
            // B8: a steward takes it, in an epoch that shuts out all who could still write.
            volume.snapshot_mut(snapshot).expect("it was just begun").epoch = None;
            volume.shut_out();
            volume.successor = None;
            let demotion = volume.demotion.get_or_insert_default();
            demotion.withdrawn.remove(&self.repository);
            demotion.repositories.insert(self.repository.clone());
        });
        // B8: an earlier withdrawal says nothing about this backup.
        cancel(state, volume, Task::is_withdrawal);
        let name = state.volumes[&volume].name.clone();
        state.record("volume_demoted", &name, format!("volume {name} was demoted, and admits no clients"));
        Ok(outcome)
    }
}

/// Cancels some of a volume's jobs.
fn cancel(state: &mut State, volume: VolumeId, is_meant: impl Fn(&Task) -> bool) {
    let meant = state.backups.pending().filter(|job| job.volume_id == volume && is_meant(&job.task));
    for job in meant.map(|job| job.id).collect::<Vec<_>>() {
        AbandonBackupJob { job, trouble: String::new(), hint: String::new() }
            .apply(state)
            .expect("it is pending");
    }
}

/// B8: begins the backup that takes the place of a demoted volume's final one in a repository.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WithdrawDemotion {
    /// The volume.
    pub volume: VolumeId,
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name.
    pub repository: String,
}

codec!(WithdrawDemotion <=> v1::WithdrawDemotionCommand { volume, repository_id, repository });

impl WithdrawDemotion {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume: id, repository_id, repository } = self.clone();
        let volume = state.living(id)?;
        let demotion = volume.demotion.as_ref().ok_or_else(|| Refusal::NotDemoted(volume.name.clone()))?;
        if !demotion.repositories.contains(&repository) {
            let message =
                format!("repository {repository} has no final backup of {} to withdraw", volume.name);
            return Err(Refusal::Invalid(message, "name a repository that the volume was demoted with"));
        }
        let is_same = |job: &&Job| job.series() == (repository_id, id) && job.task.is_withdrawal();
        if let Some(job) = state.backups.pending().find(is_same) {
            return Ok(Outcome::BackupJob(job.id));
        }
        let dismissed_notices = volume.dismissed_notices.clone();
        let backup =
            BeginBackup { repository_id, repository, volume: id, snapshot: None, name: String::new() };
        backup.begin(state, false, Some(Withdrawal { dismissed_notices })).map(|(outcome, _)| outcome)
    }
}

/// The job of a withdrawal is done. That of the last repository ends the demotion.
pub(super) fn note_withdrawal(state: &mut State, job: &Job) {
    let volume = state.living(job.volume_id).ok();
    let Some(mut demotion) = volume.and_then(|volume| volume.demotion.clone()) else { return };
    demotion.withdrawn.insert(job.repository.clone());
    if demotion.withdrawn == demotion.repositories {
        UndoDemotion { volume: job.volume_id }.apply(state).expect("it is demoted");
    } else {
        state.change_volume(job.volume_id, |volume| volume.demotion = Some(demotion));
    }
}

/// Admits clients to a demoted volume again, whatever the other site has done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UndoDemotion {
    /// The volume.
    pub volume: VolumeId,
}

codec!(UndoDemotion <=> v1::UndoDemotionCommand { volume });

impl UndoDemotion {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volume = state.living(self.volume)?;
        let name = volume.name.clone();
        if volume.demotion.is_none() {
            return Err(Refusal::NotDemoted(name));
        }
        cancel(state, self.volume, |task| matches!(task, Task::BackUp { is_final: true, .. }));
        state.change_volume(self.volume, |volume| volume.demotion = None);
        state.record("volume_demotion_undone", &name, format!("volume {name} admits clients again"));
        Ok(Outcome::Volume(self.volume))
    }
}

/// Records that an operator has dealt with the promotions of a volume's standbys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DismissNotices {
    /// The volume.
    pub volume: VolumeId,
    /// What a mover reports about its notices in one repository. Every further promotion changes that.
    pub notices: u64,
}

codec!(DismissNotices <=> v1::DismissNoticesCommand { volume, notices });

impl DismissNotices {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let name = state.living(self.volume)?.name.clone();
        state.change_volume(self.volume, |volume| volume.dismiss(self.notices));
        let text = format!("an operator dismissed the notice that a standby of volume {name} was promoted");
        state.record("promotion_dismissed", &name, text);
        Ok(Outcome::Volume(self.volume))
    }
}
