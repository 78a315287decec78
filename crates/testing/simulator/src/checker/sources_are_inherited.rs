//! F1–F8: a clone or a restored volume begins as its source, and a rollback is one write of the whole volume.
//!
//! Rollbacks divide a volume's epochs into *eras*. Each is checked as a disk of its own, which begins with the contents
//! of a snapshot or a backup. A snapshot is read from the disks as soon as it is ready, because it may be deleted, and is
//! checked against the era in which it was taken.

use super::replicas_converge::{Shown, bytes_of, content, open_disks};
use super::snapshot_is_a_cut::{Windows, Writes};
use crate::queue::Nanos;
use crate::world::{World, offset_of, registers};
use quoin_cluster::{Snapshot, SnapshotState, Volume};
use quoin_history::{History, Operation, What};
use quoin_replication::replica::ReplicaMeta;
use quoin_store::{Engine, View};
use quoin_types::{EXTENT_BYTES, Seq, SnapshotId, VolumeId, mark};
use std::collections::BTreeMap;

type Key = (VolumeId, SnapshotId);

/// The plain bytes of everything that can be a source.
#[derive(Default)]
pub(crate) struct Contents {
    /// Every snapshot that has been ready, including what it inherits.
    snapshots: BTreeMap<Key, Vec<u8>>,
    /// By their restores.
    backups: BTreeMap<Key, Vec<u8>>,
}

struct Rollback {
    to: Key,
    mark: SnapshotId,
    /// When the managers admitted clients again.
    at: Nanos,
}

/// What a volume has begun with.
#[derive(Default)]
pub(super) struct Eras {
    origin: Option<Key>,
    rollbacks: Vec<Rollback>,
    segment_bytes: u64,
}

impl Eras {
    pub(super) fn volume_is(&mut self, volume: &Volume, now: Nanos) {
        self.segment_bytes = volume.segment_bytes;
        let Some(source) = &volume.source else { return };
        let to = (source.volume, source.snapshot);
        match source.mark {
            None if self.rollbacks.is_empty() => self.origin = Some(to),
            Some(mark) if self.rollbacks.last().is_none_or(|last| last.mark != mark) => {
                self.rollbacks.push(Rollback { to, mark, at: now });
            }
            _ => {}
        }
    }

    /// Whether all that the volume has begun with could be read from the disks.
    pub(super) fn are_known(&self, contents: &Contents) -> bool {
        self.origin
            .into_iter()
            .chain(self.rollbacks.iter().map(|one| one.to))
            .all(|key| contents.source(key).is_some())
    }

    /// What the present era has begun with.
    pub(super) fn last_beginning(&self) -> Option<Key> {
        self.rollbacks.last().map(|last| last.to).or(self.origin)
    }

    /// The epoch that took a mark is the last of its era.
    pub(super) fn era_of(&self, epoch: u64, windows: &Windows) -> usize {
        self.rollbacks.iter().filter(|one| windows.epoch_of(one.mark) < epoch).count()
    }

    /// Checks the history of a volume, and its snapshots.
    pub(super) fn check(
        &self,
        history: &History,
        (snapshots, windows): (&Shown, &Windows),
        contents: &Contents,
    ) -> Result<(), String> {
        replaced_gateways_show_nothing(history, self.segment_bytes)?;
        let era_of = |epoch| self.era_of(epoch, windows);
        for operation in
            history.operations().iter().filter(|it| it.end_ns.is_some() && it.what != What::Flush)
        {
            if self.rollbacks.get(era_of(operation.epoch)).is_some_and(|next| next.at < operation.start_ns) {
                return Err(format!("an attachment from before a rollback served the {operation} after it"));
            }
        }
        let beginnings = [self.origin].into_iter().chain(self.rollbacks.iter().map(|one| Some(one.to)));
        for (era, beginning) in beginnings.enumerate() {
            let mut own = beginning.map_or(Ok(History::default()), |key| contents.as_history(key))?;
            history.operations().iter().filter(|it| era_of(it.epoch) == era).for_each(|it| own.push(*it));
            history.lossy().iter().for_each(|epoch| own.push_lossy(*epoch));
            let within = |problem| format!("after {era} rollbacks, beginning with {beginning:?}: {problem}");
            quoin_history::check(&own).map_err(|violation| within(violation.to_string()))?;
            let writes = Writes::of(&own);
            for (id, values) in snapshots.iter().filter(|(id, _)| era_of(windows.epoch_of(**id)) == era) {
                writes.check(*id, values, windows).map_err(within)?;
            }
        }
        Ok(())
    }
}

/// F2: once an attachment has answered anything in a segment, no earlier one answers a later read there, whatever it would
/// show. Clients rarely read the very block that would prove it wrong. Each segment has leases of its own.
fn replaced_gateways_show_nothing(history: &History, segment_bytes: u64) -> Result<(), String> {
    let segment_of = |operation: &Operation| match operation.what {
        What::Write { block, .. } | What::Read { block, .. } => Some(offset_of(block) / segment_bytes),
        What::Flush => None,
    };
    let answered = || history.operations().iter().filter_map(|it| Some((it, segment_of(it)?, it.end_ns?)));
    let mut first_answers = BTreeMap::new();
    for (operation, segment, end) in answered() {
        let first = first_answers.entry((segment, operation.epoch)).or_insert(end);
        *first = end.min(*first);
    }
    for (read, segment, _) in answered().filter(|(it, ..)| matches!(it.what, What::Read { .. })) {
        let mut later = first_answers.range((segment, read.epoch + 1)..(segment + 1, 0));
        if let Some(((_, epoch), _)) = later.find(|(_, at)| **at < read.start_ns) {
            return Err(format!("the {read} began after epoch {epoch} had answered"));
        }
    }
    Ok(())
}

impl Contents {
    pub(super) fn of(&self, volume: VolumeId, snapshot: SnapshotId) -> Option<&[u8]> {
        self.snapshots.get(&(volume, snapshot)).map(Vec::as_slice)
    }

    /// A snapshot, or the backup of a restore.
    pub(super) fn source(&self, key: Key) -> Option<&[u8]> {
        self.snapshots.get(&key).or_else(|| self.backups.get(&key)).map(Vec::as_slice)
    }

    pub(super) fn add_backup(&mut self, restore: Key, bytes: Vec<u8>) {
        self.backups.insert(restore, bytes);
    }

    pub(super) fn shown_by(&self, volume: VolumeId) -> Result<Shown, String> {
        let own = self.snapshots.iter().filter(|((of, _), _)| *of == volume);
        own.map(|((_, id), bytes)| Ok((*id, registers(0, bytes)?))).collect()
    }

    /// A source's contents as durable writes before all others.
    fn as_history(&self, key: Key) -> Result<History, String> {
        let bytes = self.source(key).ok_or_else(|| format!("no disk has had the source {key:?}"))?;
        let mut history = History::default();
        for (block, value) in registers(0, bytes)?.into_iter().filter(|(_, value)| *value != 0) {
            let what = What::Write { block, value, durable: true };
            history.push(Operation { client: 0, epoch: 0, what, start_ns: 1, end_ns: Some(1) });
        }
        Ok(history)
    }

    /// Reads a snapshot from the disks. Extents without a version are those of its source.
    fn read(
        &self,
        world: &World,
        engines: &mut [Option<Engine>],
        volume: &Volume,
        snapshot: &Snapshot,
    ) -> Option<Vec<u8>> {
        let source =
            snapshot.source.as_ref().map(|source| self.snapshots.get(&(source.volume, source.snapshot)));
        let mut bytes = source.map_or(Some(Vec::new()), Option::<&Vec<u8>>::cloned)?;
        let segments = snapshot.size_bytes.div_ceil(volume.segment_bytes);
        bytes.resize((segments * volume.segment_bytes) as usize, 0);
        let parts = volume.segments.iter().zip(bytes.chunks_mut(volume.segment_bytes as usize));
        for (index, (segment, bytes)) in (0..).zip(parts) {
            let extents = segment.members().find_map(|(replica, _)| {
                let engine = engines[world.node_index(replica.node)?].as_mut()?;
                ReplicaMeta::decode(engine.replica(replica.id)?.meta)
                    .ok()
                    .filter(|meta| meta.mixed.is_none())?;
                content(engine, replica.id, View::Snapshot(snapshot.id), volume.segment_bytes).ok()
            })?;
            for (extent, bytes) in extents.iter().zip(bytes.chunks_mut(EXTENT_BYTES as usize)) {
                if extent.version > Seq::ZERO {
                    let at = index * volume.segment_bytes + extent.extent.byte_offset();
                    bytes.copy_from_slice(&world.observer.keys.plain(volume.id, at, &bytes_of(extent).ok()?));
                }
            }
        }
        bytes.truncate(snapshot.size_bytes as usize);
        Some(bytes)
    }
}

/// The snapshots that can be read.
fn readable(world: &World) -> impl Iterator<Item = (&Volume, &Snapshot)> {
    let all =
        world.managers.volumes().flat_map(|volume| volume.snapshots.iter().map(move |one| (volume, one)));
    all.filter(|(_, snapshot)| snapshot.state == SnapshotState::Ready && !snapshot.incomplete)
}

/// Reads the snapshots that have become ready. Those that no disk can show now are tried again with the next call.
pub(crate) fn read_new_snapshots(world: &mut World) {
    let (mut contents, mut engines) = (std::mem::take(&mut world.observer.contents), None);
    for (volume, snapshot) in readable(world) {
        if !contents.snapshots.contains_key(&(volume.id, snapshot.id)) {
            let bytes =
                contents.read(world, engines.get_or_insert_with(|| open_disks(world)), volume, snapshot);
            contents.snapshots.extend(bytes.map(|bytes| ((volume.id, snapshot.id), bytes)));
        }
    }
    world.observer.contents = contents;
}

/// Checks all volumes that there have been. The snapshots that are left must be as they were at first.
pub(super) fn check(world: &mut World, engines: &mut [Option<Engine>]) -> Result<(), String> {
    read_new_snapshots(world);
    let contents = &world.observer.contents;
    for (volume, snapshot) in readable(world) {
        let bytes = contents.read(world, engines, volume, snapshot);
        if bytes.is_none() || bytes.as_ref() != contents.snapshots.get(&(volume.id, snapshot.id)) {
            return Err(format!("snapshot {} of volume {} has changed or is lost", snapshot.id, volume.id));
        }
    }
    for (id, volume) in &mut world.observer.volumes {
        // A snapshot may have had a lost block for as long as it existed.
        if world.observer.harm.is_any() && !volume.eras.are_known(contents) {
            mark!("source.never_readable");
            continue;
        }
        let checked = volume.check_eras(*id, &world.observer.contents);
        checked.map_err(|problem| format!("volume {id}: {problem}"))?;
    }
    Ok(())
}
