//! F1–F8: a clone or a restored volume begins as its source, and a rollback is one write of the whole volume.
//!
//! Rollbacks divide a volume's epochs into *eras*. Each is checked as a disk of its own, which begins with the contents
//! of a snapshot or a backup. A snapshot is read from the disks as soon as it is ready, because it may be deleted, and is
//! checked against the era in which it was taken. Blocks that no disk has by then are [`LOST`], and only those are left out.

use super::exempt;
use super::replicas_converge::{Shown, bytes_of, marks_of, open_disks, read};
use super::snapshot_is_a_cut::{Windows, Writes};
use crate::queue::Nanos;
use crate::world::{World, offset_of, registers};
use quoin_cluster::{Segment, Snapshot, SnapshotState, Volume};
use quoin_history::{History, Operation, What};
use quoin_replication::replica::ReplicaMeta;
use quoin_store::{Engine, ExtentContent, View};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, SegmentId, Seq, SnapshotId, VolumeId, mark};
use std::collections::BTreeMap;

type Key = (VolumeId, SnapshotId);

/// Stands for the value of a register that no disk had when it was read. No client writes it.
pub(super) const LOST: u64 = u64::MAX;

/// Whether two contents are the same, apart from blocks that either has lost.
pub(super) fn agree(one: &[u8], other: &[u8]) -> bool {
    let is_lost = |block: &[u8]| block.starts_with(&LOST.to_le_bytes());
    let mut blocks = one.chunks(BLOCK_BYTES as usize).zip(other.chunks(BLOCK_BYTES as usize));
    one.len() == other.len() && blocks.all(|(one, other)| one == other || is_lost(one) || is_lost(other))
}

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

    /// The offset of a segment in the volume.
    pub(super) fn start_of(&self, segment: SegmentId) -> u64 {
        u64::from(segment.index) * self.segment_bytes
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
            let operations = Vec::from_iter(history.operations().iter().filter(|it| era_of(it.epoch) == era));
            let shown =
                Vec::from_iter(snapshots.iter().filter(|(id, _)| era_of(windows.epoch_of(**id)) == era));
            // A copy may have brought a lost block back. Whatever shows there first without having been written was inherited.
            let inherited = |register: u64| {
                let is_written = |value: u64| {
                    operations
                        .iter()
                        .any(|it| matches!(it.what, What::Write { value: written, .. } if written == value))
                };
                let read = operations.iter().filter_map(|it| match it.what {
                    What::Read { block, value } => Some((block, value)),
                    _ => None,
                });
                let all = read.chain(shown.iter().flat_map(|(_, values)| values.iter().copied()));
                let mut values = all.filter(|(other, _)| *other == register).map(|(_, value)| value);
                values.find(|value| ![0, LOST].contains(value) && !is_written(*value)).unwrap_or(0)
            };
            let mut own =
                beginning.map_or(Ok(History::default()), |key| contents.as_history(key, inherited))?;
            operations.iter().for_each(|it| own.push(**it));
            history.lossy().iter().for_each(|epoch| own.push_lossy(*epoch));
            let within = |problem| format!("after {era} rollbacks, beginning with {beginning:?}: {problem}");
            quoin_history::check(&own).map_err(|violation| within(violation.to_string()))?;
            let writes = Writes::of(&own);
            for (id, values) in shown {
                let known = Vec::from_iter(values.iter().copied().filter(|(_, value)| *value != LOST));
                writes.check(*id, &known, windows).map_err(within)?;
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

    /// A source's contents as durable writes before all others. `inherited` gives the value of a register that it has lost.
    fn as_history(&self, key: Key, inherited: impl Fn(u64) -> u64) -> Result<History, String> {
        let bytes = self.source(key).ok_or_else(|| format!("no disk has had the source {key:?}"))?;
        let mut history = History::default();
        let known = |(block, value)| {
            (
                block,
                if exempt!("block_of_a_source_is_lost", value == LOST) { inherited(block) } else { value },
            )
        };
        for (block, value) in registers(0, bytes)?.into_iter().map(known).filter(|(_, value)| *value != 0) {
            let what = What::Write { block, value, durable: true };
            history.push(Operation { client: 0, epoch: 0, what, start_ns: 1, end_ns: Some(1) });
        }
        Ok(history)
    }

    /// Reads a snapshot from the disks. Extents without a version, and marked blocks, are those of its source.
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
            for (extent, bytes) in (0..).map(ExtentIndex).zip(bytes.chunks_mut(EXTENT_BYTES as usize)) {
                let content = gather(world, engines, segment, snapshot.id, extent)?;
                let at = index * volume.segment_bytes + extent.byte_offset();
                let (own, marked) = (bytes_of(&content).ok()?, marks_of(&content));
                let blocks = bytes.chunks_mut(BLOCK_BYTES as usize).zip(own.chunks(BLOCK_BYTES as usize));
                for (block, (bytes, own)) in (0..).zip(blocks) {
                    if content.version > Seq::ZERO && marked >> block & 1 == 0 {
                        let at = at + block * BLOCK_BYTES;
                        bytes.copy_from_slice(&world.observer.keys.plain(volume.id, at, own));
                    }
                    if content.loss.blocks >> block & 1 == 1 {
                        mark!("source.snapshot_begins_with_a_lost_block");
                        bytes.fill(u8::MAX);
                    }
                }
            }
        }
        bytes.truncate(snapshot.size_bytes as usize);
        Some(bytes)
    }
}

/// An extent of a snapshot, from as many copies as it takes. `None` if no disk has the snapshot.
fn gather(
    world: &World,
    engines: &mut [Option<Engine>],
    segment: &Segment,
    snapshot: SnapshotId,
    extent: ExtentIndex,
) -> Option<ExtentContent> {
    let mut copies = segment.members().filter_map(|(replica, _)| {
        let engine = engines[world.node_index(replica.node)?].as_mut()?;
        ReplicaMeta::decode(engine.replica(replica.id)?.meta).ok().filter(|meta| meta.mixed.is_none())?;
        read(engine, replica.id, View::Snapshot(snapshot), extent).ok()
    });
    let mut content = copies.next()?;
    while content.loss.is_some()
        && let Some(other) = copies.next()
    {
        content = if content.loss.is_version_unknown { other } else { content.completed_from(&other) };
    }
    Some(content)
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
        if !bytes.zip(contents.of(volume.id, snapshot.id)).is_some_and(|(now, first)| agree(&now, first)) {
            return Err(format!("snapshot {} of volume {} has changed or is lost", snapshot.id, volume.id));
        }
    }
    for (id, volume) in &mut world.observer.volumes {
        let checked = volume.check_eras(*id, &world.observer.contents);
        checked.map_err(|problem| format!("volume {id}: {problem}"))?;
    }
    Ok(())
}
