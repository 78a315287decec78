//! Puts one volume together from its description and its replicas.

use super::segment::{self, Found};
use super::{Condition, Finding, lineage};
use crate::access::Access;
use crate::codec::Codec;
use crate::rules;
use crate::segment::Segment;
use crate::settings::{HasSettings, VolumeSettings};
use crate::state::State;
use crate::volume::{Snapshot, SnapshotState, Volume, segment_count};
use quoin_api::v1;
use quoin_types::limits::REPLICAS_MAX;
use quoin_types::{Durability, Epoch, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// What the disks have of a volume.
pub(super) struct Remains<'a> {
    /// Without segments and snapshots so far.
    volume: Volume,
    described: Option<&'a v1::Volume>,
    /// The replicas of each segment.
    segments: Vec<Vec<Found<'a>>>,
    /// By index, the segments whose configuration is known, whatever was found of them.
    kept: BTreeMap<usize, Segment>,
}

impl<'a> Remains<'a> {
    /// There is at least one copy. Without a description, the settings are the safest that fit the copies.
    pub(super) fn new(id: VolumeId, described: Option<&'a v1::Volume>, copies: Vec<Found<'a>>) -> Self {
        let segment_bytes = copies[0].replica.segment_bytes;
        // K4: this is all that can decrypt the volume, so it is kept even if the rest of the description is of no use.
        let wrapped_key = described.and_then(v1::Volume::key);
        let described = described.filter(|known| is_sound(known, segment_bytes));
        let known_bytes = described.map_or(0, |known| known.size_bytes);
        // Segments that a gateway has opened are in use, whatever the description says.
        let used = copies.iter().filter(|copy| described.is_none() || copy.replica.promised_epoch > 0);
        let used = used.map(|copy| u64::from(copy.replica.segment) + 1).max().unwrap_or(0);
        let size_bytes =
            if used > segment_count(known_bytes, segment_bytes) { used * segment_bytes } else { known_bytes };
        let epoch = Epoch(copies.iter().map(|copy| copy.replica.promised_epoch).max().unwrap_or(0));
        let mut segments = vec![Vec::new(); segment_count(size_bytes, segment_bytes) as usize];
        for copy in copies {
            if let Some(segment) = segments.get_mut(copy.replica.segment as usize) {
                segment.push(copy);
            }
        }
        let most =
            segments.iter().map(|copies| segment::best(copies, REPLICAS_MAX).len() as u32).max().unwrap_or(1);
        let safest = || VolumeSettings {
            durability: Durability::WriteThrough,
            wrapped_key,
            ..VolumeSettings::with_replicas(most)
        };
        let volume = Volume {
            id,
            name: described.map(|known| known.name.clone()).unwrap_or_default(),
            size_bytes,
            segment_bytes,
            settings: described.and_then(|known| known.settings().ok()).unwrap_or_else(safest),
            created_unix_ms: described.map_or(0, |known| known.created_unix_ms),
            access: Access::unpublished(described.is_some_and(|known| known.guarded)),
            content: described.and_then(|known| Codec::from_message(known.content).ok()).unwrap_or_default(),
            epoch,
            dirty: true,
            relocating: described.is_some_and(|known| known.relocation.is_some()),
            salvaged: described.and_then(|known| Codec::from_message(known.salvaged?).ok()),
            ..Volume::default()
        };
        Self { volume, described, segments, kept: BTreeMap::new() }
    }

    /// Takes these segments as they are. The volume then ends before the first other one that has no copy, so that it
    /// is never left out. Returns whether that has made it smaller.
    pub(super) fn keep(&mut self, kept: BTreeMap<usize, Segment>) -> bool {
        let is_lost = |index: &usize| self.segments[*index].is_empty() && !kept.contains_key(index);
        let first_lost = (0..self.segments.len()).find(is_lost);
        if let Some(end) = first_lost {
            self.segments.truncate(end);
            self.volume.size_bytes = end as u64 * self.volume.segment_bytes;
        }
        self.kept = kept;
        first_lost.is_some()
    }

    /// The volume as deleted, so that its replicas are dropped.
    pub(super) fn tombstone(self) -> Volume {
        let segments =
            self.segments.iter().map(|copies| segment::configure(&self.volume, copies, &[])).collect();
        Volume { deleting: true, segments, ..self.volume }
    }

    /// Adds the volume to the state, unless it is incomplete. So many disks are `unseen`, and other volumes have
    /// `needed` some snapshots.
    pub(super) fn restore(self, state: &mut State, unseen: usize, needed: &BTreeSet<SnapshotId>) -> Finding {
        let Self { mut volume, described, segments, mut kept } = self;
        let voters = described.map_or(1, |known| known.fewest_voters.max(1) as usize);
        let suffix = described
            .filter(|known| known.retained || known.bin.is_some())
            .map(|known| format!("~{}", known.id))
            .unwrap_or_default();
        let is_valid =
            |name: &str| name.strip_suffix(&suffix).is_some_and(|own| rules::check_volume_name(own).is_ok());
        let is_free = |name: &String| is_valid(name) && state.volume_named(name).is_none();
        if !is_free(&volume.name) {
            volume.name = spare_name(&[state], volume.id);
        }
        let members: Vec<_> =
            segments.iter().map(|copies| segment::best(copies, volume.settings.replicas as usize)).collect();
        let copies = members.iter().map(Vec::len).min().unwrap_or(0);
        let chosen = || (0..).zip(&members).filter(|(index, _)| !kept.contains_key(index));
        let condition = if chosen().any(|(_, members)| members.is_empty()) {
            Condition::Incomplete
        } else if chosen().any(|(_, members)| segment::is_doubtful(&volume, voters, members, unseen)) {
            Condition::Doubtful
        } else {
            Condition::Whole
        };
        let finding = Finding { name: volume.name.clone(), size_bytes: volume.size_bytes, copies, condition };
        if condition != Condition::Incomplete {
            let configure = |index: usize| {
                kept.remove(&index)
                    .unwrap_or_else(|| segment::configure(&volume, &segments[index], &members[index]))
            };
            volume.segments = (0..segments.len()).map(configure).collect();
            volume.snapshots = snapshots(&volume, described, &members, needed);
            if let Some(described) = described {
                lineage::drop_possible_mixtures(&mut volume, described, needed);
                lineage::restore(&mut volume, described);
            } else if let Some(node) = volume.segments.iter().find_map(|one| Some(one.voters().next()?.node))
            {
                volume.settings.placement.set_pool(state.nodes[&node].pool());
            }
            state.insert_volume(volume);
        }
        finding
    }
}

/// Whether a description's size and number of copies are possible.
pub(super) fn is_sound(described: &v1::Volume, segment_bytes: u64) -> bool {
    rules::check_size(described.size_bytes, segment_bytes).is_ok()
        && rules::check_replicas(described.replicas).is_ok()
}

/// The name of a volume whose own is unknown, or belongs to another one.
pub(super) fn spare_name(states: &[&State], id: VolumeId) -> String {
    let mut name = format!("recovered-{id}");
    while states.iter().any(|state| state.volume_named(&name).is_some()) {
        name.push('_');
    }
    name
}

/// The snapshots to keep. A replica with the latest state that lacks one has deleted it. One that is behind may only have
/// missed it, but if the description lacks it as well, it counts as deleted.
fn snapshots(
    volume: &Volume,
    described: Option<&v1::Volume>,
    members: &[Vec<Found<'_>>],
    needed: &BTreeSet<SnapshotId>,
) -> Vec<Snapshot> {
    let found = members.iter().flatten().flat_map(|copy| &copy.replica.snapshots);
    let kept = found.collect::<BTreeSet<_>>().into_iter().filter_map(|id| {
        let known = described.and_then(|volume| volume.snapshots.iter().find(|known| known.id == *id));
        let may_be_deleted = described.is_some() && known.is_none();
        let segments = members.iter().take_while(|members| {
            let mut deciding =
                members.iter().filter(|copy| may_be_deleted || copy.rank() == members[0].rank());
            deciding.all(|copy| copy.replica.snapshots.contains(id))
        });
        let found_bytes = segments.count() as u64 * volume.segment_bytes;
        // One that is newer than the description is at least as large as the volume was then.
        let least_bytes = described.map_or(0, |volume| volume.size_bytes);
        let size_bytes =
            known.map_or(found_bytes.min(volume.size_bytes).max(least_bytes), |known| known.size_bytes);
        let ready = v1::SnapshotState::Ready.into();
        let stored = known
            .and_then(|known| Snapshot::from_message(v1::Snapshot { state: ready, ..known.clone() }).ok());
        let stored = stored.unwrap_or_else(|| Snapshot {
            name: format!("recovered-{id}"),
            source: described.and_then(lineage::later_source),
            ..Snapshot::default()
        });
        // N8: a member of a group that was not ready may not fit the others, so it must not look like one of them.
        let stored = match known.is_some_and(|known| known.group.is_some() && known.state != ready) {
            true => Snapshot { name: format!("recovered-{id}"), group: None, ..stored },
            false => stored,
        };
        let (id, epoch) = (SnapshotId(*id), stored.epoch.or(Some(volume.epoch)));
        let mut snapshot = Snapshot { id, state: SnapshotState::Ready, epoch, size_bytes, ..stored };
        let is_there = found_bytes > 0 && size_bytes <= found_bytes;
        (is_there || lineage::keep_remains(&mut snapshot, needed.contains(&id))).then_some(snapshot)
    });
    kept.collect()
}
