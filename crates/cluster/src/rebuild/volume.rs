//! Puts one volume together from its description and its replicas.

use super::segment::{self, Found};
use super::{Condition, Finding};
use crate::codec::placement;
use crate::rules;
use crate::state::State;
use crate::volume::{Snapshot, SnapshotState, Volume, segment_count};
use quoin_api::v1;
use quoin_types::limits::REPLICAS_MAX;
use quoin_types::{Durability, Epoch, SnapshotId, VolumeId};

/// What the disks have of a volume.
pub(super) struct Remains<'a> {
    /// Without segments and snapshots so far.
    volume: Volume,
    /// `None` without a description.
    snapshots: Option<&'a [v1::Snapshot]>,
    /// The replicas of each segment.
    segments: Vec<Vec<Found<'a>>>,
}

impl<'a> Remains<'a> {
    /// There is at least one copy. Without a description, the settings are the safest that fit the copies.
    pub(super) fn new(id: VolumeId, described: Option<&'a v1::Volume>, copies: Vec<Found<'a>>) -> Self {
        let segment_bytes = copies[0].replica.segment_bytes;
        let described = described.filter(|known| {
            rules::check_size(known.size_bytes, segment_bytes).is_ok()
                && rules::check_replicas(known.replicas).is_ok()
        });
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
        let volume = Volume {
            id,
            name: described.map(|known| known.name.clone()).unwrap_or_default(),
            size_bytes,
            segment_bytes,
            replicas: described.map_or(most, |known| known.replicas),
            min_replicas: described.map(|known| known.min_replicas).filter(|min| *min > 0),
            durability: described.map_or(Durability::WriteThrough, |known| known.durability().or_default()),
            placement: placement::from_message(described.and_then(|known| known.placement.clone())),
            deleting: false,
            growing_to_bytes: None,
            epoch,
            attachment: None,
            run: None,
            dirty: true,
            segments: Vec::new(),
            snapshots: Vec::new(),
            revision: 0,
        };
        Self { volume, snapshots: described.map(|known| known.snapshots.as_slice()), segments }
    }

    /// The volume as deleted, so that its replicas are dropped.
    pub(super) fn tombstone(self) -> Volume {
        let segments =
            self.segments.iter().map(|copies| segment::configure(&self.volume, copies, &[])).collect();
        Volume { deleting: true, segments, ..self.volume }
    }

    /// Adds the volume to the state, unless it is incomplete. So many disks are `unseen`.
    pub(super) fn restore(self, state: &mut State, unseen: usize) -> Finding {
        let Self { mut volume, snapshots: described, segments } = self;
        let is_free =
            |name: &String| rules::check_volume_name(name).is_ok() && state.volume_named(name).is_none();
        if !is_free(&volume.name) {
            volume.name = format!("recovered-{}", volume.id);
            while state.volume_named(&volume.name).is_some() {
                volume.name.push('_');
            }
        }
        let members: Vec<_> =
            segments.iter().map(|copies| segment::best(copies, volume.replicas as usize)).collect();
        let copies = members.iter().map(Vec::len).min().unwrap_or(0);
        let condition = match copies {
            0 => Condition::Incomplete,
            _ if described.is_none() && unseen > 0 => Condition::Doubtful,
            _ if members.iter().any(|members| segment::is_doubtful(&volume, members, unseen)) => {
                Condition::Doubtful
            }
            _ => Condition::Whole,
        };
        let finding = Finding { name: volume.name.clone(), size_bytes: volume.size_bytes, copies, condition };
        if condition != Condition::Incomplete {
            volume.segments = segments
                .iter()
                .zip(&members)
                .map(|(copies, members)| segment::configure(&volume, copies, members))
                .collect();
            volume.snapshots = snapshots(&volume, described.unwrap_or_default(), &members);
            state.insert_volume(volume);
        }
        finding
    }
}

/// The snapshots to keep. One that is described as ready must be on the best replica of each of its segments. Any other
/// may have become ready since, and is kept if all members have it.
fn snapshots(volume: &Volume, described: &[v1::Snapshot], members: &[Vec<Found<'_>>]) -> Vec<Snapshot> {
    let kept = members[0][0].replica.snapshots.iter().filter_map(|id| {
        let known = described.iter().find(|known| known.id == *id);
        let size_bytes = known.map_or(volume.size_bytes, |known| known.size_bytes);
        let needed = if known.is_some_and(|known| known.state() == v1::SnapshotState::Ready) {
            1
        } else {
            REPLICAS_MAX
        };
        let segments = members.iter().take(segment_count(size_bytes, volume.segment_bytes) as usize);
        let is_there = segments
            .flat_map(|members| members.iter().take(needed))
            .all(|copy| copy.replica.snapshots.contains(id));
        is_there.then(|| Snapshot {
            id: SnapshotId(*id),
            name: known.map_or_else(|| format!("recovered-{id}"), |known| known.name.clone()),
            state: SnapshotState::Ready,
            epoch: Some(
                known.filter(|known| known.epoch > 0).map_or(volume.epoch, |known| Epoch(known.epoch)),
            ),
            size_bytes,
        })
    });
    let mut kept: Vec<Snapshot> = kept.collect();
    kept.sort_by_key(|snapshot| snapshot.id);
    kept
}
