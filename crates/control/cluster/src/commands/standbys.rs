//! Creates standbys, and takes them through their rounds (rules B6, B7).

use super::restores::content_of;
use super::rollback::{begin_rollback, mark_name};
use super::{BeginSnapshot, Outcome, RestoreInPlace, RestoreVolume};
use crate::codec::{Codec, CodecError, codec};
use crate::restores::{BackupRef, Restore, UnclaimedPin};
use crate::snapshot_names::{unused_name, utc};
use crate::standbys::{Point, STANDBYS_MAX, Standby};
use crate::{Refusal, Rollback, State, Volume};
use quoin_api::v1;
use quoin_types::{Epoch, SnapshotId, VolumeId, WrappedKey};

/// Creates a standby, whose first round is the restore of a new volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateStandby {
    /// That restore.
    pub restore: RestoreVolume,
}

impl Codec<v1::CreateStandbyCommand> for CreateStandby {
    fn to_message(&self) -> v1::CreateStandbyCommand {
        v1::CreateStandbyCommand { restore: Some(self.restore.to_message()) }
    }

    fn from_message(message: v1::CreateStandbyCommand) -> Result<Self, CodecError> {
        Ok(Self { restore: Codec::from_message(message.restore.ok_or(CodecError::Field("a standby"))?)? })
    }
}

impl CreateStandby {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_count(state)?;
        let (found, create) = (state.unclaimed_pin(self.restore.job)?.found.clone(), &self.restore.create);
        // Later rounds copy ciphertext as it is.
        let own = create.settings.wrapped_key.as_ref().map(WrappedKey::id);
        if own.is_some() && own != found.wrapped_key.as_ref().map(WrappedKey::id) {
            return Err(Refusal::BackupHasOtherKey(create.name.clone()));
        }
        let outcome = self.restore.apply(state)?;
        let Outcome::Volume(id) = outcome else { unreachable!("it creates a volume") };
        state.change_volume(id, |volume| {
            let round = Point::new(&volume.restores[0], &found);
            let standby = Standby::new(round.backup.clone(), volume.restores[0].pin, false);
            volume.standby = Some(Standby { round: Some(round), ..standby });
        });
        record_created(state, id);
        Ok(outcome)
    }
}

fn record_created(state: &mut State, id: VolumeId) {
    let Volume { name, standby, .. } = &state.volumes[&id];
    let series = &standby.as_ref().expect("it was just made one").series;
    let (name, text) = (name.clone(), format!("volume {name} is a standby now, beginning with {series}"));
    state.record("standby_created", &name, text);
}

pub(super) fn check_count(state: &State) -> Result<(), Refusal> {
    if state.index.standbys.len() < STANDBYS_MAX {
        Ok(())
    } else {
        Err(Refusal::TooManyStandbys(STANDBYS_MAX))
    }
}

/// Begins to restore a pinned backup to a standby.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginRound {
    /// The volume.
    pub volume: VolumeId,
    /// The job that has pinned the backup.
    pub job: u64,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
    /// Whether the volume becomes a standby of that series. Otherwise it must still be one.
    pub converts: bool,
    /// The notices of the promotion that it gives way to.
    pub notices: Option<u64>,
}

codec!(BeginRound <=> v1::BeginRoundCommand { volume, job, expected_epoch, converts, notices });

impl BeginRound {
    /// Checks whether the command would be refused in this state, and returns its pin.
    pub fn check<'a>(&self, state: &'a State) -> Result<&'a UnclaimedPin, Refusal> {
        let volume = state.living(self.volume)?;
        if !self.converts {
            return check_round(state, volume, self.job, false);
        }
        let Self { job, expected_epoch, .. } = *self;
        let pin = state.unclaimed_pin(job)?;
        if (Some(pin.task.backup.cluster_id), pin.task.backup.volume_id) == (state.cluster_id, volume.id) {
            let message = format!("volume `{}` cannot follow its own backups", volume.name);
            return Err(Refusal::Invalid(message, "choose the series of the other site"));
        }
        check_count(state)?;
        let restore = RestoreInPlace { volume: volume.id, job, expected_epoch, accepts_loss: false };
        restore.check_any_role(state).map(|_| pin)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let pin = self.check(state)?.clone();
        settle_round(state, self.volume);
        if self.converts {
            let standby = Standby::new(pin.task.backup.clone(), pin.task.pin, true);
            state.change_volume(self.volume, |volume| {
                (volume.standby, volume.demotion) = (Some(standby), None);
                volume.dismiss(self.notices.unwrap_or(0));
            });
            record_created(state, self.volume);
        }
        begin_round(state, self.volume, pin);
        Ok(Outcome::Volume(self.volume))
    }
}

/// Checks that a standby can begin a round with the pin of this job. `force` lets it interrupt a copy even if clients may
/// have written to the volume.
pub(super) fn check_round<'a>(
    state: &'a State,
    volume: &Volume,
    job: u64,
    force: bool,
) -> Result<&'a UnclaimedPin, Refusal> {
    let standby = volume.as_standby()?;
    let accepts_loss = force || !standby.keeps_mark;
    let restore = RestoreInPlace { volume: volume.id, job, expected_epoch: volume.epoch, accepts_loss };
    let (_, pin) = restore.check_any_role(state)?;
    let series = |backup: &BackupRef| (backup.repository_id, backup.cluster_id, backup.volume_id);
    if series(&pin.task.backup) != series(&standby.series) {
        return Err(Refusal::StandbyChanged(volume.name.clone()));
    }
    Ok(pin)
}

/// The standby keeps its wrapped key, whichever the backup has: this site may lack the key that the other one uses now.
pub(super) fn begin_round(state: &mut State, id: VolumeId, pin: UnclaimedPin) {
    let (found, content) = (pin.found.clone(), content_of(&pin));
    let ancestors = state.ancestors_after(&state.volumes[&id], &pin);
    let standby = state.volumes[&id].standby.as_ref().expect("it was checked");
    // B7
    let base = standby.reached.as_ref().filter(|_| standby.is_exact).map(|point| point.restore);
    let restore = Restore { base, ..state.claim(pin) };
    let round = Point::new(&restore, &found);
    roll_back(state, id, restore.id, |volume| {
        volume.restores.push(restore);
        volume.ancestors = ancestors;
        volume.content = volume.content.max(content);
        volume.standby.as_mut().expect("it was checked").round = Some(round);
    });
}

/// Begins a rollback of a standby, together with another change.
pub(super) fn roll_back(state: &mut State, id: VolumeId, to: SnapshotId, also: impl FnOnce(&mut Volume)) {
    let volume = &state.volumes[&id];
    let keeps_mark = volume.standby.as_ref().is_some_and(|standby| standby.keeps_mark);
    let mark_name = if keeps_mark { mark_name(state, &[volume]) } else { String::new() };
    let rollback = Rollback { id: state.next_snapshot(), to, mark_name };
    state.change_volume(id, |volume| {
        begin_rollback(volume, rollback);
        if let Some(standby) = &mut volume.standby {
            (standby.round, standby.is_exact, standby.keeps_mark) = (None, false, false);
        }
        also(volume);
    });
}

/// Takes the next step of a round that is filled: begins its snapshot, or ends the round once that is ready.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdvanceRound {
    /// The volume.
    pub volume: VolumeId,
}

codec!(AdvanceRound <=> v1::AdvanceRoundCommand { volume });

impl AdvanceRound {
    /// Checks whether the command would be refused in this state, and returns the snapshot that it would begin.
    pub fn check(&self, state: &State) -> Result<Option<BeginSnapshot>, Refusal> {
        let volume = state.living(self.volume)?;
        let round = volume.filled_round().ok_or_else(|| Refusal::StandbyChanged(volume.name.clone()))?;
        if volume.has_snapshot_of(round) {
            return Ok(None);
        }
        if volume.is_taking() {
            return Err(Refusal::SnapshotInProgress(volume.name.clone()));
        }
        let name = format!("standby-{}", utc(round.created_unix_ms).strftime("%Y%m%d-%H%M%S"));
        let begin = BeginSnapshot { volume: volume.name.clone(), name: unused_name(&[volume], &name) };
        begin.check(state)?;
        Ok(Some(begin))
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Some(begin) = self.check(state)? else {
            let mates = state.all_mates(self.volume);
            settle_round(state, self.volume);
            for mate in mates {
                state.release_earlier(mate);
            }
            return Ok(Outcome::Volume(self.volume));
        };
        let Outcome::Snapshot(id) = begin.begin(state)? else { unreachable!("it begins a snapshot") };
        state.change_volume(self.volume, |volume| {
            if let Some(round) = volume.standby.as_mut().and_then(|standby| standby.round.as_mut()) {
                round.snapshot = Some(id);
            }
        });
        Ok(Outcome::Volume(self.volume))
    }
}

/// Ends a round whose snapshot is ready, which frees the pin of the one before, and its snapshot unless the group needs
/// that. A snapshot that is not ready is given up.
pub(super) fn settle_round(state: &mut State, id: VolumeId) {
    let volume = &state.volumes[&id];
    let Some(round) = volume.filled_round().filter(|round| round.snapshot.is_some()) else { return };
    if !volume.has_snapshot_of(round) {
        let unfinished = round.snapshot;
        state.delete_snapshots(id, unfinished.as_slice());
        return;
    }
    state.change_volume(id, |volume| {
        let standby = volume.standby.as_mut().expect("it has a round");
        if let Some(former) = std::mem::replace(&mut standby.reached, standby.round.take()) {
            standby.earlier.insert(0, former);
        }
        standby.is_exact = true;
    });
    state.release_earlier(id);
}
