//! What volumes inherit from snapshots, and which snapshots are therefore needed (rules F4, F5, D3).
//!
//! A snapshot that is deleted while it is needed is only *hidden*, and a deleted volume that still has snapshots is
//! *retained*. Both go in the command that ends their last need. This module does not say when that may happen: the
//! commands do.

use crate::refusal::Refusal;
use crate::rules::{DRILL_LABEL, IMPORT_HOLD, TEMPORARY_LABEL};
use crate::state::State;
use crate::volume::{Snapshot, SnapshotState, Volume};
use crate::{Access, Bin};
use quoin_types::{SnapshotId, VolumeId};

/// The snapshot from which a volume inherits every extent that it has not changed since its mark.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Source {
    /// The snapshot's volume. In a rollback or a restore, that is the volume itself.
    pub volume: VolumeId,
    /// The snapshot, or the [`Restore`](crate::restores::Restore) that stands for a backup.
    pub snapshot: SnapshotId,
    /// Its size. What is inherited beyond it are zeros.
    pub size_bytes: u64,
    /// A snapshot of the volume itself, in a rollback. Without one, the mark is the volume's beginning.
    pub mark: Option<SnapshotId>,
    /// The volume's size at the mark.
    pub mark_bytes: u64,
    /// Whether the inherited extents are being copied. With a mark, they always are.
    pub fill: bool,
    /// Whether the snapshot's own source is copied next, after a rollback.
    pub then_flatten: bool,
}

impl Source {
    /// The source of a new clone.
    pub(crate) fn new(volume: VolumeId, snapshot: &Snapshot) -> Self {
        Self { volume, snapshot: snapshot.id, size_bytes: snapshot.size_bytes, ..Self::default() }
    }
}

/// A rollback of one volume. Until it has its mark, the volume admits no clients and is not filled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rollback {
    /// The same for all volumes of one request. Drawn from the ids of snapshots, so it is never reused.
    pub id: SnapshotId,
    /// The snapshot or the restore to go back to.
    pub to: SnapshotId,
    /// The name of the mark; empty if that is not to be kept.
    pub mark_name: String,
}

/// How far the deletion of a retained volume has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retained {
    /// It is whole, and can be undeleted.
    InBin(Bin),
    /// It may still have data that none of its snapshots needs.
    Untrimmed,
    /// Only its snapshots are left.
    Trimmed,
}

impl Retained {
    /// Reads the three fields of a message.
    pub(crate) fn of(retained: bool, trimmed: bool, bin: Option<Bin>) -> Option<Self> {
        bin.map(Self::InBin).or(retained.then_some(if trimmed { Self::Trimmed } else { Self::Untrimmed }))
    }
}

impl Snapshot {
    /// Whether a VolumeSnapshot stands for it. Kubernetes can then restore it, even if it is hidden.
    pub fn is_imported(&self) -> bool {
        self.holds.contains(IMPORT_HOLD)
    }

    /// Frees its name. No name that somebody chooses has a `~`.
    pub(crate) fn hide(&mut self) {
        if !std::mem::replace(&mut self.hidden, true) {
            self.name = format!("{}~{}", self.name, self.id);
            // It is deleted, so it no longer counts among those that its policy keeps.
            self.policy.clear();
        }
    }
}

impl Volume {
    /// Whether its gateway has to fill it from its source now.
    pub fn is_filling(&self) -> bool {
        self.rollback.is_none() && !self.is_in_bin() && self.source.is_some_and(|source| source.fill)
    }

    /// Whether it is that of a mounted snapshot or of a drill, and may be deleted once it has no clients (rule D1).
    /// Whoever has flattened, guarded or snapshotted one wants to keep it.
    pub fn is_temporary(&self) -> bool {
        let is_bare_clone = self.source.is_some_and(|source| !source.fill) && self.snapshots.is_empty();
        self.settings.labels.contains_key(TEMPORARY_LABEL)
            && !self.deleting
            && self.retained.is_none()
            && self.access == Access::Open
            && (is_bare_clone || self.is_for_drill())
    }

    /// Whether `quoin drill` has made it. That takes snapshots of its own, so they do not keep the volume.
    pub fn is_for_drill(&self) -> bool {
        self.settings.labels.contains_key(DRILL_LABEL) && self.retained.is_none()
    }

    /// Whether a rollback is at any of its steps.
    pub fn is_rolling_back(&self) -> bool {
        self.rollback.is_some() || self.source.is_some_and(|source| source.mark.is_some())
    }

    /// Whether it has data to fill or to trim, for which nobody waits.
    pub fn has_background_work(&self) -> bool {
        self.is_filling() || self.retained == Some(Retained::Untrimmed)
    }

    /// Whether it still reads from a source, as a clone or in a rollback.
    pub fn needs_sources(&self) -> bool {
        self.source.is_some() || self.rollback.is_some()
    }

    /// Whether a snapshot is the mark that a rollback waits for. No other one can be in progress then.
    pub fn is_mark(&self, id: SnapshotId) -> bool {
        self.rollback.is_some() && self.snapshot(id).is_some_and(|mark| mark.state == SnapshotState::Taking)
    }

    /// Refuses a volume that is deleted, and only kept in the bin or for its snapshots.
    pub fn check_not_retained(&self) -> Result<(), Refusal> {
        match self.retained {
            None => Ok(()),
            Some(Retained::InBin(_)) => Err(Refusal::InBin(self.name.clone())),
            Some(_) => Err(Refusal::Retained(self.name.clone())),
        }
    }

    /// Refuses a volume that no client may open now, whichever gateway it uses.
    pub fn check_open_to_clients(&self) -> Result<(), Refusal> {
        self.check_primary()?;
        self.check_settled()
    }

    /// Refuses a volume that is retained, or waits for the mark of a rollback.
    pub fn check_settled(&self) -> Result<(), Refusal> {
        self.check_not_retained()?;
        if self.rollback.is_some() { Err(Refusal::RollbackBeginning(self.name.clone())) } else { Ok(()) }
    }

    /// The source that a snapshot remembers if it is requested now.
    pub(crate) fn source_for_snapshot(&self) -> Option<Source> {
        self.source.filter(|source| source.mark.is_none()).map(|source| Source { fill: false, ..source })
    }

    /// The source that remains when the present one is no longer needed. After a rollback, extents that were not filled
    /// are as in its snapshot, so they inherit what that inherits.
    pub(crate) fn next_source(&self) -> Option<Source> {
        let present = self.source.filter(|source| source.mark.is_some())?;
        Some(Source { fill: present.then_flatten, ..self.snapshot(present.snapshot)?.source? })
    }

    /// The source of a clone that is being rolled back, or restored in place. The mark of a restore keeps it (rule F8).
    pub(crate) fn source_below_rollback(&self) -> Option<Source> {
        let Source { snapshot, mark, .. } = self.source.filter(|source| source.mark.is_some())?;
        self.snapshot(self.restoring().and(mark).unwrap_or(snapshot))?.source
    }

    /// Does without the present source.
    pub(crate) fn end_source(&mut self) {
        (self.source, self.rekeying) = (self.next_source(), None);
    }

    /// The snapshots that it needs, each with its volume. Some may come several times.
    pub(crate) fn needs(&self) -> impl Iterator<Item = (VolumeId, SnapshotId)> {
        let sources = self.snapshots.iter().filter_map(|snapshot| snapshot.source).chain(self.source);
        let marks = self.snapshots.iter().map(|snapshot| snapshot.id).filter(|id| self.is_mark(*id));
        let own = marks
            .chain(self.source.and_then(|source| source.mark))
            .chain(self.rollback.as_ref().map(|rollback| rollback.to))
            .chain(self.standby.iter().flat_map(|standby| standby.kept()).filter_map(|point| point.snapshot));
        sources.map(|source| (source.volume, source.snapshot)).chain(own.map(|id| (self.id, id)))
    }
}

impl State {
    /// The snapshot that a source names. It can only be gone if the managers' state was recovered or rebuilt.
    pub fn snapshot_of(&self, source: &Source) -> Option<(&Volume, &Snapshot)> {
        let volume = self.volumes.get(&source.volume)?;
        Some((volume, volume.snapshot(source.snapshot)?))
    }

    /// A source, the source of its snapshot, and so on. One whose snapshot is gone is the last.
    pub fn sources(&self, first: Option<Source>) -> impl Iterator<Item = Source> {
        // Each is older than the one before, unless a catalog was damaged.
        let older = |source: &Source| {
            self.snapshot_of(source)?.1.source.filter(|next| next.snapshot < source.snapshot)
        };
        std::iter::successors(first, older)
    }

    /// Whether nothing is known to be missing of a source, its mark, and the sources behind it.
    pub fn is_whole(&self, first: Option<Source>) -> bool {
        self.sources(first).all(|source| {
            self.volumes.get(&source.volume).is_some_and(|volume| {
                let is_there = volume.restore(source.snapshot).is_some()
                    || volume.snapshot(source.snapshot).is_some_and(|snapshot| !snapshot.incomplete);
                is_there && source.mark.is_none_or(|mark| volume.snapshot(mark).is_some())
            })
        })
    }

    /// Whether nothing is known to be missing of a snapshot, and of what it inherits.
    pub fn is_complete(&self, snapshot: &Snapshot) -> bool {
        !snapshot.incomplete && self.is_whole(snapshot.source)
    }

    /// The volumes that need a snapshot, for themselves or for their own snapshots.
    pub fn dependents(&self, snapshot: SnapshotId) -> impl Iterator<Item = &Volume> {
        let needs = self.index.needs.range((snapshot, VolumeId(0))..=(snapshot, VolumeId(u64::MAX)));
        needs.filter_map(|(_, volume)| self.volumes.get(volume))
    }

    /// Whether a snapshot has to stay, even if it is deleted.
    pub fn is_needed(&self, snapshot: &Snapshot) -> bool {
        self.is_claimed(snapshot) || self.dependents(snapshot.id).next().is_some()
    }

    /// Whether a snapshot is needed by something other than a volume.
    pub(crate) fn is_claimed(&self, snapshot: &Snapshot) -> bool {
        !snapshot.holds.is_empty() || snapshot.for_clone.is_some() || self.backups.needs(snapshot.id)
    }

    /// The volumes with a snapshot that a request is about to clone.
    pub fn volumes_being_cloned(&self) -> impl Iterator<Item = &Volume> {
        self.index.being_cloned.iter().filter_map(|id| self.volumes.get(id))
    }

    /// Deletes snapshots of a volume, but only hides those that are needed (rule D3). A retained volume ends with its last.
    pub(crate) fn delete_snapshots(&mut self, volume: VolumeId, ids: &[SnapshotId]) {
        let Some(found) = self.volumes.get(&volume) else { return };
        let doomed = ids.iter().filter_map(|id| found.snapshot(*id));
        let needed: Vec<SnapshotId> = doomed.filter(|one| self.is_needed(one)).map(|one| one.id).collect();
        self.change_volume(volume, |volume| {
            volume.snapshots.retain(|one| !ids.contains(&one.id) || needed.contains(&one.id));
            volume.snapshots.iter_mut().filter(|one| needed.contains(&one.id)).for_each(Snapshot::hide);
            if volume.retained.is_some() && !volume.is_in_bin() && volume.snapshots.is_empty() {
                volume.bury();
            }
        });
    }

    /// Removes the hidden snapshots whose last need has just ended. That may end the needs of others.
    pub(crate) fn drop_released(&mut self) {
        while let Some((id, snapshot)) = self.index.released.pop_first() {
            let Some(volume) = self.volumes.get(&id) else { continue };
            if volume.snapshot(snapshot).is_some_and(|found| found.hidden && !self.is_needed(found)) {
                let (name, was_retained) = (volume.name.clone(), volume.retained.is_some());
                self.delete_snapshots(id, &[snapshot]);
                if was_retained && self.living(id).is_err() {
                    self.record(
                        "volume_released",
                        &name,
                        format!("volume {name} is no longer needed, and was removed"),
                    );
                }
            }
        }
    }
}
