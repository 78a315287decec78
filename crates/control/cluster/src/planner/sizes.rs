//! How much space a new copy will take.
//!
//! Volumes are thin, so only storage nodes know the sizes. Each heartbeat carries some of them: all on most nodes, and a
//! different part each time on nodes with very many copies.

use crate::commands::SegmentChange;
use crate::segment::{Replica, Segment};
use crate::state::State;
use crate::volume::{Snapshot, Volume};
use quoin_types::{NodeId, ReplicaId, SegmentId};
use std::collections::BTreeMap;

/// What a copy takes of its disk, with its snapshots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CopySize {
    /// Its segment.
    pub segment: SegmentId,
    /// The copy.
    pub replica: ReplicaId,
    /// Its size.
    pub bytes: u64,
}

/// The sizes in each node's last heartbeat, sorted.
#[derive(Clone, Default, Debug)]
pub struct Sizes<'a>(pub BTreeMap<NodeId, &'a [CopySize]>);

impl Sizes<'_> {
    pub(super) fn on(&self, node: NodeId) -> &[CopySize] {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// The size of a copy, if its node's last heartbeat had it.
    pub(super) fn of(&self, segment: SegmentId, replica: &Replica) -> Option<u64> {
        let sizes = self.on(replica.node);
        let index = sizes.binary_search_by_key(&(segment, replica.id), |size| (size.segment, size.replica));
        Some(sizes[index.ok()?].bytes)
    }
}

/// The size of a new copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Size {
    /// As its other copies have.
    Known(u64),
    /// A later heartbeat will tell.
    AtMost(u64),
}

impl Size {
    /// The size of a new copy of a segment. If its nodes cannot tell, it counts as empty.
    pub(super) fn of_new(sizes: &Sizes<'_>, volume: &Volume, index: u32, segment: &Segment) -> Self {
        let id = SegmentId { volume: volume.id, index };
        match segment.voters().filter_map(|voter| sizes.of(id, voter)).max() {
            Some(bytes) => Self::Known(bytes),
            None if segment.voters().all(|voter| sizes.on(voter.node).is_empty()) => Self::Known(0),
            None => {
                let layers = volume.snapshots.len() as u64 + 1;
                Self::AtMost(volume.segment_bytes.min(volume.size_bytes).saturating_mul(layers))
            }
        }
    }

    pub(super) fn bytes(self) -> u64 {
        let (Self::Known(bytes) | Self::AtMost(bytes)) = self;
        bytes
    }

    /// What the copy certainly needs.
    pub(super) fn least(self) -> u64 {
        if let Self::Known(bytes) = self { bytes } else { 0 }
    }
}

/// The first node that lacks room for what these changes put on it, how many bytes that is at least, and how many of
/// them are `fitting`. Unlike the managers, an operator may use the last free space.
pub fn overfilled(
    sizes: &Sizes<'_>,
    volume: &Volume,
    changes: &[SegmentChange],
    mut fitting: impl FnMut(NodeId, u64) -> u64,
) -> Option<(NodeId, u64, u64)> {
    let mut needs: BTreeMap<NodeId, u64> = BTreeMap::new();
    for SegmentChange { at, add, .. } in changes {
        let bytes = Size::of_new(sizes, volume, at.index, &volume.segments[at.index as usize]).least();
        add.iter().for_each(|node| *needs.entry(*node).or_default() += bytes);
    }
    needs
        .into_iter()
        .map(|(node, bytes)| (node, bytes, fitting(node, bytes)))
        .find(|(_, bytes, free)| bytes > free)
}

/// The most that a rollback to a snapshot writes to each node.
///
/// Of the snapshot's own data, that is what the node has reported as `changed` since, or else all that its copies hold.
/// Nobody counts how much of the inherited data has changed, so all that the sources hold is added.
pub fn rollback_growth(
    state: &State,
    sizes: &Sizes<'_>,
    (volume, to): (&Volume, &Snapshot),
    changed: impl Fn(NodeId) -> Option<u64>,
) -> BTreeMap<NodeId, u64> {
    let sources = state.sources(to.source).filter_map(|source| state.snapshot_of(&source));
    let inherited = sources.flat_map(|(volume, snapshot)| parts(sizes, volume, snapshot)).map(|part| part.2);
    let inherited = inherited.fold(0, u64::saturating_add);
    let mut sums: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for (segment, length, own) in parts(sizes, volume, to) {
        for (replica, _) in segment.members() {
            let sum = sums.entry(replica.node).or_default();
            *sum = (sum.0 + length, sum.1 + own);
        }
    }
    let bound = |(node, (length, own)): (NodeId, (u64, u64))| {
        let own = changed(node).map_or(own, |bytes| bytes.min(own));
        (node, length.min(own.saturating_add(inherited)))
    };
    sums.into_iter().map(bound).collect()
}

/// The most that a restore in place writes to each node, if the backup has so much data.
pub fn restore_growth(volume: &Volume, data_bytes: u64) -> BTreeMap<NodeId, u64> {
    let mut growth: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (replica, _) in volume.served_segments().iter().flat_map(Segment::members) {
        let bytes = growth.entry(replica.node).or_default();
        *bytes = data_bytes.min(*bytes + volume.segment_bytes);
    }
    growth
}

/// Each segment of a snapshot, with its length and the most data that it can have of its own.
fn parts<'a>(
    sizes: &'a Sizes<'_>,
    volume: &'a Volume,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = (&'a Segment, u64, u64)> {
    volume.segments_at().map(move |(at, segment)| {
        let before = u64::from(at.index) * volume.segment_bytes;
        let length = snapshot.size_bytes.saturating_sub(before).min(volume.segment_bytes);
        let id = SegmentId { volume: volume.id, index: at.index };
        let reported = segment.voters().filter_map(|voter| sizes.of(id, voter)).max();
        (segment, length, reported.map_or(length, |bytes| bytes.min(length)))
    })
}
