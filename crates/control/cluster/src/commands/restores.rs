//! Pins backups, and restores them to new volumes or in place (rules B4, F8).

use super::backups::{begin, check_room};
use super::rollback::{begin_rollback, check_may_roll_back, mark_name};
use super::{CreateVolume, Outcome, series};
use crate::backups::Task;
use crate::codec::codec;
use crate::restores::{BackupRef, PinPrefix, PinTask, PinTerms, Restore, UnclaimedPin, UnpinTask};
use crate::rules::TEMPORARY_LABEL;
use crate::{Content, Refusal, Rekeying, Rollback, Source, State, Volume};
use quoin_api::v1;
use quoin_types::{Epoch, VolumeId, WrappedKey};

/// Begins the job that pins a backup for a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginPin {
    /// The backup.
    pub backup: BackupRef,
    /// The volume that it is for, in words.
    pub owner: String,
    /// Tells the pin from those of other clusters.
    pub random: [u8; 16],
    /// How it is pinned, if a request waits for that.
    pub terms: Option<PinTerms>,
}

codec!(BeginPin <=> v1::BeginPinCommand { backup, owner, random, terms });

impl BeginPin {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_room(state)?;
        // A request that is repeated brings the same random bytes, but must not share the pin of its first job.
        let mut pin = PinPrefix::default();
        pin[..8].copy_from_slice(&self.random[..8]);
        pin[8..].copy_from_slice(&(state.backups.last_job as u32).to_le_bytes());
        let Self { backup, owner, terms, .. } = self.clone();
        let task = PinTask { backup, pin, owner, created_unix_ms: state.unix_ms(), terms };
        Ok(state.begin_for(&self.backup, Task::Pin(Box::new(task))))
    }
}

/// Gives up a pin whose request has not made its restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReleasePin {
    /// The job that has written it.
    pub job: u64,
}

codec!(ReleasePin <=> v1::ReleasePinCommand { job });

impl ReleasePin {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let UnclaimedPin { task, .. } =
            state.backups.unclaimed.remove(&self.job).ok_or(Refusal::BackupJobChanged)?;
        state.unpin(&task.backup, task.pin);
        Ok(Outcome::Done)
    }
}

impl State {
    /// Begins the job that removes a pin. That is never refused, because nobody would ask again.
    pub(crate) fn unpin(&mut self, backup: &BackupRef, pin: PinPrefix) {
        self.begin_for(backup, Task::Unpin(Box::new(UnpinTask { backup: backup.clone(), pin })));
    }

    /// The job has no volume: that of the series may belong to another cluster, whose ids mean nothing here.
    pub(super) fn begin_for(&mut self, backup: &BackupRef, task: Task) -> Outcome {
        begin(self, (backup.repository_id, VolumeId(0)), &backup.repository, &backup.volume, task)
    }

    pub(super) fn unclaimed_pin(&self, job: u64) -> Result<&UnclaimedPin, Refusal> {
        self.backups.unclaimed.get(&job).ok_or(Refusal::BackupJobChanged)
    }

    /// Makes a restore of an unclaimed pin. A volume must get it in the same command.
    pub(super) fn claim(&mut self, UnclaimedPin { job, task, found }: UnclaimedPin) -> Restore {
        self.backups.unclaimed.remove(&job);
        let backup = BackupRef { id: found.id, ..task.backup };
        Restore { id: self.next_snapshot(), backup, pin: task.pin, size_bytes: found.size_bytes, base: None }
    }
}

fn check_size(pin: &UnclaimedPin, size_bytes: u64) -> Result<(), Refusal> {
    let backup_bytes = pin.found.size_bytes;
    if size_bytes < backup_bytes {
        Err(Refusal::SmallerThanBackup { size_bytes, backup_bytes })
    } else {
        Ok(())
    }
}

/// P3: a volume that gets any data from a backup is never formatted, even if it had an unfinished filesystem before.
pub(super) fn content_of(pin: &UnclaimedPin) -> Content {
    if pin.found.data_bytes > 0 { Content::HandedOut } else { Content::Unknown }
}

/// Creates a volume that is filled from a backup. A temporary one only reads from it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreVolume {
    /// The new volume. Without a key of its own, it gets that of the backup.
    pub create: CreateVolume,
    /// The job that has pinned the backup.
    pub job: u64,
    /// The backup's data key as gateways can unwrap it, unless that is how it was last wrapped in its series.
    pub source_key: Option<WrappedKey>,
}

codec!(RestoreVolume <=> v1::RestoreVolumeCommand { create, job, source_key });

impl RestoreVolume {
    /// Checks whether the backup fits into the volume, and returns its pin.
    pub fn check_backup<'a>(&self, state: &'a State) -> Result<&'a UnclaimedPin, Refusal> {
        let pin = state.unclaimed_pin(self.job)?;
        check_size(pin, self.create.size_bytes).map(|()| pin)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let pin = self.check_backup(state)?.clone();
        let mut volume = Volume { content: content_of(&pin), ..self.create.volume(state)? };
        let source_key = self.source_key.clone().or_else(|| pin.found.wrapped_key.clone());
        let key = &mut volume.settings.wrapped_key;
        *key = key.take().or_else(|| source_key.clone());
        let is_same = key.as_ref().map(WrappedKey::id) == source_key.as_ref().map(WrappedKey::id);
        volume.rekeying = (!is_same).then_some(Rekeying { source_key });
        volume.ancestors = state.ancestors_after(&volume, &pin);
        volume.dismissed_notices =
            state.dismissed_for(Some(pin.task.backup.cluster_id), pin.task.backup.volume_id);
        let is_temporary = volume.settings.labels.contains_key(TEMPORARY_LABEL);
        if !is_temporary {
            series::put_off_expiry(state, &pin);
        }
        let (id, name, restore) = (volume.id, &self.create.name, state.claim(pin));
        let text = format!("volume {name} was created from {}", restore.backup);
        let source = Source { fill: !is_temporary || !is_same, ..restore.source(id) };
        state.insert_volume(Volume { source: Some(source), restores: vec![restore], ..volume });
        state.record("volume_created", name, text);
        Ok(Outcome::Volume(id))
    }
}

/// Begins a rollback to a backup (rule F7). The outcome is the rollback's id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreInPlace {
    /// The volume.
    pub volume: VolumeId,
    /// The job that has pinned the backup.
    pub job: u64,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
    /// Whether the operator has accepted that what the volume contains is [lost](super::why_not_undoable).
    pub accepts_loss: bool,
}

codec!(RestoreInPlace <=> v1::RestoreInPlaceCommand { volume, job, expected_epoch, accepts_loss });

impl RestoreInPlace {
    /// Checks whether the command would be refused in this state, and returns its volume and its pin.
    pub fn check<'a>(&self, state: &'a State) -> Result<(&'a Volume, &'a UnclaimedPin), Refusal> {
        state.living(self.volume)?.check_primary()?;
        self.check_any_role(state)
    }

    /// Like [`RestoreInPlace::check`], but the volume may be a standby, or demoted.
    pub(super) fn check_any_role<'a>(
        &self,
        state: &'a State,
    ) -> Result<(&'a Volume, &'a UnclaimedPin), Refusal> {
        let (volume, pin) = (state.living(self.volume)?, state.unclaimed_pin(self.job)?);
        // K3: the mark would have another data key than its source.
        if volume.rekeying.is_some() {
            return Err(Refusal::RekeyingUnfinished(volume.name.clone()));
        }
        // Ciphertext is compared and copied as it is.
        let id_of = |key: &Option<WrappedKey>| key.as_ref().map(WrappedKey::id);
        if id_of(&volume.settings.wrapped_key) != id_of(&pin.found.wrapped_key) {
            return Err(Refusal::BackupHasOtherKey(volume.name.clone()));
        }
        if volume.stage() != crate::VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(volume.name.clone()));
        }
        check_may_roll_back(state, volume, self.expected_epoch, self.accepts_loss)?;
        // This comes last, so that no volume is grown only to be refused for another reason.
        check_size(pin, volume.size_bytes)?;
        Ok((volume, pin))
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let (volume, pin) = self.check(state)?;
        let ancestors = state.ancestors_after(volume, pin);
        let (mark_name, content, pin) = (mark_name(state, &[volume]), content_of(pin), pin.clone());
        let (restore, id) = (state.claim(pin), state.next_snapshot());
        state.change_volume(self.volume, |volume| {
            begin_rollback(volume, Rollback { id, to: restore.id, mark_name });
            volume.restores.push(restore);
            volume.ancestors = ancestors;
            volume.content = volume.content.max(content);
        });
        Ok(Outcome::Snapshot(id))
    }
}
