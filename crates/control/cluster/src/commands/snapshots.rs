//! Snapshots: created, taken by an attachment, kept or deleted.

use super::Outcome;
use crate::codec::codec;
use crate::{Feature, Format, Refusal, Snapshot, SnapshotState, State, VolumeStage, rules};
use quoin_api::v1;
use quoin_types::limits::SNAPSHOTS_MAX;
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
    /// The present attachment takes the snapshot. If the volume is detached, the next one does: the leader appoints a
    /// steward.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume, name } = self;
        rules::check_snapshot_name(name)?;
        let found = state.volume_called(volume)?;
        if found.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(volume.to_owned()));
        }
        if found.snapshot_named(name).is_some() {
            return Err(Refusal::SnapshotExists { volume: volume.to_owned(), name: name.to_owned() });
        }
        if found.snapshots.len() >= SNAPSHOTS_MAX {
            return Err(Refusal::TooManySnapshots(volume.to_owned()));
        }
        let (volume, size_bytes) = (found.id, found.size_bytes);
        let epoch = found.attachment.as_ref().map(|attachment| attachment.epoch);
        let id = state.next_snapshot();
        let (name, created_unix_ms) = (name.to_owned(), state.unix_ms());
        state.change_volume(volume, |volume| {
            volume.snapshots.push(Snapshot {
                id,
                name,
                state: SnapshotState::Taking,
                epoch,
                size_bytes,
                created_unix_ms,
            });
        });
        Ok(Outcome::Snapshot(id))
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
}

codec!(CommitSnapshot <=> v1::CommitSnapshotCommand { volume, snapshot, epoch, size_bytes });

impl CommitSnapshot {
    pub(super) fn needs(&self) -> Format {
        if self.size_bytes.is_some() { Format::V6 } else { Format::V4 }
    }

    /// Idempotent. Refused if the snapshot has ended with the attachment that was to take it.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { volume, snapshot: id, epoch, size_bytes } = *self;
        let found = state.living(volume)?;
        let snapshot = found.snapshots.iter().find(|snapshot| snapshot.id == id);
        let known =
            snapshot.filter(|snapshot| snapshot.epoch == Some(epoch)).ok_or(Refusal::SnapshotEnded)?;
        if known.state == SnapshotState::Taking {
            // Volumes only grow, so it was taken at a size between those at its request and now.
            let size_bytes = size_bytes.unwrap_or_default().min(found.size_bytes).max(known.size_bytes);
            let (subject, name) = (found.name.clone(), known.name.clone());
            record(state, "snapshot_created", &subject, &name, "taken");
            state.change_volume(volume, |volume| {
                let taken = volume.snapshots.iter_mut().filter(|snapshot| snapshot.id == id);
                taken.for_each(|snapshot| {
                    (snapshot.state, snapshot.size_bytes) = (SnapshotState::Ready, size_bytes);
                });
            });
        }
        Ok(Outcome::Snapshot(id))
    }
}

/// Deletes a snapshot, even while it is being taken.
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
        state.change_volume(id, |volume| volume.snapshots.retain(|known| known.id != snapshot));
        record(state, "snapshot_deleted", volume, name, "deleted");
        Ok(Outcome::Snapshot(snapshot))
    }
}

fn record(state: &mut State, kind: &str, volume: &str, name: &str, what: &str) {
    if state.supports(Feature::MoreEvents) {
        state.record(kind, volume, format!("snapshot {name} of volume {volume} was {what}"));
    }
}
