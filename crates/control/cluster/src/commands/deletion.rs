//! Deletes volumes, usually by way of the bin (rule D4). One whose snapshots have to stay is retained (rule D3).

use super::{Outcome, check_epoch, check_unpublished, series};
use crate::codec::{amendment_codec, codec};
use crate::{Access, Bin, Feature, Keeping, Refusal, Retained, Snapshot, SnapshotState, State, Volume};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::{Epoch, SnapshotId, VolumeId};

/// Deletes a volume and its snapshots; its name is free at once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteVolume {
    /// The volume.
    pub name: String,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment, not of a later
    /// one. Without it, even a published volume is deleted.
    pub expected_epoch: Option<Epoch>,
    /// For how long it stays in the bin. With 0, it does not, and one that is there is discarded.
    pub bin_ms: u64,
}

codec!(DeleteVolume <=> v1::DeleteVolumeCommand { name, expected_epoch, bin_ms });

impl DeleteVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let id = doomed(state, &self.name, self.expected_epoch, self.bin_ms)?;
        delete(state, id, Keeping::Nothing, self.bin_ms);
        Ok(Outcome::Volume(id))
    }
}

/// Like [`DeleteVolume`], but the snapshots stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetainVolume {
    /// The volume.
    pub name: String,
    /// As in [`DeleteVolume`].
    pub expected_epoch: Option<Epoch>,
    /// Likewise.
    pub bin_ms: u64,
}

codec!(RetainVolume <=> v1::RetainVolumeCommand { name, expected_epoch, bin_ms });

impl RetainVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let id = doomed(state, &self.name, self.expected_epoch, self.bin_ms)?;
        delete(state, id, Keeping::All, self.bin_ms);
        Ok(Outcome::Volume(id))
    }
}

/// Deletes a volume, unless it is published, attached for clients, or has snapshots that are neither deleted nor a
/// policy's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteUnused {
    /// The volume.
    pub volume: VolumeId,
    /// As in [`DeleteVolume`].
    pub bin_ms: u64,
}

amendment_codec!(DeleteUnused <=> stored::DeleteUnused { bin_ms });

impl DeleteUnused {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Some(volume) = unused(state, self.volume)? else { return Ok(()) };
        if volume.snapshots.iter().any(|snapshot| !snapshot.hidden && snapshot.policy.is_empty()) {
            return Err(Refusal::HasSnapshots(volume.name.clone()));
        }
        delete(state, self.volume, Keeping::Nothing, self.bin_ms);
        Ok(())
    }
}

/// Like [`DeleteUnused`], but snapshots are no obstacle, and stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetainUnused {
    /// The volume.
    pub volume: VolumeId,
    /// As in [`DeleteVolume`].
    pub bin_ms: u64,
}

amendment_codec!(RetainUnused <=> stored::RetainUnused { bin_ms });

impl RetainUnused {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        if unused(state, self.volume)?.is_some() {
            delete(state, self.volume, Keeping::Unscheduled, self.bin_ms);
        }
        Ok(())
    }
}

/// Records that a steward has trimmed the live data of a retained volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkTrimmed {
    /// The volume.
    pub volume: VolumeId,
}

amendment_codec!(MarkTrimmed <=> stored::MarkTrimmed {  });

impl MarkTrimmed {
    /// Nobody writes to a retained volume again, so a report of any epoch stays true.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        state.living(self.volume)?;
        state.change_volume(self.volume, |volume| {
            if volume.retained == Some(Retained::Untrimmed) {
                volume.retained = Some(Retained::Trimmed);
            }
        });
        Ok(())
    }
}

fn doomed(
    state: &State,
    name: &str,
    expected_epoch: Option<Epoch>,
    bin_ms: u64,
) -> Result<VolumeId, Refusal> {
    let volume = state.volume_called(name)?;
    if volume.is_in_bin() && bin_ms > 0 {
        return Err(Refusal::InBin(volume.name.clone()));
    }
    if let Some(expected) = expected_epoch {
        check_epoch(volume, expected)?;
        check_unpublished(volume)?;
    }
    Ok(volume.id)
}

/// A volume that nobody uses; `None` if it is retained, and so was deleted before.
fn unused(state: &State, id: VolumeId) -> Result<Option<&Volume>, Refusal> {
    let volume = state.living(id)?;
    check_unpublished(volume)?;
    if let Some(attachment) = volume.serving() {
        return Err(Refusal::Attached(volume.name.clone(), attachment.gateway.clone()));
    }
    Ok(volume.retained.is_none().then_some(volume))
}

fn delete(state: &mut State, id: VolumeId, keeping: Keeping, bin_ms: u64) {
    series::note_deletion(state, id);
    state.note_later_life(id);
    let volume = &state.volumes[&id];
    if bin_ms == 0 || !volume.is_worth_the_bin() {
        // Whoever frees a volume in the bin has not asked to delete the snapshots that were kept.
        let keeping = volume.bin().map_or(keeping, |bin| bin.keeping.max(keeping));
        return free(state, id, keeping, "volume_deleted", "was deleted");
    }
    let name = volume.name.clone();
    let bin = Bin {
        deleted_unix_ms: state.unix_ms(),
        since_ms: state.elapsed_ms,
        length_ms: bin_ms,
        keeping,
        in_doubt: false,
    };
    state.change_volume(id, |volume| {
        retain(volume, Retained::InBin(bin), true);
        // A rollback that waits for its mark has changed nothing yet.
        volume.rollback = None;
        volume.shut_out();
    });
    state.record(
        "volume_deleted",
        &name,
        format!("volume {name} was deleted, and is in the bin as {name}~{id}"),
    );
}

/// Deletes a volume for good, except for the snapshots that are kept or needed. An event of this `kind` says `what` happened.
pub(super) fn free(state: &mut State, id: VolumeId, keeping: Keeping, kind: &str, what: &str) {
    // This comes before the snapshots, because a volume in a rollback needs its own.
    if state.volumes[&id].needs_sources() || !state.volumes[&id].is_primary() {
        state.change_volume(id, |volume| {
            (volume.source, volume.rollback, volume.rekeying) = (None, None, None);
            (volume.standby, volume.demotion) = (None, None);
        });
    }
    let volume = &state.volumes[&id];
    let (name, former) = (volume.name.clone(), volume.former_name().to_owned());
    let stays =
        |one: &Snapshot| keeping.keeps(one) || (one.state == SnapshotState::Ready && state.is_needed(one));
    if !volume.snapshots.iter().any(stays) {
        state.change_volume(id, Volume::bury);
        return state.record(kind, &name, format!("volume {name} {what}"));
    }
    let others: Vec<SnapshotId> =
        volume.snapshots.iter().filter(|one| !keeping.keeps(one)).map(|one| one.id).collect();
    if volume.retained.is_none() || volume.is_in_bin() {
        let keeps_guard = state.supports(Feature::RetainedGuards);
        state.change_volume(id, |volume| {
            retain(volume, Retained::Untrimmed, keeps_guard);
            volume.reservations = None;
        });
        state.record(
            kind,
            &name,
            format!("volume {name} {what}, and is kept as {former}~{id} for its snapshots"),
        );
    }
    state.delete_snapshots(id, &others);
}

/// Takes a volume from its clients. Its guard still says who may read its snapshots.
fn retain(volume: &mut Volume, stage: Retained, keeps_guard: bool) {
    volume.name = format!("{}~{}", volume.former_name(), volume.id);
    volume.retained = Some(stage);
    volume.access = Access::unpublished(keeps_guard && volume.access != Access::Open);
    volume.end_attachment();
    volume.snapshots.retain(|snapshot| snapshot.state == SnapshotState::Ready);
    volume.successor = None;
}
