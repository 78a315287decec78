//! Creates clones, and frees volumes from their sources (rule F4).

use super::{BeginSnapshot, CreateVolume, Outcome, RequestId, check_epoch};
use crate::codec::{Codec, CodecError, amendment_codec, codec};
use crate::snapshot_names::unused_name;
use crate::{Content, Feature, Refusal, Rekeying, Snapshot, SnapshotState, Source, State, Volume, rules};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::{Epoch, SnapshotId, VolumeId};

/// How the names of the hidden snapshots for clones begin.
const SNAPSHOT_PREFIX: &str = "clone";

/// Creates a volume that inherits everything from a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CloneVolume {
    /// The new volume. Without a key of its own, it gets that of the snapshot's volume.
    pub create: CreateVolume,
    /// The snapshot's volume.
    pub from: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// Whether the clone is filled at once.
    pub flatten: bool,
}

codec!(CloneVolume <=> v1::CloneVolumeCommand { create, from, snapshot, flatten });

impl Codec<Option<v1::CreateVolumeCommand>> for CreateVolume {
    fn to_message(&self) -> Option<v1::CreateVolumeCommand> {
        Some(Codec::<v1::CreateVolumeCommand>::to_message(self))
    }

    fn from_message(message: Option<v1::CreateVolumeCommand>) -> Result<Self, CodecError> {
        Codec::from_message(message.ok_or(CodecError::Field("a clone"))?)
    }
}

impl CloneVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let (from, snapshot) =
            usable_or(state, self.from, self.snapshot, |hidden| state.is_common_source(hidden))?;
        check_clone(state, from, snapshot, self.create.size_bytes)?;
        let source = Source::new(from.id, snapshot);
        let key = self.create.settings.wrapped_key.clone().or_else(|| from.settings.wrapped_key.clone());
        let rekeying = Rekeying::between(from, key.as_ref());
        let is_deep = state.sources(Some(source)).count() > rules::SOURCES_UNFILLED_MAX;
        // A temporary clone is not worth a copy, and would count as wanted if it had one.
        let is_temporary = self.create.settings.labels.contains_key(rules::TEMPORARY_LABEL);
        let fill = self.flatten || (is_deep && !is_temporary) || rekeying.is_some();
        // P3: the snapshot may have more than an unfinished filesystem, if that was finished just before.
        let content =
            if snapshot.content == Content::Formatting { Content::Unknown } else { snapshot.content };
        let origin =
            if snapshot.hidden { from.name.clone() } else { format!("{}@{}", from.name, snapshot.name) };
        let is_awaited = snapshot.for_clone.is_some();
        let mut volume = Volume {
            source: Some(Source { fill, ..source }),
            rekeying,
            content,
            ..self.create.volume(state)?
        };
        volume.settings.wrapped_key = key;
        let from = &state.volumes[&self.from];
        volume.ancestors = state.ancestors_of_clone(&volume, from);
        volume.dismissed_notices = state.dismissed_for(state.cluster_id(), from.id);
        let (id, name) = (volume.id, &self.create.name);
        state.insert_volume(volume);
        if is_awaited {
            state.change_snapshot(self.from, self.snapshot, |snapshot| snapshot.for_clone = None);
        }
        state.record("volume_created", name, format!("volume {name} was created from {origin}"));
        Ok(Outcome::Volume(id))
    }
}

/// Checks that a snapshot can be the source of a new volume of this size.
pub fn check_clone(
    state: &State,
    from: &Volume,
    snapshot: &Snapshot,
    size_bytes: u64,
) -> Result<(), Refusal> {
    if size_bytes < snapshot.size_bytes {
        return Err(Refusal::SmallerThanSource { size_bytes, source_bytes: snapshot.size_bytes });
    }
    if state.sources(snapshot.source).count() >= rules::SOURCES_MAX {
        return Err(Refusal::TooManySources { volume: from.name.clone(), name: snapshot.name.clone() });
    }
    Ok(())
}

/// A snapshot that may become a source: it is ready, not deleted, and has all that it inherits.
pub fn usable(state: &State, volume: VolumeId, id: SnapshotId) -> Result<(&Volume, &Snapshot), Refusal> {
    usable_or(state, volume, id, |_| false)
}

/// The same, or a hidden snapshot that is an exception.
fn usable_or(
    state: &State,
    volume: VolumeId,
    id: SnapshotId,
    is_exception: impl Fn(&Snapshot) -> bool,
) -> Result<(&Volume, &Snapshot), Refusal> {
    let found = state.living(volume)?;
    let volume = found.name.clone();
    let is_imported = |one: &Snapshot| state.supports(Feature::ImportedSnapshots) && one.is_imported();
    let is_usable =
        |one: &&Snapshot| !one.hidden || one.for_clone.is_some() || is_imported(one) || is_exception(one);
    let Some(snapshot) = found.snapshot(id).filter(is_usable) else {
        return Err(Refusal::SnapshotUnknown { volume, name: id.to_string() });
    };
    let name = snapshot.name.clone();
    if snapshot.state != SnapshotState::Ready {
        return Err(Refusal::SnapshotNotReady { volume, name });
    }
    if !state.is_complete(snapshot) {
        return Err(Refusal::SourceLost { volume, name });
    }
    Ok((found, snapshot))
}

impl State {
    /// Whether a snapshot was taken for a clone that has been made, and may get further ones.
    fn is_common_source(&self, snapshot: &Snapshot) -> bool {
        self.supports(Feature::CommonSources)
            && snapshot.hidden
            && snapshot.for_clone.is_none()
            && snapshot.name.starts_with(SNAPSHOT_PREFIX)
    }

    /// The snapshot that is being taken for clones of a volume. There is one at a time, so that no queue can form.
    pub fn pending_clone_snapshot<'a>(&self, volume: &'a Volume) -> Option<&'a Snapshot> {
        let is_pending = |one: &&Snapshot| one.for_clone.is_some() && one.state == SnapshotState::Taking;
        volume.snapshots.iter().find(is_pending).filter(|_| self.supports(Feature::CommonSources))
    }

    /// The snapshot of an earlier clone, if a new one would be the same (rule D3). `idle_since` is a snapshot of the
    /// present attachment after which nothing was written.
    pub fn common_source<'a>(
        &self,
        volume: &'a Volume,
        idle_since: Option<SnapshotId>,
    ) -> Option<&'a Snapshot> {
        let last = volume.snapshots.iter().rfind(|one| self.is_common_source(one))?;
        let is_same = volume.is_unwritten_since(last, idle_since)
            // The managers that were lost before a recovery may have admitted clients.
            && last.epoch >= Some(self.first_epoch())
            && (last.size_bytes, last.content) == (volume.size_bytes, volume.content)
            && last.source == volume.source_for_snapshot();
        (is_same && self.is_complete(last) && volume.check_open_to_clients().is_ok()).then_some(last)
    }
}

/// Begins the hidden snapshot through which a request clones a volume as it is now. A repeated request finds it by its
/// id. Another request may have to see later writes, so it only shares a snapshot that began after it arrived (rule D3).
/// It must therefore not propose this while it sees a [`State::pending_clone_snapshot`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginCloneSnapshot {
    /// The volume.
    pub volume: VolumeId,
    /// The request.
    pub request_id: RequestId,
}

codec!(BeginCloneSnapshot <=> v1::BeginCloneSnapshotCommand { volume, request_id });

impl BeginCloneSnapshot {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volume = state.living(self.volume)?;
        if let Some(shared) = state.pending_clone_snapshot(volume) {
            return Ok(Outcome::Snapshot(shared.id));
        }
        let name = unused_name(&[volume], SNAPSHOT_PREFIX);
        let begin = BeginSnapshot { volume: volume.name.clone(), name };
        begin.check_unreserved(state)?;
        let outcome = begin.begin(state)?;
        if let Outcome::Snapshot(id) = outcome {
            state.change_snapshot(self.volume, id, |snapshot| {
                snapshot.for_clone = Some(self.request_id);
                snapshot.hide();
            });
        }
        Ok(outcome)
    }
}

/// Gives up the snapshot of a request that has not made its clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AbandonClone {
    /// The snapshot's volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
}

amendment_codec!(AbandonClone <=> u64 as snapshot);

impl AbandonClone {
    /// If the clone has been made meanwhile, it needs the snapshot, which therefore stays.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        state.living(self.volume)?;
        state.change_snapshot(self.volume, self.snapshot, |snapshot| snapshot.for_clone = None);
        Ok(())
    }
}

/// Has a volume filled until it needs no source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flatten {
    /// The volume.
    pub volume: VolumeId,
}

amendment_codec!(Flatten <=> stored::Flatten {  });

impl Flatten {
    /// Idempotent, also once the source is gone.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        volume.check_settled()?;
        let Some(source) = volume.source else { return Ok(()) };
        let wanted = Source { fill: true, then_flatten: source.mark.is_some(), ..source };
        if wanted != source {
            let name = volume.name.clone();
            state.change_volume(self.volume, |volume| volume.source = Some(wanted));
            state.record("volume_flattening", &name, format!("volume {name} is being flattened"));
        }
        Ok(())
    }
}

/// Removes a source whose extents are all filled (rule F4).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishFill {
    /// The volume.
    pub volume: VolumeId,
    /// The attachment that has reported that the fills are durable. Refused if it has ended.
    pub epoch: Epoch,
    /// The source that the report was about.
    pub snapshot: SnapshotId,
    /// Its mark.
    pub mark: Option<SnapshotId>,
}

amendment_codec!(FinishFill <=> stored::FinishFill { epoch, snapshot, mark });

impl FinishFill {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let name = volume.name.clone();
        if volume.attachment.as_ref().is_none_or(|attachment| attachment.epoch != self.epoch) {
            return Err(Refusal::AttachedMeanwhile(name));
        }
        let is_meant = |source: Source| (source.snapshot, source.mark) == (self.snapshot, self.mark);
        if !volume.is_filling() || !volume.source.is_some_and(is_meant) {
            return Err(Refusal::SourceChanged(name));
        }
        let restored = volume.restoring().map(|restore| restore.backup.to_string());
        let is_routine = volume.standby.as_ref().is_some_and(|standby| standby.reached.is_some());
        state.change_volume(self.volume, Volume::end_source);
        match (restored, self.mark) {
            _ if is_routine => {}
            (Some(backup), _) => {
                state.record("volume_restored", &name, format!("volume {name} has all the data of {backup}"));
            }
            (None, Some(_)) => {
                state.record(
                    "volume_filled",
                    &name,
                    format!("the rollback of volume {name} has been copied"),
                );
            }
            (None, None) => {
                state.record("volume_flattened", &name, format!("volume {name} no longer needs its source"));
            }
        }
        Ok(())
    }
}

/// Removes a source that an operator has declared lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForgetSource {
    /// The volume.
    pub volume: VolumeId,
    /// The source that the operator meant.
    pub snapshot: SnapshotId,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
}

amendment_codec!(ForgetSource <=> stored::ForgetSource { snapshot, expected_epoch });

impl ForgetSource {
    /// The volume's snapshots keep their sources, because what a snapshot contains never changes.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let name = volume.name.clone();
        check_epoch(volume, self.expected_epoch)?;
        volume.check_settled()?;
        if volume.source.is_none_or(|source| source.snapshot != self.snapshot) {
            return Err(Refusal::SourceChanged(name));
        }
        state.change_volume(self.volume, |volume| {
            volume.shut_out();
            volume.end_source();
            volume.doubt_contents();
        });
        let text =
            format!("an operator removed the source of volume {name}; what was not copied from it is lost");
        state.record("volume_source_forgotten", &name, text);
        Ok(())
    }
}
