//! Rolls volumes back to their snapshots (rule F7). Each step is one command, so a crash leaves a state from which any
//! leader continues: [`BeginRollback`], a steward's appointment with its mark, [`FinishRollback`], and the fill.

use super::{Outcome, check_epoch, check_unpublished, usable};
use crate::codec::{amendment_codec, codec};
use crate::rules::ROLLBACK_VOLUMES_MAX;
use crate::snapshot_names::{unused_name, utc};
use crate::{Access, Refusal, Rollback, Snapshot, Source, State, Volume};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::limits::RESERVED_SNAPSHOTS;
use quoin_types::{Epoch, SnapshotId, VolumeId};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// How the names of marks begin. The time of the request follows, in UTC.
pub const MARK_PREFIX: &str = "before-rollback-";

/// A volume, and the snapshot that it goes back to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RollbackTarget {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
    /// Whether the operator has accepted that what the volume contains is [lost](why_not_undoable).
    pub accepts_loss: bool,
}

codec!(RollbackTarget <=> v1::RollbackTarget { volume, snapshot, expected_epoch, accepts_loss });

/// Why nobody could go back to the mark of a volume's next rollback, or of the one that it waits for.
pub fn why_not_undoable(state: &State, volume: &Volume) -> Option<&'static str> {
    if !state.is_whole(volume.source) {
        return Some("its source is lost");
    }
    // F8
    if volume.restoring().is_some() {
        return Some("its restore is still being copied");
    }
    // F5
    volume.source?.mark.map(|_| "its last rollback is still being copied")
}

impl RollbackTarget {
    fn check<'a>(&self, state: &'a State, despite_clients: bool) -> Result<Cow<'a, Volume>, Refusal> {
        let (volume, snapshot) = usable(state, self.volume, self.snapshot)?;
        let volume = match despite_clients {
            true => Cow::Owned(Volume { access: Access::Guarded, attachment: None, ..volume.clone() }),
            false => Cow::Borrowed(volume),
        };
        volume.check_primary()?;
        check_may_roll_back(state, &volume, self.expected_epoch, self.accepts_loss)?;
        if snapshot.hidden {
            return Err(Refusal::SnapshotUnknown {
                volume: volume.name.clone(),
                name: snapshot.name.clone(),
            });
        }
        Ok(volume)
    }
}

/// What a rollback asks of its volume, whatever that goes back to.
pub(super) fn check_may_roll_back(
    state: &State,
    volume: &Volume,
    expected_epoch: Epoch,
    accepts_loss: bool,
) -> Result<(), Refusal> {
    let name = volume.name.clone();
    check_epoch(volume, expected_epoch)?;
    volume.check_settled()?;
    check_unpublished(volume)?;
    if volume.has_registrations() {
        return Err(Refusal::HasRegistrations(name));
    }
    if volume.is_taking() {
        return Err(Refusal::SnapshotInProgress(name));
    }
    state.check_snapshot_room(volume, RESERVED_SNAPSHOTS)?;
    match why_not_undoable(state, volume).filter(|_| !accepts_loss) {
        Some(why) => Err(Refusal::RollbackLoses { volume: name, why }),
        None => Ok(()),
    }
}

/// All marks of a rollback get the same name, so that one command undoes all of it.
pub(super) fn mark_name(state: &State, volumes: &[&Volume]) -> String {
    unused_name(volumes, &format!("{MARK_PREFIX}{}", utc(state.unix_ms()).strftime("%Y%m%d-%H%M%S")))
}

pub(super) fn begin_rollback(volume: &mut Volume, rollback: Rollback) {
    // A steward goes, too: whatever it filled after the mark would count as the volume's own data.
    volume.shut_out();
    (volume.successor, volume.rollback) = (None, Some(rollback));
}

/// Takes volumes from their gateways, all of them or none, and admits no clients until each has its mark. The outcome
/// is the rollback's id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginRollback {
    /// One for each volume.
    pub targets: Vec<RollbackTarget>,
}

codec!(BeginRollback <=> v1::BeginRollbackCommand { targets });

impl BeginRollback {
    /// Checks how many volumes a request names.
    pub fn check_count(count: usize) -> Result<(), Refusal> {
        if (1..=ROLLBACK_VOLUMES_MAX).contains(&count) {
            return Ok(());
        }
        let message = format!("a rollback takes 1 to {ROLLBACK_VOLUMES_MAX} volumes, not {count}");
        Err(Refusal::Invalid(message, "check the list of volumes"))
    }

    /// Checks whether the command would be refused in this state, and returns its volumes. With `despite_clients`, they
    /// are checked and returned as they will be once they are unpublished and detached.
    pub fn check<'a>(
        &self,
        state: &'a State,
        despite_clients: bool,
    ) -> Result<Vec<Cow<'a, Volume>>, Refusal> {
        Self::check_count(self.targets.len())?;
        let different: BTreeSet<VolumeId> = self.targets.iter().map(|target| target.volume).collect();
        if different.len() != self.targets.len() {
            return Err(Refusal::Invalid("a volume is named twice".to_owned(), "check the list of volumes"));
        }
        self.targets.iter().map(|target| target.check(state, despite_clients)).collect()
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volumes = self.check(state, false)?;
        let mark_name = mark_name(state, &Vec::from_iter(volumes.iter().map(Cow::as_ref)));
        let id = state.next_snapshot();
        for target in &self.targets {
            let rollback = Rollback { id, to: target.snapshot, mark_name: mark_name.clone() };
            state.change_volume(target.volume, |volume| begin_rollback(volume, rollback));
        }
        Ok(Outcome::Snapshot(id))
    }
}

/// Gives the steward that was just appointed a mark to take, if the volume waits for one. That of an earlier steward
/// has ended with its epoch (rule N1).
pub(super) fn begin_mark(state: &mut State, id: VolumeId) {
    let volume = &state.volumes[&id];
    let Some(rollback) = &volume.rollback else { return };
    let is_kept = !rollback.mark_name.is_empty();
    let name = unused_name(&[volume], if is_kept { &rollback.mark_name } else { "mark" });
    // F5: in the middle of an earlier rollback, the volume's own extents are a mixture of two moments.
    let is_mixture = volume.source.is_some_and(|source| source.mark.is_some());
    // F8: no snapshot inherits from a backup. And movers could not read a mark that inherits from what is lost.
    let incomplete = is_mixture
        || volume.restoring().is_some()
        || (volume.restore(rollback.to).is_some() && !state.is_whole(volume.source));
    // What a clone has never written must get a version if the backup differs from what it has inherited there.
    let inherited = volume.restore(rollback.to).and(volume.source_below_rollback());
    let mut mark = Snapshot { incomplete, ..state.new_snapshot(id, name) };
    if incomplete {
        mark.source = inherited.filter(|source| state.is_whole(Some(*source)));
    }
    if incomplete || !is_kept {
        mark.hide();
    }
    state.change_volume(id, |volume| volume.snapshots.push(mark));
}

/// Commits a rollback's mark, makes its snapshot the volume's source, and admits clients again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishRollback {
    /// The volume.
    pub volume: VolumeId,
    /// The steward that has reported that the mark is durable, and that all earlier attachments are shut out.
    pub epoch: Epoch,
    /// The mark.
    pub mark: SnapshotId,
    /// The volume's size when that was taken.
    pub mark_bytes: u64,
}

amendment_codec!(FinishRollback <=> stored::FinishRollback { epoch, mark, mark_bytes });

impl FinishRollback {
    /// The steward's attachment ends, so no gateway ever sees a mark appear.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let Self { volume: id, epoch, mark, mark_bytes } = *self;
        let volume = state.living(id)?;
        let name = volume.name.clone();
        let taken = volume.snapshot(mark).filter(|taken| volume.is_mark(mark) && taken.epoch == Some(epoch));
        let to = volume.rollback.as_ref().and_then(|rollback| match volume.restore(rollback.to) {
            Some(restore) => Some((restore.source(id), restore.backup.to_string())),
            None => volume.snapshot(rollback.to).map(|to| (Source::new(id, to), to.name.clone())),
        });
        let Some((taken, (source, to))) = taken.zip(to) else { return Err(Refusal::SnapshotEnded) };
        let undo = match taken.hidden {
            true => "what it contained before is not kept".to_owned(),
            false => format!("snapshot {} has what it contained before", taken.name),
        };
        let text = format!("volume {name} was rolled back to {to}; {undo}");
        // A flatten that the rollback has interrupted continues after it.
        let then_flatten =
            volume.source.is_some_and(|old| old.then_flatten || (old.fill && old.mark.is_none()));
        let source = Source { mark: Some(mark), fill: true, then_flatten, ..source };
        let mark_name = taken.name.clone();
        // Only a standby keeps no mark on purpose: it had nothing but an earlier backup.
        let is_routine = volume.rollback.as_ref().is_some_and(|rollback| rollback.mark_name.is_empty());
        state.change_volume(id, |volume| {
            volume.commit_snapshot(mark, Some(mark_bytes));
            let mark_bytes = volume.snapshot(mark).map_or(mark_bytes, |taken| taken.size_bytes);
            volume.source = Some(Source { mark_bytes, ..source });
            volume.rolled_back = volume.rollback.take().map(|rollback| Rollback { mark_name, ..rollback });
            volume.shut_out();
        });
        if !is_routine {
            state.record("volume_rolled_back", &name, text);
        }
        Ok(())
    }
}
