//! Snapshots: created, taken by an attachment, kept or deleted.

use super::{Outcome, series};
use crate::codec::{amendment_codec, codec};
use crate::{Access, Feature, Refusal, Snapshot, SnapshotState, State, Volume, VolumeStage, rules};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::limits::RESERVED_SNAPSHOTS;
use quoin_types::{Epoch, SnapshotId, VolumeId};

/// Creates a snapshot, to be taken by the present attachment or the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginSnapshot {
    /// The volume's name.
    pub volume: String,
    /// Unique within the volume.
    pub name: String,
}

codec!(BeginSnapshot <=> v1::BeginSnapshotCommand { volume, name });

impl BeginSnapshot {
    /// Checks whether the volume can take the snapshot, if need be from its reserve, and returns the volume.
    pub fn check<'a>(&self, state: &'a State) -> Result<&'a Volume, Refusal> {
        self.check_with(state, RESERVED_SNAPSHOTS)
    }

    fn check_with<'a>(&self, state: &'a State, reserved: usize) -> Result<&'a Volume, Refusal> {
        let Self { volume, name } = self;
        rules::check_snapshot_name(name)?;
        let found = state.volume_called(volume)?;
        if !(found.is_in_bin() && state.supports(Feature::ClaimsInBin)) {
            found.check_not_retained()?;
        }
        found.check_not_importing()?;
        if found.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(volume.to_owned()));
        }
        if found.snapshot_named(name).is_some() {
            return Err(Refusal::SnapshotExists { volume: volume.to_owned(), name: name.to_owned() });
        }
        if !state.is_whole(found.source) {
            return Err(Refusal::VolumeLacksSource(volume.to_owned()));
        }
        // F8
        if found.restoring().is_some() {
            return Err(Refusal::RestoreUnfinished(volume.to_owned()));
        }
        // F5
        if found.is_rolling_back() {
            return Err(Refusal::RollbackUnfinished(volume.to_owned()));
        }
        // K3
        if found.rekeying.is_some() {
            return Err(Refusal::RekeyingUnfinished(volume.to_owned()));
        }
        state.check_snapshot_room(found, reserved)?;
        Ok(found)
    }

    /// Like [`Self::check`], for a snapshot that somebody has asked for. In the bin, only clones and backups get one.
    pub(super) fn check_requested(&self, state: &State) -> Result<(), Refusal> {
        self.check_unreserved(state)?.check_not_retained()
    }

    /// Like [`Self::check`], but it leaves the reserve alone.
    pub(super) fn check_unreserved<'a>(&self, state: &'a State) -> Result<&'a Volume, Refusal> {
        let is_for_backup = self.name.starts_with(rules::BACKUP_SNAPSHOT_PREFIX)
            && state.volume_named(&self.volume).is_some_and(|volume| volume.access != Access::Open);
        // The CSI driver keeps the snapshots of backups that fail, and those must not use up the reserve.
        let reserved = if is_for_backup { RESERVED_SNAPSHOTS / 2 } else { 0 };
        self.check_with(state, reserved)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.check_requested(state)?;
        self.begin(state)
    }

    /// The present attachment takes the snapshot. If the volume is detached, the next one does: the leader appoints a
    /// steward.
    pub(super) fn begin(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volume = self.check(state)?.id;
        let snapshot = state.new_snapshot(volume, self.name.clone());
        let id = snapshot.id;
        state.change_volume(volume, |volume| volume.snapshots.push(snapshot));
        Ok(Outcome::Snapshot(id))
    }
}

impl State {
    /// A snapshot of a volume that exists, which its present or next attachment has yet to take.
    pub(super) fn new_snapshot(&mut self, volume: VolumeId, name: String) -> Snapshot {
        let id = self.next_snapshot();
        let volume = &self.volumes[&volume];
        Snapshot {
            id,
            name,
            epoch: volume.attachment.as_ref().map(|attachment| attachment.epoch),
            size_bytes: volume.size_bytes,
            // In the bin, it shows the volume as it was deleted.
            created_unix_ms: volume.bin().map_or(self.unix_ms(), |bin| bin.deleted_unix_ms),
            source: volume.source_for_snapshot(),
            ..Snapshot::default()
        }
    }

    /// Changes a snapshot, if it exists. A hidden one that is no longer needed afterwards goes.
    pub(super) fn change_snapshot(
        &mut self,
        volume: VolumeId,
        id: SnapshotId,
        change: impl FnOnce(&mut Snapshot),
    ) {
        self.change_volume(volume, |volume| {
            if let Some(snapshot) = volume.snapshot_mut(id) {
                change(snapshot);
            }
        });
        self.index.released.insert((volume, id));
    }
}

/// Keeps a snapshot: its gateway has reported that it is durable on a majority of every segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitSnapshot {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The attachment that took it. Refused if that has ended.
    pub epoch: Epoch,
    /// The volume's size when it was taken, if known. Since format 6.
    pub size_bytes: Option<u64>,
    /// Whether its filesystem was frozen for it, if that was tried. Since format 7.
    pub freeze: Option<v1::Freeze>,
}

codec!(CommitSnapshot <=> v1::CommitSnapshotCommand { volume, snapshot, epoch, size_bytes, freeze });

impl CommitSnapshot {
    /// Idempotent. Refused if the snapshot has ended with the attachment that was to take it.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume, snapshot: id, epoch, size_bytes, freeze } = *self;
        let found = state.living(volume)?;
        // A mark is only committed together with its rollback.
        let snapshot = found.snapshot(id).filter(|_| !found.is_mark(id));
        let known =
            snapshot.filter(|snapshot| snapshot.epoch == Some(epoch)).ok_or(Refusal::SnapshotEnded)?;
        if known.state == SnapshotState::Taking {
            let (subject, name, is_alone) = (found.name.clone(), known.name.clone(), known.group.is_none());
            record(state, "snapshot_created", &subject, &name, "taken");
            if let Some(why) = freeze.and_then(v1::Freeze::failure) {
                let what = format!("taken without freezing its filesystem: {why}");
                record(state, "snapshot_not_frozen", &subject, &name, &what);
            }
            let counts_clones = state.supports(Feature::CommonSources);
            state.change_volume(volume, |volume| {
                if let Some(snapshot) = volume.snapshot_mut(id) {
                    snapshot.freeze = freeze;
                }
                volume.commit_snapshot(id, size_bytes);
                volume.note_unused(id, counts_clones);
            });
            if is_alone {
                series::back_up_awaited(state, volume, id, &[]);
            }
        }
        Ok(Outcome::Snapshot(id))
    }
}

/// Deletes a snapshot, even while it is being taken. One that is needed is only hidden.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteSnapshot {
    /// The volume's name.
    pub volume: String,
    /// The snapshot's name.
    pub name: String,
}

codec!(DeleteSnapshot <=> v1::DeleteSnapshotCommand { volume, name });

impl DeleteSnapshot {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume, name } = self;
        let found = state.volume_called(volume)?;
        let unknown = || Refusal::SnapshotUnknown { volume: volume.to_owned(), name: name.to_owned() };
        let (id, snapshot) = (found.id, found.snapshot_named(name).ok_or_else(unknown)?.id);
        state.delete_snapshots(id, &[snapshot]);
        record(state, "snapshot_deleted", volume, name, "deleted");
        Ok(Outcome::Snapshot(snapshot))
    }
}

/// Places or releases a hold, which keeps a snapshot even if it is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HoldSnapshot {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The hold's name.
    pub hold: String,
    /// Whether the hold ends.
    pub release: bool,
}

amendment_codec!(HoldSnapshot <=> stored::Hold { snapshot, hold, release });

impl HoldSnapshot {
    /// Idempotent, even if the snapshot was deleted after the hold was placed.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume, snapshot: id, ref hold, release } = *self;
        rules::check_hold_name(hold)?;
        let found = state.volumes.get(&volume).and_then(|volume| volume.snapshot(id));
        if found.is_some_and(|snapshot| snapshot.holds.contains(hold)) != release {
            return Ok(());
        }
        if release {
            state.change_snapshot(volume, id, |snapshot| snapshot.holds.retain(|known| known != hold));
            return Ok(());
        }
        let (found, snapshot) = super::usable(state, volume, id)?;
        if snapshot.holds.len() >= rules::HOLDS_MAX {
            return Err(Refusal::TooManyHolds { volume: found.name.clone(), name: snapshot.name.clone() });
        }
        state.change_snapshot(volume, id, |snapshot| snapshot.holds.extend([hold.clone()]));
        Ok(())
    }
}

fn record(state: &mut State, kind: &str, volume: &str, name: &str, what: &str) {
    if state.supports(Feature::MoreEvents) {
        state.record(kind, volume, format!("snapshot {name} of volume {volume} was {what}"));
    }
}
